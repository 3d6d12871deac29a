/** The package `tailrace-client`: packed by the release workflow, installed into an empty folder, and used from there. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { runStep } from "../deploy/support/workflow.ts";
import { install, run } from "../support/commands.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { hasDeno } from "../support/runtimes.ts";
import { needs, unless } from "../support/skip.ts";
import { downloads, olderTypeScript } from "../tools/downloads.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
const { dependencies } = JSON.parse(fs.readFileSync(path.join(root, "package.json"), "utf8"));
const folder = temporaryFolder();
const app = path.join(folder, "app");
const installed = path.join(app, "node_modules", "tailrace-client");
const tool = (name: string) => path.join(root, "node_modules", ".bin", name);

const slow = { timeout: 240_000, ...needs(downloads.npmPackages) };

let node: NodeProcess;
before(async () => {
  node = await startNode({ data: path.join(folder, "data") });
});
after(() => node.end("SIGTERM"));

test("installs three packages, itself included", slow, () => {
  const checkout = path.join(folder, "checkout");
  fs.mkdirSync(path.join(checkout, "release"), { recursive: true });
  for (const name of ["scripts", "src", "LICENSE", "package.json", "tsconfig.json"]) {
    fs.cpSync(path.join(root, name), path.join(checkout, name), { recursive: true });
  }
  fs.symlinkSync(path.join(root, "node_modules"), path.join(checkout, "node_modules"));
  for (const step of ["Name the repository", "Pack the client's npm package"]) {
    const { status, stdout, stderr } = runStep(step, checkout, {
      GITHUB_SERVER_URL: "https://github.example",
      GITHUB_REPOSITORY: "a/b",
    });
    assert.equal(status, 0, stdout + stderr);
  }
  install(app, path.join(checkout, "release", "tailrace-client-npm.tgz"));
  const { packages } = JSON.parse(fs.readFileSync(path.join(app, "package-lock.json"), "utf8"));
  assert.deepEqual(
    Object.keys(packages).map((name) => name.replace("node_modules/", "")),
    ["", "@bufbuild/protobuf", "@connectrpc/connect", "tailrace-client"],
  );
});

test("has keywords, and the repository that its provenance needs", slow, () => {
  const { keywords, repository } = JSON.parse(fs.readFileSync(path.join(installed, "package.json"), "utf8"));
  assert.ok(keywords.includes("durable-streams"));
  assert.deepEqual(repository, { type: "git", url: "git+https://github.example/a/b.git" });
});

test("has a licence and a README, and nothing of the server", slow, () => {
  assert.deepEqual(fs.readdirSync(installed).sort(), ["LICENSE", "README.md", "cjs", "esm", "package.json"]);
  const files = fs.readdirSync(installed, { recursive: true, encoding: "utf8" });
  assert.deepEqual(
    files.filter((file) => /\.test\.|server|peer_pb|storage_pb|\/(log|raft|cli)\//.test(file)),
    [],
  );
});

/** A program that appends over `fetch` and reads over HTTP/2, with the given way to load a module. */
const programWith = (load: string) => `(async () => {
  const { connect, text } = ${load}("tailrace-client");
  const { http2 } = ${load}("tailrace-client/http2");
  const { LogService } = ${load}("tailrace-client/proto");
  const [url, name] = process.argv.slice(2);
  const [writer, reader] = [connect(url), connect(url, { http: http2() })];
  await writer.stream(name + "/a", { codec: text }).append(LogService.typeName);
  for await (const { value } of reader.stream(name + "/a", { codec: text }).read()) console.log(value);
  for await (const { offset } of reader.follow(name + "/")) if (offset === 0) break;
  await Promise.all([writer.close(), reader.close()]);
})();`;

for (const { runtime, command, file, isThere = true } of [
  // The flag makes Node behave like a tool that loads only CommonJS.
  { runtime: "node", command: ["node", "--no-require-module"], file: "require.cjs" },
  { runtime: "node", command: ["node"], file: "import.mjs" },
  { runtime: "bun", command: [tool("bun"), "--no-install"], file: "import.mjs" },
  { runtime: "deno", command: [tool("deno"), "run", "-A"], file: "import.mjs", isThere: hasDeno },
]) {
  test(`appends and reads on ${runtime}: ${file}`, {
    ...unless(isThere, `${runtime} is not installed`),
    ...slow,
  }, () => {
    fs.writeFileSync(path.join(app, file), programWith(file === "require.cjs" ? "require" : "await import"));
    assert.equal(run(app, ...command, file, node.url, `${runtime}-${file}`), "tailrace.v1.LogService\n");
  });
}

test("runs the example of its README", slow, () => {
  const [, example = ""] = /```ts\n(.*?)```/s.exec(fs.readFileSync(path.join(installed, "README.md"), "utf8")) ?? [];
  fs.writeFileSync(path.join(app, "readme.mjs"), example.replace("http://127.0.0.1:8400", node.url));
  assert.equal(run(app, "node", "readme.mjs"), "Hello\n");
});

const typedProgram = `
  import { connect, json } from "tailrace-client";
  import { grpc } from "tailrace-client/grpc";
  import { http2 } from "tailrace-client/http2";
  import * as page from "tailrace-client/page";
  import type { AppendRequest } from "tailrace-client/proto";
  import { pushHandler } from "tailrace-client/push";
  export const handler = pushHandler({ secret: "", codec: json<number>() }, ({ records }) => records[0].value.toFixed());
  const orders = connect("", { http: http2() ?? grpc() }).stream("orders", { codec: json<number>() });
  orders.append(1);
  // A type that is missing from the package would be any, and these lines would compile.
  // @ts-expect-error The codec takes numbers.
  orders.append("one");
  // @ts-expect-error The client for pages has no groups.
  page.connect("").stream("orders", { codec: page.text }).work;
  // @ts-expect-error A name is a string.
  export const name: AppendRequest["stream"] = 1;`;

const flags = ["--noEmit", "--strict", "--target", "es2022"];

test("has types for nodenext, which need neither skipLibCheck nor @types/node", slow, () => {
  for (const file of ["user.mts", "user.cts"]) fs.writeFileSync(path.join(app, file), typedProgram);
  run(app, tool("tsc"), ...flags, "--module", "nodenext", "user.mts", "user.cts");
});

longTest("has such types for bundler and commonjs, too", slow, () => {
  fs.writeFileSync(path.join(app, "user.ts"), typedProgram);
  run(app, tool("tsc"), ...flags, "--module", "esnext", "--moduleResolution", "bundler", "user.ts");
  // TypeScript 5 is the last version in which commonjs ignores the `exports` of a package.
  const older = install(path.join(folder, "typescript-5"), `typescript@${olderTypeScript}`);
  run(app, path.join(older, "tsc"), ...flags, "--module", "commonjs", "user.ts");
});

test("gRPC names the optional peer that it lacks, and works once that is installed", slow, () => {
  const program = `
    import { connect } from "tailrace-client";
    import { grpc } from "tailrace-client/grpc";
    const tailrace = connect(process.argv[2], { http: grpc() });
    console.log((await tailrace.stream("grpc").append(new Uint8Array(1))).nextOffset);
    await tailrace.close();`;
  fs.writeFileSync(path.join(app, "grpc.mjs"), program);
  assert.throws(() => run(app, "node", "grpc.mjs", node.url), /Cannot find package '@connectrpc\/connect-node'/);
  install(app, `@connectrpc/connect-node@${dependencies["@connectrpc/connect-node"]}`);
  assert.equal(run(app, "node", "grpc.mjs", node.url), "1\n");
});

test("the adapters load with their frameworks, and the hook is marked for the client", slow, () => {
  run(app, "node", "-e", 'require("tailrace-client/resumable-stream")');
  for (const peer of ["ai", "react"])
    fs.symlinkSync(path.join(root, "node_modules", peer), path.join(app, "node_modules", peer));
  const program = `
    import { handleChat } from "tailrace-client/ai";
    import { useStream } from "tailrace-client/react";
    console.log(typeof handleChat, typeof useStream);`;
  assert.equal(run(app, "node", "--input-type=module", "-e", program), "function function\n");
  assert.match(fs.readFileSync(path.join(installed, "esm/client/react.js"), "utf8"), /^"use client"/);
});
