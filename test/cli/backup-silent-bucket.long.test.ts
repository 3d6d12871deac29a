/** A command waits a minute for a silent bucket, so this test belongs to the long suite. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { run } from "../support/backups.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";

after(removeCompiled);

test("a bucket that doesn't answer, or stops in a response, is reported", { timeout: 170_000 }, async () => {
  compileForNode();
  const [silent, stalled] = [await MemoryBucket.start(), await MemoryBucket.start()];
  silent.before = () => new Promise(() => {});
  stalled.before = (_, response) => new Promise(() => response.write("<ListBucketResult>"));
  const programs = runtimePrograms.filter(({ runtime }) => runtime !== "deno" || hasDeno);
  const runs = programs.flatMap(({ program }) =>
    [silent, stalled].map((bucket) => run("", ["restore", bucket.place, "--check"], bucket.program([], program))),
  );
  for (const { code, stderr } of await Promise.all(runs)) {
    assert.equal(code, 1, stderr);
    assert.match(stderr, /^tailrace: \S+ has not answered for 10 s.*Cannot reach .* 30 s\. Check AWS_ENDPOINT_URL/s);
  }
});
