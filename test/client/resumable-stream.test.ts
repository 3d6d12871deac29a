/** The replacement for the package `resumable-stream`. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type * as original from "resumable-stream";
import { connect } from "../../src/client/index.ts";
import { createResumableStreamContext } from "../../src/client/resumable-stream.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { until } from "../support/until.ts";
import { manualSource } from "./support/manual-source.ts";

const create: typeof original.createResumableStreamContext = createResumableStreamContext;
const data = temporaryFolder();
const work: Promise<unknown>[] = [];
let dev: DevCluster;
let context: original.ResumableStreamContext;
before(
  async () => {
    dev = await startDev({ nodes: 3, data });
    process.env["TAILRACE_SERVER"] = dev.urls.join();
    context = create({ waitUntil: (each) => work.push(each), keyPrefix: "my:app" });
    delete process.env["TAILRACE_SERVER"];
  },
  { timeout: 120_000 },
);
after(() => dev.end("SIGINT"));

async function chunksOf(stream: ReadableStream<string> | null | undefined): Promise<string[]> {
  assert.ok(stream);
  const chunks: string[] = [];
  await stream.pipeTo(new WritableStream({ write: (chunk) => void chunks.push(chunk) }));
  return chunks;
}

test("without an address, the error names the variable", () => {
  assert.throws(() => create({ waitUntil: null }), /TAILRACE_SERVER/);
});

test("a stream of any id is missing, then resumable after its first reader has left, then done", async () => {
  for (const id of ["", "../a b/é", "\ud800", "x".repeat(300), "x".repeat(301)]) {
    assert.deepEqual([await context.hasExistingStream(id), await context.resumeExistingStream(id)], [null, undefined]);
    const source = manualSource<string>();
    await (await context.createNewResumableStream(id, () => source.stream))?.cancel();
    assert.equal(await context.hasExistingStream(id), true);
    const resumed = await context.resumeExistingStream(id);
    source.push("a", "b");
    source.close();
    await Promise.all(work);
    assert.deepEqual([await context.hasExistingStream(id), await context.resumeExistingStream(id)], ["DONE", null]);
    assert.deepEqual([await chunksOf(resumed), await context.resumableStream(id, assert.fail)], [["a", "b"], null]);
  }
});

test("a trimmed stream is not resumed without its beginning", async () => {
  const tailrace = connect(dev.urls);
  const source = manualSource<string>();
  const own = createResumableStreamContext({ waitUntil: null, keyPrefix: "trimmed", tailrace });
  const reader = (await own.resumableStream("s", () => source.stream))?.getReader();
  source.push("a");
  await reader?.read();
  await tailrace.services.streams.trimStream({ name: "trimmed/s", logStart: 2n });
  source.push("b");
  await reader?.read();
  await assert.rejects(chunksOf(await own.resumeExistingStream("s")), { reason: "BELOW_LOG_START" });
  source.close();
  await reader?.read();
  await tailrace.close();
});

test("a chunk may be larger than a record", async () => {
  const source = manualSource<string>();
  const stream = await context.resumableStream("large", () => source.stream);
  const text = `a${"😀".repeat(400_000)}`;
  source.push(text);
  source.close();
  assert.ok((await chunksOf(stream)).join("") === text);
});

test("racing callers have one producer, and skipCharacters counts UTF-16 units", async () => {
  const source = manualSource<string>();
  const racers = await Promise.all([1, 2, 3].map(() => context.resumableStream("race", () => source.stream)));
  const skips = [0, 1, 2, 3, 4, 5, 9];
  const resumed = await Promise.all(skips.map((skip) => context.resumableStream("race", assert.fail, skip)));
  source.push("a\ud83d", "", "\ude00b", "c");
  source.close();
  for (const racer of racers) assert.deepEqual(await chunksOf(racer), ["a", "😀b", "c"]);
  for (const [at, skip] of skips.entries()) assert.equal((await chunksOf(resumed[at])).join(""), "a😀bc".slice(skip));
});

test("a new stream replaces an earlier one, and cancels its source", async () => {
  const [first, second] = [manualSource<string>(), manualSource<string>()];
  first.push("old");
  const earlier = await context.createNewResumableStream("reused", () => first.stream);
  second.push("new");
  second.close();
  assert.deepEqual(await chunksOf(await context.createNewResumableStream("reused", () => second.stream)), ["new"]);
  await assert.rejects(chunksOf(earlier), { name: "RequestError" });
  await until(() => first.isCanceled);
});

test("a producer that fails or dies ends its readers with an error", async () => {
  await assert.rejects(
    context.resumableStream("thrown", () => assert.fail("no model")),
    /no model/,
  );
  assert.equal(await context.hasExistingStream("thrown"), "DONE");

  const source = manualSource<string>();
  const failing = await context.resumableStream("failing", () => source.stream);
  source.fail(new Error("an expected failure"));
  await assert.rejects(chunksOf(failing), /closed as failed/);

  const tailrace = connect(dev.urls);
  const dying = createResumableStreamContext({
    waitUntil: null,
    keyPrefix: "my:app",
    tailrace,
    writerTimeoutMs: 6_000,
  });
  await dying.resumableStream("dying", () => new ReadableStream());
  const resumed = await context.resumeExistingStream("dying");
  await tailrace.close({ timeoutMs: 0 });
  await assert.rejects(chunksOf(resumed), /closed as abandoned/);
});
