import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { pino } from "pino";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { group, ReplicaNode } from "../../test/support/replica-node.ts";
import { until } from "../../test/support/until.ts";
import { AssertionError } from "../base/assert.ts";
import { systemHash } from "../host/hash.ts";
import type { GroupInput } from "../raft/inputs.ts";
import { lanSettings, nodeOf, replicaId } from "../raft/types.ts";
import { creationOf } from "../replica/checkpoints.ts";
import { bytesOf } from "../replica/core-batch.ts";
import type { PeerNet } from "../replica/peer-net.ts";
import { RaftDriver } from "../replica/raft-driver.ts";
import { NotLeaderError, RejectedError } from "../replica/replica-errors.ts";
import { emptyState } from "../replica/types.ts";
import { builtInSettings } from "../stream/settings.ts";
import type { Placement } from "../wire/catalogue.ts";
import { Reconciler } from "./reconciler.ts";

const silent: PeerNet = {
  open() {},
  closeSession() {},
  end() {},
  toLeader() {},
  toFollower() {},
  call() {},
  range: async () => ({ batches: new Uint8Array(0), baseIndex: 0 }),
};

const never = () => Promise.reject(new Error("no test asks for it"));
const outages = { unreportedMicros: () => 0, report: never };

/** A Raft core in which these groups are awake. */
const coreOf = (groups: ReadonlyMap<number, object>) => ({
  group: (id: number) => groups.get(id),
  groups: () => groups.values(),
  watchGroups: () => new Set(groups.keys()),
});

describe("Reconciler", () => {
  const fault = new AssertionError("an invariant does not hold");
  const cases = [
    { name: "a bug in a round stops the node", error: fault, broken: [fault] },
    { name: "a rejected step is retried in the next round", error: new NotLeaderError(1, null), broken: [] },
  ];
  for (const { name, error, broken } of cases) {
    test(name, async () => {
      const clock = new ManualClock();
      const reported: unknown[] = [];
      const driver = new RaftDriver({
        node: "1",
        disk: "11".repeat(16),
        incarnation: 1,
        folder: await openFolder(temporaryFolder()),
        net: silent,
        clock,
        hash: systemHash,
        random: () => 0.5,
        settings: lanSettings,
        broken: (what) => reported.push(what),
      });
      let rounds = 0;
      const reconcile = () => {
        rounds += 1;
        return Promise.reject(error);
      };
      const reconciler = new Reconciler({
        driver,
        clock,
        logger: pino({ enabled: false }),
        isObserver: false,
        hasSeeds: true,
        votersWanted: 3,
        streams: {
          catalogue: catalogueOf([]),
          reconcile,
          meta: { append: never, chooseVoters: never },
          byId: () => undefined,
          delete: never,
          outages,
          caughtUp: never,
        },
        membership: { members: () => [], onChange: () => () => {} },
        settingsOf: never,
        canLead: never,
        replaced: () => {},
      });
      await clock.pass(600);
      assert.deepEqual(reported, broken);
      await clock.pass(600);
      assert.equal(rounds, 2);
      reconciler.stop();
      driver.stop();
    });
  }
});

describe("a replica of a stream that was moved away", () => {
  /** Node 1 follows the leader on node 2 without a vote. It has asked whether its replica may be removed. */
  async function asked() {
    const node = await ReplicaNode.make(() => ({}), { isNamed: false });
    const answer = () => node.receives({ kind: "following", group, term: 1, id: node.lastFetch, commit: 1 });
    await node.followsSecond(1);
    answer();
    const clock = new ManualClock();
    const left: number[] = [];
    const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
    const stream = { id: group, nodes: ["2", "3"], creation, createdMicros: 0, isDeleting: false };
    const catalogue = catalogueOf([stream]);
    const reconciler = new Reconciler({
      driver: node.driver,
      clock,
      logger: pino({ enabled: false }),
      isObserver: false,
      hasSeeds: true,
      votersWanted: 3,
      streams: {
        catalogue,
        meta: { append: never, chooseVoters: never },
        delete: never,
        reconcile: async () => {},
        outages,
        caughtUp: never,
        byId: (id) => ({ log: { leave: async () => void left.push(id), discard: async () => {} } }) as never,
      },
      membership: { members: () => [], onChange: () => () => {} },
      settingsOf: never,
      canLead: never,
      replaced: () => {},
    });
    // In another half second, the node would look for the leader elsewhere.
    await clock.pass(5_700);
    const { leaving } = await node.fetch();
    assert.deepEqual([leaving, left], [true, []]);
    const end = () => {
      reconciler.stop();
      node.driver.stop();
    };
    return { node, answer, clock, left, catalogue, end };
  }

  test("is removed once the leader agrees", async () => {
    const { answer, clock, left, end } = await asked();
    answer();
    await clock.pass(600);
    assert.deepEqual(left, [group]);
    end();
  });

  test("stays, and may become a voter again, if the stream is moved back before that", async () => {
    const { node, answer, clock, left, catalogue, end } = await asked();
    const placements = [{ id: group, nodes: ["2", "3", "1"] }];
    catalogue.add({ index: catalogue.end, micros: 0, change: { kind: "placed", placements } });
    catalogue.commit(catalogue.end + 1);
    answer();
    await clock.pass(600);
    const { leaving } = await node.fetch();
    answer();
    await clock.pass(600);
    assert.deepEqual([leaving, left], [false, []]);
    end();
  });
});

test("rounds skip an idle group that is in place, until it is stepped or moved", async () => {
  const node = await ReplicaNode.make(() => ({}));
  await node.followsSecond(1);
  const clock = new ManualClock();
  const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
  const nodes = node.driver.group(group)?.voters.map(nodeOf) ?? [];
  const catalogue = catalogueOf([{ id: group, nodes, creation, createdMicros: 0, isDeleting: false }]);
  const reconciler = new Reconciler({
    driver: node.driver,
    clock,
    logger: pino({ enabled: false }),
    isObserver: false,
    hasSeeds: true,
    votersWanted: 3,
    streams: {
      catalogue,
      meta: { append: never, chooseVoters: never },
      delete: never,
      reconcile: async () => {},
      outages,
      caughtUp: never,
      byId: () => undefined,
    },
    membership: { members: () => [], onChange: () => () => {} },
    settingsOf: never,
    canLead: never,
    replaced: () => {},
  });
  const entryOf = catalogue.stream.bind(catalogue);
  const visitsInFourRounds = async () => {
    let visits = 0;
    catalogue.stream = (id) => {
      visits += 1;
      return entryOf(id);
    };
    await clock.pass(2_000);
    return visits;
  };
  assert.deepEqual([await visitsInFourRounds(), await visitsInFourRounds()], [1, 0]);
  node.receives({ kind: "following", group, term: 1, id: node.lastFetch, commit: 1 });
  await until(async () => (await visitsInFourRounds()) === 1);
  assert.equal(await visitsInFourRounds(), 0);
  catalogue.add({
    index: catalogue.end,
    micros: 1,
    change: { kind: "placed", placements: [{ id: group, nodes: ["9"] }] },
  });
  catalogue.commit(catalogue.end + 1);
  assert.ok((await visitsInFourRounds()) >= 4);
  reconciler.stop();
  node.driver.stop();
});

test("a replica becomes the sole voter only after the catalogue has caught up, because the decision may be outdated", async () => {
  const clock = new ManualClock();
  const self = "a/disk/0";
  const voters = [self, "d/disk/0", "e/disk/0"];
  const log = { voters, votersAreCommitted: true, end: 10, durable: 10, commit: 10 };
  const role = { kind: "follower", upstream: undefined };
  const group = {
    self,
    log,
    role,
    pendingSaves: 0,
    repairing: false,
    pendingFetches: new Map(),
    commitIsCurrent: false,
  };
  const groups = new Map([0, 7].map((id) => [id, { ...group, group: id }]));
  const forced: number[] = [];
  const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
  const soleVoter = { replica: self, endIndex: 10, number: 1 };
  const stream = { id: 7, nodes: ["a"], creation, createdMicros: 0, isDeleting: false, soleVoter };
  const driver = {
    options: { node: "a", settings: lanSettings },
    core: coreOf(groups),
    group: (id: number) => (id === 7 ? { changing: 0, log: { durableEnd: { offset: 9 } } } : undefined),
  };
  const reconciler = new Reconciler({
    driver: driver as never,
    clock,
    logger: pino({ enabled: false }),
    isObserver: false,
    hasSeeds: true,
    votersWanted: 3,
    streams: {
      catalogue: catalogueOf([stream]),
      meta: { append: never, chooseVoters: never },
      delete: never,
      reconcile: async () => {},
      byId: (id) => ({ log: { forceSoleVoter: async () => void forced.push(id), discard: async () => {} } }) as never,
      outages,
      caughtUp: async () => {},
    },
    membership: { members: () => [], onChange: () => () => {} },
    settingsOf: never,
    canLead: never,
    replaced: () => {},
  });
  await clock.pass(1_100);
  assert.deepEqual(forced, []);
  groups.set(0, { ...group, group: 0, commitIsCurrent: true });
  await clock.pass(1_100);
  assert.deepEqual(new Set<number>(forced), new Set([7]));
  reconciler.stop();
});

describe("a replica of the catalogue without a leader", () => {
  /**
   * Returns the nodes that a node tries within a few seconds. All voters of its log are down, and d, e and f are up.
   */
  async function tried(self: string, role: unknown) {
    const clock = new ManualClock();
    const hinted = new Set<string>();
    const log = { voters: ["a", "b", "c"].map((node) => `${node}/disk/0`), votersAreCommitted: true, end: 1 };
    const meta = { group: 0, self: `${self}/disk/0`, log, role, pendingFetches: new Map(), commitIsCurrent: false };
    const driver = {
      options: { node: self, settings: lanSettings },
      core: coreOf(new Map([[0, meta]])),
      group: () => ({ changing: 0 }),
      submit: ({ input }: { input: GroupInput }) => void (input.kind === "hint" && hinted.add(nodeOf(input.from))),
    };
    const member = { role: "voter", region: "", state: "alive" };
    const members = ["d", "e", "f", self].map((id) => ({ ...member, id })) as never;
    const reconciler = new Reconciler({
      driver: driver as never,
      clock,
      logger: pino({ enabled: false }),
      isObserver: false,
      hasSeeds: true,
      votersWanted: 3,
      streams: {
        catalogue: catalogueOf([]),
        meta: { append: never, chooseVoters: never },
        delete: never,
        reconcile: async () => {},
        byId: () => undefined,
        outages,
        caughtUp: never,
      },
      membership: { members: () => members, onChange: () => () => {} },
      settingsOf: never,
      canLead: never,
      replaced: () => {},
    });
    await clock.pass(6_000);
    reconciler.stop();
    return hinted;
  }

  test("also tries the live voters that its log doesn't name: the founding ones may be gone for good", async () => {
    const role = { kind: "follower", upstream: undefined };
    assert.deepEqual([...(await tried("g", role))].sort(), ["a", "b", "c", "d", "e", "f"]);
  });

  test("does so as a voter too, once it campaigns: all other voters may have been replaced while it was down", async () => {
    assert.deepEqual([...(await tried("a", { kind: "prospective", upstream: undefined }))].sort(), ["d", "e", "f"]);
    assert.deepEqual([...(await tried("a", { kind: "follower", upstream: undefined }))], []);
  });
});

describe("a stream whose only copy is on c, which was removed", () => {
  /** Runs some rounds on node `self`, whose replica knows only `voter`. The stream is placed on a. */
  async function rounds(self: string, voter: string) {
    const clock = new ManualClock();
    const did = new Set<string>();
    const log = { voters: [`${voter}/disk/0`], votersAreCommitted: true, end: 1 };
    const held = { group: 7, self: `${self}/disk/0`, log, role: { kind: "follower" }, pendingFetches: new Map() };
    const driver = {
      options: { node: self, settings: lanSettings },
      core: coreOf(new Map([[7, held]])),
      group: () => ({ changing: 0, requestLeader: () => did.add("campaigns") }),
      submit: ({ input }: { input: GroupInput }) =>
        void (input.kind === "hint" && did.add(`asks ${nodeOf(input.from)}`)),
    };
    const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
    const stream = { id: 7, nodes: ["a"], creation, createdMicros: 0, isDeleting: false };
    const members = ["a", "b", "c"].map((id) => ({ id, role: "voter", region: "", state: "alive" })) as never;
    const reconciler = new Reconciler({
      driver: driver as never,
      clock,
      logger: pino({ enabled: false }),
      isObserver: false,
      hasSeeds: true,
      votersWanted: 3,
      streams: {
        catalogue: catalogueOf([stream], [], { added: [], removed: ["c", "gone"], lostDisks: [] }),
        meta: { append: never, chooseVoters: never },
        delete: never,
        reconcile: async () => {},
        byId: () => undefined,
        outages,
        caughtUp: never,
      },
      membership: { members: () => members, onChange: () => () => {} },
      settingsOf: never,
      canLead: never,
      replaced: () => {},
    });
    await clock.pass(3_000);
    reconciler.stop();
    return [...did];
  }

  test("is found there by a new replica that knows only an earlier voter", async () => {
    assert.deepEqual(await rounds("a", "b"), ["asks c"]);
  });

  test("gets a leader without an append, so that it can move; once it has moved, it waits for an append", async () => {
    assert.deepEqual([await rounds("c", "c"), await rounds("a", "a")], [["campaigns"], []]);
  });
});

test("a restored stream is placed by a leader of the catalogue that doesn't have its log", async () => {
  const clock = new ManualClock();
  const voters = ["a/0a/0", "b/0b/0", "c/0c/0"];
  const log = { voters, votersAreCommitted: true };
  const meta = { group: 0, self: voters[1], log, role: { kind: "leader" } };
  const settings = { version: 1, ...builtInSettings };
  const oldVoter = { node: "old", diskId: new Uint8Array(16), generation: 0 };
  const creation = creationOf({ name: "s", settings, ...emptyState }, 0, [oldVoter]);
  const placed: string[][] = [];
  const members = ["a", "b", "c"].map((id) => ({ id, role: "voter", region: "", state: "alive" })) as never;
  const reconciler = new Reconciler({
    driver: {
      options: { node: "b", settings: lanSettings },
      core: coreOf(new Map([[0, meta]])),
      group: () => undefined,
      peek: () => undefined,
    } as never,
    clock,
    logger: pino({ enabled: false }),
    isObserver: false,
    hasSeeds: true,
    votersWanted: 3,
    streams: {
      catalogue: catalogueOf([{ id: 1, nodes: [], creation, createdMicros: 0, isDeleting: false }]),
      meta: {
        chooseVoters: never,
        append: async (change) =>
          change.kind === "placed" && placed.push(...change.placements.map(({ nodes }) => nodes.toSorted())),
      },
      delete: never,
      reconcile: async () => {},
      byId: () => undefined,
      outages,
      caughtUp: never,
    },
    membership: { members: () => members, onChange: () => () => {} },
    settingsOf: async () => settings,
    canLead: never,
    replaced: () => {},
  });
  await clock.pass(1_200);
  reconciler.stop();
  assert.deepEqual(placed, [["a", "b", "c"]]);
});

describe("the pace of the reconciler", () => {
  /** Node a is the only voter of all streams. Nodes b and c are in their placements, and have caught up. */
  function spreading(streamCount: number, duringRound = (_clock: ManualClock) => {}) {
    const clock = new ManualClock();
    const [self, ...others] = ["a", "b", "c"].map((node) => `${node}/disk/0`);
    const role = { kind: "leader", progress: new Map(others.map((replica) => [replica, { durable: 1 }])) };
    const pendingFetches = new Map(others.map((replica) => [replica, { isLeaving: false }]));
    const groups = new Map(
      Array.from({ length: streamCount }, (_, at) => {
        const log = { voters: [self], votersAreCommitted: true, end: 1, durable: 1, commit: 1 };
        return [at + 1, { group: at + 1, self, term: 1, log, role, pendingFetches }];
      }),
    );
    const counts = { rounds: 0, running: 0, runningMax: 0 };
    const replicaOf = (id: number) => {
      const state = groups.get(id);
      const change = async (voters: string[]) => {
        counts.runningMax = Math.max(counts.runningMax, ++counts.running);
        await new Promise<void>((resolve) => clock.after(10, resolve));
        counts.running -= 1;
        if (state) state.log.voters = voters;
      };
      return { group: id, changing: 0, state, change };
    };
    const driver = {
      options: { node: "a", settings: lanSettings },
      core: coreOf(groups),
      group: replicaOf,
    };
    const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
    const stream = { nodes: ["a", "b", "c"], creation, createdMicros: 0, isDeleting: false };
    const members = ["a", "b", "c"].map((id) => ({ id, role: "voter", region: "", state: "alive" })) as never;
    const reconciler = new Reconciler({
      driver: driver as never,
      clock,
      logger: pino({ enabled: false }),
      isObserver: false,
      hasSeeds: true,
      votersWanted: 3,
      streams: {
        catalogue: catalogueOf([...groups.keys()].map((id) => ({ ...stream, id }))),
        meta: { append: never, chooseVoters: never },
        delete: never,
        reconcile: async () => {
          counts.rounds += 1;
          duringRound(clock);
        },
        byId: () => undefined,
        outages,
        caughtUp: never,
      },
      membership: { members: () => members, onChange: () => () => {} },
      settingsOf: never,
      canLead: never,
      replaced: () => {},
    });
    const spread = () => [...groups.values()].filter(({ log }) => log.voters.length === 3).length;
    return { clock, reconciler, counts, spread };
  }

  test("rounds continue as usual after the process got no CPU during one", async () => {
    const { clock, reconciler, counts } = spreading(1, (clock) => clock.take(clock.monotonicMs() < 600 ? 8_000 : 0));
    await clock.pass(10_000);
    reconciler.stop();
    assert.equal(counts.rounds, 4);
  });

  test("a step begins as soon as another has ended, with at most 64 under way", async () => {
    const { clock, reconciler, counts, spread } = spreading(200);
    await clock.pass(900);
    reconciler.stop();
    assert.deepEqual([counts.rounds, spread(), counts.runningMax], [1, 200, 64]);
  });
});

describe("leadership goes to the preferred leader", () => {
  /** Node b leads, and a is preferred. Returns how often b transfers leadership within 14 s. Each transfer fails. */
  async function transfers({ durable, canLead }: { durable: number; canLead: boolean }) {
    const clock = new ManualClock();
    const voters = ["a", "b", "c"].map((node) => `${node}/disk/0`);
    const progress = new Map(voters.map((voter) => [voter, { durable }]));
    const log = { voters, votersAreCommitted: true, end: 100, durable: 100, commit: 100 };
    const pendingFetches = new Map(voters.map((voter) => [voter, { isLeaving: false }]));
    const led = { group: 7, self: "b/disk/0", term: 1, log, role: { kind: "leader", progress }, pendingFetches };
    let count = 0;
    const transfer = () => {
      count += 1;
      return Promise.reject(new RejectedError("no new leader was elected in time"));
    };
    const driver = {
      options: { node: "b", settings: lanSettings },
      core: coreOf(new Map([[7, led]])),
      group: () => ({ group: 7, changing: 0, state: led, transfer }),
    };
    const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
    const stream = { id: 7, nodes: ["a", "b", "c"], creation, createdMicros: 0, isDeleting: false };
    const members = ["a", "b", "c"].map((id) => ({ id, role: "voter", region: "", state: "alive" })) as never;
    const reconciler = new Reconciler({
      driver: driver as never,
      clock,
      logger: pino({ enabled: false }),
      isObserver: false,
      hasSeeds: true,
      votersWanted: 3,
      streams: {
        catalogue: catalogueOf([stream]),
        meta: { append: never, chooseVoters: never },
        delete: never,
        reconcile: async () => {},
        byId: () => undefined,
        outages,
        caughtUp: never,
      },
      membership: { members: () => members, onChange: () => () => {} },
      settingsOf: never,
      canLead: async () => canLead,
      replaced: () => {},
    });
    await clock.pass(14_000);
    reconciler.stop();
    return count;
  }

  const cases = [
    { name: "but a failed transfer is retried only after a pause", durable: 100, canLead: true, count: 1 },
    { name: "but not while it lacks a committed batch, as with a full disk", durable: 99, canLead: true, count: 0 },
    { name: "but not while its node rejects appends", durable: 100, canLead: false, count: 0 },
  ];
  for (const { name, durable, canLead, count } of cases) {
    test(name, async () => assert.equal(await transfers({ durable, canLead }), count));
  }
});

test("a stream of a former standalone node gets its other replicas, though another node leads the catalogue now", async () => {
  const clock = new ManualClock();
  const disks = { a: "aa".repeat(16), b: "bb".repeat(16), c: "cc".repeat(16) };
  const voters = Object.entries(disks).map(([node, disk]) => replicaId(node, disk, 0));
  const role = { kind: "leader", progress: new Map() };
  const meta = { group: 0, self: voters[1], log: { voters, votersAreCommitted: true }, role, commitIsCurrent: true };
  const driver = {
    options: { node: "b", settings: lanSettings },
    // The stream's log is on node a only.
    core: coreOf(new Map([[0, meta]])),
    group: () => undefined,
    peek: () => undefined,
  };
  const settings = { version: 1, ...builtInSettings };
  // The replica of a standalone node has no node id.
  const creation = creationOf({ name: "s", settings, ...emptyState }, 0, [{ diskId: bytesOf(disks.a), generation: 0 }]);
  const placed: Placement[] = [];
  const members = Object.keys(disks).map((id) => ({ id, state: "alive", role: "voter", region: "" }));
  const reconciler = new Reconciler({
    driver: driver as never,
    clock,
    logger: pino({ enabled: false }),
    isObserver: false,
    hasSeeds: true,
    votersWanted: 3,
    streams: {
      catalogue: catalogueOf([{ id: 7, nodes: [], creation, createdMicros: 0, isDeleting: false }]),
      delete: never,
      byId: () => undefined,
      outages,
      caughtUp: async () => {},
      reconcile: async () => {},
      meta: {
        chooseVoters: never,
        append: async (change) => change.kind === "placed" && placed.push(...change.placements),
      },
    },
    membership: { members: () => members as never, onChange: () => () => {} },
    settingsOf: async () => settings,
    canLead: never,
    replaced: () => {},
  });
  await clock.pass(1_100);
  reconciler.stop();
  const [first] = placed;
  assert.deepEqual([first?.id, first?.nodes.toSorted()], [7, ["a", "b", "c"]]);
});

test("deletions that can't finish don't block other steps, and each is tried", async () => {
  const clock = new ManualClock();
  const log = { voters: ["a/disk/0", "b/disk/0"], votersAreCommitted: true, end: 1, durable: 1, commit: 1 };
  const role = { kind: "leader", progress: new Map() };
  const groups = new Map(
    [0, 500].map((group) => [group, { group, self: "a/disk/0", term: 1, log, role, pendingFetches: new Map() }]),
  );
  const changed: unknown[] = [];
  const change = async (voters: unknown) => void changed.push(voters);
  const driver = {
    options: { node: "a", settings: lanSettings },
    core: coreOf(groups),
    group: (id: number) => groups.has(id) && { group: id, changing: 0, state: groups.get(id), change },
  };
  const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
  const stored = { nodes: ["a"], creation, createdMicros: 0 };
  const streams = Array.from({ length: 100 }, (_, at) => ({ ...stored, id: at + 1, isDeleting: true }));
  streams.push({ ...stored, id: 500, isDeleting: false });
  const tried = new Set<number | undefined>();
  const members = [{ id: "a", role: "voter", region: "", state: "alive" }] as never;
  const reconciler = new Reconciler({
    driver: driver as never,
    clock,
    logger: pino({ enabled: false }),
    isObserver: false,
    hasSeeds: true,
    votersWanted: 1,
    streams: {
      catalogue: catalogueOf(streams),
      meta: { append: never, chooseVoters: never },
      reconcile: async () => {},
      byId: () => undefined,
      delete: (_name, id) => {
        tried.add(id);
        return new Promise((_, reject) => void clock.after(5_000, () => reject(new NotLeaderError(id ?? 0, null))));
      },
      outages,
      caughtUp: never,
    },
    membership: { members: () => members, onChange: () => () => {} },
    settingsOf: never,
    canLead: never,
    replaced: () => {},
  });
  await clock.pass(600);
  assert.deepEqual([tried.size, changed.length > 0], [16, true]);
  await clock.pass(40_000);
  assert.equal(tried.size, 100);
  reconciler.stop();
});

test("a node without seeds logs the addresses of its peers once, as soon as its cluster has other voters", async () => {
  const clock = new ManualClock();
  const lines: string[] = [];
  const logger = pino({ base: null }, { write: (line: string) => void lines.push(JSON.parse(line).seeds) });
  const voters = ["a/disk/0"];
  const role = { kind: "follower", upstream: undefined };
  const meta = {
    group: 0,
    self: "a/disk/0",
    log: { voters, votersAreCommitted: true },
    role,
    pendingFetches: new Map(),
  };
  const driver = {
    options: { node: "a", settings: lanSettings },
    core: coreOf(new Map([[0, meta]])),
    group: () => undefined,
    peek: () => undefined,
  };
  const members = ["a", "b", "c"].map((id) => {
    return { id, role: "voter", region: "", state: "alive", isSelf: id === "a", peerAddress: `${id}:8401` };
  });
  const reconciler = new Reconciler({
    driver: driver as never,
    clock,
    logger,
    isObserver: false,
    hasSeeds: false,
    votersWanted: 3,
    streams: {
      catalogue: catalogueOf([]),
      meta: { append: never, chooseVoters: never },
      delete: never,
      reconcile: async () => {},
      byId: () => undefined,
      outages,
      caughtUp: never,
    },
    membership: { members: () => members as never, onChange: () => () => {} },
    settingsOf: never,
    canLead: never,
    replaced: () => {},
  });
  await clock.pass(1_100);
  assert.deepEqual(lines, []);
  voters.push("b/disk/0", "c/disk/0");
  await clock.pass(2_000);
  assert.deepEqual(lines, ["b:8401,c:8401"]);
  reconciler.stop();
});
