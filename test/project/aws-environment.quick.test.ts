/** No test or benchmark may ask a metadata address, or use the AWS credentials of its machine. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { awsIsolationWords } from "../support/aws-environment.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { ServerProcess } from "../support/node-process.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
const read = (file: string) => fs.readFileSync(path.join(root, file), "utf8");
const isolated = [...awsIsolationWords].sort();
const awsVariablesIn = (output: string) => output.match(/^AWS_.*/gm)?.sort();

test("a test that imports nothing, and its children, lose the developer's variables", () => {
  assert.ok(isolated.includes("AWS_EC2_METADATA_DISABLED=true"));
  const file = path.join(temporaryFolder(), "plain.test.ts");
  fs.writeFileSync(file, 'console.log(require("node:child_process").execFileSync("env", { encoding: "utf8" }));');
  const env = {
    PATH: process.env["PATH"],
    AWS_PROFILE: "production",
    AWS_CONTAINER_CREDENTIALS_FULL_URI: "http://127.0.0.1:1/",
    AWS_EC2_METADATA_DISABLED: "false",
  };
  const bun = path.join(root, "node_modules/.bin/bun");
  const output = execFileSync(bun, ["test", file], { cwd: root, env, encoding: "utf8", stdio: "pipe" });
  assert.deepEqual(awsVariablesIn(output), isolated);
});

test("a server with an environment of its own is isolated too", async () => {
  const server = new ServerProcess(["/usr/bin/env"], { env: {} });
  await server.ended;
  assert.deepEqual(awsVariablesIn(server.output()), isolated);
});

test("programs that bunfig.toml doesn't reach import the isolation", () => {
  for (const file of ["bench/main.ts", "test/conformance/main.ts", "test/support/node-process.ts"])
    assert.match(read(file), /^import .*\/aws-environment\.ts";$/m, file);
});

test("a test that clears the environment restores the isolation", () => {
  const files = ["test", "bench"].flatMap((folder) =>
    fs.readdirSync(path.join(root, folder), { recursive: true, encoding: "utf8" }).map((name) => `${folder}/${name}`),
  );
  const clearing = files.filter((file) => file.endsWith(".ts") && /\benv -i |"env", (\[?)"-i"/.test(read(file)));
  assert.deepEqual(
    clearing.filter((file) => !read(file).includes("...awsIsolationWords")),
    [],
  );
});
