/** Awkward values pass through each RPC protocol unchanged, or are rejected with a reason. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { gzipSync } from "node:zlib";
import type { JsonObject } from "@bufbuild/protobuf";
import { Fate, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { allCallers, type Caller, callerKinds } from "./support/callers.ts";
import { detailIn, envelope, rawRequest } from "./support/raw-call.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const timeout = 60_000;
const pathOf = (method: string) => `/tailrace.v1.LogService/${method}`;
const json = { "content-type": "application/json" };

let node: RealNode;
let callers: Caller[] = [];
before(async () => {
  node = await startRealNode();
  callers = allCallers(node.url);
  await callers[0]?.call("LogService/Append", { stream: "long", records: Array(1001).fill({}) });
});
after(async () => {
  for (const caller of callers) caller.close();
  await node.close();
});

const texts = [
  "a\r\nb\n",
  "a\0b",
  "<script>alert(1)</script>&",
  '"\\',
  "%0A%",
  "\u2028🌊",
  "\ufeffa",
  "9007199254740993",
  "2026-02-30T00:00:00Z",
];
const notUtf8 = [Buffer.of(0xff, 0xfe), Buffer.of(0xc0, 0x80), Buffer.of(0xed, 0xa0, 0x80), Buffer.of(0xf0, 0x9f)];
const records: JsonObject[] = [...texts.map((text) => Buffer.from(text)), ...notUtf8].map((bytes, at) => {
  const value = bytes.toString("base64");
  return { key: value, value, headers: [{ name: texts[at] ?? "bytes", value }] };
});

for (const [number, { name, canStreamRequests }] of callerKinds().entries())
  describe(name, () => {
    const call = (method: string, request: JsonObject | JsonObject[]) => {
      assert.ok(callers[number]);
      return callers[number].call(`LogService/${method}`, request);
    };

    test("keys, values and headers come back as they were sent", { timeout }, async () => {
      const stream = `hostile/${number}`;
      assert.equal((await call("Append", { stream, records })).error, undefined);
      assert.equal((await call(canStreamRequests ? "AppendStream" : "Append", { stream, records })).error, undefined);
      const [read] = (await call("Read", { stream })).answers;
      const endOffset = String(2 * records.length);
      const frames = (await call("Tail", { streams: [{ stream, start: { earliest: true }, endOffset }] })).answers;
      for (const batches of [read?.["batches"], frames.flatMap(({ batch }) => batch ?? [])]) {
        assert.deepEqual(
          (batches as JsonObject[]).map((batch) => batch["records"]),
          [records, records],
        );
      }
    });

    test("hostile stream names and offsets from 2^53 on are rejected, and the error names the field", {
      timeout,
    }, async () => {
      const cases: [JsonObject, string][] = [
        ...texts.slice(0, 7).map((stream): [JsonObject, string] => [{ stream }, "stream"]),
        [{ expectedOffset: "9007199254740992" }, "expected_offset"],
        [{ expectedOffset: "18446744073709551615" }, "expected_offset"],
      ];
      for (const [request, field] of cases) {
        const { error } = await call("Append", { stream: "long", records, ...request });
        const { reason, fate, field: named } = error?.detail ?? {};
        assert.deepEqual(
          [error?.code, reason, named, fate],
          ["invalid_argument", Reason.INVALID_FIELD, field, Fate.NOTHING_WRITTEN],
        );
      }
    });
  });

describe("a header name that is not UTF-8 is rejected, and nothing is stored", () => {
  // Field 2 is the stream "text". Field 1 is a record, with a header whose name is the byte 0xff.
  const binary = Buffer.from("1204746578740a0512030a01ff", "hex");
  const text = Buffer.from('{"stream":"text","records":[{"headers":[{"name":"\xff"}]}]}', "latin1");
  const cases = [
    { method: "Append", type: "application/proto", body: binary },
    { method: "Append", type: "application/grpc", body: envelope(binary) },
    { method: "Append", type: "application/grpc-web", body: envelope(binary) },
    { method: "AppendStream", type: "application/grpc", body: envelope(binary) },
    { method: "Append", type: "application/json", body: text },
    { method: "Append", type: "application/grpc+json", body: envelope(text) },
    { method: "Append", type: "application/grpc-web+json", body: envelope(text) },
    { method: "AppendStream", type: "application/connect+json", body: envelope(text) },
    { method: "AppendStream", type: "application/grpc+json", body: envelope(gzipSync(text), 1), encoding: "gzip" },
  ];
  for (const { method, type, body, encoding = "identity" } of cases)
    test(`${method} in ${type}, ${encoding}`, { timeout }, async () => {
      const headers = { "content-type": type, "grpc-encoding": encoding };
      const detail = detailIn(await rawRequest(node.url, { path: pathOf(method), headers, body }));
      assert.deepEqual([detail?.reason, detail?.fate], [Reason.INVALID_FIELD, Fate.NOTHING_WRITTEN]);
      assert.notEqual(detail?.requestId, "");
      const read = await callers[0]?.call("LogService/Read", { stream: "text" });
      assert.equal(read?.answers[0]?.["batches"], undefined);
    });
});

describe("C030: an offset in JSON is parsed exactly or rejected, never rounded", () => {
  /** Reads from an offset, once with POST and once with GET. */
  const read = (offset: string) => {
    const message = `{"stream":"long","maxRecords":1,"start":{"offset":${offset}}}`;
    const url = node.url + pathOf("Read");
    const query = new URLSearchParams({ connect: "v1", encoding: "json", message });
    const responses = [fetch(url, { method: "POST", headers: json, body: message }), fetch(`${url}?${query}`)];
    return Promise.all(responses.map(async (response) => await (await response).json()));
  };

  for (const offset of ["1000", '"1000"', "1e3", "1000.0", "10000E-1"])
    test(`C030: ${offset} is 1000, and the response has strings`, { timeout }, async () => {
      for (const { batches, nextOffset } of await read(offset)) {
        assert.deepEqual([batches[0].startOffset, nextOffset], ["1000", "1001"]);
      }
    });

  const large = ["9007199254740993", "18446744073709551615"].flatMap((digits) => [digits, `"${digits}"`]);
  const rounded = ["9007199254740990.5", "1.0000000000000000001", "1e-400"];
  for (const offset of [...large, ...rounded, "-1", "1.5", '""', '" "', '"0x10"', '"0b1"', '" 1"'])
    test(`C030: ${offset} is rejected, and the error quotes it`, { timeout }, async () => {
      for (const { code, message } of await read(offset)) {
        assert.equal(code, "invalid_argument");
        assert.ok(message.includes(/^"\d+"$/.test(offset) ? offset.slice(1, -1) : offset), message);
      }
    });
});
