/** A stream's writer, whose records have no hole. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { until } from "../support/until.ts";
import { all } from "./support/all.ts";

let node: TestNode;
let tailrace: Tailrace;
before(async () => {
  node = await startTestNode();
  tailrace = connect(node.url);
});
after(async () => {
  await tailrace.close();
  await node.close();
});

const streamOf = (name: string, settings = {}) => tailrace.stream(name, { codec: text, ...settings });
const stored = (name: string) => all(streamOf(name).read()).then((read) => read.map(({ value }) => value));
const numbers = (count: number) => Array.from({ length: count }, (_, at) => `${at}`);
const sourceOf = (values: string[]) =>
  new ReadableStream({
    start(controller) {
      for (const value of values) controller.enqueue(value);
      controller.close();
    },
  });

test("piped values are stored in order, in few batches, and the stream is closed", async () => {
  await sourceOf(numbers(12_000)).pipeTo(streamOf("piped").writable());
  assert.deepEqual(await stored("piped"), numbers(12_000));
  const { stream } = await tailrace.services.streams.getStream({ name: "piped" });
  assert.ok(stream?.closed && stream.nextIndex < 100n, `${stream?.nextIndex} batches`);
});

test("a writer can leave the stream open, and can refuse to write after another", async () => {
  const write = () => sourceOf(["a"]).pipeTo(streamOf("open").writable({ keepOpen: true, expectedOffset: 0 }));
  await write();
  await assert.rejects(write(), { reason: "OFFSET_TAKEN", nothingWritten: true });
  await sourceOf([]).pipeTo(streamOf("open").writable());
  assert.deepEqual([await stored("open"), (await streamOf("open").describe())?.closed], [["a"], true]);
});

test("nothing is stored after a record that the node rejects", async () => {
  const stream = streamOf("rejected", { recordMaxBytes: 100 });
  const values = [...numbers(10), "x".repeat(200), ...numbers(124)];
  await assert.rejects(sourceOf(values).pipeTo(stream.writable()), { reason: "LIMIT", nothingWritten: false });
  assert.deepEqual([await stored("rejected"), (await stream.describe())?.closed], [numbers(10), false]);
});

test("nothing is stored after a batch that has failed, although the node is reachable again", async () => {
  const original = globalThis.fetch;
  const writer = streamOf("outage").writable().getWriter();
  await writer.write("first");
  await until(async () => (await streamOf("outage").describe())?.nextOffset === 1);
  let respond = (_: Response) => {};
  const outage = new Promise<Response>((resolve) => {
    respond = resolve;
  });
  const isSent = new Promise<void>((resolve) => {
    globalThis.fetch = (url, init) => {
      if (!`${url}`.endsWith("/Append")) return original(url, init);
      globalThis.fetch = original;
      resolve();
      return outage;
    };
  });
  await writer.write("lost");
  await isSent;
  for (const value of numbers(124)) await writer.write(value);
  respond(new Response("", { status: 403 }));
  await assert.rejects(writer.closed, /stopped after 1 records: .*status 403/);
  await assert.rejects(writer.write("later"));
  await streamOf("outage").close();
  assert.deepEqual(await stored("outage"), ["first"]);
});

test("a writer doesn't continue in a new stream of the same name", async () => {
  const writer = streamOf("deleted").writable().getWriter();
  await writer.write("a");
  await until(async () => (await streamOf("deleted").describe())?.nextOffset === 1);
  await streamOf("deleted").delete();
  await writer.write("b");
  await assert.rejects(writer.close(), { reason: "STREAM_NOT_FOUND" });
  assert.equal(await streamOf("deleted").describe(), undefined);
});

test("if the source fails, its values are stored, and the stream stays open", async () => {
  const writer = streamOf("failed").writable().getWriter();
  await writer.write("a");
  await writer.abort(new Error("the model has failed"));
  assert.deepEqual([await stored("failed"), (await streamOf("failed").describe())?.closed], [["a"], false]);
});

test("closing the client waits for the values that a writer has accepted", async () => {
  const client = connect(node.url);
  const writer = client.stream("flushed", { codec: text }).writable().getWriter();
  await writer.write("a");
  await client.close();
  assert.deepEqual(await stored("flushed"), ["a"]);
  await assert.rejects(writer.write("b"), /the client is closed/);
});

test("a character that is split over two writes stays whole", async () => {
  const halves = "a😀😀b".split("");
  await sourceOf(halves).pipeTo(streamOf("split").writable());
  const appended = streamOf("split-appends");
  for (const value of ["a\ud83d", "", "\ude00\ud83d"]) await appended.append(value);
  await assert.rejects(appended.append("\ude00b", { expectedOffset: 0 }), { reason: "OFFSET_TAKEN" });
  await appended.append("\ude00b");
  for (const name of ["split", "split-appends"]) assert.equal((await stored(name)).join(""), "a😀😀b");
});
