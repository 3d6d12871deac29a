import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type DescMessage, fromBinary, fromJsonString, toBinary } from "@bufbuild/protobuf";
import fc from "../../test/support/properties.ts";
import { joinBytes } from "../base/bytes.ts";
import { atOnce } from "../base/steps.ts";
import { AppendRequestSchema, TailRequestSchema } from "../wire/gen/tailrace/v1/log_pb.ts";
import { SetSubscriptionRequestSchema } from "../wire/gen/tailrace/v1/push_pb.ts";
import { decodeBinary } from "./binary-steps.ts";
import { jsonToBinary } from "./json-steps.ts";
import { checkedText, type UnknownNames } from "./json-text.ts";

const some = (members: Record<string, fc.Arbitrary<unknown>>) => {
  const odd = { weight: 1, arbitrary: fc.constantFrom(null, null, [], [null], {}, 1, "") };
  const entries = Object.entries(members).map(([name, arbitrary]) => [name, fc.oneof({ weight: 30, arbitrary }, odd)]);
  return fc.record(Object.fromEntries(entries), { requiredKeys: [] });
};
const few = (item: fc.Arbitrary<unknown>) => fc.array(item, { maxLength: 3 });
const bytes = fc.oneof(
  fc.base64String(),
  fc.base64String(),
  fc.string({ unit: fc.constantFrom("AB", "-_c", "=", " ", "\n") }),
);
const text = fc.string({ unit: fc.constantFrom(...'aaaaé"\\,:]}') });
const time = fc.constantFrom("1970-01-01T00:00:00Z", "1926-01-31T12:00:00.5+01:00", "2026-02-30T00:00:00Z");
const records = few(some({ value: bytes, time, key: bytes, headers: few(some({ name: text, value: bytes })) }));
const append = some({ stream: text, records, expectedOffset: fc.nat(), producer: some({ id: bytes }), fence: bytes });
const tail = some({ streams: few(some({ stream: text, start: some({ offset: fc.nat(), time }) })), other: few(text) });

function assertSame(schema: DescMessage, json: string, names: UnknownNames, partMaxChars: number): void {
  const request = Buffer.from(json);
  const inSteps = () => atOnce(jsonToBinary(schema, request, names, partMaxChars));
  let expected: Uint8Array;
  try {
    expected = toBinary(
      schema,
      fromJsonString(schema, checkedText(schema, request, names), { ignoreUnknownFields: true }),
    );
  } catch {
    assert.throws(inSteps, json);
    return;
  }
  assert.deepEqual(inSteps(), expected);
}

for (const [schema, request, names] of [
  [AppendRequestSchema, append, "reject"],
  [TailRequestSchema, tail, "ignore"],
] as const) {
  test(`JSON in parts gives the library's ${schema.name}, or both reject it`, { timeout: 60_000 }, async () => {
    const edit = fc.tuple(fc.nat(), fc.nat(1), fc.constantFrom("", ...'{}[]",:\\0 \u00a0'));
    await fc.assert(
      fc.property(
        request,
        fc.nat(1),
        edit,
        fc.constantFrom(1, 10, 60, 500),
        (value, indent, [position, removed, added], size) => {
          const json = JSON.stringify(value, undefined, indent);
          const at = position % json.length;
          assertSame(schema, json, names, size);
          assertSame(schema, json.slice(0, at) + added + json.slice(at + removed), names, size);
        },
      ),
      { numRuns: 1_000 },
    );
  });
}

test("repeated fields, and numbers that would be rounded, are rejected in any part", () => {
  const requests = [
    '{"records":[],"records":[]}',
    '{"records":[{"key":"","key":""}]}',
    '{"stream_id":1,"streamId":1}',
    '{"streamId":9007199254740993}',
    `{"streamId":"${"0".repeat(300)}1"}`,
  ];
  for (const json of requests) for (const size of [1, 500]) assertSame(AppendRequestSchema, json, "reject", size);
});

test("the error of a request that may hold secrets quotes nothing", () => {
  for (const json of ['{"secret":hidden}', '{"hidden":1}', '{"headers":"hidden"}']) {
    const convert = () => atOnce(jsonToBinary(SetSubscriptionRequestSchema, Buffer.from(json), "reject", 1));
    assert.throws(convert, ({ message }: Error) => /not quoted/.test(message) && !/hidden/.test(message));
  }
});

test("a binary message decodes the same in steps", () => {
  const headers = Array(3_000).fill({ name: "a" });
  const parts = [
    { producer: { epoch: 1 }, records: [{}, { headers }, ...Array(5_000).fill({})] },
    { stream: "s", producer: { id: new Uint8Array(9_000) } },
  ];
  const request = joinBytes(parts.map((part) => toBinary(AppendRequestSchema, create(AppendRequestSchema, part))));
  assert.deepEqual(atOnce(decodeBinary(AppendRequestSchema, request)), fromBinary(AppendRequestSchema, request));
  assert.throws(() => atOnce(decodeBinary(AppendRequestSchema, request.subarray(0, -1))));
});
