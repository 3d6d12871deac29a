/** A replica's own estimate of its lag. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../base/assert.ts";
import { BatchKind } from "../model/batch.ts";
import { upstreamOf } from "./group.ts";
import type { Hello, Input } from "./inputs.ts";
import { RaftNode } from "./node.ts";
import { type FollowerMessage, type LeaderMessage, lanSettings, nodeOf, type ReplicaId, replicaId } from "./types.ts";

const group = 1;
const self = replicaId("1", "a", 0);
const leader = replicaId("2", "a", 0);
const third = replicaId("3", "a", 0);
const fourth = replicaId("4", "a", 0);
const fifth = replicaId("5", "a", 0);
const digest = new Uint8Array(32);

/** A replica that follows node 2 in term 1 from time 0 on. */
class Follower {
  readonly node = new RaftNode({ settings: lanSettings, random: () => 0.5 });
  /** The lags that it has reported to its own followers. */
  readonly reports: { to: string; lagMs: number }[] = [];
  nowMs = 0;

  constructor(voters = [self, leader, third]) {
    const hardState = { term: 0, votedFor: null };
    const log = {
      base: { index: 0, before: { term: 0, digest } },
      terms: [{ term: 0, index: 0 }],
      end: 1,
      digests: [digest],
      commit: 1,
      voterSets: [{ index: 0, voters }],
    };
    this.step({ kind: "open", opened: { group, self, hardState, floor: { term: 0, index: 0 }, log } });
  }

  step(input: Input): void {
    for (const effect of this.node.step(input, this.nowMs)) {
      if (effect.kind === "save") this.step({ kind: "group", group, input: { kind: "saved" } });
      if (effect.kind !== "toFollower") continue;
      for (const message of effect.messages) {
        if (message.kind === "commit" && message.lagMs)
          this.reports.push({ to: effect.hello.from, lagMs: message.lagMs });
      }
    }
  }

  follow(): void {
    this.step({ kind: "called", from: "2", calls: [{ kind: "lead", group, term: 1, from: leader, to: self }] });
    this.step({ kind: "sessionOpened", to: "2", number: 1 });
    this.receive({ kind: "following", group, term: 1, id: this.fetch, commit: 1 });
  }

  receive(...messages: readonly LeaderMessage[]): void {
    this.step({ kind: "fromLeader", node: "2", number: 1, messages });
  }

  /** Receives batch 1, which is already committed. It isn't durable here yet. */
  receiveBatch(): void {
    const batch = { index: 1, term: 1, digest, kind: BatchKind.leaderChange, bytes: new Uint8Array(0) };
    this.receive({ kind: "batches", group, term: 1, id: this.fetch, commit: 2, batches: [batch] });
  }

  sync(): void {
    const { generation } = present(this.node.group(group), "it is open").log;
    this.step({ kind: "group", group, input: { kind: "synced", generation, end: 2 } });
  }

  get fetch(): number {
    return present(upstreamOf(present(this.node.group(group), "it is open")), "it fetches").id;
  }

  get lagMs(): number | undefined {
    return this.node.lagMs(group, this.nowMs);
  }
}

test("a follower's lag is the time since the last message from its upstream", () => {
  const follower = new Follower();
  assert.equal(follower.lagMs, undefined);
  follower.follow();
  assert.equal(follower.lagMs, 0);
  follower.nowMs = 70;
  assert.equal(follower.lagMs, 70);
  follower.receive({ kind: "heartbeat", n: 1, lastAcked: 0 });
  assert.equal(follower.lagMs, 0);
  follower.step({ kind: "sessionClosed", to: "2", number: 1, refused: false });
  assert.equal(follower.lagMs, undefined);
});

test("a follower that lacks committed batches lags from the time it learned of them", () => {
  const follower = new Follower();
  follower.follow();
  follower.nowMs = 10;
  follower.receive({ kind: "commit", group, term: 1, commit: 2 });
  follower.nowMs = 50;
  follower.receive({ kind: "heartbeat", n: 1, lastAcked: 0 });
  assert.equal(follower.lagMs, 40);
  follower.receiveBatch();
  follower.nowMs = 60;
  assert.equal(follower.lagMs, 50, "the batch is not durable yet");
  follower.sync();
  assert.equal(follower.node.group(group)?.log.commit, 2);
  assert.equal(follower.lagMs, 10);
});

test("an observer counts its lag from the time that its upstream reports, and not from heartbeats", () => {
  const observer = observerOf({ lagMs: 0 });
  assert.equal(observer.lagMs, 0);
  observer.nowMs = 100;
  observer.receive({ kind: "commit", group, term: 0, commit: 1, lagMs: 5000 });
  observer.nowMs = 200;
  observer.receive({ kind: "heartbeat", n: 1, lastAcked: 0 });
  assert.equal(observer.lagMs, 5100);
  observer.receive({ kind: "commit", group, term: 0, commit: 1, lagMs: 0 });
  assert.equal(observer.lagMs, 0);
});

test("an observer's lag is unknown if its upstream doesn't know its own, or is too old to report it", () => {
  assert.equal(observerOf({ lagMs: Number.POSITIVE_INFINITY }).lagMs, undefined);
  assert.equal(observerOf({}).lagMs, undefined);
});

function observerOf(reported: { readonly lagMs?: number }): Follower {
  const observer = new Follower([leader, third]);
  observer.step({ kind: "group", group, input: { kind: "hint", from: leader } });
  observer.step({ kind: "sessionOpened", to: "2", number: 1 });
  observer.receive({ kind: "following", group, term: 0, id: observer.fetch, commit: 1, ...reported });
  return observer;
}

test("a near follower gives up on a silent leader after an election timeout, and only a far one waits longer", () => {
  const timeoutMs = (lanSettings.electionMinMs + lanSettings.electionMaxMs) / 2;
  const silenceMs = (roundTripMs: number) => {
    const follower = new Follower();
    follower.follow();
    for (let n = 1; n <= 20; n++) {
      follower.nowMs += lanSettings.heartbeatMs;
      const lastAcked = Math.max(n - 1 - Math.floor(roundTripMs / lanSettings.heartbeatMs), 0);
      follower.receive({ kind: "heartbeat", n, lastAcked });
    }
    const beginMs = follower.nowMs;
    while (follower.lagMs !== undefined) {
      follower.nowMs += 50;
      follower.step({ kind: "tick" });
    }
    return follower.nowMs - beginMs;
  };
  assert.deepEqual([1, 200, 1500].map(silenceMs), [timeoutMs, timeoutMs, timeoutMs + 5000]);
});

/** The leader of term 1 from time 0 on, elected by all voters. */
class Leader extends Follower {
  constructor(others = [leader, third]) {
    super([self, ...others]);
    this.step({ kind: "called", from: "2", calls: [{ kind: "stepUp", group, term: 0, from: leader, to: self }] });
    const voted = { kind: "voted", group, term: 1, asked: 1, granted: true, leader: null, pre: false } as const;
    for (const from of others) this.step({ kind: "called", from: nodeOf(from), calls: [{ ...voted, from, to: self }] });
    assert.equal(this.node.group(group)?.role.kind, "leader");
  }

  /** Receives messages from a voter. */
  receiveFrom(replica: ReplicaId, ...messages: readonly FollowerMessage[]): void {
    this.step({ kind: "fromFollower", hello: helloOf(replica), messages });
  }

  /** Accepts a voter as a follower. */
  accept(replica: ReplicaId): void {
    this.step({ kind: "accepted", hello: helloOf(replica) });
    const before = { term: 0, digest };
    const fetch = { kind: "fetch", group, term: 1, id: 1, replica, next: 1, before, durable: 1, credit: 1 } as const;
    this.receiveFrom(replica, { ...fetch, committedOnly: false, leaving: false });
    assert.ok(this.node.group(group)?.pendingFetches.has(replica));
  }
}

function helloOf(replica: ReplicaId): Hello {
  return { from: nodeOf(replica), disk: "a", incarnation: 1, number: 1 };
}

test("a leader's lag is the time since its last contact with a majority, or since its election", () => {
  const elected = new Leader();
  assert.equal(elected.lagMs, 0);
  elected.nowMs = 50;
  assert.equal(elected.lagMs, 50);
  elected.accept(third);
  assert.equal(elected.lagMs, 0);
  elected.nowMs = 80;
  elected.accept(leader);
  elected.nowMs = 200;
  assert.equal(elected.lagMs, 120, "a majority needs one of the two others");
  elected.receiveFrom(third, { kind: "heartbeatResponse", n: 1 });
  assert.equal(elected.lagMs, 0);
  elected.nowMs = 900;
  assert.equal(elected.lagMs, 700, "both are silent");
});

test("a leader without sessions lags from the time it lost the majority", () => {
  const elected = new Leader();
  elected.accept(third);
  elected.nowMs = 300;
  elected.receiveFrom(third, { kind: "heartbeatResponse", n: 1 });
  elected.step({ kind: "ended", hello: helloOf(third) });
  elected.nowMs = 700;
  assert.equal(elected.lagMs, 400);
});

test("a leader reports its lag to a follower among five voters, but not among three", () => {
  const reportsWith = (others: ReplicaId[]) => {
    const elected = new Leader(others);
    for (const replica of others) elected.accept(replica);
    // Among five, the silent three could elect another leader while node 3 still hears from this one.
    elected.nowMs = 400;
    if (others.length > 2) elected.receiveFrom(third, { kind: "heartbeatResponse", n: 1 });
    elected.step({ kind: "tick" });
    return elected.reports.filter(({ to }) => to === "3");
  };
  assert.deepEqual(reportsWith([leader, third, fourth, fifth]), [{ to: "3", lagMs: 400 }]);
  assert.deepEqual(reportsWith([leader, third]), []);
});
