/** Every command in docs/reference/lifecycle.md prints what the page shows. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { check, stepsOf } from "../support/console-steps.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { read } from "../support/doc-pages.ts";
import { cliCommand, startNode } from "../support/node-process.ts";

const page = read("docs/reference/lifecycle.md");
const tailrace = `tailrace() { ${cliCommand.map((word) => `'${word}'`).join(" ")} "$@"; }`;

test("the commands of docs/reference/lifecycle.md print what the page shows", { timeout: 180_000 }, async () => {
  const steps = stepsOf(page);
  assert.equal(steps.length, page.match(/^\$ /gm)?.length);
  const folder = temporaryFolder();
  const node = await startNode({ data: path.join(folder, "data") });
  try {
    const env = { ...process.env, TAILRACE_SERVER: node.url };
    for (const step of steps) await check(step, `${tailrace}; ${step.command}`, env, folder);
  } finally {
    await node.end("SIGTERM");
  }
});
