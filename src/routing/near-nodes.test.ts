import assert from "node:assert/strict";
import { test } from "node:test";
import type { Member } from "../model/member.ts";
import { crowdMinReaders, NearNodes } from "./near-nodes.ts";

const differences: Record<string, Partial<Member>> = {
  a: {},
  b: {},
  c: {},
  far: { region: "syd" },
  down: { state: "suspect" },
  observer: { role: "observer" },
};

function seenFrom(self: string, holders: readonly string[] = []): NearNodes {
  const usual = { peerAddress: "", version: "", region: "ams", role: "voter", state: "alive" } as const;
  const members = Object.entries(differences).map(([id, own]) => ({
    ...usual,
    ...own,
    id,
    apiUrl: `${id}/`,
    isSelf: id === self,
  }));
  return new NearNodes(
    () => members,
    () => holders,
  );
}

test("a client learns which of its own URLs are live nodes of the same region and role", () => {
  assert.deepEqual(seenFrom("a").among(["b", "a", "far", "down", "observer", "proxy"]), ["a", "b"]);
  assert.deepEqual(seenFrom("a").among(["proxy", "b", "c"]), []);
});

test("a reader is referred to near copies, unless its node has one", () => {
  const better = (self: string) => seenFrom(self, ["far", "c", "down", "b"]).betterFor(1, 0);
  assert.deepEqual(["a", "b", "far", "observer"].map(better), [["c", "b"], [], [], []]);
});

test("a crowd of readers is spread over the copies", () => {
  const near = seenFrom("a", ["a", "b"]);
  const firsts = Array.from({ length: 2 }, () => near.betterFor(1, crowdMinReaders)[0]);
  assert.deepEqual(new Set(firsts), new Set(["a", "b"]));
});
