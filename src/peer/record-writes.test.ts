/** Counts the writes that records cause between three Raft cores, with real outboxes, in virtual time. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { present } from "../base/assert.ts";
import { systemClock } from "../host/clock.ts";
import { BatchKind } from "../model/batch.ts";
import type { Effect } from "../raft/effects.ts";
import type { GroupInput, Hello, Input } from "../raft/inputs.ts";
import { RaftNode } from "../raft/node.ts";
import { type Batch, lanSettings } from "../raft/types.ts";
import { mayWait } from "../replica/urgency.ts";
import { heldMaxMs, Outbox } from "./outbox.ts";
import { decodeResponse } from "./session-codec.ts";

const nodes = ["a", "b", "c"];
const digest = new Uint8Array(32);
const helloOf = (from: string): Hello => ({ from, disk: "d", incarnation: 1, number: 1 });

function batchAt(index = 0): Batch {
  const kind = index === 1 ? BatchKind.leaderChange : BatchKind.records;
  return { index, term: 1, digest, kind, bytes: Uint8Array.of(index) };
}

/** Node `a` leads all groups. Disks take no time. */
class Cluster {
  nowMs = 0;
  /** A node that receives nothing. */
  deaf = "";
  /** The round trip to `b`. */
  farMs = 0;
  readonly #groups: number;
  readonly #readers: readonly string[];
  readonly #cores = new Map(
    nodes.map((node) => [node, new RaftNode({ settings: lanSettings, random: () => (node === "a" ? 0 : 0.9) })]),
  );
  readonly #outboxes = new Map(nodes.map((node) => [node, this.#outboxTo(node)]));
  readonly #timers = new Map<number, Set<() => void>>();
  readonly #appendedAtMs = new Map<string, number>();
  /** The followers that have something to write in this iteration. */
  readonly #writers = new Set<string>();
  #writes = 0;
  /** The longest time from an append until a node has committed it. */
  #delaysMs: Record<string, number> & { a?: number } = {};

  constructor(groups: number, readers: readonly string[]) {
    this.#groups = groups;
    this.#readers = readers;
    const voterSets = [{ index: 0, voters: nodes.map((node) => `${node}/d/0`) }];
    const start = { term: 0, index: 0 };
    const log = {
      base: { index: 0, before: { term: 0, digest } },
      terms: [start],
      end: 1,
      digests: [digest],
      commit: 1,
      voterSets,
    };
    for (const node of nodes) {
      for (let group = 1; group <= groups; group++) {
        const opened = { group, self: `${node}/d/0`, hardState: { term: 0, votedFor: null }, floor: start, log };
        this.#step(node, { kind: "open", opened });
      }
    }
  }

  async start(): Promise<this> {
    await this.#pass(lanSettings.electionMinMs + 100);
    await this.append(4);
    return this;
  }

  /** Each round takes 100 ms, and appends one batch to each group. */
  async append(rounds = 5) {
    this.#writes = 0;
    this.#delaysMs = {};
    this.#appendedAtMs.clear();
    for (let i = 0; i < rounds * this.#groups; i++) {
      const group = 1 + (i % this.#groups);
      const index = this.#core("a").group(group)?.log.end ?? 0;
      this.#appendedAtMs.set(`${group} ${index}`, this.nowMs);
      this.#step("a", { kind: "group", group, input: { kind: "appended", batches: [batchAt(index)] } });
      this.#step("a", { kind: "group", group, input: { kind: "synced", generation: 0, end: index + 1 } });
      await this.#pass(100 / this.#groups);
    }
    return { writesPerRecord: this.#writes / (rounds * this.#groups), delaysMs: this.#delaysMs };
  }

  async #pass(ms: number): Promise<void> {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.nowMs++) {
      this.#step("a", { kind: "tick" });
      for (const wake of this.#timers.get(this.nowMs) ?? []) wake();
      for (let iteration = 0; iteration < 4; iteration++) {
        await nextIteration();
        this.#writes += this.#writers.size;
        this.#writers.clear();
      }
    }
  }

  #core(node: string): RaftNode {
    return present(this.#cores.get(node), "the node exists");
  }

  readonly #after = (ms: number, wake: () => void) => {
    const due = this.#timers.get(this.nowMs + ms) ?? new Set();
    this.#timers.set(this.nowMs + ms, due.add(wake));
    return { cancel: () => void due.delete(wake) };
  };

  #outboxTo(node: string): Outbox {
    const write = (response: Uint8Array): undefined => {
      this.#writes += 1;
      const { messages } = decodeResponse(response, { batchOf: ([index]) => batchAt(index) });
      const arrive = () => this.#step(node, { kind: "fromLeader", node: "a", number: 1, messages });
      if (node === "b" && this.farMs > 0) this.#after(this.farMs, arrive);
      else if (node !== this.deaf) arrive();
    };
    return new Outbox({
      takesPieces: false,
      clock: { ...systemClock, monotonicMs: () => this.nowMs, after: (ms, wake) => this.#after(ms, wake) },
      writer: { write, end: () => assert.fail("the outbox has overflowed") },
      mayWait: (message) => mayWait(this.#core("a"), node, message),
    });
  }

  #step(node: string, input: Input): void {
    queueMicrotask(() => {
      for (const effect of this.#core(node).step(input, this.nowMs)) this.#execute(node, effect);
    });
  }

  #execute(node: string, effect: Effect): void {
    const report = (group: number, input: GroupInput) => this.#step(node, { kind: "group", group, input });
    if (effect.kind === "save") report(effect.group, { kind: "saved" });
    else if (effect.kind === "call") this.#step(effect.to, { kind: "called", from: node, calls: effect.calls });
    else if (effect.kind === "toFollower") this.#outboxes.get(effect.hello.from)?.add(effect.messages);
    else if (effect.kind === "read") report(effect.group, { ...effect, batches: [batchAt(effect.from)] });
    else if (effect.kind === "write")
      report(effect.group, { kind: "synced", generation: 0, end: Number.POSITIVE_INFINITY });
    else if (effect.kind === "openSession") {
      this.#step("a", { kind: "accepted", hello: helloOf(node) });
      this.#step(node, { kind: "sessionOpened", to: "a", number: 1 });
    } else if (effect.kind === "toLeader") {
      this.#writers.add(node);
      const messages = effect.messages.map((message) => ({ ...message, isUnread: !this.#readers.includes(node) }));
      this.#step("a", { kind: "fromFollower", hello: helloOf(node), messages });
    } else if (effect.kind === "commit") {
      const atMs = this.#appendedAtMs.get(`${effect.group} ${effect.index - 1}`) ?? this.nowMs;
      this.#delaysMs[node] = Math.max(this.#delaysMs[node] ?? 0, this.nowMs - atMs);
    }
  }
}

describe("the writes between nodes for each record", () => {
  for (const { groups, readers, writesMax, prompt } of [
    { groups: 25, readers: ["b", "c"], writesMax: 6.2, prompt: ["a", "b", "c"] },
    { groups: 25, readers: ["b"], writesMax: 3.5, prompt: ["a", "b"] },
    { groups: 25, readers: ["c"], writesMax: 3.5, prompt: ["a", "c"] },
    { groups: 25, readers: [], writesMax: 2.6, prompt: ["a"] },
    { groups: 5, readers: [], writesMax: 6.8, prompt: ["a", "b", "c"] },
  ]) {
    test(`are at most ${writesMax} with ${groups} streams and readers at [${readers}], who never wait`, async () => {
      const { writesPerRecord, delaysMs } = await (await new Cluster(groups, readers).start()).append();
      assert.ok(writesPerRecord <= writesMax, `${writesPerRecord} writes`);
      assert.deepEqual(
        nodes.filter((node) => delaysMs[node] === 0),
        prompt,
      );
      assert.ok(Math.max(...Object.values(delaysMs)) <= heldMaxMs);
    });
  }

  test("a follower that fails delays only one append of each stream", async () => {
    const cluster = await new Cluster(25, ["b"]).start();
    cluster.deaf = "b";
    assert.ok(((await cluster.append(1)).delaysMs.a ?? Number.NaN) <= heldMaxMs);
    assert.equal((await cluster.append()).delaysMs.a, 0);
  });

  test("a reader at a far follower delays no append", async () => {
    const cluster = new Cluster(25, ["b"]);
    cluster.farMs = 10;
    assert.equal((await (await cluster.start()).append()).delaysMs.a, 0);
  });
});
