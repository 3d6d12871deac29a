import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { present } from "../../base/assert.ts";
import { systemHash } from "../../host/hash.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { type ChainEnd, whyNotAfter } from "./batch-chain.ts";
import { readBatch } from "./batch-reader.ts";
import { type BatchFields, checkpointPayload, writeBatchHeader } from "./batch-writer.ts";
import { positionAfter } from "./stored-batch.ts";

const group = 3;
const zeros = new Uint8Array(32);

function batchOf(fields: Partial<BatchFields>, payload: Uint8Array, before: Uint8Array): StoredBatch {
  const bytes = new Uint8Array(128 + payload.length);
  bytes.set(payload, 128);
  const defaults = {
    kind: BatchKind.records,
    group,
    index: 8,
    baseOffset: 20,
    recordCount: 2,
    term: 4,
    appendTimeMicros: 700,
  };
  writeBatchHeader(bytes, payload, { ...defaults, ...fields }, before, systemHash, bytes);
  return present(readBatch(bytes, group, systemHash), "it was just written");
}

const seventh = batchOf({ index: 7, baseOffset: 18 }, Uint8Array.of(7), zeros);
const end = positionAfter(seventh);
const payload = Uint8Array.of(8);
/** A chain whose last batch is lost, so any later batch may follow. */
const broken: ChainEnd = { ...end, digest: undefined };

describe("whyNotAfter()", () => {
  test("accepts the next batch, and the next checkpoint", () => {
    assert.equal(whyNotAfter(end, batchOf({}, payload, end.digest), systemHash), undefined);
    const state = checkpointPayload(end.term, end.digest, new Uint8Array(3));
    const checkpoint = batchOf({ kind: BatchKind.checkpoint, recordCount: 0 }, state, end.digest);
    assert.equal(whyNotAfter(end, checkpoint, systemHash), undefined);
  });

  const cases: { name: string; batch: StoredBatch; message: RegExp }[] = [
    {
      name: "a skipped index",
      batch: batchOf({ index: 9 }, payload, end.digest),
      message: /batch 9 is where batch 8 should be/,
    },
    { name: "the same index again", batch: batchOf({ index: 7 }, payload, end.digest), message: /batch 7 is where/ },
    {
      name: "a skipped offset",
      batch: batchOf({ baseOffset: 21 }, payload, end.digest),
      message: /at offset 21, not at 20/,
    },
    {
      name: "a term that goes back",
      batch: batchOf({ term: 3 }, payload, end.digest),
      message: /has term 3, but the one before it has 4/,
    },
    {
      name: "a time that goes back",
      batch: batchOf({ appendTimeMicros: 699 }, payload, end.digest),
      message: /earlier time/,
    },
    {
      name: "another batch's digest",
      batch: batchOf({}, payload, zeros),
      message: /digest that doesn't match the batch before it/,
    },
    {
      name: "a checkpoint that names another previous digest",
      batch: batchOf(
        { kind: BatchKind.checkpoint, recordCount: 0 },
        checkpointPayload(end.term, zeros, new Uint8Array(3)),
        end.digest,
      ),
      message: /doesn't match the batch before it/,
    },
    {
      name: "a checkpoint that names another previous term",
      batch: batchOf(
        { kind: BatchKind.checkpoint, recordCount: 0 },
        checkpointPayload(end.term - 1, end.digest, new Uint8Array(3)),
        end.digest,
      ),
      message: /doesn't match the batch before it/,
    },
  ];
  for (const { name, batch, message } of cases) {
    test(`rejects ${name}`, () => assert.match(whyNotAfter(end, batch, systemHash) ?? "", message));
  }

  test("accepts any later batch after a lost one, and checks a checkpoint against its own previous digest", () => {
    const later = batchOf({ index: 12, baseOffset: 40 }, payload, zeros);
    assert.equal(whyNotAfter(broken, later, systemHash), undefined);
    assert.match(whyNotAfter(broken, batchOf({ index: 6 }, payload, zeros), systemHash) ?? "", /batch 6 is where/);
    const before = new Uint8Array(32).fill(5);
    const state = checkpointPayload(4, before, new Uint8Array(3));
    const fields = { kind: BatchKind.checkpoint, recordCount: 0, index: 12, baseOffset: 40 };
    assert.equal(whyNotAfter(broken, batchOf(fields, state, before), systemHash), undefined);
    assert.match(
      whyNotAfter(broken, batchOf(fields, state, zeros), systemHash) ?? "",
      /digest that doesn't match the batch before it/,
    );
  });
});
