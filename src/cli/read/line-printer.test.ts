import assert from "node:assert/strict";
import { test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { recycle } from "../../base/buffer-pool.ts";
import { BatchSchema, RecordsSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { LinePrinter } from "./line-printer.ts";
import { RawPrinter } from "./raw-printer.ts";

/** Value lengths around the points where the length varint of the value or record gains a byte. */
const lengths = [0, 1, 124, 125, 126, 127, 128, 129, 16_379, 16_380, 16_381, 16_383, 16_384, 0, 300_000, 5, 0];

for (const [Printer, separator] of [[LinePrinter, "\n"] as const, [RawPrinter, ""] as const]) {
  test(`${Printer.name} prints each range of records of any length, with keys and without`, () => {
    const values = lengths.map((length, at) => String.fromCharCode(97 + at).repeat(length));
    const printer = new Printer();
    for (const keyEvery of [1, 3, 100]) {
      const records = values.map((value, at) => ({
        value: Buffer.from(value),
        ...((at + 1) % keyEvery === 0 ? { key: Buffer.from("k") } : {}),
      }));
      const payload = toBinary(RecordsSchema, create(RecordsSchema, { records }));
      for (let skip = 0; skip < values.length; skip++) {
        for (const take of [1, values.length - skip]) {
          printer.add(create(BatchSchema, { payload: payload.slice(), recordCount: values.length }), skip, take);
          const pieces = printer.takeAll();
          const expected = values.slice(skip, skip + take).map((value) => value + separator);
          assert.ok(Buffer.concat(pieces).toString() === expected.join(""), `${take} records from ${skip}`);
          for (const piece of pieces) recycle(piece);
        }
      }
    }
  });
}

test("printing doesn't allocate a subarray per line", () => {
  const records = Array.from({ length: 1_000 }, () => ({ value: new Uint8Array(100) }));
  const payload = toBinary(RecordsSchema, create(RecordsSchema, { records }));
  const subarray = payload.subarray.bind(payload);
  let views = 0;
  payload.subarray = (start, end) => {
    views++;
    return subarray(start, end);
  };
  const printer = new LinePrinter();
  printer.add(create(BatchSchema, { payload, recordCount: 1_000 }), 0, 1_000);
  assert.deepEqual([printer.byteLength, views], [101_000, 1]);
});
