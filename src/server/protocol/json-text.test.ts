import assert from "node:assert/strict";
import { test } from "node:test";
import type { DescMethod } from "@bufbuild/protobuf";
import { LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { jsonTextDecoder } from "./json-text.ts";

const { append, read } = LogService.method;
const decode = (method: DescMethod, json: string) => jsonTextDecoder(method).decode(Buffer.from(json));

test("text that only looks like a number, a time, a key or a brace passes", () => {
  for (const name of ["0x10", "2026-02-30T00:00:00Z", '"offset":1.5', "\\", '\\"offset\\": " "', "}}", "{"]) {
    const json = JSON.stringify({ records: [{ headers: [{ name }, { name }] }, {}], expectedOffset: "1" });
    assert.equal(decode(append, json), json);
  }
});

test("values are found after white space and escapes", () => {
  const starts = ['{"start":{"offset" \r\n: " "}}', '{"start":{"\\u006fffset":"\\u0020"}}'];
  for (const json of [...starts, '{"stream":"\\\\","max_records":"0x1"}']) {
    assert.throws(() => decode(read, json), /is not a whole decimal number/, json);
  }
});

test("a read may have unknown fields, whatever they contain", () => {
  const json = '{"later":{"maxRecords":0.5,"more":[{"offset":" "}]},"maxRecords":1}';
  assert.equal(decode(read, json), json);
  assert.throws(() => decode(read, json.replace(":1}", ":1.5}")), /is not a whole decimal number/);
});

test("a byte-order mark is dropped", () => assert.equal(decode(append, "\ufeff{}"), "{}"));
