import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { chooseSeed, seeded } from "../../../test/support/seeded.ts";
import { present } from "../../base/assert.ts";
import { batchHeaderBytes } from "../../model/batch.ts";
import { builtInSettings } from "../../model/stream-settings.ts";
import { quotaIn } from "../../wire/quota.ts";
import { Ledger } from "./ledger.ts";
import { Quotas } from "./quotas.ts";
import { shareMinBytes } from "./size-poll.ts";

const maxBytes = 1_000_000;
const quota = { ...quotaIn(), prefix: "u/{sub}/", maxBytes };

/** Nodes whose timers never fire. Each stream has one copy, on its leader. */
function cluster(nodeCount: number, streamCount: number, delay = async () => {}) {
  const nodes = Array.from({ length: nodeCount }, (_, node) => {
    const streams = Array.from({ length: streamCount }, (_, id) => {
      const replica =
        id % nodeCount === node
          ? { storage: { storedBytes: 1 }, commit: { index: 1, offset: 0 }, status: { leadingTerm: 1 } }
          : undefined;
      return { log: { name: `u/al/${id}`, stored: { id }, replica } };
    });
    const catalogue = { end: streamCount, facts: { quotas: [quota] } };
    const time = { now: () => undefined };
    const quotas = new Quotas({
      clock: new ManualClock(),
      time,
      catalogue: () => catalogue,
      streams: () => streams,
      defaultsOf: () => builtInSettings,
    });
    quotas.catalogueChanged();
    return { quotas, streams, catalogue };
  });
  const node = (at: number) => present(nodes[at % nodeCount], "the node exists");
  const traffic = { sizes: 0 };
  for (const [own, { quotas }] of nodes.entries()) {
    quotas.connect({
      nodes: () => [...nodes.keys()].filter((at) => at !== own).map(String),
      async ask(peer, after) {
        const page = node(Number(peer)).quotas.sizesAfter(after);
        traffic.sizes += page.sizes.length;
        await delay();
        return page;
      },
    });
  }
  const append = (id: number, bytes: number, started = () => {}) =>
    node(id).quotas.admit(id, bytes - batchHeaderBytes, async (rejection) => {
      started();
      if (rejection) return 0;
      await delay();
      present(node(id).streams[id]?.log.replica, "the leader has a copy").storage.storedBytes += bytes;
      await delay();
      return bytes;
    });
  const bytesAt = async (at: number) => {
    await node(at).quotas.refresh();
    return node(at).quotas.usageOf("u/al/")[0]?.bytes;
  };
  return { node, append, bytesAt, traffic };
}

test("whatever the delays, writers stay within the overshoot and keep their order", async () => {
  const random = seeded(chooseSeed("overshoot"), 0);
  const batchMaxBytes = 20_000;
  for (let run = 0; run < 20; run++) {
    const [nodes, streams, delayMax] = [random.between(2, 7), random.between(1, 20), random.between(0, 100)];
    const delay = async () => {
      for (let microtasks = random.between(0, delayMax); microtasks > 0; microtasks--) await Promise.resolve();
    };
    const { append, bytesAt } = cluster(nodes, streams, delay);
    const last = new Map<number, number>();
    const appends: Promise<number>[] = [];
    for (let number = 0; number < 300; number++) {
      const id = random.between(0, streams - 1);
      const started = () => {
        assert.ok(number > (last.get(id) ?? -1));
        last.set(id, number);
      };
      appends.push(append(id, random.between(200, batchMaxBytes), started));
      if (random.between(0, 20) === 0) await delay();
    }
    const stored = (await Promise.all(appends)).reduce((sum, bytes) => sum + bytes, streams);
    assert.ok(stored > maxBytes - batchMaxBytes, `${stored}`);
    assert.ok(stored <= maxBytes + nodes * (shareMinBytes + batchMaxBytes), `${stored}`);
    for (let at = 0; at < nodes; at++) assert.equal(await bytesAt(at), stored);
  }
});

test("a node learns all sizes before its first append, and then only the changes", async () => {
  const { append, bytesAt, traffic } = cluster(2, 10_000);
  assert.equal(await append(0, maxBytes - 9_999), 0);
  await append(1, 500);
  traffic.sizes = 0;
  assert.deepEqual([await bytesAt(0), await bytesAt(0), traffic.sizes], [10_500, 10_500, 1]);
});

test("a size counts even if it arrives before the creation of its stream", async () => {
  const { node, bytesAt } = cluster(2, 2);
  const { quotas, catalogue, streams } = node(0);
  quotas.removed(1);
  catalogue.end = 1;
  assert.equal(await bytesAt(0), 1);
  quotas.added(present(streams[1], "there are two streams").log);
  catalogue.end = 2;
  quotas.catalogueChanged();
  assert.equal(await bytesAt(0), 2);
});

test("a peer that hangs delays one round, and counts again once it answers", async () => {
  const { node, append, bytesAt } = cluster(2, 2);
  let recover = () => {};
  const recovered = new Promise<void>((resolve) => {
    recover = resolve;
  });
  let asks = 0;
  node(0).quotas.connect({
    nodes: () => ["1"],
    ask: async (_, after) => (++asks === 1 ? undefined : recovered.then(() => node(1).quotas.sizesAfter(after))),
  });
  for (let count = 0; count < 5; count++) await append(0, 100_000);
  assert.equal(asks, 2);
  recover();
  await new Promise(setImmediate);
  await append(1, 500);
  assert.equal(await bytesAt(0), 500_502);
});

test("a round begins before the share is spent, and appends continue meanwhile", async () => {
  const { node, append, bytesAt } = cluster(2, 2);
  await bytesAt(0);
  let asks = 0;
  node(0).quotas.connect({ nodes: () => ["1"], ask: () => new Promise(() => asks++) });
  for (let count = 0; count < 6; count++) await append(0, 10_000);
  assert.equal(asks, 1);
});

test("a pending write that stores nothing causes no rejection", async () => {
  const { node, append } = cluster(1, 2);
  const duplicate = node(0).quotas.admit(0, 600_000, () => new Promise(setImmediate));
  assert.deepEqual(await Promise.all([append(1, 600_000), append(1, 600_000)]), [600_000, 0]);
  await duplicate;
});

test("neither a partial copy nor a deposed leader replaces a size", () => {
  const ledger = new Ledger();
  ledger.setQuotas([quota], [{ log: { name: "u/al/s", stored: { id: 1 }, replica: undefined } }]);
  const report = (node: string, leadingTerm: number, commitIndex: number, endIndex = commitIndex) => {
    ledger.reported(node, { id: 1, bytes: endIndex * 100, endIndex, commitIndex, leadingTerm });
    return ledger.usageOf("u/al/")[0]?.bytes;
  };
  assert.equal(report("a", 2, 8, 9), 900);
  assert.equal(report("a", 0, 8), 800, "a pending append failed");
  assert.equal(report("a", 0, 2), 800, "the copy is being rebuilt");
  assert.equal(report("b", 1, 5), 800, "a deposed leader");
  assert.equal(report("b", 3, 6), 600, "recovered from a shorter copy");
});
