/** The job queue in examples/jobs. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { read } from "../support/doc-pages.ts";
import { startExample } from "./support/applications.ts";

test("the job queue does each job once and in order, and keeps the bad one", { timeout: 120_000 }, async () => {
  const example = startExample("jobs");
  assert.equal(await example.ended, 0, example.output());
  const lines = example.output().split("\n");
  for (const file of ["cat.jpg", "dog.jpg"]) {
    assert.deepEqual(
      lines.filter((line) => line.startsWith("done") && line.endsWith(file)),
      [`done: resize ${file}`, `done: publish ${file}`],
    );
  }
  assert.deepEqual(lines.filter((line) => /^(job|dead)/.test(line)).sort(), [
    'dead letter: {"task":"resize","file":"notes.txt"}',
    "job 1: PermanentError: notes.txt is not a photo",
    "job 3: Error: the site is busy",
    "job 4: Error: the site is busy",
  ]);
});

test("the guide shows the example's files as they are", () => {
  for (const name of ["jobs.ts", "submit.ts", "worker.ts"]) {
    assert.ok(read("docs/guide/client.md").includes(`// ${name}\n${read(`examples/jobs/${name}`)}\`\`\``), name);
  }
});
