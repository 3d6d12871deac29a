/** A handle's fences and forks, and keys and headers as text. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { http2 } from "../../src/client/http2.ts";
import {
  connect,
  headerText,
  keyText,
  type StoredRecord,
  type Stream,
  type Tailrace,
  text,
} from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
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

const joined = async (stream: Stream<string>) => (await all(stream.readable())).join("");

test("each kind of append needs the stream's fence", async () => {
  const stream = tailrace.stream("fenced", { codec: text });
  await stream.append("a");
  assert.equal((await stream.fence("é")).nextOffset, 1);
  const appends: ((fence: string | undefined) => Promise<unknown>)[] = [
    (fence) => stream.append("b", { fence }),
    (fence) => stream.appendAll([{ value: "c" }], { fence: new TextEncoder().encode(fence) }),
    (fence) => stream.appendOnce([{ value: "d" }], { producer: "p", sequence: 0, fence }),
    (fence) => stream.readable({ limit: 1 }).pipeTo(stream.writable({ fence, keepOpen: true })),
    (fence) => stream.close({ fence }),
  ];
  for (const append of appends) {
    for (const wrong of [undefined, "old"]) await assert.rejects(append(wrong), { reason: "FENCED" });
    await append("é");
  }
  assert.deepEqual([await joined(stream), (await stream.describe())?.closed], ["abcda", true]);
});

test("only an empty token removes a fence", async () => {
  const stream = tailrace.stream("unfenced", { codec: text });
  await stream.create();
  await stream.fence("a");
  // @ts-expect-error: JavaScript callers can leave out the token.
  await assert.rejects(stream.fence(), TypeError);
  await stream.fence("");
  await stream.append("a");
});

test("appends share a batch only if they have the same fence, also in a pipeline", async () => {
  await using pipelined = connect(node.url, { http: http2() });
  for (const [name, client] of Object.entries({ tailrace, pipelined })) {
    const stream = client.stream(name);
    await stream.create();
    await stream.fence("new");
    const fences = ["new", "new", "new", "old", "new", undefined, "new"];
    const results = await Promise.allSettled(fences.map((fence) => stream.append(new Uint8Array(400_000), { fence })));
    const outcomes = results.map((result) =>
      result.status === "fulfilled" ? result.value.offset : result.reason.reason,
    );
    assert.deepEqual(outcomes, [0, 1, 2, "FENCED", 3, "FENCED", 4]);
  }
});

test("a fork has the records below its offset, and a handle with the same codec", async () => {
  const source = tailrace.stream("source", { codec: text, idleTtlMs: 600_000 });
  for (const value of "abc") await source.append(value);
  const whole = await source.fork("whole");
  const part = await source.fork("part", { at: 1, retentionAgeMs: 90_000 });
  await part.append("x");
  const streams = [source, await source.fork("whole"), part, await part.fork("empty", { at: 0 })];
  assert.deepEqual(await Promise.all(streams.map(joined)), ["abc", "abc", "ax", ""]);
  assert.equal((await part.describe())?.settings.retentionAgeMs, 90_000);
  await assert.rejects(part.fork("whole"), { reason: "STREAM_EXISTS" });
  await assert.rejects(source.fork("far", { at: 4 }), { reason: "PAST_END" });
  await tailrace.stream("whole").delete();
  await assert.rejects(whole.append("second half"), { reason: "STREAM_NOT_FOUND" });
});

test("readers, workers and followers of a prefix get keys and headers as text", async () => {
  const stream = tailrace.stream("texts/a", { codec: text });
  const fields = [{ key: "\ufeffé", headers: { h: "😀" } }, { key: Uint8Array.of(255), headers: { h: "" } }, {}];
  await stream.appendAll(
    fields.map((each) => ({ ...each, value: "v" })),
    { close: true },
  );
  const [worked, followed]: [StoredRecord<unknown>[], StoredRecord<unknown>[]] = [[], []];
  await stream.work("group", (record) => worked.push(record), { concurrency: 1 });
  for await (const record of tailrace.follow("texts/")) if (followed.push(record) === 3) break;
  for (const records of [await all(stream.read()), worked, followed]) {
    assert.deepEqual(records.map(keyText), ["\ufeffé", "\ufffd", undefined]);
    assert.deepEqual(
      records.map((record) => headerText(record, "h")),
      ["😀", "", undefined],
    );
  }
});
