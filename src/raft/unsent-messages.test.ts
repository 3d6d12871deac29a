import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { FollowerMessage, LeaderMessage, RaftCall } from "./types.ts";
import { type OutgoingMessage, UnsentMessages } from "./unsent-messages.ts";

const group = 1;
const [self, other] = ["1/a/0", "2/a/0"];
const before = { term: 1, digest: new Uint8Array(0) };
const place = { group, replica: self, next: 1, before, durable: 1, credit: 1, committedOnly: false, leaving: false };

const fetch = (term: number, id: number): FollowerMessage => ({ kind: "fetch", term, id, ...place });
const ack = (durable: number): FollowerMessage => ({ kind: "ack", group, term: 1, durable, credit: 1 });
const unfetch = (term: number): FollowerMessage => ({ kind: "unfetch", group, term });
const following = (id: number): LeaderMessage => ({ kind: "following", group, term: 1, id, commit: 1 });
const batches = (id: number): LeaderMessage => ({ kind: "batches", group, term: 1, id, commit: 1, batches: [] });
const commit = (end: number): LeaderMessage => ({ kind: "commit", group, term: 1, commit: end });
const notLeader = (): LeaderMessage => ({ kind: "notLeader", group, term: 1, leader: null });
const vote = (term: number, pre: boolean): RaftCall => {
  return { kind: "vote", group, term, from: self, to: other, pre, last: { term: 1, end: 1 } };
};
const lead = (to: string): RaftCall => ({ kind: "lead", group, term: 1, from: self, to });

const up = (node: string, ...messages: FollowerMessage[]): OutgoingMessage[] =>
  messages.map((message) => ({ lane: "leader", node, message }));
const down = (node: string, ...messages: LeaderMessage[]): OutgoingMessage[] =>
  messages.map((message) => ({ lane: "follower", node, message }));
const call = (node: string, ...messages: RaftCall[]): OutgoingMessage[] =>
  messages.map((message) => ({ lane: "call", node, message }));

const cases: readonly { name: string; sent: readonly OutgoingMessage[]; kept: readonly OutgoingMessage[] }[] = [
  {
    name: "a newer fetch supersedes older ones and their acknowledgements",
    sent: up("2", fetch(1, 1), ack(4), fetch(1, 2), ack(5), ack(6)),
    kept: up("2", fetch(1, 2), ack(6)),
  },
  {
    name: "an unfetch is kept when a fetch follows",
    sent: up("2", unfetch(1), fetch(2, 1), fetch(2, 2)),
    kept: up("2", unfetch(1), fetch(2, 2)),
  },
  {
    name: "an unfetch supersedes everything before it",
    sent: up("2", unfetch(1), fetch(2, 1), unfetch(2)),
    kept: up("2", unfetch(2)),
  },
  {
    name: "messages to one node supersede none to another",
    sent: [...up("2", fetch(1, 1)), ...up("3", unfetch(1), fetch(1, 2))],
    kept: [...up("2", fetch(1, 1)), ...up("3", unfetch(1), fetch(1, 2))],
  },
  {
    name: "the answer to a newer fetch supersedes all answers to older ones",
    sent: down("2", following(1), batches(1), batches(1), commit(2), commit(3), following(2), batches(2)),
    kept: down("2", following(2), batches(2)),
  },
  {
    name: "all batches of a fetch are kept",
    sent: down("2", following(1), batches(1), commit(2), batches(1), commit(3)),
    kept: down("2", following(1), batches(1), batches(1), commit(3)),
  },
  {
    name: "`notLeader` supersedes everything before it",
    sent: down("2", following(1), batches(1), notLeader()),
    kept: down("2", notLeader()),
  },
  {
    name: "the latest call of each kind is kept, and votes and pre-votes are two kinds",
    sent: call("2", vote(1, true), vote(2, false), lead(other), vote(2, true), vote(3, false), lead("2/b/0")),
    kept: call("2", lead(other), vote(2, true), vote(3, false), lead("2/b/0")),
  },
];

describe("UnsentMessages", () => {
  for (const { name, sent, kept } of cases) {
    test(name, () => {
      const unsent = new UnsentMessages();
      for (const message of sent) unsent.push(message);
      assert.deepEqual(unsent.takeAll(), kept);
      assert.equal(unsent.count, 0);
    });
  }
});
