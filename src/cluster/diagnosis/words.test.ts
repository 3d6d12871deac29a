import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { LagReason, ServerHealth, ServerSchema } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { assemble } from "./overview.ts";
import { lagWords } from "./words.ts";

test("a degraded node that lags is not said to be catching up", () => {
  const words = (health: ServerHealth, reason: LagReason) =>
    lagWords(assemble([], []), create(ServerSchema, { health, lag: { stream: "orders", batches: 6n, reason } }));
  assert.deepEqual(
    [
      words(ServerHealth.SERVING, LagReason.UNSPECIFIED),
      words(ServerHealth.DEGRADED, LagReason.UNSPECIFIED),
      words(ServerHealth.DEGRADED, LagReason.SLOW),
    ],
    ["orders: 6 batches (catching up)", "orders: 6 batches (degraded)", "orders: 6 batches (slow)"],
  );
});
