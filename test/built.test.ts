/** Runs the output of `npm run build` on Node. All other tests run the sources. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { connect, text } from "../src/client/index.ts";
import { temporaryFolder } from "./support/data-folder.ts";
import { ServerProcess } from "./support/node-process.ts";

const root = fileURLToPath(new URL("../", import.meta.url));

test("a node of the built package starts, and serves appends and reads", { timeout: 600_000 }, async () => {
  const folder = temporaryFolder();
  const built = path.join(folder, "dist");
  for (const name of ["package.json", "bin"])
    fs.cpSync(path.join(root, name), path.join(folder, name), { recursive: true });
  fs.symlinkSync(path.join(root, "node_modules"), path.join(folder, "node_modules"));
  const compiler = path.join(root, "node_modules", ".bin", "tsc");
  execFileSync(compiler, ["-p", path.join(root, "tsconfig.build.json"), "--outDir", built]);
  execFileSync("node", [path.join(root, "scripts", "descriptors.mjs"), path.join(built, "wire", "gen")]);

  const flags = ["--data", path.join(folder, "data"), "--listen", "127.0.0.1:0"];
  const node = new ServerProcess(["node", path.join(folder, "bin", "tailrace.cjs"), "serve", ...flags]);
  try {
    const url = await node.until("it was ready", () => /Ready at (http:\S+?)["\s,]/.exec(node.output())?.[1]);
    await using tailrace = connect(url);
    const stream = tailrace.stream("built", { codec: text });
    await stream.append("a", { key: "k" });
    const json = { method: "POST", headers: { "content-type": "application/json" } };
    const appended = await fetch(`${url}/tailrace.v1.LogService/Append`, {
      ...json,
      body: JSON.stringify({ stream: "built", records: [{ value: btoa("b") }] }),
    });
    assert.equal(((await appended.json()) as { nextOffset: string }).nextOffset, "2");
    const values: string[] = [];
    for await (const { value } of stream.read({ cursor: "c" })) values.push(value);
    assert.deepEqual(values, ["a", "b"]);
  } finally {
    await node.end("SIGTERM");
  }
});
