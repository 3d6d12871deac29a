/**
 * Runs a module in workerd, the runtime of Cloudflare Workers. It can reach only this machine.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import { createRequire } from "node:module";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { ServerProcess } from "./node-process.ts";

const workerd: { default: string; compatibilityDate: string } = createRequire(import.meta.url)("workerd");

export const latestCompatibilityDate: string = workerd.compatibilityDate;

export interface WorkerOptions {
  /** Receives the script and the configuration. */
  readonly folder: string;
  readonly script: string;
  readonly date?: string;
  readonly env?: Readonly<Record<string, string>>;
}

export function bundleWorker(source: URL): string {
  const bun = fileURLToPath(new URL("../../node_modules/.bin/bun", import.meta.url));
  const args = ["build", fileURLToPath(source), "--target=browser"];
  return execFileSync(bun, args, { maxBuffer: 64 << 20, encoding: "utf8" });
}

export async function startWorker(options: WorkerOptions): Promise<ServerProcess & { readonly url: string }> {
  const { folder, script, date = latestCompatibilityDate, env = {} } = options;
  const bindings = Object.entries(env).map(([name, text]) => `(name = "${name}", text = ${JSON.stringify(text)})`);
  const config = `
    using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "main", worker = (
          modules = [(name = "main", esModule = embed "worker.js")],
          compatibilityDate = "${date}",
          bindings = [${bindings.join(", ")}],
        )),
        (name = "internet", network = (allow = ["127.0.0.1/32"])),
      ],
      sockets = [(name = "http", address = "127.0.0.1:0", service = "main")],
    );`;
  const file = path.join(folder, "config.capnp");
  fs.writeFileSync(file, config);
  fs.writeFileSync(path.join(folder, "worker.js"), script);
  const worker = new ServerProcess([workerd.default, "serve", file, "--control-fd=1"]);
  const port = await worker.until("it listened", () => /"port":(\d+)/.exec(worker.output())?.[1]);
  return Object.assign(worker, { url: `http://127.0.0.1:${port}` });
}
