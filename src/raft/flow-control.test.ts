/** Flow control of sessions: the bytes in flight to a node are bounded, and no group starves. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { chooseSeed, seeded } from "../../test/support/seeded.ts";
import { present } from "../base/assert.ts";
import { BatchKind } from "../model/batch.ts";
import type { Effect } from "./effects.ts";
import type { Hello, Input } from "./inputs.ts";
import { RaftNode } from "./node.ts";
import { type FollowerMessage, type LeaderMessage, lanSettings, replicaId } from "./types.ts";

const self = replicaId("1", "a", 0);
const other = replicaId("2", "a", 0);
const hello: Hello = { from: "2", disk: "a", incarnation: 1, number: 1 };
const digest = new Uint8Array(32);
const batchBytes = 30;
const settings = { ...lanSettings, creditBytes: 100, messageMaxBytes: 50, sessionCreditBytes: 300 };
/** A read that started within the window may exceed it. In the reserve, one read is enough for that. */
const mostBytes = settings.sessionCreditBytes + settings.creditBytes + settings.messageMaxBytes + settings.creditBytes;

type Read = Extract<Effect, { kind: "read" }>;
type Sent = Extract<LeaderMessage, { kind: "batches" }>;

/** A node that serves committed batches of many groups to one follower. */
class Server {
  readonly #node = new RaftNode({ settings, random: () => 0.5 });
  readonly reads: Read[] = [];
  /** Sent, but not acknowledged. */
  readonly sent: Sent[] = [];
  /** Groups of the sent messages, in order. */
  readonly groups: number[] = [];

  constructor(ends: readonly number[]) {
    for (const [group, end] of ends.entries()) {
      const hardState = { term: 0, votedFor: null };
      const log = {
        base: { index: 0, before: { term: 0, digest } },
        terms: [{ term: 0, index: 0 }],
        end,
        digests: [digest],
        commit: end,
        voterSets: [{ index: 0, voters: [self, replicaId("3", "a", 0)] }],
      };
      this.#step({ kind: "open", opened: { group, self, hardState, floor: { term: 0, index: 0 }, log } });
      // A follower serves fetches only after a leader has confirmed its commit index.
      present(this.#node.group(group), "it was opened").commitIsCurrent = true;
    }
    this.begin();
  }

  get bytes(): number {
    const sent = this.sent.flatMap(({ batches }) => batches).length * batchBytes;
    return sent + this.reads.length * settings.creditBytes;
  }

  /** The follower opens a new session. */
  begin(number = 1): void {
    this.sent.length = 0;
    this.#step({ kind: "accepted", hello: { ...hello, number } });
  }

  fetch(group: number, next = 1, number = 1): void {
    const place = { next, before: { term: 0, digest }, durable: next, credit: settings.creditBytes };
    const how = { committedOnly: true, leaving: false };
    this.#hear({ kind: "fetch", group, term: 0, id: 1, replica: other, ...place, ...how }, number);
  }

  read(at: number): void {
    const [{ group, to, id, generation, from, below, maxBytes }] = removed(this.reads, at);
    const count = Math.max(1, Math.min(Math.floor(maxBytes / batchBytes), below - from));
    const batches = Array.from({ length: count }, (_, i) => {
      return { index: from + i, term: 0, digest, kind: BatchKind.records, bytes: new Uint8Array(batchBytes) };
    });
    this.#step({ kind: "group", group, input: { kind: "read", to, id, generation, batches } });
  }

  acknowledge(at: number): void {
    const [{ group, batches }] = removed(this.sent, at);
    const durable = present(batches.at(-1), "it has batches").index + 1;
    this.#hear({ kind: "ack", group, term: 0, durable, credit: settings.creditBytes });
  }

  unfetch(group: number): void {
    this.#hear({ kind: "unfetch", group, term: 0 });
    for (const [at, { group: of }] of [...this.sent.entries()].reverse()) if (of === group) this.sent.splice(at, 1);
  }

  #hear(message: FollowerMessage, number = 1): void {
    this.#step({ kind: "fromFollower", hello: { ...hello, number }, messages: [message] });
  }

  #step(input: Input): void {
    for (const effect of this.#node.step(input, 0)) {
      if (effect.kind === "read") this.reads.push(effect);
      if (effect.kind !== "toFollower") continue;
      for (const message of effect.messages) {
        if (message.kind !== "batches") continue;
        this.sent.push(message);
        this.groups.push(message.group);
      }
    }
  }
}

function removed<T>(from: T[], at: number): [T] {
  return [present(from.splice(at, 1)[0], "there is one at that place")];
}

describe("flow control of a session", () => {
  test("bounds the bytes in flight, and all groups make progress", () => {
    const random = seeded(chooseSeed("flow control of a session"), 16);
    const ends = Array.from({ length: 20 }, () => random.between(2, 12));
    const server = new Server(ends);
    for (const group of ends.keys()) server.fetch(group);
    const arrived = ends.map(() => 1);
    while (server.reads.length + server.sent.length > 0) {
      assert.ok(server.bytes <= mostBytes, `${server.bytes} bytes are in flight`);
      if (server.reads.length > 0 && (server.sent.length === 0 || random.between(0, 1) === 0)) {
        server.read(random.between(0, server.reads.length - 1));
      } else {
        // Batches of one group arrive in order.
        const { group } = present(server.sent[random.between(0, server.sent.length - 1)], "some are sent");
        const at = server.sent.findIndex((message) => message.group === group);
        for (const { index } of present(server.sent[at], "it is there").batches) {
          assert.equal(index, arrived[group]);
          arrived[group] = index + 1;
        }
        server.acknowledge(at);
      }
    }
    assert.deepEqual(arrived, ends);
  });

  test("a group with few batches does not wait for groups that are far behind", () => {
    const server = new Server([...Array.from({ length: 10 }, () => 100), 2]);
    for (let group = 0; group < 10; group++) server.fetch(group);
    const run = () => (server.reads.length > 0 ? server.read(0) : server.acknowledge(0));
    while (server.groups.length < 50) run();
    server.fetch(10);
    while (server.groups.at(-1) !== 10) run();
    assert.ok(server.groups.length < 60, `it was sent after ${server.groups.length - 1} others`);
  });

  test("a group with one small batch is sent while groups that are far behind fill the window", () => {
    const server = new Server([...Array.from({ length: 10 }, () => 100), 2]);
    for (let group = 0; group <= 10; group++) {
      server.fetch(group);
      while (server.reads.length > 0) server.read(0);
    }
    assert.deepEqual([...new Set(server.groups)], [0, 1, 2, 10]);
  });

  test("has space again after an unfetch, and in a new session", () => {
    const server = new Server(Array.from({ length: 8 }, () => 100));
    for (let group = 0; group < 3; group++) server.fetch(group);
    const fill = () => {
      while (server.reads.length > 0) server.read(0);
    };
    fill();
    server.fetch(3);
    fill();
    assert.deepEqual([server.reads.length, server.sent.some(({ group }) => group === 3)], [0, false]);
    server.unfetch(0);
    fill();
    assert.ok(server.sent.some(({ group }) => group === 3));
    server.begin(2);
    for (let group = 4; group < 7; group++) server.fetch(group, 1, 2);
    fill();
    assert.deepEqual(new Set(server.sent.map(({ group }) => group)), new Set([4, 5, 6]));
  });
});
