/** A node that joins a cluster whose catalogue was changed by a later version. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { runCli } from "../../support/cli.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand, ServerProcess, startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";

/** A plugin for Bun that turns the sources into a later version: it gives a gated feature a name that we don't know. */
const laterVersion = `Bun.plugin({
  setup: (build) => build.onLoad({ filter: /src\\/(wire\\/features|server\\/service\\/operations\\/groups)\\.ts$/ }, async ({ path }) => ({
    contents: (await Bun.file(path).text()).replaceAll('"route_setters"', '"later"'),
    loader: "ts",
  })),
});`;

test("a node that meets an unknown change while it catches up exits, and says why", { timeout: 90_000 }, async () => {
  const folder = temporaryFolder();
  const plugin = path.join(folder, "later.mjs");
  fs.writeFileSync(plugin, laterVersion);
  const [port] = await freePorts("127.0.0.1", 1);
  const seed = `127.0.0.1:${port}`;
  const later = await startNode({
    data: path.join(folder, "later"),
    program: [process.execPath, "--preload", plugin, path.join(import.meta.dirname, "../../../src/cli/main.ts")],
    args: ["--peer-listen", seed, "--bootstrap-expect", "1", "--voters-wanted", "1"],
  });
  for (const command of [
    "acl allow anonymous observe,administer",
    "acl allow anonymous create,append,read,configure *",
    "streams create a",
    "streams create dead",
    "groups set a g --dead-letters dead",
  ]) {
    const { code, stderr } = await runCli(later.url, command.split(" "));
    assert.equal(code, 0, stderr);
  }

  const node = new ServerProcess([
    ...[...cliCommand, "serve", "--data", path.join(folder, "node"), "--listen", "127.0.0.1:0"],
    ...["--peer-listen", "127.0.0.1:0", "--seeds", seed],
  ]);
  let hasEnded = false;
  void node.ended.then(() => {
    hasEnded = true;
  });
  try {
    await until(
      () => hasEnded,
      () => node.output(),
    );
    assert.match(node.output(), /Cannot read the catalogue of streams in _meta: .* that this version doesn't know/);
  } finally {
    await Promise.all([node.end("SIGKILL"), later.end("SIGKILL")]);
  }
});
