import assert from "node:assert/strict";
import { test } from "node:test";
import { jsonTextDecoder, kindOf, requestFields } from "./json-text.ts";
import { apiServices } from "./public-services.ts";

const decode = (json: string) => jsonTextDecoder(apiServices).decode(Buffer.from(json));

test("request fields with the same name are checked the same way", () => {
  const fields = requestFields(apiServices).filter((field) => field.message === undefined || kindOf(field) === "time");
  const differing = fields.filter((one) =>
    fields.some((other) => other.name === one.name && kindOf(other) !== kindOf(one)),
  );
  assert.deepEqual(differing.map(String), []);
});

test("text that only looks like a number, a time or a key passes", () => {
  for (const name of ["0x10", "2026-02-30T00:00:00Z", '"offset":1.5', "\\", '\\"offset\\": " "']) {
    const json = JSON.stringify({ expectedOffset: "1", records: [{ headers: [{ name }] }], unknown: 0.5 });
    assert.equal(decode(json), json);
  }
});

test("values are found after white space and escapes", () => {
  for (const json of ['{"offset" \r\n: " "}', '{"\\u006fffset":"\\u0020"}', '{"name":"\\\\","max_records":"0x1"}']) {
    assert.throws(() => decode(json), /is not a whole decimal number/, json);
  }
});

test("a byte-order mark is dropped", () => assert.equal(decode("\ufeff{}"), "{}"));
