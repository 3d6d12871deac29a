import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import fc from "../../test/support/properties.ts";
import { atOnce } from "../base/steps.ts";
import { TailraceError } from "../model/errors.ts";
import { AppendRequestSchema } from "./gen/tailrace/v1/log_pb.ts";
import { RecordsSchema } from "./gen/tailrace/v1/record_pb.ts";
import { splitRecords } from "./split-records.ts";
import { appendMethod, undecodedRecords } from "./undecoded-records.ts";

/** The serialized fields of an AppendRequest, to be concatenated in any order. */
const records = fc
  .array(fc.record({ value: fc.uint8Array({ maxLength: 200 }) }), { minLength: 1, maxLength: 3 })
  .map((some) => ({ isRecords: true, bytes: toBinary(RecordsSchema, create(RecordsSchema, { records: some })) }));
const rest = fc
  .record({
    stream: fc.string({ maxLength: 9 }),
    batch: fc.uint8Array({ maxLength: 9 }),
    streamId: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
  })
  .map((fields) => ({ isRecords: false, bytes: toBinary(AppendRequestSchema, create(AppendRequestSchema, fields)) }));
const parts = fc.array(fc.oneof(records, rest), { maxLength: 6 });

const join = (some: { bytes: Uint8Array }[]) => Buffer.concat(some.map(({ bytes }) => bytes));

describe("the records of a request", () => {
  test("are its original bytes in any field order, and the other fields are decoded", async () => {
    await fc.assert(
      fc.property(parts, (all) => {
        const split = atOnce(splitRecords(new Uint8Array(join(all))));
        assert.deepEqual([...split.records], [...join(all.filter(({ isRecords }) => isRecords))]);
        assert.deepEqual([...split.rest], [...join(all.filter(({ isRecords }) => !isRecords))]);
      }),
    );
  });

  test("are the same among unknown fields", async () => {
    await fc.assert(
      fc.property(parts, (all) => {
        const request = fromBinary(appendMethod.input, new Uint8Array(join(all)));
        assert.deepEqual([...undecodedRecords(request)], [...join(all.filter(({ isRecords }) => isRecords))]);
      }),
    );
  });

  test("are a view if they are contiguous", () => {
    const bytes = Uint8Array.of(0x12, 1, 0x73, 0x0a, 0, 0x0a, 2, 0x1a, 0);
    assert.equal(atOnce(splitRecords(bytes)).records.buffer, bytes.buffer);
    assert.equal(atOnce(splitRecords(bytes)).rest.buffer, bytes.buffer);
    assert.equal(undecodedRecords(fromBinary(appendMethod.input, bytes)).buffer, bytes.buffer);
  });

  const malformed = [
    { name: "a truncated tag", bytes: [0x80] },
    { name: "a truncated length", bytes: [0x0a, 0x80] },
    { name: "a truncated record", bytes: [0x0a, 2, 0] },
    { name: "a truncated field", bytes: [0x12, 2, 0] },
    { name: "a truncated number", bytes: [0x40, 0x80] },
    { name: "a truncated fixed64", bytes: [0x41, 0] },
    { name: "a truncated fixed32", bytes: [0x45, 0] },
    { name: "a group", bytes: [0x0b, 0x0c] },
  ];
  for (const { name, bytes } of malformed)
    test(`${name} is rejected`, () => {
      assert.throws(() => atOnce(splitRecords(Uint8Array.from(bytes))), TailraceError);
    });

  test("of another wire type are rejected, here or by protobuf-es", () => {
    const bytes = Uint8Array.of(0x08, 1);
    assert.throws(() => undecodedRecords(fromBinary(appendMethod.input, bytes)), TailraceError);
    const split = atOnce(splitRecords(bytes));
    assert.deepEqual([split.records.length, [...split.rest]], [0, [...bytes]]);
  });
});
