import assert from "node:assert/strict";
import { test } from "node:test";
import type { Member } from "../model/member.ts";
import { knownObserversMax, nextObservers } from "./known-observers.ts";

const member = (id: string, role = "observer", state = "alive") => ({ id, role, state }) as Member;

test("an observer is listed from when it is alive until it runs as a voter", () => {
  const lists = [
    nextObservers([], [member("a", "voter"), member("x"), member("y", "observer", "dead")]),
    nextObservers(["x"], [member("x")]),
    nextObservers(["x"], []),
    nextObservers(["x"], [member("x", "voter")]),
  ];
  assert.deepEqual(lists, [["x"], undefined, undefined, []]);
});

test("a full list gives up its oldest observer that is down, and none that is alive", () => {
  const full = Array.from({ length: knownObserversMax }, (_, at) => `o${at}`);
  assert.deepEqual(nextObservers(full, [member("o0"), member("new")]), ["o0", ...full.slice(2), "new"]);
  const everyone = ["new", ...full].map((id) => member(id));
  assert.equal(nextObservers(full, everyone), undefined);
});
