/** The published package: packed, installed into an empty folder, and run with Node. */

import assert from "node:assert/strict";
import { type SpawnSyncReturns, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { install } from "../support/commands.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { needs, unless } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { assertServes } from "./support/installed.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
const manifest = JSON.parse(fs.readFileSync(path.join(root, "package.json"), "utf8"));
const folder = temporaryFolder();
const installed = path.join(folder, "node_modules", "tailrace");
const program = path.join(folder, "node_modules", ".bin", "tailrace");

const hasBusybox = unless(spawnSync("busybox", ["true"]).status === 0, "BusyBox is not installed");
const hasTasks = unless(fs.existsSync("/proc/self/task"), "only Linux lists the threads of a process");

/** Generous, because packing runs the build. */
const timeout = 480_000;

describe("the published package", needs(downloads.npmPackages), () => {
  test("is packed, and installed as the README says", { timeout }, () => {
    run("npm", ["pack", "--pack-destination", folder], root);
    const [tarball = ""] = fs.readdirSync(folder);
    assert.equal(tarball, `tailrace-${manifest.version}.tgz`);
    fs.writeFileSync(path.join(folder, "package.json"), '{ "private": true, "type": "module" }');
    const [, source = ""] = /`npm install (\S+)`/.exec(fs.readFileSync(path.join(root, "README.md"), "utf8")) ?? [];
    install(folder, source.replace("PATH-TO-THE-TARBALL", `./${tarball}`).replace("PATH-TO-THE-CHECKOUT", root));
  });

  test("renders useStream with the project's own React, on Node and Bun", { timeout }, () => {
    // Links would lead to the checkout's React, and hide a second copy.
    for (const name of ["react", "react-dom", "scheduler"]) {
      fs.cpSync(path.join(root, "node_modules", name), path.join(folder, "node_modules", name), { recursive: true });
    }
    fs.writeFileSync(
      path.join(folder, "view.js"),
      `import { createElement } from "react";
       import { renderToString } from "react-dom/server";
       import { connect } from "tailrace/client";
       import { useStream } from "tailrace/client/react";
       const stream = connect("http://127.0.0.1:8400").stream("answers/42");
       console.log(renderToString(createElement(() => useStream(stream).status)));`,
    );
    for (const runtime of ["node", process.execPath]) assert.equal(run(runtime, ["view.js"], folder), "loading\n");
  });

  test("has what a user needs, and no test", () => {
    const files = fs.readdirSync(installed, { recursive: true, encoding: "utf8" });
    for (const name of ["LICENSE", "README.md", "CHANGELOG.md", "dist/cli/main.js", "proto/tailrace/v1/log.proto"]) {
      assert.ok(files.includes(name), `${name} is missing`);
    }
    assert.deepEqual(
      files.filter((file) => /\.test\.|testdata|^src|^test|^dist\/console|^node_modules/.test(file)),
      [],
    );
  });

  test("has every file that its pages link to", () => {
    const files = fs.readdirSync(installed, { recursive: true, encoding: "utf8" });
    const pages = files.filter((file) => file.endsWith(".md"));
    const links = pages.flatMap((page) => {
      // Go's generics look like links.
      const text = fs.readFileSync(path.join(installed, page), "utf8").replace(/^```.*?^```/gms, "");
      const targets = [...text.matchAll(/\]\(([^)#\s]+)/g)].map(([, target = ""]) => target);
      const local = targets.filter((target) => !/^[a-z]+:/.test(target));
      return local.map((target) => ({ page, target, file: path.join(path.dirname(page), target) }));
    });
    assert.ok(links.length > 20, `${links.length} links`);
    assert.deepEqual(
      links.filter(({ file }) => !files.includes(path.normalize(file))),
      [],
    );
  });

  test("starts where env has no options (BusyBox)", { ...hasBusybox, timeout }, () => {
    // The kernel passes everything after the interpreter as one argument.
    const [, interpreter, argument = ""] = /^#!(\S+) (.*)\n/.exec(fs.readFileSync(program, "utf8")) ?? [];
    assert.equal(interpreter, "/usr/bin/env");
    assert.equal(run("busybox", ["env", argument, program, "--version"], folder), `${manifest.version}\n`);
  });

  test("has 16 threads for files, by default", { ...hasTasks, timeout }, async () => {
    const threads = async (wrapper: readonly string[]) => {
      const node = await startNode({ data: path.join(folder, "threads"), program: [...wrapper, program] });
      const count = fs.readdirSync(`/proc/${node.pid}/task`).length;
      await node.end("SIGTERM");
      return count;
    };
    const unset = await threads(["env", "-u", "UV_THREADPOOL_SIZE"]);
    assert.equal(unset - (await threads(["env", "UV_THREADPOOL_SIZE=6"])), 10);
  });

  test("prints its version and its commands", { timeout }, () => {
    assert.equal(run(program, ["--version"], folder), `${manifest.version}\n`);
    const help = run(program, ["--help"], folder);
    for (const command of ["serve", "append", "read", "streams"]) assert.match(help, new RegExp(`^ +${command} `, "m"));
  });

  test("reports a usage error in one line", { timeout }, () => {
    const { status, stderr } = spawned(program, ["append", "--no-such-flag"], folder);
    assert.equal(status, 2);
    assert.match(stderr, /^tailrace: .*--no-such-flag.*\n$/);
  });

  test("has types for the library and the client", { timeout }, () => {
    fs.writeFileSync(
      path.join(folder, "user.ts"),
      `import { createNode } from "tailrace";
       import { createClient } from "tailrace/client";
       export { http2 } from "tailrace/client/http2";
       export { grpc } from "tailrace/client/grpc";
       export { pushHandler } from "tailrace/client/push";
       export { type AppendRequest, LogService } from "tailrace/proto";
       export const all: [typeof createNode, typeof createClient] = [createNode, createClient];
       // A type missing from the package would be any, and these lines would compile.
       // @ts-expect-error A limit is a number.
       export const limits: Parameters<typeof createNode>[0]["limits"] = { batchMaxBytes: "much" };
       // @ts-expect-error A name is a string.
       export const read = (client: ReturnType<typeof createClient>) => client.log.read({ stream: 1 });\n`,
    );
    const compiler = path.join(root, "node_modules", ".bin", "tsc");
    const flags = ["--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022"];
    const types = ["--types", "node", "--typeRoots", path.join(root, "node_modules", "@types")];
    run(compiler, [...flags, ...types, "user.ts"], folder);
  });

  test("runs the example of docs/reference/library.md, with await using, and then lets the process end", {
    timeout,
  }, () => {
    const page = fs.readFileSync(path.join(installed, "docs", "reference", "library.md"), "utf8");
    const [, example = ""] = /```ts\n(.*?)```/s.exec(page) ?? [];
    assert.match(example, /await using/);
    const handlers =
      'console.log(["SIGINT", "SIGTERM", "SIGHUP", "uncaughtException"].flatMap((name) => process.listeners(name as "SIGINT")));';
    fs.writeFileSync(path.join(folder, "library.ts"), `${example}${handlers}`);
    const flags = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022"];
    const types = ["--types", "node", "--typeRoots", path.join(root, "node_modules", "@types")];
    run(path.join(root, "node_modules", ".bin", "tsc"), [...flags, ...types, "library.ts"], folder);
    const cwd = fs.mkdtempSync(path.join(folder, "library-"));
    assert.equal(run("node", [path.join(folder, "library.js")], cwd), "one teapot\n\n[]\n");
  });

  test("serves the console, appends and reads", { timeout }, async () => {
    await assertServes(program, path.join(folder, "data"));
  });

  test("ignores a .env file of the current folder", { timeout }, async () => {
    // This invalid value would prevent the start.
    fs.writeFileSync(path.join(folder, ".env"), "TAILRACE_SHUTDOWN_GRACE=read-from-env-file\n");
    const there = ["sh", "-c", 'cd "$0" && exec "$@"', folder, program];
    const node = await startNode({ data: path.join(folder, "data"), program: there });
    assert.equal(await node.end("SIGTERM"), 0, node.output());
  });

  test("loads as a library", { timeout }, () => {
    const script = `
      const { createNode } = await import("tailrace");
      const { createClient } = await import("tailrace/client");
      console.log(typeof createNode, typeof createClient);`;
    assert.equal(run("node", ["--input-type=module", "-e", script], folder), "function function\n");
  });
});

function spawned(command: string, args: readonly string[], cwd: string): SpawnSyncReturns<string> {
  return spawnSync(command, args, { cwd, encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
}

function run(command: string, args: readonly string[], cwd: string): string {
  const { status, stdout, stderr, error } = spawned(command, args, cwd);
  assert.equal(status, 0, `${command} ${args.join(" ")} failed: ${error?.message ?? ""}\n${stdout}${stderr}`);
  return stdout;
}
