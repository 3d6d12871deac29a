import assert from "node:assert/strict";
import { test } from "node:test";
import type { DescMethod } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import { PushService } from "../wire/gen/tailrace/v1/push_pb.ts";
import { detailOf } from "./errors.ts";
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

test("an error names the field of a request that may hold secrets, and quotes nothing", () => {
  const faults = {
    '{"secret":hunter2}': "body: it is not valid JSON",
    '{"url" "hunter2":1}': "body: it is not valid JSON",
    '"hunter2"': "body: it has the wrong structure",
    '{"hunter2":1}': "request: it has an unknown field",
    '{"batch":"hunter2"}': "batch: the value is malformed",
    '{"order":"hunter2"}': "order: the value is malformed",
    '{"headers":"hunter2"}': "body: it has the wrong structure",
    '{"headers":{"headers":"hunter2"}}': "headers: the value has the wrong type",
    '{"secret":["hunter2"]}': "secret: the value has the wrong type",
    '{"from":"hunter2"}': "",
    '{"secret":"hunter2","secret":"hunter2"}': "",
  };
  for (const [json, fault] of Object.entries(faults)) {
    const isDiscreet = (thrown: unknown) => {
      const error = ConnectError.from(thrown);
      assert.ok(error.rawMessage.startsWith(`Invalid ${fault}`), `${json}: ${error.rawMessage}`);
      return !`${error.message} ${detailOf(error)?.todo}`.includes("hunter2");
    };
    assert.throws(() => decode(PushService.method.setSubscription, json), isDiscreet, json);
  }
});
