import assert from "node:assert/strict";
import { test } from "node:test";
import { BatchKind } from "../model/batch.ts";
import { LogView, type OpenedLog } from "./log-view.ts";
import { RaftNode } from "./node.ts";
import { lanSettings } from "./types.ts";

const [self, other] = ["a/1/0", "b/2/0"];
const digest = new Uint8Array(32);
const log: OpenedLog = {
  base: { index: 0, before: { term: 0, digest } },
  terms: [{ term: 0, index: 0 }],
  end: 1,
  digests: [digest],
  commit: 1,
  voterSets: [{ index: 0, voters: [self] }],
};

test("a node whose catalogue is stopped leads no stream, not even one that it opens later", () => {
  const node = new RaftNode({ settings: lanSettings, random: () => 0.5 });
  const stored = { self, log, hardState: { term: 0, votedFor: null }, floor: { term: 0, index: 0 } };
  const open = (group: number) => node.step({ kind: "open", opened: { ...stored, group, isLeaderNeeded: true } }, 0);
  const roles = () => [...node.groups()].map(({ role }) => role.kind);
  open(0);
  open(1);
  assert.deepEqual(roles(), ["leader", "leader"]);
  node.step({ kind: "called", from: "b", calls: [{ kind: "lead", group: 0, term: 1, from: other, to: self }] }, 0);
  open(2);
  assert.deepEqual(roles(), ["stopped", "stopped", "stopped"]);
});

test("a former sole voter doesn't become one again by the checkpoints that it copies", () => {
  const view = new LogView({ ...log, laterVoters: { voters: [other], last: { term: 1, end: 4 } } });
  const seen = [[self], [self, other], [self]].map((voters) => {
    view.append({ index: view.end, term: 1, digest, kind: BatchKind.checkpoint, voters });
    return view.voters;
  });
  assert.deepEqual(seen, [[other], [self, other], [self]]);
});
