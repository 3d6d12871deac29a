/**
 * Deadlines are enforced on time, and unusual ones are rejected or taken literally, on the hot path and in Connect's
 * handlers.
 */

import assert from "node:assert/strict";
import { before, describe, type TestContext, test } from "node:test";
import { create, type JsonObject, toBinary } from "@bufbuild/protobuf";
import { AppendRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { eventually } from "../support/eventually.ts";
import { callerKinds } from "./support/callers.ts";
import { envelope, rawCall } from "./support/raw-call.ts";
import { gatedNode, passed } from "./support/slow-streams.ts";

const gated = gatedNode();
before(async () => {
  const [caller] = gated.callers;
  for (const stream of ["s", "quiet"]) await caller?.call("LogService/Append", { stream, records: [{}] });
});

/** Blocks appends until the test ends, so that only a deadline can end their calls. */
function blockAppends(t: TestContext): void {
  const ended = new Promise<void>((resolve) => t.after(() => resolve()));
  gated.gate.beforeAppend = () => ended;
}

const append: JsonObject = { stream: "s", records: [{}] };
const appendBytes = toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: "s", records: [{}] }));

const ways = [
  { contentType: "application/grpc", header: "grpc-timeout" },
  { contentType: "application/grpc-web+proto", header: "grpc-timeout" },
  { contentType: "application/proto", header: "connect-timeout-ms" },
  { contentType: "application/json", header: "connect-timeout-ms" },
];
const invalid = /grpc-status"?: ?"?3|invalid_argument/;
const exceeded = /grpc-status"?: ?"?4|deadline_exceeded/;
const timeouts = [
  { header: "grpc-timeout", value: "0n", outcome: exceeded },
  { header: "grpc-timeout", value: "50m", outcome: exceeded },
  { header: "grpc-timeout", value: "50000u", outcome: exceeded },
  { header: "grpc-timeout", value: "9S", outcome: undefined },
  { header: "grpc-timeout", value: "99999999H", outcome: undefined },
  { header: "grpc-timeout", value: "99999999S", outcome: undefined },
  { header: "grpc-timeout", value: "123456789S", outcome: invalid },
  { header: "grpc-timeout", value: "-1S", outcome: invalid },
  { header: "grpc-timeout", value: "", outcome: invalid },
  { header: "grpc-timeout", value: "1x", outcome: invalid },
  { header: "grpc-timeout", value: "1.5S", outcome: invalid },
  { header: "connect-timeout-ms", value: "0", outcome: exceeded },
  { header: "connect-timeout-ms", value: "50", outcome: exceeded },
  { header: "connect-timeout-ms", value: "9000", outcome: undefined },
  { header: "connect-timeout-ms", value: "4294967296", outcome: undefined },
  { header: "connect-timeout-ms", value: "9999999999", outcome: undefined },
  { header: "connect-timeout-ms", value: "99999999999", outcome: invalid },
  { header: "connect-timeout-ms", value: "1e3", outcome: invalid },
  { header: "connect-timeout-ms", value: "", outcome: invalid },
  { header: "connect-timeout-ms", value: "abc", outcome: invalid },
  { header: "connect-timeout-ms", value: "-1", outcome: invalid },
];

for (const { contentType, header } of ways)
  describe(contentType, () => {
    for (const { value, outcome } of timeouts.filter((one) => one.header === header))
      test(`C044: ${header}: ${value || "empty"}`, { timeout: 20_000 }, async (t) => {
        if (outcome === undefined) gated.gate.beforeAppend = () => passed(200);
        else blockAppends(t);
        const body = contentType === "application/json" ? Buffer.from(JSON.stringify(append)) : appendBytes;
        const { error } = await rawCall(gated.node.url, "LogService/Append", contentType, body, { [header]: value });
        if (outcome === undefined) assert.equal(error, undefined);
        else assert.match(error ?? "it succeeded", outcome);
      });
  });

for (const [number, { name, canStreamRequests }] of callerKinds().entries())
  describe(name, () => {
    const call = async (rpc: string, request: JsonObject | JsonObject[], timeoutMs: number) => {
      const begin = performance.now();
      const { error } = (await gated.callers[number]?.call(rpc, request, { timeoutMs })) ?? {};
      const tookMs = performance.now() - begin;
      assert.ok(tookMs < timeoutMs + 4_000, `it took ${tookMs} ms`);
      assert.equal(error?.code, "deadline_exceeded", error?.message);
      return error;
    };

    test("C043: a blocked append fails on time, with an unknown outcome", { timeout: 20_000 }, async (t) => {
      blockAppends(t);
      const error = await call("LogService/Append", append, 150);
      // Some libraries end the call themselves before the server's response arrives.
      assert.ok(error?.detail === undefined || error.detail.fate === 2);
    });

    test("C043: a long-poll ends on time", { timeout: 20_000 }, async () => {
      await call("LogService/Read", { stream: "quiet", start: { latest: true }, waitMs: 20_000 }, 150);
    });

    test("C043: a tail is ended on time", { timeout: 20_000 }, async () => {
      await call("LogService/Tail", { streams: [{ stream: "s" }] }, 150);
    });

    if (!canStreamRequests) return;
    test("C043: a stream of appends is ended on time", { timeout: 20_000 }, async (t) => {
      blockAppends(t);
      await call("LogService/AppendStream", [append, append], 150);
    });
  });

test("a tail that has delivered frames says that its deadline expired", { timeout: 20_000 }, async () => {
  const response = await fetch(`${gated.node.url}/tailrace.v1.LogService/Tail`, {
    method: "POST",
    headers: { "content-type": "application/connect+json", "connect-timeout-ms": "3000" },
    body: new Uint8Array(envelope(Buffer.from('{"streams":[{"stream":"s"}]}'))),
  });
  assert.match(await response.text(), /"heartbeat":.*"message":"The deadline of the call expired"/s);
});

test("C043: no call is left behind", { timeout: 20_000 }, async () => {
  await eventually(async () => {
    assert.match(await gated.node.registry.metrics(), /^tailrace_open_calls 0$/m);
  });
  assert.deepEqual(gated.node.logged, []);
});
