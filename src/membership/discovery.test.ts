import assert from "node:assert/strict";
import { test } from "node:test";
import { pino } from "pino";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { Discovery } from "./discovery.ts";
import { ThrottledLog } from "./throttled-log.ts";
import type { Handshake } from "./types.ts";

/** Nodes with their peer ports at `NAME:1`. */
class World {
  readonly clock = new ManualClock();
  readonly #discoveries = new Map<string, Discovery>();
  /** Connections that fail, as `FROM>TO`, and how long that takes. */
  readonly cuts = new Map<string, number>();
  /** Handshakes that arrived, as `FROM>TO`. */
  readonly received: string[] = [];
  /** The epoch that each node holds. A node rejects lower ones. */
  readonly epochs = new Map<string, number>();
  /** The nodes that were told that they are excluded. */
  readonly excluded: string[] = [];
  /** Runs while a handshake is on its way. */
  inTransit = () => {};
  #instances = 0;

  /** Starts a node's process, replacing any earlier one. */
  async start(node: string, { seeds = [], clusterId = "", knows = [] }: Partial<Started> = {}) {
    const { clock } = this;
    const log: string[] = [];
    const logger = pino({ base: null }, { write: (line: string) => log.push(JSON.parse(line).msg) });
    const state = { clusterId };
    const instance = String(this.#instances++);
    const unused = () => assert.fail("no test asks for it");
    const own = (): Handshake => ({
      node,
      disk: node,
      instance,
      version: "1",
      clusterId: state.clusterId,
      peerAddress: `${node}:1`,
      apiUrl: "",
      region: "",
      role: "voter",
      nowMicros: clock.nowMicros(),
      bootstrapExpect: 0,
      epochs: { held: this.epochs.get(node) ?? 0, required: 0 },
      knownPeers: knows.map((known) => ({ node: known, peerAddress: `${known}:1` })),
    });
    const isSearching = () => state.clusterId === "";
    const discovery = new Discovery({
      clock,
      logger,
      own,
      isSearching,
      throttledLog: new ThrottledLog(logger, clock),
      seeds: seeds.map((seed) => `${seed}:1`),
      resolve: async (host) => [host],
      presentMs: 5_000,
      clusterPresentMs: 60_000,
      intervalMs: () => (isSearching() ? 1_000 : 30_000),
      liveAddressOf: () => undefined,
      isActive: () => !isSearching(),
      ownsNodeId: () => !isSearching(),
      confirm: async () => false,
      isLost: ({ epochs }) => (epochs?.held ?? 0) < (this.epochs.get(node) ?? 0),
      foundLost: () => void this.excluded.push(node),
      foundOriginal: unused,
      changed: () => {},
      onRound: () => {},
      net: {
        handshake: async (address, handshake, callback) => {
          const [to = ""] = address.split(":");
          const failsAfterMs = this.cuts.get(`${node}>${to}`);
          if (failsAfterMs !== undefined) {
            await new Promise<void>((resolve) => clock.after(failsAfterMs, resolve));
            throw new Error("no connection");
          }
          this.inTransit();
          if (!callback) this.received.push(`${node}>${to}`);
          return (await this.#discoveries.get(to)?.onHandshake(handshake, callback)) ?? assert.fail(`${to} runs`);
        },
        propose: unused,
        join: unused,
        gossip: unused,
        roundTripMs: unused,
        close: unused,
      },
    });
    this.#discoveries.set(node, discovery);
    discovery.start();
    // Lets the first probes start.
    await new Promise((resolve) => setImmediate(resolve));
    const join = (cluster: string) => {
      state.clusterId = cluster;
      discovery.clusterFound();
    };
    return { log, join, own, discovery };
  }
}

interface Started {
  readonly seeds: readonly string[];
  readonly clusterId: string;
  /** The peers that its handshake names. */
  readonly knows: readonly string[];
}

for (const [when, failsAfterMs] of [
  ["before", 0],
  ["after", 2_000],
] as const) {
  test(`a node logs that a peer other than its seed can't reach it, if it learns of that ${when} it joins`, async () => {
    const world = new World();
    const { clock, cuts, received } = world;
    const clusterId = "x";
    await world.start("seed", { clusterId, knows: ["other"] });
    await world.start("other", { clusterId });
    cuts.set("other>new", failsAfterMs);
    const { log, join } = await world.start("new", { seeds: ["seed"] });
    await clock.pass(500);
    join(clusterId);
    await clock.pass(9_000);
    assert.deepEqual(log, []);
    await clock.pass(30_000);
    const error =
      "Other nodes can't reach this node at new:1. Set --advertise-peer to an address that they can reach " +
      '(reported by node "other" at other:1: no connection)';
    assert.deepEqual(log, [error]);

    // The peer restarts, and still can't reach the new node.
    await world.start("other", { clusterId });
    await clock.pass(90_000);
    assert.deepEqual([...new Set(log)], [error]);
    cuts.clear();
    await clock.pass(35_000);
    assert.deepEqual([...new Set(log)], [error, 'Node "other" at other:1 can reach this node at new:1 now']);

    // From now on, gossip is enough.
    received.length = 0;
    await clock.pass(60_000);
    assert.deepEqual(received, ["new>seed", "new>seed"]);
  });
}

test("a node that others can't reach while it starts reports nothing", async () => {
  const world = new World();
  world.cuts.set("seed>new", 2_000);
  await world.start("seed", { clusterId: "x" });
  const { log } = await world.start("new", { seeds: ["seed"] });
  await world.clock.pass(6_000);
  world.cuts.clear();
  await world.clock.pass(60_000);
  assert.deepEqual(log, []);
});

test("a handshake that a recovery has overtaken excludes nobody", async () => {
  const world = new World();
  await world.start("seed", { clusterId: "x" });
  world.inTransit = () => void world.epochs.set("seed", 7).set("current", 7);
  for (const node of ["current", "old"]) await world.start(node, { clusterId: "x", seeds: ["seed"] });
  await world.clock.pass(100);
  assert.deepEqual(world.excluded, ["old"]);
});

test("a handshake is no sign of a second process once its sender has ended", async () => {
  const world = new World();
  const { discovery, log } = await world.start("seed", { clusterId: "x" });
  const { own } = await world.start("other", { clusterId: "x" });
  await world.start("other", { clusterId: "x" });
  await discovery.onHandshake(own(), undefined, AbortSignal.abort());
  assert.deepEqual(log, []);
  await discovery.onHandshake(own(), undefined, new AbortController().signal);
  assert.match(log.join(), /^Two processes run as node "other"/);
});
