import assert from "node:assert/strict";
import { test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { AppendRequestSchema } from "../wire/gen/tailrace/v1/log_pb.ts";
import { appendMessage, withStreamId } from "./append-messages.ts";

test("a forwarded append names the stream by its resolved id, whatever the client sent", () => {
  const payload = Uint8Array.of(0x0a, 0);
  const producer = { id: new Uint8Array(16).fill(1), epoch: 2, sequence: 3 };
  const once = withStreamId(appendMessage("s", payload, { producer, expectedOffset: 5 }), 300);
  const {
    stream,
    batch,
    streamId,
    producer: sent,
    expectedOffset,
  } = fromBinary(AppendRequestSchema, withStreamId(once, 301));
  assert.deepEqual([stream, batch, streamId, expectedOffset], ["s", payload, 301n, 5n]);
  assert.deepEqual([sent?.id, sent?.epoch, sent?.sequence], [producer.id, 2, 3n]);
});
