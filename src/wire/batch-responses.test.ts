import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary } from "@bufbuild/protobuf";
import fc from "../../test/support/properties.ts";
import { joinBytes } from "../base/bytes.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { RecordsWriter } from "../model/records-writer.ts";
import { toBatchMessage } from "./batch-message.ts";
import { encodeReadBatches, encodeTailBatch } from "./batch-responses.ts";
import { ReadResponseSchema, TailResponseSchema } from "./gen/tailrace/v1/log_pb.ts";

type Numbers = Pick<StoredBatch, "baseOffset" | "index" | "term" | "appendTimeMicros">;

function batchOf(valueSizes: readonly number[], numbers: Numbers): StoredBatch {
  const writer = new RecordsWriter();
  for (const [at, size] of valueSizes.entries()) writer.add(new Uint8Array(size).fill(at));
  const isControl = valueSizes.length === 0;
  const payload = isControl ? Uint8Array.of(8, 1) : writer.take();
  return {
    ...numbers,
    kind: isControl ? BatchKind.checkpoint : BatchKind.records,
    recordCount: valueSizes.length,
    payload,
    payloadBytes: payload.length,
    header: new Uint8Array(128).fill(7),
    digest: new Uint8Array(32).fill(9),
  } as StoredBatch;
}

const position = fc.oneof(fc.nat(2), fc.integer({ min: 0, max: 2 ** 53 - 100 }));
const slices = fc
  .tuple(
    fc.array(fc.oneof(fc.nat(3), fc.nat(3_000)), { maxLength: 4 }),
    fc.record({ baseOffset: position, index: position, term: position, appendTimeMicros: position }),
    fc.nat(),
    fc.nat(),
  )
  .map(([sizes, numbers, first, count]) => {
    const skip = first % Math.max(sizes.length, 1);
    const take = sizes.length === 0 ? 0 : 1 + (count % (sizes.length - skip));
    return { batch: batchOf(sizes, numbers), skip, take };
  });
const forms = fc.constantFrom("records", "payload", "stored" as const);

test("the parts decode to the messages that protobuf-es builds", async () => {
  await fc.assert(
    fc.property(fc.array(slices, { maxLength: 4 }), forms, fc.nat(200), (all, form, stream) => {
      const batches = all.map(({ batch, skip, take }) => toBatchMessage(batch, skip, take, form));
      const read = fromBinary(ReadResponseSchema, joinBytes(encodeReadBatches(all, form)));
      assert.deepEqual(read, create(ReadResponseSchema, { batches }));
      for (const [at, slice] of all.entries()) {
        const tail = fromBinary(TailResponseSchema, joinBytes(encodeTailBatch(stream, slice, form)));
        assert.deepEqual([tail.stream, tail.frame], [stream, { case: "batch", value: batches[at] }]);
      }
    }),
  );
});

test("a large payload is not copied, in any form", () => {
  const batch = batchOf([5_000, 5_000], { baseOffset: 0, index: 1, term: 1, appendTimeMicros: 1 });
  for (const form of ["records", "payload", "stored"] as const) {
    for (const slice of [
      { batch, skip: 0, take: 2 },
      { batch, skip: 1, take: 1 },
    ]) {
      for (const parts of [encodeReadBatches([slice], form), encodeTailBatch(0, slice, form)]) {
        const copied = parts.filter(({ buffer }) => buffer !== batch.payload.buffer);
        assert.ok(joinBytes(copied).length < 256);
      }
    }
  }
});
