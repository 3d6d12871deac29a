import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { Prober } from "./prober.ts";
import { seedResolver } from "./seeds.ts";

/** A prober of these seeds. The test decides when each probe ends. */
class World {
  readonly clock = new ManualClock();
  /** Running probes, by address. */
  readonly open = new Map<string, (isAnswered: boolean) => void>();
  readonly probed: string[] = [];
  intervalMs = 1_000;
  names: readonly string[];
  readonly prober: Prober;

  constructor(...names: string[]) {
    this.names = names;
    const seeds = seedResolver(
      ["nodes:1"],
      async () => this.names,
      () => {},
    );
    this.prober = new Prober({
      seeds,
      clock: this.clock,
      intervalMs: () => this.intervalMs,
      onRound: () => {},
      probe: (address) => {
        assert.ok(!this.open.has(address), `${address} has one probe at a time`);
        this.probed.push(address);
        return new Promise((resolve) => this.open.set(address, resolve));
      },
    });
  }

  async end(address: string, isAnswered: boolean): Promise<void> {
    this.open.get(address)?.(isAnswered);
    this.open.delete(address);
    await this.clock.pass(0);
    await new Promise((resolve) => setImmediate(resolve));
  }

  async start(): Promise<void> {
    this.prober.start();
    await new Promise((resolve) => setImmediate(resolve));
  }
}

describe("a prober", () => {
  test("has probed its seeds once the first probe of each has ended, however many rounds that takes", async () => {
    const world = new World("a", "b");
    await world.start();
    await world.end("a:1", true);
    assert.equal(world.prober.hasProbedSeeds, false);
    for (let round = 0; round < 3; round++) {
      await world.clock.pass(1_000);
      await world.end("a:1", true);
    }
    assert.deepEqual(world.probed, ["a:1", "b:1", "a:1", "a:1", "a:1"]);
    assert.equal(world.prober.hasProbedSeeds, false);
    await world.end("b:1", false);
    assert.equal(world.prober.hasProbedSeeds, true);
  });

  test("probes the current addresses of its seeds at the current interval", async () => {
    const world = new World("a");
    await world.start();
    await world.end("a:1", true);
    world.names = ["b"];
    world.intervalMs = 30_000;
    await world.clock.pass(1_000);
    await world.end("b:1", true);
    await world.clock.pass(29_000);
    assert.deepEqual(world.probed, ["a:1", "b:1"]);
    await world.clock.pass(1_000);
    assert.deepEqual(world.probed, ["a:1", "b:1", "b:1"]);
    world.prober.stop();
    await world.clock.pass(60_000);
    assert.equal(world.probed.length, 3);
  });

  test("probes a hint at once, and drops it if it never answers", async () => {
    const world = new World();
    await world.start();
    world.prober.hint("x:1");
    assert.deepEqual(world.probed, ["x:1"]);
    for (let round = 0; round < 20; round++) {
      await world.end("x:1", false);
      await world.clock.pass(1_000);
    }
    assert.equal(world.probed.length, 10);
    for (let i = 0; i < 300; i++) world.prober.hint(`y${i}:1`);
    assert.equal(world.probed.length, 10 + 256);
  });
});
