/** The appends of an AppendMany share a request, and nothing else. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { errorOf } from "../../src/client/append/joined-appends.ts";
import { toRequestError } from "../../src/client/common/errors.ts";
import { connect } from "../../src/client/index.ts";
import { envelope } from "./support/raw-call.ts";
import { gatedNode } from "./support/slow-streams.ts";
import { startTestNode } from "./support/test-node.ts";

const running = gatedNode();
const records = [{ value: Uint8Array.of(1) }];

test("each append gets its own result, in every protocol", async () => {
  for (const [at, caller] of running.callers.entries()) {
    const one = { stream: `own/${at}`, records: [{ value: "MQ==" }] };
    const appends = [
      { ...one, stream: "no name" },
      one,
      { ...one, expectedOffset: 7 },
      { ...one, stream: `too/${at}` },
    ];
    const { answers, error } = await caller.call("LogService/AppendMany", { appends });
    assert.equal(error, undefined);
    const outcomes: unknown[] = [];
    for (const { append = 0, appended, code } of answers.flatMap(({ results }) => results as JsonObject[])) {
      outcomes[Number(append)] = code ?? (appended as JsonObject)["nextOffset"];
    }
    assert.deepEqual(outcomes, [Code.InvalidArgument, "1", Code.FailedPrecondition, "1"]);
  }
});

test("a slow append doesn't hold up the results of the others", async () => {
  await using client = connect(running.node.url);
  const appends = ["slow", "quick"].map((stream) => ({ stream, records }));
  for (const append of appends) await client.services.log.append(append);
  const slow = running.gate.passedOn.length;
  let release = () => {};
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  running.gate.beforeAppend = (number) => (number === slow ? released : Promise.resolve());
  const answered = [];
  for await (const { results } of client.services.log.appendMany({ appends })) {
    answered.push(results.map(({ append }) => append));
    release();
  }
  assert.deepEqual(answered, [[1], [0]]);
});

test("a request that is too large, or has a misspelled field, stores nothing", async () => {
  const one = { stream: "rejected", records: [{ value: "MQ==" }] };
  const large = { ...one, records: [{ value: "A".repeat(200_000) }] };
  for (const caller of running.callers) {
    for (const [appends, why] of [
      [[], /empty/],
      [Array(251).fill(one), /request_max_appends/],
      [[one, large], /131,?072|128 KiB/],
    ] as const) {
      const { error } = await caller.call("LogService/AppendMany", { appends: [...appends] });
      assert.match(error?.message ?? "", why);
    }
  }
  const json = JSON.stringify({ appends: [{ ...one, expectedOfset: 7 }] });
  const response = await fetch(`${running.node.url}/tailrace.v1.LogService/AppendMany`, {
    method: "POST",
    headers: { "content-type": "application/connect+json" },
    body: new Uint8Array(envelope(Buffer.from(json))),
  });
  assert.match(await response.text(), /expectedOfset/);
  assert.throws(() => running.node.streams.get("rejected"));
});

test("each append counts as an open call of its client", async (t) => {
  const node = await startTestNode({ limits: { clientCallsMax: 3 } });
  t.after(() => node.close());
  await using client = connect(node.url, { async *resolver() {} });
  const limits = [];
  for await (const { results } of client.services.log.appendMany({
    appends: Array(3).fill({ stream: "s", records }),
  })) {
    for (const result of results)
      limits[result.append] = result.code && toRequestError(errorOf(result)).detail?.limit?.name;
  }
  assert.deepEqual(limits, [0, 0, "client_calls_max"]);
});
