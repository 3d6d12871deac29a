/** A request or a batch with many parts is processed in many turns, on every front. Here each turn has to wait. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import { Turns } from "../../src/http/turns.ts";
import { allCallers, callerKinds } from "../protocols/support/callers.ts";
import { envelope } from "../protocols/support/raw-call.ts";
import { type RealNode, startRealNode } from "../protocols/support/real-node.ts";

const timeout = 60_000;
const log = "/tailrace.v1.LogService";
const count = 10_000;
const value = "1".repeat(30);
const array = `[${Array(count).fill(value)}]`;
const lines = `${value}\n`.repeat(count);
const binary = (stream: string) => Buffer.from(`${`\n\x20\x1a\x1e${value}`.repeat(count)}\x12\x01${stream}`);
const json = JSON.stringify({ stream: "t", records: Array(count).fill({ value: "MQ==" }) });
const unknownFields = Buffer.alloc(270_000, Buffer.of(0xf8, 7, 0));
const { take } = Turns.prototype;
let node: RealNode;
let turns = 0;

const get =
  (path: string, headers = {}) =>
  () =>
    fetch(node.url + path, { headers });
const send =
  (path: string, type: string, body: string | Uint8Array, headers = {}, method = "POST") =>
  () =>
    fetch(node.url + path, {
      method,
      body: Buffer.from(body),
      headers: { "content-type": `application/${type}`, ...headers },
    });

before(async () => {
  node = await startRealNode();
  await send("/v1/stream/j", "json", "", {}, "PUT")();
  await send("/v1/stream/full", "json", array, { "stream-closed": "true" }, "PUT")();
  Turns.prototype.take = () => {
    turns++;
    return setImmediate();
  };
});
after(async () => {
  Turns.prototype.take = take;
  await node.close();
});

const read = "/v1/streams/full/records?from=0";
const tail = envelope(Buffer.from('{"streams":[{"stream":"full","start":{"offset":"0"}}]}'));
const cases: Record<string, [request: () => Promise<Response>, response: RegExp]> = {
  "a JSON append": [send(`${log}/Append`, "json", json), /nextOffset/],
  "a compressed JSON append": [
    send(`${log}/Append`, "grpc-web+json", envelope(gzipSync(json), 1), { "grpc-encoding": "gzip" }),
    /nextOffset/,
  ],
  "a JSON append with a fault at its end": [
    send(`${log}/Append`, "json", json.replace("}]", '},{"valeu":""}]')),
    /invalid_argument.*Did you mean value/,
  ],
  "a gRPC-Web append as text": [
    send(`${log}/Append`, "grpc-web-text", Buffer.from(envelope(binary("t"))).toString("base64")),
    /^AAAA/,
  ],
  "an append of JSON values": [send(`${log}/Append`, "proto", binary("j")), /^[^{]/],
  "an append whose last value is not JSON": [
    send(`${log}/Append`, "proto", `${binary("j")}\n\0`),
    /record 10000 is empty/,
  ],
  "an append of too many records": [
    send(`${log}/Append`, "proto", `${"\n\0".repeat(500_000)}\x12\x01t`),
    /batch_max_records/,
  ],
  "a request with unknown fields": [send(`${log}/Read`, "proto", unknownFields), /name is empty/],
  "the same by gRPC-Web": [send(`${log}/Read`, "grpc-web", envelope(unknownFields)), /grpc-status: 3/],
  "padded settings": [send("/v1/streams/s", "json", `{${" ".repeat(1e6)}}`, {}, "PUT"), /"name":"s"/],
  "a body of lines": [
    send("/v1/streams/t/records", "x-ndjson", gzipSync(lines), { "content-encoding": "gzip" }),
    /nextOffset/,
  ],
  "a body of lines for one batch": [send("/v1/streams/t/records?writer_sequence=1", "x-ndjson", lines), /nextOffset/],
  "a Durable Streams array": [send("/v1/stream/j", "json", array), /^$/],
  "a JSON read": [send(`${log}/Read`, "json", '{"stream":"full"}'), /"recordCount":10000/],
  "a JSON tail": [send(`${log}/Tail`, "connect+json", tail), /"recordCount":10000/],
  "a REST read": [get(`${read}&format=json`), /"recordCount":10000/],
  "a REST read as NDJSON": [get(`${read}&format=ndjson`), /"offset":"9999"/],
  "an event stream": [get(read, { accept: "text/event-stream" }), /"offset":"9999"/],
  "a Durable Streams event": [get("/v1/stream/full?offset=-1&live=sse"), /1\]\n\nevent: control/],
};
for (const [name, [request, response]] of Object.entries(cases)) {
  test(`${name} takes many turns`, { timeout }, async () => {
    turns = 0;
    assert.match(await (await request()).text(), response);
    assert.ok(turns >= 20, `${turns} turns`);
  });
}

test("large and small requests of one call keep their order", { timeout }, async (context) => {
  for (const [at, caller] of allCallers(node.url).entries()) {
    context.after(() => caller.close());
    if (!callerKinds()[at]?.canStreamRequests) continue;
    let offset = 0;
    const requests = [1, 3_000, 2, 3_001, 3_002, 3].map((records) => {
      offset += records;
      return {
        stream: `ordered-${at}`,
        expectedOffset: offset - records,
        records: Array(records).fill({ value: "MTIz" }),
      };
    });
    assert.match(JSON.stringify(await caller.call("LogService/AppendStream", requests)), /"nextOffset":"9009"/);
  }
});

test("a client's probe doesn't wait for its other calls", { timeout }, async (t) => {
  const taken = t.mock.method(Turns.prototype, "take", () => undefined);
  const response = await send("/tailrace.v1.AccessService/GetCaller", "json", '{"probedUrl":"http://a"}')();
  assert.equal(response.status, 200);
  assert.deepEqual(new Set(taken.mock.calls.map((call) => call.arguments[2])), new Set(["probes"]));
});
