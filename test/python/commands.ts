/** Runs Python's tools on the Python client. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { root } from "../support/doc-pages.ts";
import { ServerProcess } from "../support/node-process.ts";
import { downloads } from "../tools/downloads.ts";

export const source = path.join(root, "clients/python");
export const tool = (name: string) => downloads.python.path(`bin/${name}`);

export async function run(command: readonly string[], variables: Record<string, string> = {}): Promise<string> {
  const env = { ...process.env, NO_PROXY: "127.0.0.1", PYTHONDONTWRITEBYTECODE: "1", ...variables };
  const child = new ServerProcess(command, { env, lastSignal: "SIGTERM" });
  assert.equal(await child.ended, 0, child.output());
  return child.output();
}
