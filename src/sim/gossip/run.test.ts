import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { runGossip } from "./run.ts";
import { readScript, scriptText, shorterScripts } from "./script.ts";

describe("gossip in random runs", () => {
  test("a seed determines the whole run", () => {
    for (const seed of [1, 2, 3]) assert.equal(runGossip(seed).history, runGossip(seed).history);
    assert.notEqual(runGossip(1).history, runGossip(2).history);
  });

  test("a script repeats its run, and a shorter script has fewer faults", () => {
    for (const seed of [1, 2, 3]) {
      const { script, history } = runGossip(seed);
      assert.equal(runGossip(seed, { script: readScript(scriptText(script)) }).history, history);
      for (const shorter of shorterScripts(script)) {
        const { nodes, faults } = runGossip(seed, { script: shorter }).script;
        assert.equal(nodes, shorter.nodes);
        assert.deepEqual(
          faults.filter((number) => !shorter.faults.includes(number)),
          [],
        );
      }
    }
  });
});

describe("the script of a gossip run", () => {
  for (const word of ["n2t", "n5t0-3,6", "n16t11"]) {
    test(`${word} survives a round trip`, () => assert.equal(scriptText(readScript(word)), word));
  }
  for (const word of ["", "n5", "n0t1", "n5t1-", "t1"]) {
    test(`"${word}" is rejected`, () => assert.throws(() => readScript(word), RangeError));
  }
});
