import assert from "node:assert/strict";
import { test } from "node:test";
import { Registry } from "prom-client";
import { type ConsumerSources, registerConsumerMetrics } from "./consumer-metrics.ts";

test("a group's lag counts its open, skipped and unread records, and users share a series", async () => {
  const log = {
    replica: { status: { leadership: { kind: "here" } } },
    isLoaded: true,
    logStart: 0,
  };
  const progress = { nextOffset: 900, open: [{}], backlogs: [{ count: 20 }], delayed: 0 };
  const group = { streamId: 1, stream: "orders", name: "mail", ...progress };
  const ofUsers = [0, 500].map((nextOffset) => ({ ...group, stream: `u/${nextOffset}/s`, nextOffset }));
  const catalogue = { peek: () => ({}), facts: { quotas: [{ prefix: "u/{sub}/" }] } };
  const sources = {
    cursors: { list: async () => ({ items: [] }) },
    groups: { list: async () => ({ items: [group, ...ofUsers] }) },
    local: {
      catalogue,
      list: () => ({ streams: [{ log }] }),
      resident: () => ({ log }),
      peek: () => ({ commit: { offset: 1_000 } }),
    },
    clock: { after: () => ({ cancel() {} }) },
  };
  const registry = new Registry();
  registerConsumerMetrics(registry, sources as unknown as ConsumerSources);

  assert.match(await registry.metrics(), /^tailrace_consumer_group_lag_records{stream="orders",group="mail"} 121$/m);
  assert.deepEqual((await registry.metrics()).match(/(?<=lag_records){stream="u.*/g), [
    '{stream="u/*",group="*"} 1021',
  ]);
});
