import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Member } from "../model/member.ts";
import { expectsVote, type MetaView, metaPlacement } from "./meta-placement.ts";

const member = (id: string, more: Partial<Member> = {}): MetaView["members"][number] => ({
  id,
  role: "voter",
  region: "ams",
  state: "alive",
  ...more,
});
const nobody: ReadonlySet<string> = new Set();

describe("metaPlacement()", () => {
  const cases: readonly (Partial<MetaView> & { readonly name: string; readonly nodes: readonly string[] })[] = [
    { name: "a single node", nodes: ["a"] },
    {
      name: "nodes that join become voters, up to the wanted number",
      members: [member("a"), member("d"), member("b"), member("c")],
      nodes: ["a", "b", "c"],
    },
    {
      name: "observers and dead nodes don't become voters",
      members: [member("a"), member("b", { role: "observer" }), member("c", { state: "dead" }), member("d")],
      nodes: ["a", "d"],
    },
    {
      name: "new nodes that want more voters than the leader become voters",
      wanted: 1,
      members: [member("a"), member("b", { votersWanted: 3 }), member("c", { votersWanted: 3 }), member("d")],
      nodes: ["a", "b", "c"],
    },
    {
      name: "the numbers that observers, dead nodes and removed nodes want don't count",
      wanted: 1,
      members: [
        member("a"),
        member("b", { votersWanted: 1 }),
        member("c", { votersWanted: 3, role: "observer" }),
        member("d", { votersWanted: 3, state: "dead" }),
        member("e", { votersWanted: 3 }),
      ],
      removed: new Set("e"),
      nodes: ["a"],
    },
    {
      name: "other regions come first",
      members: [member("a"), member("b"), member("c"), member("d", { region: "fra" })],
      nodes: ["a", "d", "b"],
    },
    {
      name: "a voter that is down is not replaced automatically",
      voters: ["a", "b", "c"],
      members: [member("a"), member("b", { state: "dead" }), member("c"), member("d")],
      nodes: ["a", "b", "c"],
    },
    {
      name: "an added node votes beyond the wanted number",
      voters: ["a", "b", "c"],
      added: new Set(["d"]),
      nodes: ["a", "b", "c", "d"],
    },
    {
      name: "a removed node doesn't come back automatically, and another takes its place",
      voters: ["a", "b", "c"],
      members: [member("a"), member("b"), member("c"), member("d")],
      removed: new Set(["b"]),
      nodes: ["a", "c", "d"],
    },
    { name: "the leader may be removed too", voters: ["a", "b"], removed: new Set(["a"]), nodes: ["b"] },
    { name: "the leader comes first", self: "c", voters: ["a", "b", "c"], nodes: ["c", "a", "b"] },
  ];
  for (const { name, nodes, ...view } of cases) {
    test(name, () => {
      const single = { self: "a", voters: ["a"], members: [member("a")], wanted: 3, added: nobody, removed: nobody };
      assert.deepEqual(metaPlacement({ ...single, ...view }), nodes);
    });
  }
});

test("a node expects a vote if it was added or a seat is free, unless it was removed or is an observer", () => {
  const full = {
    self: "d",
    voters: ["a", "b", "c"],
    members: [member("d")],
    wanted: 3,
    added: nobody,
    removed: nobody,
  };
  assert.equal(expectsVote(full), false);
  assert.equal(expectsVote({ ...full, added: new Set("d") }), true);
  assert.equal(expectsVote({ ...full, removed: new Set("c") }), true);
  assert.equal(expectsVote({ ...full, members: [member("a", { votersWanted: 5 }), member("d")] }), true);
  assert.equal(expectsVote({ ...full, wanted: 5, removed: new Set("d") }), false);
  assert.equal(expectsVote({ ...full, wanted: 5, members: [member("d", { role: "observer" })] }), false);
});
