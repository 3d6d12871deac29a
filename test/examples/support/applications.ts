/**
 * The example applications, started as their users start them.
 * @module
 */
import { fileURLToPath } from "node:url";
import { ServerProcess, type ServerProcessOptions } from "../../support/node-process.ts";

const root = fileURLToPath(new URL("../../../", import.meta.url));

/** Runs `npm run example:NAME`. End it with SIGTERM, so that it stops its nodes. */
export function startExample(name: string, options: ServerProcessOptions = {}): ServerProcess {
  const command = ["npm", "run", "--silent", "--prefix", root, `example:${name}`];
  return new ServerProcess(command, { lastSignal: "SIGTERM", ...options });
}
