/** The test vectors of the chat's protocol. */
import assert from "node:assert/strict";
import { test } from "node:test";
import vectors from "../../docs/reference/chat-vectors.json" with { type: "json" };
import { emptyLog, readLog } from "../../src/client/ai/chat-log.ts";
import { CompactChunks } from "../../src/client/ai/chunks.ts";
import { changeOf, turnRequestOf } from "../../src/client/ai/next-turn.ts";
import { split } from "../../src/client/ai/pieces.ts";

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

for (const { name, chat, body, turn, status } of vectors.requests) {
  test(`request: ${name}`, async () => {
    const { state } = await readLog(emptyLog, stored(vectors.chats[chat]));
    const request = await turnRequestOf(body, undefined);
    const isNew = state.turns.length === 0;
    const decide = () => changeOf(state, request, { isTrusted: false, isTrimmed: false, isNew, seed: [] });
    if (status) assert.throws(decide, { status });
    else assert.deepEqual(asJson(decide()), turn);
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
