import assert from "node:assert/strict";
import { test } from "node:test";
import type { CatalogueEvent } from "../catalogue/catalogue.ts";
import { ChangeListeners } from "./change-listeners.ts";

function created(name: string): CatalogueEvent {
  const creation = { name, startOffset: 0, checkpoint: new Uint8Array(0) };
  return { kind: "created", stream: { id: 1, createdMicros: 0, creation, nodes: [], isDeleting: false } };
}

test("a listener gets each change that its patterns cover once, until it is removed", () => {
  const listeners = new ChangeListeners();
  const added = [undefined, ["*"], ["a"], ["a"], ["a*", "a/*"], ["_*"], []].map((patterns) => {
    const names: string[] = [];
    const remove = listeners.add((events) => names.push(...events.map(({ stream }) => stream.creation.name)), patterns);
    return { names, remove };
  });
  added[2]?.remove();
  listeners.notify(["a", "a/1", "b", "_audit"].map(created));
  for (const { remove } of added) remove();
  listeners.notify([created("a")]);
  assert.deepEqual(
    added.map(({ names }) => names.join(" ")),
    ["a a/1 b _audit", "a a/1 b", "", "a", "a a/1", "_audit", ""],
  );
});
