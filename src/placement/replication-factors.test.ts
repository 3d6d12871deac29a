import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { builtInSettings } from "../stream/settings.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { ReplicationFactors } from "./replication-factors.ts";

const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
const streams = (count: number): StoredStream[] =>
  Array.from({ length: count }, (_, at) => ({
    id: at + 1,
    createdMicros: 0,
    creation,
    nodes: ["a"],
    isDeleting: false,
  }));

/** Lets pending requests be answered. */
const answered = () => new Promise((resolve) => setImmediate(resolve));

describe("ReplicationFactors", () => {
  test("polls new streams without a pause, and again after a while, a few at a time", async () => {
    const clock = new ManualClock();
    const asked: number[] = [];
    const ask = async ({ id }: StoredStream) => {
      asked.push(id);
      return { ...builtInSettings, version: asked.length, replicationFactor: asked.length };
    };
    const factors = new ReplicationFactors({ clock, ask });
    const all = streams(50);
    factors.poll(all);
    assert.deepEqual([asked.length, factors.factorOf(1)], [32, undefined]);
    await answered();
    assert.deepEqual([asked.length, factors.factorOf(1), factors.factorOf(50)], [50, 1, 50]);
    factors.poll(all);
    await answered();
    assert.equal(asked.length, 50);
    await clock.pass(5_000);
    factors.poll(all);
    await answered();
    assert.deepEqual([asked.length, factors.factorOf(1)], [82, 51]);
    factors.poll(all.slice(1));
    assert.equal(factors.factorOf(1), undefined);
  });

  test("ignores older settings, and answers to requests from before a change of leader", async () => {
    const clock = new ManualClock();
    let answer = { ...builtInSettings, version: 2, replicationFactor: 5 };
    const factors = new ReplicationFactors({ clock, ask: async () => answer });
    factors.poll(streams(1));
    await answered();
    answer = { ...answer, version: 1, replicationFactor: 1 };
    await clock.pass(5_000);
    factors.poll(streams(1));
    await answered();
    assert.equal(factors.factorOf(1), 5);
    await clock.pass(5_000);
    factors.poll(streams(1));
    factors.forget();
    await answered();
    assert.equal(factors.factorOf(1), undefined);
  });
});
