/** Finding the batches of an earlier run on a follower that lags behind the leader. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Interceptor } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { findEarlierRun } from "../../src/cli/append/earlier-run.ts";
import { appendBatch, createClient } from "../../src/client/index.ts";
import type { ReadRequest, ReadResponse } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { startRealNode } from "../protocols/support/real-node.ts";

/** Serialized Records: one record, `a`. */
const payload = Uint8Array.of(0x0a, 3, 0x1a, 1, 0x61);

/** Simulates a follower that has only one record, except for reads that set `atLeastOffset`. */
const behind: Interceptor = (next) => async (request) => {
  const read = request.message as ReadRequest;
  if (request.stream || request.method.name !== "Read" || read.atLeastOffset !== undefined) return await next(request);
  read.endOffset = 1n;
  const response = await next(request);
  (response.message as ReadResponse).highWatermark = 1n;
  return response;
};

test("the last batch is found on a follower that does not have it yet", { timeout: 60_000 }, async () => {
  const node = await startRealNode();
  try {
    const client = createClient(
      createConnectTransport({ baseUrl: node.url, httpVersion: "1.1", interceptors: [behind] }),
    );
    const producer = { id: new Uint8Array(16).fill(7) };
    for (const sequence of [0, 1]) {
      await appendBatch(client, { stream: "s", payload, producer: { ...producer, sequence } });
    }
    const { batches, last } = await findEarlierRun(client, { stream: "s", producer, triesMax: 1 });
    assert.deepEqual([batches, Buffer.from(last?.input ?? []).toString()], [2, "a\n"]);
  } finally {
    await node.close();
  }
});
