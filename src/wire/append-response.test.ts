import assert from "node:assert/strict";
import { test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import fc from "../../test/support/properties.ts";
import { appendedRange, encodeAppendResponse, encodeAppendStreamResponse } from "./append-response.ts";
import { AppendResponseSchema, AppendStreamResponseSchema } from "./gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "./position.ts";
import { fromMicros } from "./timestamp.ts";

const position = fc.oneof(fc.maxSafeNat(), fc.nat(300));

test("append responses are serialized exactly as by protobuf-es", () => {
  fc.assert(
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
