/** The stage `build` of deploy/Dockerfile, run in a folder with nothing but what it copies. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { assertServesConsole } from "../console/support/served.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { root } from "./support/executable.ts";
import { dockerfileStages } from "./support/image.ts";

const folder = temporaryFolder();

test("the first stage builds the executable that the last one copies", {
  timeout: 240_000,
  ...unless(process.platform === "linux", "the image's executable is for Linux"),
}, async () => {
  let app = folder;
  const stages = dockerfileStages();
  const buildArguments: NodeJS.ProcessEnv = { TARGETARCH: process.arch === "x64" ? "amd64" : process.arch };
  const env: NodeJS.ProcessEnv = {
    ...process.env,
    PATH: `${path.join(root, "node_modules", ".bin")}:${process.env["PATH"]}`,
    TARGETARCH: undefined,
  };
  for (const { name, text } of stages[0] ?? []) {
    if (name === "FROM") assert.match(text, / AS build$/);
    else if (name === "WORKDIR") app = path.join(folder, text);
    // Docker gives a stage only the arguments that it declares.
    else if (name === "ARG") env[text] = buildArguments[text];
    else if (name === "COPY") {
      const sources = text.split(" ");
      const target = sources.pop() ?? "";
      for (const source of sources) {
        const to = path.join(app, target, target.endsWith("/") ? path.basename(source) : "");
        fs.cpSync(path.join(root, source), to, { recursive: true });
      }
    } else if (name === "RUN") {
      const { status, stderr } = spawnSync("sh", ["-c", text], { cwd: app, env, encoding: "utf8" });
      assert.equal(status, 0, stderr);
    } else assert.fail(`the test doesn't know ${name}`);
  }
  const copied =
    stages
      .at(-1)
      ?.find(({ text }) => text.startsWith("--from=build "))
      ?.text.split(" ")[1] ?? "";
  for (const name of ["node_modules", "src"]) fs.rmSync(path.join(app, name), { recursive: true });
  const node = await startNode({ data: path.join(folder, "data"), program: [path.join(folder, copied)] });
  await assertServesConsole(node.url);
  assert.equal(await node.end("SIGTERM"), 0, node.output());
});
