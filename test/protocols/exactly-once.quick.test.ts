/** Conditional appends get the same responses, errors and details with each protocol and library. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { fromJson, type JsonObject, toJson } from "@bufbuild/protobuf";
import { type ErrorDetail, ErrorDetailSchema } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { allCallers, type Caller, callerKinds, type Outcome } from "./support/callers.ts";
import { type ChangingProxy, startChangingProxy } from "./support/changing-proxy.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const id = Buffer.alloc(16, 7).toString("base64");
const stranger = Buffer.alloc(16, 8).toString("base64");
const records = [{ value: "eA==" }];
const mine = Buffer.from("mine").toString("base64");
const producer = (sequence: number, epoch = 0) => ({ id, epoch, sequence: String(sequence) });

let node: RealNode;
let callers: Caller[] = [];
let proxy: ChangingProxy;
before(async () => {
  node = await startRealNode();
  callers = allCallers(node.url);
  proxy = await startChangingProxy(node.url);
});
after(async () => {
  for (const caller of callers) caller.close();
  await proxy.close();
  await node.close();
});

/** An error without its text and request id. */
function errorFacts({ error }: Outcome): { code: string; detail: JsonObject } {
  assert.ok(error?.detail !== undefined, error?.message ?? "no error");
  const { todo, requestId, ...detail } = plain(error.detail);
  assert.ok(typeof todo === "string" && todo !== "" && typeof requestId === "string" && requestId !== "");
  return { code: error.code, detail };
}

function plain(detail: ErrorDetail): JsonObject {
  const json = toJson(ErrorDetailSchema, detail);
  assert.ok(typeof json === "object" && json !== null && !Array.isArray(json));
  return json;
}

for (const [number, { name: callerName, canStreamRequests }] of callerKinds().entries())
  describe(callerName, () => {
    const stream = `by/${number}`;
    const call = async (rpc: string, request: JsonObject | JsonObject[]): Promise<Outcome> => {
      const outcome = await callers[number]?.call(`LogService/${rpc}`, request);
      assert.ok(outcome);
      return outcome;
    };
    const append = (more: JsonObject) => call("Append", { stream, records, ...more });
    const answer = async (more: JsonObject) => {
      const { answers, error } = await append(more);
      assert.equal(error, undefined);
      const [first] = answers;
      assert.ok(first);
      return first;
    };
    const rejected = async (more: JsonObject, reason: string, detail: JsonObject) => {
      assert.deepEqual(errorFacts(await append(more)), {
        code: "failed_precondition",
        detail: { reason: `REASON_${reason}`, stream, fate: "FATE_NOTHING_WRITTEN", ...detail },
      });
    };

    test("a repeated append gets the original receipt", async () => {
      const first = await answer({ producer: producer(0) });
      assert.equal(first["duplicate"] ?? false, false);
      assert.deepEqual(await answer({ producer: producer(0) }), { ...first, duplicate: true });
      const second = await answer({ producer: producer(1) });
      assert.deepEqual(await answer({ producer: producer(1) }), { ...second, duplicate: true });
    });

    test("an out-of-order append is rejected with the expected values", async () => {
      // JSON omits fields that are 0.
      await rejected({ producer: producer(5) }, "SEQUENCE_GAP", { producer: { id, sequence: "2" } });
      await answer({ producer: producer(0, 3) });
      await rejected({ producer: producer(2) }, "STALE_EPOCH", { producer: { id, epoch: 3, sequence: "1" } });
      await rejected({ producer: producer(1, 4) }, "SEQUENCE_GAP", { producer: { id, epoch: 4 } });
      const unknown = { id: stranger, epoch: 1, sequence: "1" };
      await rejected({ producer: unknown }, "UNKNOWN_PRODUCER", { producer: { id: stranger, epoch: 1 } });
    });

    test("a taken offset is rejected with the next offset", async () => {
      await answer({ expectedOffset: "3" });
      for (const expectedOffset of ["3", "9"]) await rejected({ expectedOffset }, "OFFSET_TAKEN", { nextOffset: "4" });
    });

    test("a fence admits only its holder, and retries of earlier appends are still duplicates", async () => {
      const { answers } = await call("Fence", { stream, token: mine });
      assert.equal(answers[0]?.["nextOffset"], "4");
      await rejected({}, "FENCED", { fence: mine });
      await rejected({ fence: "YQ==" }, "FENCED", { fence: mine });
      await answer({ fence: mine });
      const again = await answer({ producer: producer(0, 3), expectedOffset: "0" });
      assert.deepEqual([again["startOffset"], again["duplicate"]], ["2", true]);
      await call("Fence", { stream });
      await rejected({ fence: mine }, "FENCED", { fence: "" });
      await answer({});
    });

    test("C053: a conditional append whose response was lost is stored once", async () => {
      for (const condition of [{ producer: producer(0) }, {}]) {
        const lost = `${stream}/lost/${Object.keys(condition).length}`;
        await answer({ stream: lost, records: Array(5).fill({}) });
        const request = { stream: lost, records, expectedOffset: "5", ...condition };
        proxy.changeNext(() => ({
          status: 502,
          headers: {},
          body: Buffer.from('{"code":"unavailable"}'),
          trailers: {},
        }));
        const behindProxy = allCallers(callerName.includes("HTTP/1.1") ? proxy.http1Url : proxy.http2Url);
        const first = await behindProxy[number]?.call("LogService/Append", request);
        for (const caller of behindProxy) caller.close();
        assert.equal(first?.error?.code, "unavailable");

        if ("producer" in condition) {
          const { startOffset, duplicate } = await answer(request);
          assert.deepEqual([startOffset, duplicate], ["5", true]);
        } else await rejected(request, "OFFSET_TAKEN", { stream: lost, nextOffset: "6" });
        assert.equal((await call("Read", { stream: lost })).answers[0]?.["highWatermark"], "6");
      }
    });

    if (!canStreamRequests) return;

    test("in AppendStream, duplicates don't end the call, and nothing after a rejection is stored", async () => {
      const other = `${stream}/streamed`;
      const request = (more: JsonObject) => ({ stream: other, records, ...more });
      const outcome = await call("AppendStream", [
        ...[producer(0), producer(1), producer(0), producer(2)].map((one) => request({ producer: one })),
        request({ expectedOffset: "77" }),
        ...Array.from({ length: 20 }, () => request({})),
      ]);
      const appended = outcome.answers.map((one) => one["appended"] as JsonObject);
      assert.deepEqual(
        appended.map((one) => [one["startOffset"], one["duplicate"] ?? false]),
        [
          ["0", false],
          ["1", false],
          ["0", true],
          ["2", false],
        ],
      );
      assert.deepEqual(appended[2], { ...appended[0], duplicate: true });
      assert.deepEqual(errorFacts(outcome), {
        code: "failed_precondition",
        detail: {
          ...{ reason: "REASON_OFFSET_TAKEN", stream: other, fate: "FATE_NOTHING_WRITTEN" },
          ...{ nextOffset: "3", requestNumber: "4" },
        },
      });
      const next = await call("Append", request({ expectedOffset: "3" }));
      assert.equal(next.error, undefined, "nothing was stored after the rejected request");
    });
  });

for (const { stream, code, says } of [
  { stream: "taken", code: "failed_precondition", says: "the next offset is 1" },
  { stream: "a%25", code: "invalid_argument", says: '"%"' },
  { stream: "a\nb", code: "invalid_argument", says: '"\\n"' },
  { stream: "a🌊", code: "invalid_argument", says: '"🌊"' },
])
  test(`C036: each protocol and REST give the same code, message and detail: ${says}`, async () => {
    await callers[0]?.call("LogService/Append", { stream: "taken", records, expectedOffset: "0" });
    const url = `${node.url}/v1/streams/${encodeURIComponent(stream)}/records?expected_offset=7`;
    const rest = await (await fetch(url, { method: "POST", body: "x" })).json();
    assert.equal(rest.code, code);
    assert.ok(rest.message.includes(says), rest.message);
    const detail = { ...plain(fromJson(ErrorDetailSchema, rest.detail)), requestId: "" };
    for (const caller of callers) {
      const { error } = await caller.call("LogService/Append", { stream, records, expectedOffset: "7" });
      assert.ok(error?.detail !== undefined, caller.name);
      const got = { ...error, detail: { ...plain(error.detail), requestId: "" } };
      assert.deepEqual(got, { code, message: rest.message, detail }, caller.name);
    }
  });

describe("REST", () => {
  const post = async (query: string) => {
    const response = await fetch(`${node.url}/v1/streams/rest/records?${query}`, { method: "POST", body: "x" });
    return { status: response.status, body: (await response.json()) as { detail?: JsonObject } & JsonObject };
  };
  const uuid = "01234567-89ab-cdef-0123-456789abcdef";
  const restId = Buffer.from(uuid.replaceAll("-", ""), "hex").toString("base64");

  test("a repeated append gets the original receipt", async () => {
    const first = await post(`producer_id=${uuid}&producer_sequence=0`);
    assert.equal(first.status, 200);
    const same = [`producer_id=${uuid}&producer_epoch=0`, `producer_id=${uuid.replaceAll("-", "").toUpperCase()}`];
    for (const query of same) {
      const again = await post(`${query}&producer_sequence=0`);
      assert.deepEqual(again, { status: 200, body: { ...first.body, duplicate: true } });
    }
  });

  const rejections: { query: string; reason: string; detail: JsonObject }[] = [
    {
      query: `producer_id=${uuid}&producer_sequence=3`,
      reason: "SEQUENCE_GAP",
      detail: { producer: { id: restId, sequence: "1" } },
    },
    {
      query: `producer_id=${"f".repeat(32)}&producer_sequence=3&producer_epoch=2`,
      reason: "UNKNOWN_PRODUCER",
      detail: { producer: { id: Buffer.alloc(16, 0xff).toString("base64"), epoch: 2 } },
    },
    { query: "expected_offset=0", reason: "OFFSET_TAKEN", detail: { nextOffset: "1" } },
    { query: "fence=t", reason: "FENCED", detail: { fence: "" } },
  ];
  for (const { query, reason, detail } of rejections)
    test(`${query} is rejected: ${reason}`, async () => {
      const { status, body } = await post(query);
      assert.deepEqual([status, body["code"]], [400, "failed_precondition"]);
      const expected = { reason: `REASON_${reason}`, stream: "rest", fate: "FATE_NOTHING_WRITTEN", ...detail };
      assert.deepEqual({ ...body.detail, ...expected }, body.detail);
    });

  test("the fence is the token's text", async () => {
    const [caller] = callers;
    await caller?.call("LogService/Fence", { stream: "rest", token: Buffer.from("t/1").toString("base64") });
    assert.equal((await post("fence=t")).status, 400);
    assert.equal((await post("fence=t%2F1&expected_offset=1")).status, 200);
  });
});
