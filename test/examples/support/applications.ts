/**
 * The example applications, started as their users start them.
 * @module
 */
import { fileURLToPath } from "node:url";
import { ServerProcess } from "../../support/node-process.ts";

const root = fileURLToPath(new URL("../../../", import.meta.url));

/** Runs `npm run example:NAME`. End it with SIGTERM, so that it stops its nodes. */
export function startExample(name: string): ServerProcess {
  return new ServerProcess(["npm", "run", "--silent", "--prefix", root, `example:${name}`], { lastSignal: "SIGTERM" });
}
