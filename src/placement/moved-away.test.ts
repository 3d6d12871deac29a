import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { type Group, openGroup, type Upstream } from "../raft/group.ts";
import { hasMovedAway, mayLeave, upstreamCommit } from "./moved-away.ts";

const [a, b, c, d] = ["a/01/0", "b/02/0", "c/03/0", "d/04/0"];

/** A replica whose log ends at 3 and has two sets of voters. The later set may be uncommitted. */
function groupOf(self: string, voters: readonly string[], commit = 3): Group {
  const log = {
    base: { index: 0, before: { term: 0, digest: new Uint8Array(32) } },
    terms: [{ term: 0, index: 0 }],
    end: 3,
    commit,
    digests: Array.from({ length: 4 - commit }, () => new Uint8Array(32)),
    voterSets: [
      { index: 0, voters: [a, b, c] },
      { index: 2, voters },
    ],
  };
  const hardState = { term: 1, votedFor: null };
  return openGroup({ group: 7, self, hardState, floor: { term: 0, index: 0 }, log }, 0);
}

describe("a stream has moved away from a node", () => {
  const cases: readonly {
    readonly name: string;
    readonly self?: string;
    readonly voters: readonly string[];
    readonly placement: readonly string[];
    readonly commit?: number;
    readonly away: boolean;
  }[] = [
    {
      name: "when it is placed on other nodes, and this one no longer votes",
      voters: [b, c, d],
      placement: ["b", "c", "d"],
      away: true,
    },
    { name: "but not if the placement names the node", voters: [b, c, d], placement: ["a", "b", "c"], away: false },
    { name: "but not while it votes", voters: [a, b, c, d], placement: ["b", "c", "d"], away: false },
    {
      name: "but not before its removal from the voters is committed",
      voters: [b, c, d],
      placement: ["b", "c", "d"],
      commit: 2,
      away: false,
    },
    {
      name: "but not while an earlier replica of the node votes",
      self: "a/01/1",
      voters: [a, b, c, d],
      placement: ["b", "c", "d"],
      away: false,
    },
    {
      name: "nor while a replica on an earlier disk votes",
      self: "a/09/0",
      voters: [a, b, c, d],
      placement: ["b", "c", "d"],
      away: false,
    },
    {
      name: "nor while its replica from when it was standalone votes",
      voters: ["/01/0", b, c, d],
      placement: ["b", "c", "d"],
      away: false,
    },
    {
      name: "but not before every node of the placement votes",
      voters: [b, c],
      placement: ["b", "c", "d"],
      away: false,
    },
    { name: "but not without a placement", voters: [b, c, d], placement: [], away: false },
  ];
  for (const { name, self = a, voters, placement, commit, away } of cases) {
    test(name, () => assert.equal(hasMovedAway(groupOf(self, voters, commit), placement), away));
  }
});

describe("its replica may leave", () => {
  const upstream: Upstream = {
    node: "b",
    replica: b,
    requiresLeader: false,
    isLeaving: false,
    carriesVote: false,
    id: 1,
    isAccepted: true,
    matched: 3,
    reportedCommit: 3,
    initialCommit: 3,
    ownLogIsValid: false,
    behind: undefined,
    leads: true,
    lagsSinceMs: undefined,
    reportsLag: true,
    restartAt: undefined,
    fetchedAtMs: 0,
    fetchedDurable: 3,
    retryAtMs: 0,
    waitsForInstall: false,
  };
  const following = (changed: Partial<Upstream> = {}): Group => {
    const g = groupOf(a, [b, c, d]);
    g.role = { kind: "follower", upstream: { ...upstream, ...changed }, campaignAtMs: Number.POSITIVE_INFINITY };
    return g;
  };

  test("when it has everything that was committed", () => assert.ok(mayLeave(following(), 3)));

  test("even while new batches keep coming", () => assert.ok(mayLeave(following({ reportedCommit: 9 }), 3)));

  const cases: readonly { readonly name: string; readonly group: () => Group; readonly commit?: number }[] = [
    { name: "but not before it has the committed batches", group: () => following({ reportedCommit: 4 }), commit: 4 },
    { name: "nor when its upstream doesn't answer", group: () => following({ isAccepted: false }) },
    { name: "nor without an upstream", group: () => groupOf(a, [b, c, d]) },
    { name: "nor while it restarts at a checkpoint", group: () => following({ restartAt: 2 }) },
    { name: "nor with a save under way", group: () => Object.assign(following(), { pendingSaves: 1 }) },
    { name: "nor while it is being repaired", group: () => Object.assign(following(), { repairing: true }) },
  ];
  for (const { name, group, commit = 3 } of cases) test(name, () => assert.equal(mayLeave(group(), commit), false));

  test("upstreamCommit() returns the higher of the upstream's commit index and the local one", () => {
    assert.equal(upstreamCommit(following({ reportedCommit: 9 })), 9);
    assert.equal(upstreamCommit(following({ reportedCommit: 0 })), 3);
    assert.equal(upstreamCommit(following({ isAccepted: false })), undefined);
  });
});
