import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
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

const [first, last] = [streams(1)[0] ?? assert.fail(), streams(50)[49] ?? assert.fail()];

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
    const all = catalogueOf(streams(50));
    factors.poll(all);
    assert.deepEqual([asked.length, factors.factorOf(first)], [32, undefined]);
    await answered();
    assert.deepEqual([asked.length, factors.factorOf(first), factors.factorOf(last)], [50, 1, 50]);
    factors.poll(all);
    await answered();
    assert.equal(asked.length, 50);
    await clock.pass(5_000);
    factors.poll(all);
    await answered();
    assert.deepEqual([asked.length, factors.factorOf(first)], [82, 51]);
    all.add({ index: 51, micros: 0, change: { kind: "deleted", id: 1 } });
    all.commit(52);
    factors.poll(all);
    assert.equal(factors.factorOf(first), undefined);
  });

  test("ignores older settings, and answers to requests from before a change of leader", async () => {
    const clock = new ManualClock();
    const one = catalogueOf(streams(1));
    let answer = { ...builtInSettings, version: 2, replicationFactor: 5 };
    const factors = new ReplicationFactors({ clock, ask: async () => answer });
    factors.poll(one);
    await answered();
    answer = { ...answer, version: 1, replicationFactor: 1 };
    await clock.pass(5_000);
    factors.poll(one);
    await answered();
    assert.equal(factors.factorOf(first), 5);
    await clock.pass(5_000);
    factors.poll(one);
    factors.forget();
    await answered();
    assert.equal(factors.factorOf(first), undefined);
  });

  test("with many_streams, backs off until the stream is marked again", async () => {
    const clock = new ManualClock();
    const catalogue = catalogueOf(streams(1), ["many_streams"]);
    const askedAtS: number[] = [];
    const startMs = clock.monotonicMs();
    const ask = async () => {
      askedAtS.push((clock.monotonicMs() - startMs) / 1000);
      return { ...builtInSettings, version: 1 };
    };
    const factors = new ReplicationFactors({ clock, ask });
    for (let atS = 0; atS < 1_120; atS += 5) {
      if (atS === 1_100) {
        catalogue.add({ index: 2, micros: 0, change: { kind: "factorMarked", id: 1 } });
        catalogue.commit(3);
      }
      factors.poll(catalogue);
      await answered();
      await clock.pass(5_000);
    }
    assert.deepEqual(askedAtS, [0, 5, 25, 105, 425, 1_025, 1_100, 1_105]);
  });

  test("a new leader polls many marked streams once, and soon again only after a new mark", async () => {
    const clock = new ManualClock();
    const catalogue = catalogueOf(streams(2_000), ["many_streams"]);
    const asked: number[] = [];
    const ask = async ({ id }: StoredStream) => {
      asked.push(id);
      return { ...builtInSettings, version: 1 };
    };
    const factors = new ReplicationFactors({ clock, ask });
    for (let atS = 0; atS < 110; atS += 5) {
      if (atS === 50) {
        catalogue.add({ index: 2_001, micros: 0, change: { kind: "factorMarked", id: 7 } });
        catalogue.commit(2_002);
      }
      factors.poll(catalogue);
      await answered();
      await clock.pass(5_000);
    }
    assert.deepEqual(asked.slice(2_000), [7, 7, 7]);
  });
});
