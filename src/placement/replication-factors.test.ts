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
  test("polls all streams, a few at a time, and again after a while", async () => {
    const clock = new ManualClock();
    const asked: number[] = [];
    const ask = async ({ id }: StoredStream) => {
      asked.push(id);
      return { ...builtInSettings, version: asked.length, replicationFactor: asked.length };
    };
    const wanted = new ReplicationFactors({ clock, ask });
    const all = streams(50);
    wanted.poll(all);
    assert.equal(wanted.factorOf(1), undefined);
    await answered();
    assert.deepEqual([asked.length, wanted.factorOf(1), wanted.factorOf(50)], [32, 1, undefined]);
    wanted.poll(all);
    await answered();
    assert.deepEqual([asked.length, wanted.factorOf(50)], [50, 50]);
    wanted.poll(all);
    await answered();
    assert.equal(asked.length, 50);
    await clock.pass(5_000);
    wanted.poll(all);
    await answered();
    assert.deepEqual([asked.length, wanted.factorOf(1)], [82, 51]);
    wanted.poll(all.slice(1));
    assert.equal(wanted.factorOf(1), undefined);
  });

  test("ignores older settings, and answers to requests from before a change of leader", async () => {
    const clock = new ManualClock();
    let answer = { ...builtInSettings, version: 2, replicationFactor: 5 };
    const wanted = new ReplicationFactors({ clock, ask: async () => answer });
    wanted.poll(streams(1));
    await answered();
    answer = { ...answer, version: 1, replicationFactor: 1 };
    await clock.pass(5_000);
    wanted.poll(streams(1));
    await answered();
    assert.equal(wanted.factorOf(1), 5);
    await clock.pass(5_000);
    wanted.poll(streams(1));
    wanted.forget();
    await answered();
    assert.equal(wanted.factorOf(1), undefined);
  });
});
