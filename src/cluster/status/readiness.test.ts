import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { pino } from "pino";
import type { Clock } from "../../host/clock.ts";
import { type Group, openGroup, upstreamOf } from "../../raft/group.ts";
import { ReadinessCheck } from "./readiness.ts";

const [a, b, c] = ["a/01/0", "b/02/0", "c/03/0"];
const leaderlessMaxMs = 5_000;
const firstEnd = 5_000;

type Entry = { id: number; name: string; nodes: readonly string[]; isDeleting: boolean };

interface Replica {
  readonly self?: string;
  readonly voters?: readonly string[];
  /** The node that it follows, if any. */
  readonly follows?: string;
  /** Batches that it has stored since the node started. */
  readonly stored?: number;
  /** Committed batches that it lacks. */
  readonly lacks?: number;
  /** How many of those were committed after it began to follow. */
  readonly recent?: number;
}

/** A replica of node a. */
function replica(id: number, state: Replica): Group {
  const { self = a, voters = [a, b, c], follows, stored = 0, lacks = 0, recent = 0 } = state;
  const end = firstEnd + stored;
  const log = {
    base: { index: 0, before: { term: 0, digest: new Uint8Array(32) } },
    terms: [{ term: 0, index: 0 }],
    end,
    commit: end,
    digests: [new Uint8Array(32)],
    voterSets: [{ index: 0, voters }],
  };
  const hardState = { term: 1, votedFor: null };
  const g = openGroup({ group: id, self, hardState, floor: { term: 0, index: 0 }, log }, 0);
  if (follows === undefined) return g;
  const reportedCommit = end + lacks;
  const answered = { id: 1, isAccepted: true, requiresLeader: voters.includes(self), matched: end, reportedCommit };
  const since = {
    behind: undefined,
    leads: true,
    lagsSinceMs: undefined,
    reportsLag: true,
    restartAt: undefined,
    fetchedAtMs: 0,
    fetchedDurable: end,
    retryAtMs: 0,
  };
  const initialCommit = reportedCommit - recent;
  const rest = { initialCommit, ownLogIsValid: false, waitsForInstall: false, isLeaving: false, carriesVote: false };
  const upstream = { node: follows, replica: `${follows}/02/0`, ...answered, ...since, ...rest };
  g.role = { kind: "follower", upstream, campaignAtMs: Number.POSITIVE_INFINITY };
  return g;
}

function stream(id: number, nodes: readonly string[] = ["a", "b", "c"]): Entry {
  return { id, nodes, name: `s${id}`, isDeleting: false };
}

/** Node a, with its replicas by id; group 0 is the catalogue. */
class Node {
  readonly groups = new Map<number, Group>();
  readonly streams: Entry[] = [];
  readonly logged: string[] = [];
  readonly up = new Set(["a", "b", "c"]);
  isDiskFull = false;
  /** Why it waits as a new node. */
  awaited: string | undefined;
  isCatalogueCurrent = true;
  /** Undefined until groups may be dormant. */
  sweep: { hasSwept: boolean; queue: Set<number> & { progressAtMs: number } } | undefined;
  readonly #readiness: ReadinessCheck;
  #nowMs = 0;
  readonly #timers: { readonly atMs: number; readonly work: () => void }[] = [];

  constructor(groups: Readonly<Record<number, Replica>>, streams: readonly Entry[] = [], isObserver = false) {
    for (const [id, state] of Object.entries(groups)) this.set(Number(id), state);
    this.streams.push(...streams);
    const clock: Clock = {
      nowMicros: () => this.#nowMs * 1000,
      monotonicMs: () => this.#nowMs,
      after: (delayMs, work) => {
        const timer = { atMs: this.#nowMs + delayMs, work };
        this.#timers.push(timer);
        return { cancel: () => void this.#timers.splice(this.#timers.indexOf(timer), 1) };
      },
    };
    this.#readiness = new ReadinessCheck({
      node: "a",
      isObserver,
      newcomer: { check: () => this.awaited },
      clock,
      logger: pino({}, { write: (line) => this.logged.push(JSON.parse(line).msg) }),
      leaderlessMaxMs,
      catchUpMaxBatches: 1000,
      meta: () => this.groups.get(0),
      group: (id) => this.groups.get(id),
      awake: () => this.groups.values(),
      streams: () => this.streams,
      entry: (id) => this.streams.find((stream) => stream.id === id),
      isUp: (node) => this.up.has(node),
      isCatalogueCurrent: () => this.isCatalogueCurrent,
      isDiskFull: () => this.isDiskFull,
      dormancy: () => this.sweep,
    });
  }

  get reason(): string | undefined {
    return this.#readiness.reason;
  }

  get isComparing(): boolean {
    return this.#readiness.isComparing;
  }

  set(id: number, state: Replica): void {
    this.groups.set(id, replica(id, state));
  }

  pass(ms: number): void {
    const endMs = this.#nowMs + ms;
    for (;;) {
      const due = this.#timers.findIndex(({ atMs }) => atMs <= endMs);
      const [timer] = due < 0 ? [] : this.#timers.splice(due, 1);
      if (timer === undefined) break;
      this.#nowMs = timer.atMs;
      timer.work();
    }
    this.#nowMs = endMs;
  }
}

describe("after its start a node is", () => {
  const led = { follows: "b" };
  const cases: readonly {
    readonly name: string;
    readonly groups: Readonly<Record<number, Replica>>;
    readonly streams?: readonly Entry[];
    readonly reason: RegExp | undefined;
  }[] = [
    { name: "not ready without a leader", groups: { 0: {} }, reason: /^the cluster has no leader: / },
    { name: "ready when it follows a leader", groups: { 0: led }, reason: undefined },
    { name: "ready when it is the only voter", groups: { 0: { voters: [a] } }, reason: undefined },
    {
      name: "not ready while it is far behind in the cluster's log",
      groups: { 0: { follows: "b", lacks: 1001, recent: 1001 } },
      reason: /catching up with the catalogue$/,
    },
    {
      name: "not ready while it lacks a change of the catalogue that it missed",
      groups: { 0: { follows: "b", lacks: 1 } },
      reason: /catching up with the catalogue$/,
    },
    {
      name: "not ready while the replica on its previous disk is still the voter",
      groups: { 0: { ...led, self: "a/09/0" } },
      reason: /catching up with the catalogue$/,
    },
    {
      name: "not ready while the replicas on its old and new disks are both voters",
      groups: { 0: { ...led, self: "a/09/0", voters: [a, b, c, "a/09/0"] } },
      reason: /catching up with the catalogue$/,
    },
    {
      name: "not ready while it is far behind in a stream",
      groups: { 0: led, 7: { follows: "c", lacks: 1001, recent: 1001 }, 8: led },
      streams: [stream(7), stream(8)],
      reason: /catching up with the stream s7$/,
    },
    {
      name: "not ready while it lacks a batch that it missed, however short the stream is",
      groups: { 0: led, 7: { follows: "c", lacks: 1 } },
      streams: [stream(7)],
      reason: /catching up with the stream s7$/,
    },
    {
      name: "ready while it lacks only the newest batches of a busy stream",
      groups: { 0: led, 7: { follows: "c", lacks: 1000, recent: 1000 } },
      streams: [stream(7)],
      reason: undefined,
    },
    {
      name: "not ready while it has not opened its streams",
      groups: { 0: led },
      streams: [stream(1), stream(2), stream(3), stream(4)],
      reason: /catching up with 4 streams: s1, s2, s3 and 1 more$/,
    },
    {
      name: "not ready while the batches that it lacks may make its previous disk a voter",
      groups: { 0: led, 7: { voters: [b], follows: "b", lacks: 2 }, 8: { voters: [b] } },
      streams: [stream(7), stream(8)],
      reason: /catching up with 2 streams: s7(,| and) s8$/,
    },
    {
      name: "not ready before it knows the current voters of the cluster",
      groups: { 0: { voters: [b], follows: "b", lacks: 2 } },
      reason: /catching up with the catalogue$/,
    },
    {
      name: "not ready until it votes in a stream that is moved to it",
      groups: { 0: led, 7: { voters: [b, c], follows: "c" } },
      streams: [stream(7), stream(8, ["b", "c"])],
      reason: /the stream s7$/,
    },
    {
      name: "not ready while a stream with one replica still needs its previous node",
      groups: { 0: led, 7: { ...led, voters: [b, a] }, 8: { voters: [a] } },
      streams: [stream(7, ["a"]), stream(8, ["a"])],
      reason: /the stream s7$/,
    },
  ];
  for (const { name, groups, streams, reason } of cases) {
    test(name, () => {
      const said = new Node(groups, streams).reason;
      if (reason === undefined) assert.equal(said, undefined);
      else assert.match(said ?? "ready", reason);
    });
  }

  test("not ready until it has read the catalogue, and has caught up in the streams that it finds there", () => {
    const node = new Node({ 0: led, 7: { ...led, lacks: 1 } });
    node.isCatalogueCurrent = false;
    assert.match(node.reason ?? "ready", /catching up with the catalogue$/);
    node.streams.push(stream(7));
    node.isCatalogueCurrent = true;
    assert.match(node.reason ?? "ready", /s7$/);
  });

  test("not ready until it has copied the streams that it got after a long wait as a new node", () => {
    const node = new Node({ 0: led });
    node.awaited = "waiting";
    node.pass(50_000);
    assert.equal(node.reason, "waiting");
    node.streams.push(stream(7));
    node.awaited = undefined;
    assert.match(node.reason ?? "ready", /s7$/);
    node.streams.push(stream(8));
    node.set(7, led);
    assert.equal(node.reason, undefined, "younger streams don't keep it waiting");
  });

  test("not ready as an observer until it has copied all streams, however slowly", () => {
    const observed = { ...led, voters: [b, c] };
    const node = new Node({ 0: observed, 7: { ...observed, lacks: 1 } }, [stream(7, ["b", "c"])], true);
    node.pass(120_000);
    assert.match(node.reason ?? "ready", /s7$/);
    node.set(7, observed);
    assert.equal(node.reason, undefined);
  });

  test("ready as an observer that stays far behind, once it has what it missed, or its disk stays full", () => {
    const observed = { ...led, voters: [b, c] };
    const start = () => new Node({ 0: observed, 7: { ...observed, lacks: 2000 } }, [stream(7, ["b", "c"])], true);
    const [slow, full] = [start(), start()];
    full.isDiskFull = true;
    for (const node of [slow, full]) assert.match(node.reason ?? "ready", /s7$/);
    slow.set(7, { ...observed, stored: 2000, lacks: 3000 });
    full.pass(31_000);
    assert.deepEqual([slow.reason, full.reason], [undefined, undefined]);
  });

  test("ready after 30 s though a stream has lost its majority", () => {
    const node = new Node({ 0: led, 7: {} }, [stream(7)]);
    node.pass(29_000);
    assert.match(node.reason ?? "ready", /s7$/);
    node.pass(2_000);
    assert.equal(node.reason, undefined);
  });

  test("ready after 30 s though a stream without a majority is loaded again and again", () => {
    const node = new Node({ 0: led, 7: {} }, [stream(7)]);
    for (let round = 0; round < 16; round++) {
      node.pass(1_000);
      node.groups.delete(7);
      node.pass(1_000);
      node.set(7, {});
    }
    assert.equal(node.reason, undefined);
  });

  test("ready after 30 s though its disk has no space for the few batches that it missed", () => {
    const node = new Node({ 0: { ...led, lacks: 1 }, 7: { ...led, lacks: 1000 } }, [stream(7)]);
    node.isDiskFull = true;
    node.pass(29_000);
    assert.match(node.reason ?? "ready", /catching up/);
    node.pass(2_000);
    assert.equal(node.reason, undefined);
  });

  for (const [log, id] of Object.entries({ "a stream": 7, "the catalogue": 0 })) {
    test(`not ready while the missed batches of ${log} keep arriving, and ready 10 minutes after the last one`, () => {
      const node = new Node({ 0: led, 7: led, [id]: { ...led, lacks: 100 } }, [stream(7)]);
      for (let stored = 1; stored <= 5; stored++) {
        node.pass(400_000);
        assert.match(node.reason ?? "ready", /catching up/);
        node.set(id, { ...led, stored, lacks: 100 - stored });
      }
      node.pass(599_000);
      assert.match(node.reason ?? "ready", /catching up/);
      node.pass(2_000);
      assert.equal(node.reason, undefined);
    });
  }

  test("not ready while a stream is queued behind one whose first large batch takes minutes", () => {
    const node = new Node({ 0: led, 7: { ...led, lacks: 1 } }, [stream(7), stream(8)]);
    node.pass(120_000);
    node.set(7, { ...led, stored: 1 });
    assert.match(node.reason ?? "ready", /catching up with the stream s8$/);
  });

  test("not ready while it completes one short stream after the other", () => {
    const ids = Array.from({ length: 200 }, (_, i) => i + 1);
    const lagging = Object.fromEntries(ids.map((id) => [id, { ...led, lacks: 1 }]));
    const node = new Node(
      { 0: led, ...lagging },
      ids.map((id) => stream(id)),
    );
    for (const id of ids) {
      node.pass(5_000);
      assert.match(node.reason ?? "ready", /catching up/);
      node.set(id, { ...led, stored: 1 });
    }
    assert.equal(node.reason, undefined);
  });

  test("not ready after a slow comparison of its streams, while one of them waits to be loaded", () => {
    const node = new Node({ 0: led }, [stream(7)]);
    node.sweep = { hasSwept: false, queue: Object.assign(new Set([7]), { progressAtMs: 0 }) };
    node.pass(60_000);
    node.sweep.hasSwept = true;
    assert.match(node.reason ?? "ready", /catching up with the stream s7$/);
  });

  test("ready after 30 s though it copies new batches of other logs than the one that it waits for", () => {
    const node = new Node({ 0: led, 7: {}, 8: led }, [stream(7), stream(8)]);
    for (let stored = 1; stored <= 31; stored++) {
      node.pass(1_000);
      for (const id of [0, 8]) node.set(id, { ...led, stored });
    }
    assert.equal(node.reason, undefined);
  });

  test("not ready after 30 s if it is far behind, or if its new replica lacks batches", () => {
    const farBehind = new Node({ 0: led, 7: { ...led, lacks: 1001 } }, [stream(7)]);
    const wiped = new Node({ 0: { ...led, voters: [b], lacks: 1 } });
    for (const node of [farBehind, wiped]) {
      node.isDiskFull = true;
      node.pass(60_000);
      assert.match(node.reason ?? "ready", /catching up/);
    }
  });
});

describe("a node that was ready", () => {
  test("stays ready during an election, but no longer than appends wait for a leader", () => {
    const node = new Node({ 0: { follows: "b" } });
    // No request arrives meanwhile.
    node.pass(60_000);
    node.set(0, {});
    node.pass(leaderlessMaxMs - 1_000);
    assert.equal(node.reason, undefined);
    node.pass(1_000);
    assert.match(node.reason ?? "ready", /no leader/);
    node.set(0, { follows: "c" });
    assert.equal(node.reason, undefined);
  });

  test("becomes unready as a non-voter when the voters are up, but its upstream has no leader", () => {
    const node = new Node({ 0: { voters: [b, c], follows: "b" } });
    assert.equal(node.reason, undefined);
    const upstream = upstreamOf(node.groups.get(0) ?? assert.fail()) ?? assert.fail();
    upstream.lagsSinceMs = 0;
    node.pass(2 * leaderlessMaxMs);
    assert.match(node.reason ?? "ready", /no leader/);
    upstream.lagsSinceMs = undefined;
    assert.equal(node.reason, undefined);
  });

  test("becomes unready as a non-voter when a majority of the voters is down", () => {
    const node = new Node({ 0: { voters: [b, c, "d/04/0"], follows: "b" } });
    node.up.add("d");
    assert.equal(node.reason, undefined);
    for (const lost of ["c", "d"]) node.up.delete(lost);
    node.pass(leaderlessMaxMs + 1_000);
    assert.match(node.reason ?? "ready", /no leader/);
  });
});

test("a node with dormant streams is ready after its first sweep, and the work that it found", () => {
  const node = new Node({ 0: { follows: "b" } }, [stream(1), stream(2)]);
  const queue = Object.assign(new Set([2]), { progressAtMs: 0 });
  node.sweep = { hasSwept: false, queue };
  assert.match(`${node.reason}`, /comparing its streams/);
  assert.equal(node.isComparing, true);
  node.sweep.hasSwept = true;
  assert.equal(node.isComparing, false);
  assert.equal(node.reason, "the node is catching up with the stream s2");
  queue.progressAtMs = 50_000;
  node.pass(60_000);
  assert.equal(node.reason, "the node is catching up with the stream s2", "the queue still moves");
  queue.clear();
  assert.equal(node.reason, undefined);
});

test("a node logs the start and the end of an outage once, and nothing about an election", () => {
  const node = new Node({ 0: { follows: "b" } });
  for (const leaderlessMs of [2_000, 30_000]) {
    node.pass(1_000);
    node.set(0, {});
    node.pass(leaderlessMs);
    node.set(0, { follows: "c" });
  }
  node.pass(1_000);
  assert.deepEqual(
    node.logged.map((line) => line.split(":")[0]),
    ["Not ready, because the cluster has no leader", "The cluster has a leader again, after 30 s"],
  );
});

test("probes of a starting node share one check of its many streams", () => {
  const streams = Array.from({ length: 1_000 }, (_, at) => stream(at + 1));
  const node = new Node({ 0: { follows: "b" } }, streams);
  const { reason } = node;
  assert.match(reason ?? "", /catching up with 1000 streams/);
  node.streams.length = 0;
  assert.equal(node.reason, reason);
  node.pass(1_000);
  assert.equal(node.reason, undefined);
});

test("a check visits 10,000 streams of a long queue, and the node is ready only after all", () => {
  const node = new Node({ 0: { follows: "b" } });
  const queue = Object.assign(new Set<number>(), { progressAtMs: 0 });
  for (let id = 1; id <= 25_000; id++) queue.add(id);
  node.streams.find = () => stream(1);
  node.sweep = { hasSwept: true, queue };
  assert.match(`${node.reason}`, /with 25000 streams: .* and 24997 more$/);
  queue.clear();
  const reasons = [1, 2, 3].map(() => {
    node.pass(1_000);
    return node.reason?.match(/\d+/)?.[0];
  });
  assert.deepEqual(reasons, ["15000", "5000", undefined]);
});
