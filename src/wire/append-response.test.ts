import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary, toBinary, toJsonString } from "@bufbuild/protobuf";
import fc from "../../test/support/properties.ts";
import { appendedRange, encodeAppendResponse, encodeAppendStreamResponse } from "./append-response.ts";
import { AppendResponseSchema, AppendStreamResponseSchema } from "./gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "./position.ts";
import { receiptJson } from "./receipt-json.ts";
import { fromMicros } from "./timestamp.ts";

const position = fc.oneof(fc.maxSafeNat(), fc.nat(300));

test("append responses are serialized exactly as by protobuf-es", async () => {
  await fc.assert(
    fc.property(
      fc.record({
        streamId: position,
        startOffset: position,
        nextOffset: position,
        index: position,
        appendTimeMicros: position,
        digest: fc.uint8Array({ minLength: 32, maxLength: 32 }),
      }),
      (receipt) => {
        const { streamId, startOffset, nextOffset, index, appendTimeMicros, digest } = receipt;
        const message = create(AppendResponseSchema, {
          streamId: fromPosition(streamId),
          startOffset: fromPosition(startOffset),
          nextOffset: fromPosition(nextOffset),
          index: fromPosition(index),
          appendTime: fromMicros(appendTimeMicros),
          digest,
        });
        const bytes = encodeAppendResponse(receipt);
        assert.deepEqual([...bytes], [...toBinary(AppendResponseSchema, message)]);
        const streamed = create(AppendStreamResponseSchema, { appended: message });
        assert.deepEqual([...encodeAppendStreamResponse(bytes)], [...toBinary(AppendStreamResponseSchema, streamed)]);
        const range = { startOffset, nextOffset, duplicate: false };
        assert.deepEqual(appendedRange(bytes), range);
        const again = toBinary(AppendResponseSchema, { ...message, duplicate: true });
        assert.deepEqual(appendedRange(again), { ...range, duplicate: true });
      },
    ),
    { numRuns: 1000 },
  );
});

test("append responses become the same JSON as by protobuf-es", async () => {
  const time = fc.tuple(fc.nat(4e9), fc.oneof(fc.constant(0), fc.nat(999)), fc.oneof(fc.constant(0), fc.nat(999)));
  const fields = {
    streamId: position.map(fromPosition),
    startOffset: position.map(fromPosition),
    nextOffset: position.map(fromPosition),
    index: position.map(fromPosition),
    appendTime: time.map(([seconds, ms, micros]) => fromMicros(seconds * 1e6 + ms * 1000 + micros)),
    digest: fc.uint8Array({ minLength: 32, maxLength: 32 }),
  };
  const others = { duplicate: fc.boolean(), closed: fc.boolean(), lastSequence: position.map(fromPosition) };
  await fc.assert(
    fc.property(fc.oneof(fc.record(fields), fc.record({ ...fields, ...others }, { requiredKeys: [] })), (init) => {
      const bytes = toBinary(AppendResponseSchema, create(AppendResponseSchema, init));
      const message = fromBinary(AppendResponseSchema, bytes);
      assert.equal(receiptJson(bytes), toJsonString(AppendResponseSchema, message, { alwaysEmitImplicit: true }));
    }),
    { numRuns: 1000 },
  );
});
