import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import type { ServerHealth } from "../../routing/cluster-view.ts";
import { canLead, PeerHealthCache } from "./peer-health.ts";

const serving: ServerHealth = { kind: "serving" };
const full: ServerHealth = { kind: "degraded", why: "no room" };

/** Nodes that answer when the test says so. */
class World {
  readonly clock = new ManualClock();
  /** The nodes that were asked, in order. */
  readonly asked: string[] = [];
  readonly #open = new Map<string, (health: ServerHealth | undefined) => void>();
  readonly #healths = new PeerHealthCache((node) => {
    this.asked.push(node);
    return new Promise((resolve) => this.#open.set(node, resolve));
  }, this.clock);

  answers(node: string, health: ServerHealth | undefined): void {
    this.#open.get(node)?.(health);
  }

  async of(...nodes: string[]): Promise<[string, ServerHealth][]> {
    return [...(await this.#healths.of(nodes))];
  }
}

describe("PeerHealthCache", () => {
  test("asks all nodes at once, and omits those that don't answer", async () => {
    const world = new World();
    const result = world.of("a", "b", "c");
    assert.deepEqual(world.asked, ["a", "b", "c"]);
    world.answers("c", serving);
    world.answers("b", undefined);
    world.answers("a", full);
    assert.deepEqual(await result, [
      ["a", full],
      ["c", serving],
    ]);
  });

  test("asks no node twice within the interval, however many callers there are", async () => {
    const world = new World();
    const result = [world.of("a"), world.of("a")];
    world.answers("a", full);
    assert.deepEqual(await Promise.all(result), [[["a", full]], [["a", full]]]);
    world.clock.take(1_999);
    assert.deepEqual(await world.of("a"), [["a", full]]);
    assert.deepEqual(world.asked, ["a"]);
  });

  test("returns the previous answer during a refresh, unless that answer is too old", async () => {
    const world = new World();
    const first = world.of("a");
    world.answers("a", full);
    await first;
    world.clock.take(2_000);
    const second = world.of("a");
    await world.clock.pass(100);
    assert.deepEqual(await second, [["a", full]]);
    assert.deepEqual(world.asked, ["a", "a"]);
    world.answers("a", serving);
    await Promise.resolve();
    assert.deepEqual(await world.of("a"), [["a", serving]]);
    world.clock.take(6_000);
    const late = world.of("a");
    world.answers("a", undefined);
    assert.deepEqual(await late, []);
  });

  test("doesn't report a node as healthy if it died since the last request", async () => {
    const world = new World();
    const first = world.of("a");
    world.answers("a", serving);
    await first;
    world.clock.take(2_000);
    const second = world.of("a");
    world.answers("a", undefined);
    assert.deepEqual(await second, []);
  });

  test("forgets nodes that are no longer requested", async () => {
    const world = new World();
    const first = world.of("a", "b");
    world.answers("a", full);
    world.answers("b", full);
    await first;
    await world.of("b");
    void world.of("a", "b");
    assert.deepEqual(world.asked, ["a", "b", "a"]);
  });
});

describe("canLead()", () => {
  const why = "a reason";
  const cases: readonly [string, ServerHealth | undefined, boolean][] = [
    ["a node that serves", { kind: "serving" }, true],
    ["a node with a corrupt stream", { kind: "degraded", why }, true],
    ["a node with a full disk", { kind: "degraded", why, rejectsAppends: true }, false],
    ["a node that is starting", { kind: "starting", why }, false],
    ["a node that is stopping, though gossip says that it is alive", { kind: "stopping", why }, false],
    ["a node that doesn't answer in time, though it follows the leader", undefined, true],
  ];
  for (const [name, health, expected] of cases) test(name, () => assert.equal(canLead(health), expected));
});
