import assert from "node:assert/strict";
import { test } from "node:test";
import { byteLengthOf } from "../../../base/bytes.ts";
import { BatchKind, type StoredBatch } from "../../../model/batch.ts";
import { builtInSettings } from "../../../model/stream-settings.ts";
import type { ResponseForm } from "./requests.ts";
import { fittingBatches, responseMaxBytes } from "./response-size.ts";
import { readResponseParts } from "./responses.ts";

const positions = 2 ** 53 - 1e6;

/** A batch of a few bytes, whose header fields have the largest values. */
function tinyBatch(at: number): StoredBatch {
  return {
    kind: BatchKind.records,
    codec: 0,
    group: positions,
    term: positions,
    appendTimeMicros: 1.7e15 + 1,
    index: positions + at,
    baseOffset: positions + at,
    recordCount: 1,
    payloadBytes: 2,
    digest: new Uint8Array(32),
    header: new Uint8Array(128),
    payload: Uint8Array.of(0x0a, 0),
  };
}

for (const form of ["records", "payload", "stored"] satisfies ResponseForm[])
  test(`a response of many small batches fits into 4 MiB in form ${form}`, () => {
    const slices = Array.from({ length: 40_000 }, (_, at) => ({ batch: tinyBatch(at), skip: 0, take: 1 }));
    const batches = fittingBatches(slices, form, responseMaxBytes(4 << 20));
    const ends = { streamId: positions, nextOffset: positions, logStart: 0, highWatermark: positions };
    const answer = { batches, ...ends, lagMs: 1, keeping: builtInSettings, isImmutable: false, closeReason: undefined };
    const length = byteLengthOf(readResponseParts(answer, form));
    assert.ok(length <= 4 << 20 && length > 2 << 20, `${length} bytes`);
  });
