import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { chooseSeed, seeded } from "../../../test/support/seeded.ts";
import { present } from "../../base/assert.ts";
import { batchHeaderBytes } from "../../model/batch.ts";
import { type Quota, QuotaIndex } from "../../model/quota.ts";
import { builtInSettings } from "../../model/stream-settings.ts";
import { quotaIn } from "../../wire/quota.ts";
import { ChangeList } from "./change-list.ts";
import { Quotas } from "./quotas.ts";
import { shareMinBytes } from "./size-poll.ts";
import { StreamSize } from "./stream-sizes.ts";

const maxBytes = 1_000_000;
const quota = { ...quotaIn(), prefix: "u/{sub}/", maxBytes };

interface Stream {
  readonly id: number;
  readonly name: string;
  copy: { storedBytes: number; commit: { index: number; offset: number }; leadingTerm: number } | undefined;
}

const copyOf = (storedBytes: number) => ({ storedBytes, commit: { index: 1, offset: 0 }, leadingTerm: 1 });

/** A node whose timers fire only if the test advances its clock. `streams` is indexed by id. */
function nodeOf(streams: (Stream | undefined)[], all: Quota[], residentMax = 10_000) {
  const counts = { peeks: 0 };
  const existing = () => streams.filter((stream) => stream !== undefined);
  const catalogue = {
    end: streams.length,
    size: 0,
    facts: { quotas: all },
    peek: (id: number) => streams[id],
    idOf: (name: string) => existing().find((stream) => stream.name === name)?.id,
    *scan(startId = 0) {
      for (let id = startId; id < streams.length; id++) yield* streams.slice(id, id + 1).filter((found) => !!found);
    },
    byName: (start: string) =>
      existing()
        .filter(({ name }) => name >= start)
        .sort((a, b) => (a.name < b.name ? -1 : 1)),
  };
  const clock = new ManualClock();
  const quotas = new Quotas({
    clock,
    time: { now: () => undefined },
    catalogue: () => catalogue,
    peek(id) {
      counts.peeks += 1;
      return streams[id]?.copy;
    },
    residentMax,
    defaultsOf: () => builtInSettings,
  });
  quotas.catalogueChanged();
  return { quotas, streams, catalogue, clock, counts };
}

/** Each stream has one copy, on its leader. */
function cluster(nodeCount: number, streamCount: number, delay = async () => {}, residentMax?: number) {
  const nodes = Array.from({ length: nodeCount }, (_, node) => {
    const streams = Array.from({ length: streamCount }, (_, id) => {
      return { id, name: `u/al/${id}`, copy: id % nodeCount === node ? copyOf(1) : undefined };
    });
    return nodeOf(streams, [quota], residentMax);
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
      present(node(id).streams[id]?.copy, "the leader has a copy").storedBytes += bytes;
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
  const late = streams.pop();
  catalogue.end = 1;
  assert.equal(await bytesAt(0), 1);
  streams.push(late);
  quotas.added(1, "u/al/1");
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
  const size = new StreamSize(1);
  const report = (node: "a" | "b", leadingTerm: number, commitIndex: number, endIndex = commitIndex) => {
    size.reported(
      node === "a" ? 1 : 2,
      { id: 1, bytes: endIndex * 100, endIndex, commitIndex, leadingTerm },
      undefined,
    );
    return size.bytes;
  };
  assert.equal(report("a", 2, 8, 9), 900);
  assert.equal(report("a", 0, 8), 800, "a pending append failed");
  assert.equal(report("a", 0, 2), 800, "the copy is being rebuilt");
  assert.equal(report("b", 1, 5), 800, "a deposed leader");
  assert.equal(report("b", 3, 6), 600, "recovered from a shorter copy");
});

test("a start visits no stream for a quota with variables, and a first use only those of its account", () => {
  const streams = Array.from({ length: 100 }, (_, id) => ({ id, name: `u/${id % 10}/${id}`, copy: copyOf(5) }));
  const { quotas, counts } = nodeOf(streams, [quota, { ...quota, prefix: "u/{name}" }]);
  assert.equal(counts.peeks, 0);
  assert.deepEqual([quotas.usageOf("u/3/13").map(({ bytes }) => bytes), counts.peeks], [[50, 5], 10]);
});

test("while a large account is being summed, appends wait and creations are retried", async () => {
  const streams = Array.from({ length: 20 }, (_, id) => ({ id, name: `u/al/${id}`, copy: copyOf(maxBytes / 20) }));
  const { quotas, clock } = nodeOf(streams, [quota], 2);
  assert.throws(() => quotas.checkCreation("u/al/new", () => 0), { reason: "not_ready" });
  let outcome: string | undefined;
  void quotas.admit(0, 1, async (rejection) => {
    outcome = rejection?.reason ?? "stored";
  });
  while (outcome === undefined) await slice(clock);
  assert.equal(outcome, "limit");
});

async function slice(clock: ManualClock): Promise<void> {
  await clock.pass(0);
  await new Promise(setImmediate);
}

test("accounts are exact although streams change during their sums, and entries and accounts are dropped", async () => {
  const random = seeded(chooseSeed("accounts"), 0);
  const choices = ["u/", "u/{sub}/", "u/{name}", "u/1"].map((prefix) => ({ ...quota, prefix }));
  for (let run = 0; run < 10; run++) {
    const nameOf = (id: number) => `u/${random.between(0, random.between(0, 12))}/${random.between(0, 99)}.${id}`;
    const first = Array.from({ length: 60 }, (_, id) => ({ id, name: nameOf(id), copy: copyOf(id + 1) }));
    const { quotas, streams, catalogue, clock } = nodeOf(first, choices.slice(0, 3), 2);
    const expected = (name: string) =>
      new QuotaIndex(catalogue.facts.quotas).matches(name).map(({ quota, prefix }) => {
        const isPart = (other: string) => (quota.prefix === "u/{name}" ? other === prefix : other.startsWith(prefix));
        const parts = streams.filter((stream) => stream && isPart(stream.name));
        const bytes = parts.reduce((sum, stream) => sum + (stream?.copy?.storedBytes ?? 0), 0);
        return { quota, prefix, streams: parts.length, bytes };
      });
    for (let step = 0; step < 300; step++) {
      const id = random.between(0, streams.length - 1);
      const stream = streams[id];
      const action = random.between(0, 40);
      if (action === 0) {
        catalogue.facts = { quotas: choices.filter(() => random.between(0, 2) > 0) };
        quotas.catalogueChanged();
      } else if (action < 6) await slice(clock);
      else if (stream === undefined || action < 10) {
        const created = { id: catalogue.end++, name: nameOf(streams.length), copy: copyOf(7) };
        streams.push(created);
        quotas.added(created.id, created.name);
      } else if (action < 14) {
        streams[id] = undefined;
        quotas.resized(id);
        quotas.removed(id, stream.name);
      } else if (action < 28) {
        stream.copy = copyOf(random.between(1, 1_000));
        quotas.resized(id);
      } else quotas.covers(id);
    }
    const names = streams.flatMap((stream) => stream?.name ?? []);
    const check = async () => {
      for (const name of names) {
        await quotas.summed(name);
        assert.deepEqual(quotas.usageOf(name), expected(name));
      }
      const all = new Map(names.flatMap(expected).map((usage) => [usage.quota.prefix + usage.prefix, usage.bytes]));
      const { usage, total } = await quotas.largest(5);
      assert.deepEqual(
        [usage.map(({ bytes }) => bytes), total],
        [[...all.values()].sort((a, b) => b - a).slice(0, 5), all.size],
      );
    };
    let isDone = false;
    const checking = check().finally(() => {
      isDone = true;
    });
    while (!isDone) await slice(clock);
    await checking;
  }
});

test("a node that has missed more changes than a peer keeps reads all its sizes again", async () => {
  const { node, append, bytesAt, traffic } = cluster(2, 40, undefined, 2);
  const summing = Promise.all([0, 1].map((at) => node(at).quotas.summed("u/al/")));
  for (let count = 0; count < 20; count++) for (const at of [0, 1]) await slice(node(at).clock);
  await summing;
  await bytesAt(0);
  for (let id = 1; id < 40; id += 2) await append(id, 100);
  for (let id = 1; id < 8; id += 2) await append(id, 100);
  node(1).quotas.sizesAfter({ startedMicros: 0, change: 0 });
  await append(1, 100);
  traffic.sizes = 0;
  assert.deepEqual([await bytesAt(0), traffic.sizes], [2_540, 20]);
});

test("a reader that is up to date skips the sweep of another", () => {
  const list = new ChangeList(2);
  const read = (position: number) => list.after(position, 10, () => 100);
  assert.deepEqual(read(0), { kind: "all", startId: 0, endId: 100, base: 1 });
  for (const id of [1, 2, 3, 4, 5]) list.mark(id);
  assert.deepEqual(read(104), { kind: "changed", ids: [4, 5], change: 106, hasMore: false });
  assert.deepEqual(read(101), { kind: "all", startId: 0, endId: 100, base: 107 });
  list.mark(6);
  assert.deepEqual(read(106), { kind: "changed", ids: [6], change: 208, hasMore: false });
});
