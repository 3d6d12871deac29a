import assert from "node:assert/strict";
import * as http2 from "node:http2";
import { type TestContext, test } from "node:test";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import { ampleBudgets } from "../support/ample-budgets.ts";
import { ManualClock } from "../support/manual-clock.ts";
import { startTestNode } from "./support/test-node.ts";

const timeout = 20_000;

/** All requests share a connection, so a response shows that the earlier requests have arrived. */
async function startingNode(t: TestContext) {
  const clock = new ManualClock();
  const permissions = new Permissions();
  permissions.know("none");
  const node = await startTestNode({ apiClock: clock, permissions, budgets: { ...ampleBudgets, callsMaxBytes: 1e6 } });
  const serving = node.state;
  node.state = { kind: "recovering", progress: "opening the data folder" };
  const session = http2.connect(node.url);
  t.after(async () => {
    session.destroy();
    const ticks = setInterval(() => void clock.pass(100), 5);
    await node.close();
    clearInterval(ticks);
  });
  const status = (path: string, body?: string) =>
    new Promise((resolve, reject) => {
      const request = session.request({ ":path": path, ":method": body ? "POST" : "GET" }).on("error", reject);
      request.on("response", (headers) => resolve(headers[":status"])).resume();
      if (body) request.end(body);
    });
  const append = (body = "x") => status("/v1/streams/a/records", body);
  return { node, serving, clock, permissions, status, append };
}

test("an append waits for the start and the policy, and a probe doesn't", { timeout }, async (t) => {
  const { node, serving, clock, permissions, status, append } = await startingNode(t);
  const appended = append();
  assert.equal(await status("/readyz"), 503);
  node.state = serving;
  await clock.pass(100);
  permissions.know("current");
  await clock.pass(100);
  assert.equal(await appended, 200);
});

test("requests stop waiting for a slow start", { timeout }, async (t) => {
  const { clock, status, append } = await startingNode(t);
  const appended = append();
  await status("/readyz");
  await clock.pass(3_100);
  assert.deepEqual([await appended, await append()], [503, 503]);
});

test("a request that outgrows the memory for calls doesn't wait for the start", { timeout }, async (t) => {
  const { append } = await startingNode(t);
  assert.equal(await append("x".repeat(500_000)), 503);
});
