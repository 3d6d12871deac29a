import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { chooseSeed, seeded } from "../../../test/support/seeded.ts";
import { present } from "../../base/assert.ts";
import { batchHeaderBytes } from "../../model/batch.ts";
import { quotaIn } from "../../wire/quota.ts";
import { Quotas, unpolledShare } from "./quotas.ts";

const maxBytes = 1_000_000;
const quota = { ...quotaIn(), prefix: "u/{sub}/", maxBytes };

/** Nodes whose timers never fire. Each stream has one copy, on its leader. */
function cluster(nodeCount: number, streamCount: number, delay = async () => {}) {
  const nodes = Array.from({ length: nodeCount }, (_, node) => {
    const streams = Array.from({ length: streamCount }, (_, id) => {
      const replica =
        id % nodeCount === node ? { storedBytes: 1, commit: { index: 1, offset: 0 }, leadingTerm: 1 } : undefined;
      return { log: { name: `u/al/${id}`, stored: { id }, replica } };
    });
    const catalogue = { end: streamCount, facts: { quotas: [quota] } };
    const time = { now: () => undefined };
    const quotas = new Quotas({ clock: new ManualClock(), time, catalogue: () => catalogue, streams: () => streams });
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
      present(node(id).streams[id]?.log.replica, "the leader has a copy").storedBytes += bytes;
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
      for (let turns = random.between(0, delayMax); turns > 0; turns--) await Promise.resolve();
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
    assert.ok(stored <= maxBytes + nodes * (maxBytes * unpolledShare + batchMaxBytes), `${stored}`);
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
