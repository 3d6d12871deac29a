/** A .env and a bunfig.toml in the folder where tailrace starts belong to other programs: they change nothing. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { variantsOf } from "../support/long.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const root = fileURLToPath(new URL("../../", import.meta.url));

/** npm runs scripts in the folder of their package.json, so the two files go into a copy of the checkout. */
const folder = temporaryFolder();
fs.copyFileSync(path.join(root, "package.json"), path.join(folder, "package.json"));
for (const name of ["scripts", "src", "node_modules"]) fs.symlinkSync(path.join(root, name), path.join(folder, name));

/** This invalid value would prevent the start. */
fs.writeFileSync(path.join(folder, ".env"), "TAILRACE_SHUTDOWN_GRACE=read-from-env-file\n");
fs.writeFileSync(path.join(folder, "bunfig.toml"), 'preload = ["./preload.ts"]\n');
fs.writeFileSync(path.join(folder, "preload.ts"), 'process.env.TAILRACE_SHUTDOWN_GRACE = "set-by-bunfig";\n');

const serve = ["--data", path.join(folder, "node"), "--listen", "127.0.0.1:0"];
const cases = [
  { command: ["npm", "start", "--", ...serve], ready: "Ready at" },
  { command: ["npm", "run", "tailrace", "--", "serve", ...serve], ready: "Ready at" },
  // This command starts its nodes as child processes.
  { command: ["npm", "run", "cluster", "--", "--port", "0"], ready: "Try, in another terminal:" },
];

describe("a node ignores .env and bunfig.toml of the current folder", () => {
  for (const { command, ready } of variantsOf(cases)) {
    test(`when started by ${command.slice(0, 3).join(" ")}`, { timeout }, async () => {
      const [program = "", ...args] = command;
      const bin = path.join(root, "node_modules", ".bin");
      const child = spawn(program, args, {
        cwd: folder,
        env: { ...process.env, PATH: `${bin}:${process.env["PATH"]}` },
        stdio: ["ignore", "pipe", "pipe"],
        // Use a separate process group, so that one signal stops npm, its shell and the node.
        detached: true,
      });
      let output = "";
      for (const stream of [child.stdout, child.stderr]) {
        stream.on("data", (chunk: Buffer) => {
          output += chunk;
        });
      }
      const ended = new Promise((resolve) => child.once("close", resolve));
      try {
        await until(() => output.includes(ready) || child.exitCode !== null);
        assert.ok(output.includes(ready), output);
      } finally {
        if (child.exitCode === null && child.pid !== undefined) process.kill(-child.pid, "SIGTERM");
        await ended;
      }
    });
  }
});
