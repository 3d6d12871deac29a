/**
 * A node that is killed just before it logs its first audit entry. Its argument is its options, as JSON.
 * @module
 */
import { pino } from "pino";
import { createNode } from "../../../src/node.ts";

const write = (line: string) => void (line.includes('"audit":') && process.kill(process.pid, "SIGKILL"));
const node = await createNode({ ...JSON.parse(process.argv[2] ?? ""), logger: pino({}, { write }) });
console.log(`Listening at ${node.url}`);
