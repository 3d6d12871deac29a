import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import fc from "../../../../test/support/properties.ts";
import { atOnce } from "../../../base/steps.ts";
import { AppendRequestSchema, Routing } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { splitRecords } from "../../../wire/split-records.ts";
import { appendCommand } from "../../service/operations/requests.ts";
import { decodeAppend } from "./hot-handlers.ts";

const records = fc.array(fc.record({ value: fc.uint8Array() }), { maxLength: 3 });
const stream = fc.oneof(fc.string(), fc.string({ unit: "binary" }), fc.string({ minLength: 120, maxLength: 135 }));
const condition = fc.record(
  {
    expectedOffset: fc.bigInt(0n, 9n),
    fence: fc.uint8Array({ maxLength: 3 }),
    streamId: fc.bigInt(1n, 9n),
    routing: fc.constantFrom(Routing.UNSPECIFIED, Routing.REFUSE),
  },
  { requiredKeys: [] },
);

function expected(request: Uint8Array) {
  const { records, rest } = atOnce(splitRecords(request));
  return appendCommand(fromBinary(AppendRequestSchema, rest), records, request);
}

test("a request with only records and a stream decodes to the same command as with protobuf-es", async () => {
  const same = (init: MessageInitShape<typeof AppendRequestSchema>) => {
    const request = toBinary(AppendRequestSchema, create(AppendRequestSchema, init));
    assert.deepEqual(atOnce(decodeAppend(request)), expected(request));
  };
  await fc.assert(fc.property(records, stream, (records, stream) => same({ records, stream })));
  await fc.assert(
    fc.property(records, stream, condition, (records, stream, rest) => same({ records, stream, ...rest })),
  );
});

test("a stream name that is not UTF-8, or occurs twice, is left to protobuf-es", () => {
  assert.throws(() => atOnce(decodeAppend(Uint8Array.of(0x12, 1, 0xff))), { reason: "invalid_field" });
  assert.throws(() => atOnce(decodeAppend(Uint8Array.of(0x12, 2, 0x61))), { reason: "invalid_field" });
  assert.equal(atOnce(decodeAppend(Uint8Array.of(0x12, 1, 0x61, 0x12, 1, 0x62))).stream, "b");
});
