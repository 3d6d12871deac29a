import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf } from "../../test/support/streams.ts";
import { until } from "../../test/support/until.ts";
import { TailraceError } from "../model/errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { ClosedError, OutcomeUnknownError } from "../replica/replica-errors.ts";
import type { Replicas } from "../replica/replicas.ts";
import { emptyState } from "../replica/types.ts";
import { withoutCatalogue } from "../sim/cluster/without-catalogue.ts";
import { LocalStream } from "../stream/local-stream.ts";
import { ProducerShares } from "../stream/producer-shares.ts";
import { RecentBatches } from "../stream/producers.ts";
import { builtInSettings } from "../stream/settings.ts";
import { pastEnd, streamNotFound, streamReplaced } from "../stream/stream-errors.ts";
import { StreamLog } from "../stream/stream-log.ts";
import type { Requester, Stream } from "../stream/types.ts";
import { Usage } from "../stream/usage.ts";
import { ClusterStream } from "./cluster-stream.ts";
import { describe as describeStream } from "./describe.ts";
import { UnreachableError } from "./peers.ts";
import { nodeLags } from "./rejections.ts";
import { type AskedRead, routeContext, ScriptedGroup, type ScriptedNodes } from "./testdata/scripted-route.ts";

/** A stream whose log may be on this node or not. */
function streamOf(
  group: ScriptedGroup,
  peers: ScriptedNodes,
  holders: readonly string[] = [],
  requester: Requester = { address: "" },
) {
  const never = () => {
    throw new Error("no test asks for it");
  };
  const logs: Replicas = {
    isStandalone: false,
    isCatalogueCurrent: true,
    groups: () => [],
    follow() {},
    corruptGroups: () => [],
    peek: () => undefined,
    idle: () => undefined,
    recovered() {},
    isHere: () => false,
    prepare: never,
    open: never,
    describeNew: never,
    checkRoom: never,
    holds: () => false,
    create: never,
    close: never,
    remove: async () => {},
    leave: async () => {},
    known: never,
    forceSoleVoter: never,
  };
  const usage = new Usage({ maxBytes: 0, nearLimit: () => {} });
  const streamContext = {
    logs,
    limits: defaultLimits,
    usage,
    producerShares: new ProducerShares({ monotonicMs: () => 0 }),
    recentBatches: new RecentBatches(),
    ...withoutCatalogue,
    idOf: () => group.id,
    segmentStarted: () => {},
    useFeature: async () => {},
    isStopped: false,
  };
  const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
  const stored = { id: group.id, createdMicros: 0, creation, nodes: [], isDeleting: false };
  const log = new StreamLog(
    stored,
    { ...emptyState, name: "s", settings: { ...builtInSettings, version: 1 } },
    streamContext,
  );
  if (group.replica) log.attach(group.replica);
  const context = routeContext(peers, holders);
  const local = new LocalStream(log);
  return { stream: new ClusterStream({ context, local, requester }), log, context };
}

const readFrom = (startOffset: number) => ({ startOffset, maxBytes: 1, controlBatches: false });

test("a read at the archive's gap waits for the election in a dormant group, which shows that the gap is final", async () => {
  const group = new ScriptedGroup();
  const replica = group.replica ?? assert.fail();
  const elect = () => {
    Object.assign(replica, { hasAllCommitted: true });
    group.lead();
  };
  Object.assign(replica, { seekLeader: () => setImmediate(elect) });
  Object.assign(replica.status, { isOnDemand: true });
  Object.assign(replica.storage, { base: { index: 5, offset: 4 } });
  group.commit(7, 5);
  const { stream, log } = streamOf(group, {});
  const start = { index: 0, offset: 0, term: 0, digest: new Uint8Array(32), appendTimeMicros: 0, bytes: 0 };
  Object.assign(log.context, { mayBeArchived: () => true });
  Object.assign(log.machine.facts, { archive: { version: 1, start, entries: [], first: undefined } });
  await assert.rejects(stream.read(readFrom(0)), { reason: "damaged", todo: /tailrace archive salvage/ });
});

describe("a read on a follower", () => {
  test("past its end waits for the leader's read index", async () => {
    const group = new ScriptedGroup();
    group.follow("a");
    group.commit(3, 2);
    const { stream } = streamOf(group, { confirm: async () => 6 });
    const read = stream.read(readFrom(5));
    let isDone = false;
    void read.then(() => {
      isDone = true;
    });
    group.commit(5, 4);
    await new Promise((resolve) => setImmediate(resolve));
    assert.equal(isDone, false);
    group.commit(6, 5);
    assert.deepEqual(await read, { batches: [], nextOffset: 5 });
  });

  test("is past the end if the leader confirms it, and unavailable without a leader", async () => {
    const group = new ScriptedGroup();
    group.commit(3, 2);
    const { stream } = streamOf(group, { confirm: async () => 3 });
    group.follow("a");
    await assertRejectsWith(stream.resolve({ at: "offset", offset: 5 }), {
      reason: "past_end",
      facts: { nextOffset: 2 },
    });
    group.follow(undefined);
    await assertRejectsWith(stream.resolve({ at: "offset", offset: 5 }), { reason: "not_ready" });
    await assertRejectsWith(stream.read(readFrom(5)), { reason: "not_ready" });
  });

  test("times out if the confirmed batches don't arrive", async () => {
    const group = new ScriptedGroup();
    group.follow("a");
    group.commit(3, 2);
    const { stream } = streamOf(group, { confirm: async () => 6 });
    await assertRejectsWith(stream.confirm(), {
      reason: "not_ready",
      message: /doesn't have batch 5 yet/,
      facts: { nextOffset: 2 },
    });
  });
});

test("a leader confirms its leadership before it reports that an offset is past the end", async () => {
  const group = new ScriptedGroup();
  group.lead();
  group.commit(3, 2);
  const { stream } = streamOf(group, {});
  await stream.read(readFrom(2));
  assert.equal(group.confirmed, 0);
  await assertRejectsWith(stream.read(readFrom(3)), { reason: "past_end" });
  assert.equal(group.confirmed, 1);
});

test("a linearizable read detects a deleted stream at once if the leader no longer has its log", async () => {
  const group = new ScriptedGroup();
  group.follow("a");
  const { stream } = streamOf(group, {
    confirm: () =>
      Promise.reject(new TailraceError("not_ready", { what: "Cannot", why: "it is not here", todo: "Ask" })),
    read: async (node, { name, id }, { linearizable }) => {
      throw streamReplaced(name, id, node === "a" && linearizable ? 9 : 0);
    },
  });
  await assertRejectsWith(stream.confirm(), { reason: "stream_replaced", facts: { streamId: 9 } });
});

describe("the deletion of a stream ends at once the wait of", () => {
  const waits: Record<string, (stream: ClusterStream, group: ScriptedGroup) => Promise<unknown>> = {
    "a linearizable read for a leader": (stream) => stream.confirm(),
    "an append for a leader": (stream) => stream.append(payloadOf("0")),
    "a linearizable read for confirmed batches"(stream, group) {
      group.follow("a");
      return stream.confirm();
    },
  };
  for (const [what, begin] of Object.entries(waits)) {
    for (const routing of what.endsWith("leader") ? (["pass_on", "refuse"] as const) : (["pass_on"] as const)) {
      test(`${what} (${routing})`, async () => {
        const group = new ScriptedGroup();
        const { stream, log, context } = streamOf(group, { confirm: async () => 6 }, [], { address: "", routing });
        const request = begin(stream, group);
        await new Promise((resolve) => setImmediate(resolve));
        void log.end();
        await assertRejectsWith(request, { reason: "stream_not_found", facts: { fate: "nothing_written" } });
        assert.ok(context.clock.monotonicMs() < 100);
      });
    }
  }
});

test("a stream with a closed log is not reported as replaced by itself while the catalogue still has it", async () => {
  const group = new ScriptedGroup();
  group.lead();
  const { stream } = streamOf(group, {});
  group.appending = Promise.reject(new ClosedError(group.id, 4));
  const append = stream.append(payloadOf("0"));
  await assertRejectsWith(append, { reason: "stream_not_found", facts: { fate: "nothing_written" } });
});

for (const [what, change] of [
  ["append", (stream) => stream.append(payloadOf("0"))],
  ["fence", (stream) => stream.fence(new Uint8Array(1))],
] satisfies [string, (stream: Stream) => Promise<unknown>][]) {
  test(`an append in flight when its stream is deleted has an unknown outcome: ${what}`, async () => {
    const group = new ScriptedGroup();
    group.lead();
    const { stream, log } = streamOf(group, {});
    let lose = () => {};
    group.appending = new Promise((_, reject) => {
      lose = () => reject(new OutcomeUnknownError("it ended"));
    });
    const there = { path: "", message: () => new Uint8Array(0), answer: () => undefined };
    const done = stream.atLeader<unknown>({ verb: what, here: change, there, repeats: false });
    await new Promise((resolve) => setImmediate(resolve));
    await log.end();
    lose();
    await assertRejectsWith(done, { reason: "stream_not_found", facts: { fate: "unknown" } });
  });
}

describe("a stream without a local copy", () => {
  const answerWith = (highWatermark: number) => ({ batches: [], nextOffset: 0, logStart: 0, highWatermark, lagMs: 7 });

  test("is read from another node, and reads stay monotonic", async () => {
    const asked: [string, number | "all" | undefined][] = [];
    const isDown = new Set(["a"]);
    const read = async (node: string, _stream: unknown, { atLeastOffset, linearizable }: AskedRead) => {
      asked.push([node, linearizable ? "all" : atLeastOffset]);
      if (isDown.has(node)) throw new UnreachableError("down");
      return answerWith(9);
    };
    const { stream } = streamOf(new ScriptedGroup(false), { read }, ["a", "b"]);
    assert.equal(await stream.resolve({ at: "earliest" }), 0);
    assert.deepEqual([stream.highWatermark, stream.lagMs], [9, 7]);
    isDown.delete("a");
    isDown.add("b");
    await stream.read(readFrom(4));
    // The leader is asked first: before its restart, this node may have served more than a follower has.
    assert.deepEqual(asked, [
      ["a", "all"],
      ["b", "all"],
      ["b", 9],
      ["b", 9],
      ["a", 9],
    ]);
  });

  test("fails a forwarded request at once, so that its sender tries another node", async () => {
    const forwarded = { address: "", routing: "forwarded" } as const;
    const { stream } = streamOf(new ScriptedGroup(false), {}, ["a"], forwarded);
    await assertRejectsWith(stream.ready(), { reason: "not_ready" });
  });

  test("passes on another node's rejection, and detects its deletion", async () => {
    let rejection = pastEnd({ name: "s", logStart: 0, highWatermark: 4, branches: [] }, 9);
    const read = () => Promise.reject(rejection);
    const { stream } = streamOf(new ScriptedGroup(false), { read }, ["a", "b"]);
    await assertRejectsWith(stream.read(readFrom(9)), { reason: "past_end", facts: { nextOffset: 4 } });
    assert.equal(stream.deleted, false);
    rejection = streamNotFound("s");
    await assertRejectsWith(stream.read(readFrom(0)), { reason: "stream_not_found" });
    assert.equal(stream.deleted, true);
  });

  test("is described only by a node that has the same stream under its name", async () => {
    const read = async () => answerWith(9);
    const describedAs = (id: number) =>
      describeStream(streamOf(new ScriptedGroup(false), { read, describe: async () => id }, ["a"]).stream);
    assert.equal((await describedAs(7)).id, 7n);
    // With an older id, the other node doesn't know the requested stream yet. With a newer one, that stream was
    // deleted.
    await assertRejectsWith(describedAs(3), { reason: "not_ready" });
    await assertRejectsWith(describedAs(9), { reason: "stream_replaced", facts: { streamId: 9 } });
  });

  test("serves new records to all its tails with a single read", async () => {
    let end = 2;
    let reads = 0;
    const read = async (_node: string, _stream: unknown, { atLeastOffset = 0 }: AskedRead) => {
      await until(() => end >= atLeastOffset);
      reads += 1;
      return { ...answerWith(end), nextOffset: end };
    };
    const { stream } = streamOf(new ScriptedGroup(false), { read }, ["a"]);
    assert.equal(await stream.resolve({ at: "latest" }), 2);
    const stop = stream.watch(() => {});
    for (end = 4; end < 8; end += 2) await until(() => stream.highWatermark === end);
    const before = reads;
    const follow = { startOffset: 4, maxBytes: 1 << 20, controlBatches: false };
    for (let follower = 0; follower < 3; follower++) assert.equal((await stream.read(follow)).nextOffset, 6);
    assert.equal(reads, before);
    await stream.read({ ...follow, maxRecords: 1 });
    assert.equal(reads, before + 1);
    // More records are committed by now, and a reader gets all of them.
    end = 8;
    await stream.confirm();
    assert.equal((await stream.read(follow)).nextOffset, 8);
    stop();
    end = 9;
  });

  test("is followed with a long poll at another node", async () => {
    const group = new ScriptedGroup(false);
    let end = 2;
    const waits: number[] = [];
    const read = async (_node: string, _stream: unknown, { atLeastOffset = 0 }: AskedRead) => {
      waits.push(atLeastOffset);
      await until(() => end >= atLeastOffset);
      return answerWith(end);
    };
    const { stream } = streamOf(group, { read }, ["a"]);
    let wakes = 0;
    const stop = stream.watch(() => {
      wakes += 1;
    });
    await until(() => stream.highWatermark === 2);
    end = 8;
    await until(() => stream.highWatermark === 8);
    assert.deepEqual(waits.slice(0, 2), [0, 3]);
    assert.ok(wakes >= 2);
    stop();
    end = 9;
  });
});

describe("a stream whose log moves away from this node", () => {
  const answer = { batches: [], nextOffset: 9, logStart: 1, highWatermark: 9, lagMs: 7 };

  /** A follower that has two records, and another node that has nine. */
  function followed() {
    const group = new ScriptedGroup();
    group.follow("a");
    group.commit(3, 2);
    const asked: AskedRead[] = [];
    const read = async (_node: string, _stream: unknown, request: AskedRead) => {
      asked.push(request);
      if ((request.atLeastOffset ?? 0) > 9) await new Promise(() => {});
      return answer;
    };
    const peers: ScriptedNodes = { read, confirm: async () => 6 };
    const later: ScriptedNodes = { ...peers, read: (...request) => (peers.read ?? read)(...request) };
    return { group, asked, peers, ...streamOf(group, later, ["a"]) };
  }

  for (const { how, fail } of [
    { how: "fails locally", fail: true },
    { how: "finds nothing locally", fail: false },
  ]) {
    test(`a read that was in progress, and ${how}, is served by another node`, async () => {
      const { group, stream, log } = followed();
      let settle = () => {};
      group.reading = new Promise((resolve, reject) => {
        settle = fail ? () => reject(new Error("it is gone")) : resolve;
      });
      const read = stream.read(readFrom(0));
      await new Promise((resolve) => setImmediate(resolve));
      await log.leave();
      settle();
      assert.deepEqual(await read, answer);
    });
  }

  test("reads stay monotonic", async () => {
    const { stream, log, asked } = followed();
    await log.leave();
    assert.deepEqual([stream.highWatermark, stream.logStart], [2, 0]);
    await stream.read(readFrom(2));
    assert.equal(asked[0]?.linearizable, true);
    assert.deepEqual([stream.highWatermark, stream.logStart], [9, 1]);
  });

  test("a read that waits for the leader's read index goes to other nodes instead", async () => {
    const { stream, log, asked } = followed();
    const confirmed = stream.confirm();
    await new Promise((resolve) => setImmediate(resolve));
    await log.leave();
    await confirmed;
    assert.equal(asked[0]?.linearizable, true);
  });

  test("a tail continues on other nodes, and returns here once the local copy has caught up", async () => {
    const { group, stream, log, asked } = followed();
    let wakes = 0;
    const stop = stream.watch(() => {
      wakes += 1;
    });
    await log.leave();
    assert.equal(wakes, 1);
    await until(() => stream.highWatermark === 9);
    assert.deepEqual(asked[0]?.atLeastOffset, 2);
    // The log is moved here again, and starts empty.
    group.commit(1, 0);
    group.isIncomplete = true;
    assert.ok(group.replica);
    log.attach(group.replica);
    assert.equal((await stream.read(readFrom(0))).nextOffset, 9);
    group.isIncomplete = false;
    group.commit(4, 3);
    assert.equal(stream.highWatermark, 9);
    group.commit(10, 9);
    const there = asked.length;
    assert.deepEqual(await stream.read(readFrom(9)), { batches: [], nextOffset: 9 });
    group.commit(12, 10);
    assert.deepEqual([stream.highWatermark, asked.length], [10, there]);
    stop();
  });

  test("a lagging local copy is served if no other node responds, unless it was never complete", async () => {
    const { group, stream, log, peers } = followed();
    await log.leave();
    await stream.read(readFrom(0));
    assert.ok(group.replica);
    log.attach(group.replica);
    group.commit(7, 6);
    peers.read = () => Promise.reject(new UnreachableError("down"));
    group.isIncomplete = true;
    await assertRejectsWith(stream.read(readFrom(3)), { reason: "not_ready" });
    group.isIncomplete = false;
    assert.deepEqual(await stream.read(readFrom(3)), { batches: [], nextOffset: 3 });
  });
});

test("a recovered stream has its new end at once", async () => {
  const { stream, log } = await shortenedStream(4);
  log.changed({ ...log.stored, soleVoter: { replica: "a/disk/0", endIndex: 3, number: 1 } });
  assert.equal(stream.certainOffset, 0);
  assert.deepEqual([await stream.resolve({ at: "latest" }), stream.highWatermark], [4, 4]);
});

test("a stream that was shortened offline gets its new end from the leader", async () => {
  const { stream } = await shortenedStream(4);
  await assert.rejects(stream.resolve({ at: "latest" }), { reason: "not_ready" });
  assert.deepEqual([await stream.resolve({ at: "latest" }), stream.highWatermark], [4, 4]);
});

/** A stream on another node, which has lost records since this node read it. */
async function shortenedStream(newEnd: number) {
  let end = 2 * newEnd;
  const read: ScriptedNodes["read"] = async (_node, { name }, { atLeastOffset = 0 }) => {
    if (atLeastOffset > end) throw nodeLags(name, atLeastOffset, { logStart: 0, nextOffset: end });
    return { batches: [], nextOffset: end, logStart: 0, highWatermark: end, lagMs: 0 };
  };
  const found = streamOf(new ScriptedGroup(false), { read }, ["a"]);
  assert.equal(await found.stream.resolve({ at: "latest" }), end);
  end = newEnd;
  return found;
}
