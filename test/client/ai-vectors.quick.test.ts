/** The test vectors of the chat's protocol. */
import assert from "node:assert/strict";
import { test } from "node:test";
import vectors from "../../docs/reference/chat-vectors.json" with { type: "json" };
import { Holding } from "../../src/client/ai/admission.ts";
import { readJson } from "../../src/client/ai/body.ts";
import { emptyLog, readLog } from "../../src/client/ai/chat-log.ts";
import { CompactChunks } from "../../src/client/ai/chunks.ts";
import { limits } from "../../src/client/ai/limits.ts";
import { changeOf, turnRequestOf } from "../../src/client/ai/next-turn.ts";
import { split } from "../../src/client/ai/pieces.ts";
import { problemOf } from "../../src/client/ai/request.ts";
import { requestOf, said, streamOf } from "./support/chat-app.ts";

const asJson = (value) => JSON.parse(JSON.stringify(value));
const stored = (values) => values.map((value, offset) => ({ text: JSON.stringify(value), position: `${offset}@` }));

function compacted(chunks) {
  const compact = new CompactChunks();
  for (const chunk of chunks) compact.add(chunk);
  return compact;
}

for (const { name, chunks, compact } of vectors.compact) {
  test(`compaction: ${name}, wherever a reader has lost the stream`, () => {
    for (let end = 0; end <= chunks.length; end++) {
      const read = chunks.slice(0, end);
      assert.deepEqual(compacted([...read, ...compacted(read).restOf(compact)]).chunks, compact);
    }
    assert.deepEqual(compacted(chunks).chunks, compact);
  });
}

for (const { name, chat, records, messages } of vectors.fold) {
  test(`fold: ${name}, however the reads are split`, async () => {
    const all = stored([...vectors.chats[chat], ...records]);
    for (let end = 0; end < all.length; end++) {
      const { state } = await readLog(await readLog(emptyLog, all.slice(0, end)), all.slice(end));
      assert.deepEqual(asJson(state.messages), messages);
    }
  });
}

for (const { name, chat, body, trustParts, turn, status } of vectors.requests) {
  test(`request: ${name}`, async () => {
    const { state } = await readLog(emptyLog, stored(vectors.chats[chat]));
    const request = await turnRequestOf(body, undefined, { trustParts });
    const isNew = state.turns.length === 0;
    const decide = () => changeOf(state, request, { isTrusted: false, isTrimmed: false, isNew, seed: [] });
    if (status) assert.throws(decide, { status });
    else assert.deepEqual(asJson(decide()), turn);
  });
}

test("a trusted page that lacks an empty, stopped answer leaves it behind its question", async () => {
  const stopped = { id: "a1", role: "assistant", parts: [], metadata: { closeReason: "stopped" } };
  const state = { ...emptyLog.state, messages: [said("user", "q1"), stopped], turns: [{ answerId: "a1" }] };
  const historyAfter = async (...earlier) => {
    const messages = [...earlier, said("user", "q2")];
    const request = await turnRequestOf({ id: "c", messages, chatIntent: { seen: "a1", count: 2 } }, undefined);
    return changeOf(state, request, { isTrusted: true, isTrimmed: false, isNew: false, seed: [] }).history;
  };
  assert.equal(await historyAfter(said("user", "q1")), undefined);
  assert.deepEqual(await historyAfter(said("system", "s"), said("user", "q1")), [said("system", "s"), "q1", "a1"]);
  assert.deepEqual(await historyAfter(said("system", "s")), [said("system", "s")]);
});

test("the limits are the protocol's", () => assert.deepEqual(limits, vectors.limits));

/** The error message for a first question that arrives in chunks of this size. */
async function rejectionOf(bytes: Uint8Array, size: number): Promise<string | undefined> {
  const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, at) =>
    bytes.subarray(at * size, (at + 1) * size),
  );
  const upload = new Holding("body", "vectors");
  try {
    const body = await readJson(requestOf({ body: streamOf(chunks), duplex: "half" }), upload, 64 << 20);
    const context = { isTrusted: false, isTrimmed: false, isNew: true, seed: [] };
    return problemOf(body) ?? void changeOf(emptyLog.state, await turnRequestOf(body, undefined), context);
  } catch (error) {
    assert.equal(error.status, 400);
    return error.message;
  } finally {
    upload.end();
  }
}

for (const { name, text, status, limit } of vectors.bodies) {
  test(`body: ${name}, however it is split`, async () => {
    const bytes = Buffer.from(text.map((each) => (typeof each === "string" ? each : each[0].repeat(each[1]))).join(""));
    for (const size of [bytes.length, bytes.length < 10_000 ? 1 : 9_973]) {
      const rejection = await rejectionOf(bytes, size);
      if (status) assert.match(rejection, new RegExp(limit ? `\\b${limits[limit]}\\b` : "."));
      else assert.equal(rejection, undefined);
    }
  });
}

test("pieces fit into a record, and split no character", () => {
  for (const character of ["😀", "語", '"', "\0"]) {
    const value = character.repeat(300_000);
    const texts = split(value).flatMap(({ text }) => text ?? []);
    assert.ok(texts.every((text) => text.isWellFormed() && Buffer.byteLength(JSON.stringify(text)) < 800_000));
    assert.ok(JSON.parse(texts.join("")) === value);
  }
});
