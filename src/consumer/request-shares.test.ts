import assert from "node:assert/strict";
import { test } from "node:test";
import { defaultLimits } from "../model/limits.ts";
import { RequestShares } from "./request-shares.ts";

test("a client's waiting requests leave room for other clients", async () => {
  const shares = new RequestShares(defaultLimits);
  const run = (client: bigint) => shares.run(client, async () => {});
  const waiting = Array.from({ length: 2_500 }, () => run(1n));
  await Promise.all([assert.rejects(run(1n), /2500 of consumer_requests_max/), run(2n), ...waiting]);
  await run(1n);
});
