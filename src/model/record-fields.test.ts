import assert from "node:assert/strict";
import { test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import fc from "../../test/support/properties.ts";
import { RecordSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { RecordFields } from "./record-fields.ts";

function recordOf(value: string | Uint8Array, path: string) {
  const fields = RecordFields.of({ keyField: path, timeField: path })?.encode(Buffer.from(value));
  const { key, time } = fromBinary(RecordSchema, fields ?? new Uint8Array(0));
  return { key: key && Buffer.from(key).toString(), time: time && [Number(time.seconds), time.nanos] };
}

test("a key is the content of a string, or the text of a number or boolean", () => {
  const cases: [string, string | undefined][] = [
    ['{"a":{"b":9007199254740993}}', "9007199254740993"],
    ['\ufeff { "a" : { "b" : -1.50e3 } }\r', "-1.50e3"],
    ['{"a.b":false}', "false"],
    ['{"\\u0061":{"b":"\\ud83d\\ude00\\n"}}', "😀\n"],
    ['{"a":{"b":""}}', ""],
    ['{"a":{"b":1,"b":2}}', "2"],
    ['{"x":"\\",\\"a.b\\":1","y":{"a.b":1},"a":{"bb":1},"":1,"a.":1}', undefined],
    [`{"a.b":"${"x".repeat(4096)}"}`, "x".repeat(4096)],
    [`{"a.b":"${"x".repeat(4097)}"}`, undefined],
    ...["null", "{}", "[1]", "word", '"\\ud83d"', '"\\x"'].map((field): [string, undefined] => [
      `{"a.b":${field}}`,
      undefined,
    ]),
    ...["", '{"a.b":1', '{"a.b":1}x', '[{"a.b":1}]', '{"a.b":1,}'].map((value): [string, undefined] => [
      value,
      undefined,
    ]),
  ];
  for (const [value, key] of cases) assert.equal(recordOf(value, "a.b").key, key, value);
});

test("a time is RFC 3339, or a Unix time whose magnitude implies its unit", () => {
  const second = 1_767_225_600;
  const cases: [string, [number, number] | undefined][] = [
    ["1767225600", [second, 0]],
    ["1767225600.123456789", [second, 123_456_789]],
    ["1767225600123", [second, 123_000_000]],
    ['"1767225600123456"', [second, 123_456_000]],
    ["1767225600123456789", [second, 123_456_789]],
    ["1.7672256005e9", [second, 500_000_000]],
    ["0", [0, 0]],
    ["-1.25", [-2, 750_000_000]],
    ['"2026-01-01T01:00:00.1234567891+01:00"', [second, 123_456_789]],
    ['"2026-01-01 00:00:00z"', [second, 0]],
    ['"9999-12-31T23:59:59.999999999Z"', [253_402_300_799, 999_999_999]],
    ['"0001-01-01T00:00:00Z"', [-62_135_596_800, 0]],
    ...[
      '"0000-12-31T00:00:00Z"',
      '"2026-01-01T00:00:00"',
      '"2026-02-30T00:00:00Z"',
      "1e30",
      "1e999",
      '""',
      '"\\x"',
      "true",
    ].map((field): [string, undefined] => [field, undefined]),
  ];
  for (const [field, time] of cases) assert.deepEqual(recordOf(`{"t":${field}}`, "t").time, time, field);
});

test("finds the same field as JSON.parse, among arbitrary other fields", async () => {
  await fc.assert(
    fc.property(fc.jsonValue(), fc.string({ unit: "binary" }), fc.nat(2), (other, key, indent) => {
      const value = JSON.stringify({ before: other, a: { inner: other, b: key }, after: other }, null, indent);
      assert.equal(recordOf(value, "a.b").key, key);
    }),
  );
});

test("a value that is truncated anywhere has no fields", () => {
  const value = '{"a":{"b":1},"c":["\\"}",{"d":2}]}';
  for (let end = 0; end < value.length; end++) assert.equal(recordOf(value.slice(0, end), "a.b").key, undefined);
});
