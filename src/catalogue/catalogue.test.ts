import assert from "node:assert/strict";
import { test } from "node:test";
import { noneChosen } from "../wire/catalogue.ts";
import { Catalogue } from "./catalogue.ts";

test("a new leader knows the last choice of voters before it is committed", () => {
  const catalogue = new Catalogue({ clusterId: new Uint8Array(16), streams: [], chosen: noneChosen }, 1);
  const chosen = { added: [], removed: [], lostDisks: ["c/disk"] };
  catalogue.add({ index: 1, micros: 1, change: { kind: "chosen", ...chosen } });
  const { added, removed, lostDisks } = catalogue.latestFacts("chosen").chosen;
  assert.deepEqual([catalogue.facts.chosen, { added, removed, lostDisks }], [noneChosen, chosen]);
});
