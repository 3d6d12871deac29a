/**
 * HAProxy in front of nodes.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { temporaryFolder } from "./data-folder.ts";
import { ServerProcess } from "./node-process.ts";

export const hasHaproxy = spawnSync("haproxy", ["-v"]).error === undefined;

/**
 * Resolves when its ports are open.
 * @param sections The configuration after its defaults.
 * @param wrapper A command that runs it on another host.
 */
export async function startHaproxy(sections: string, wrapper: readonly string[] = []): Promise<ServerProcess> {
  const file = path.join(temporaryFolder(), "haproxy.cfg");
  const global = "global\n nbthread 1\n maxconn 200";
  const defaults = "defaults\n timeout connect 30s\n timeout client 60s\n timeout server 60s";
  fs.writeFileSync(file, `${global}\n${defaults}\n${sections}\n`);
  // In debug mode it lists its pollers after it has opened its ports.
  const proxy = new ServerProcess([...wrapper, "haproxy", "-d", "-f", file]);
  await proxy.until("it listened", () => /Using \w+\(\) as the polling mechanism/.exec(proxy.output())?.[0]);
  return proxy;
}
