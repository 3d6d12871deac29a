/** The recipe for a key set of one's own, as docs/reference/identity-providers.md has it. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { startNode } from "../support/node-process.ts";
import { repository } from "../support/released.ts";
import { temporaryFolder } from "./support.ts";

test("a node accepts the token that the page's scripts create", { timeout: 120_000 }, async () => {
  const page = fs.readFileSync(path.join(repository, "docs", "reference", "identity-providers.md"), "utf8");
  const cwd = temporaryFolder();
  fs.symlinkSync(path.join(repository, "node_modules"), path.join(cwd, "node_modules"));
  const [, token] = [...page.matchAll(/^```js\n(.*?)^```/gms)].map(([, input]) =>
    execFileSync("node", ["--input-type=module"], { cwd, input, encoding: "utf8" }).trim(),
  );
  const [, flags = ""] = /Start the nodes with `([^`]+)`/.exec(page) ?? [];
  const args = flags.split(" ").map((word) => (word.endsWith(".json") ? path.join(cwd, word) : word));
  const node = await startNode({ data: path.join(cwd, "data"), args });
  const answer = await fetch(`${node.url}/v1/streams/s`, { headers: { authorization: `Bearer ${token}` } });
  assert.equal(answer.status, 403);
  assert.match(await answer.text(), /jwt:backend:alice/);
  await node.end("SIGTERM");
});
