/**
 * The status and administration of a cluster, on real replicas connected by real sockets. The catalogue, gossip and the
 * reconciler are fakes.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import { afterEach, beforeEach, describe, test } from "node:test";
import { Registry } from "prom-client";
import { present } from "../../../src/base/assert.ts";
import { IdRows } from "../../../src/base/id-rows.ts";
import type { MetaChange } from "../../../src/catalogue/change.ts";
import { LocalView, type LocalViewOptions } from "../../../src/cluster/local-view.ts";
import { registerClusterMetrics } from "../../../src/cluster/monitoring/metrics.ts";
import { metricsSource } from "../../../src/cluster/monitoring/metrics-source.ts";
import { ReplicationWatch } from "../../../src/cluster/monitoring/replication-watch.ts";
import { Census } from "../../../src/cluster/status/census.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { BatchKind } from "../../../src/model/batch.ts";
import { TailraceError } from "../../../src/model/errors.ts";
import type { Exposure } from "../../../src/model/exposure.ts";
import type { Member } from "../../../src/model/member.ts";
import { WakeQueue } from "../../../src/placement/wake-queue.ts";
import { nodeOf } from "../../../src/raft/types.ts";
import { replicaOf } from "../../../src/replica/core-batch.ts";
import { NotLeaderError } from "../../../src/replica/replica-errors.ts";
import { emptyState } from "../../../src/replica/types.ts";
import { clusterAt } from "../../../src/routing/cluster-changes.ts";
import type { ServerHealth, ServerStatus } from "../../../src/routing/cluster-view.ts";
import { LeaderRoute } from "../../../src/routing/leader-route.ts";
import { type PeerCallOptions, type Peers, UnreachableError } from "../../../src/routing/peers.ts";
import { routeContext } from "../../../src/routing/testdata/scripted-route.ts";
import { builtInSettings } from "../../../src/stream/settings.ts";
import type { Requester } from "../../../src/stream/types.ts";
import { type ChosenVoters, noneChosen, type StoredPolicy, type StoredTokens } from "../../../src/wire/catalogue.ts";
import { encodeCheckpoint, encodeVoters } from "../../../src/wire/checkpoint.ts";
import { catalogueOf } from "../../support/catalogue-of.ts";
import { eventually } from "../../support/eventually.ts";
import { until } from "../../support/until.ts";
import { TestNode, temporaryFolder } from "../support/node.ts";

const timeout = 120_000;
const founders = ["a", "b", "c"];
const requester: Requester = { address: "" };
const forwarded: Requester = { address: "", routing: "forwarded" };
/** Streams, by id. */
const names = new Map([
  [1, "orders"],
  [2, "users"],
  [3, "clicks"],
]);

/** The health that a node reports to its peers. */
function healthOf(id: string): ServerHealth {
  return { kind: "degraded", why: `${id} was asked` };
}

/** The state that all nodes share. */
class Catalogue {
  readonly placements = new Map<number, readonly string[]>([...names.keys()].map((id) => [id, founders]));
  chosen: ChosenVoters = noneChosen;
  policy: StoredPolicy | undefined;
  tokens: StoredTokens | undefined;
  /** Nodes that can't read a policy. */
  readonly older = new Set<string>();
  /** Nodes that accept peers without TLS. */
  readonly open = new Map<string, Exposure>();
  readonly states = new Map<string, Member["state"]>();
  readonly listeners = new Set<() => void>();

  #committed:
    | { readonly placements: (readonly string[])[]; readonly known: ReturnType<typeof catalogueOf> }
    | undefined;

  /** Is built again only after a change. */
  committed(): ReturnType<typeof catalogueOf> {
    const placements = [...this.placements.values()];
    const last = this.#committed;
    if (last?.placements.length === placements.length && placements.every((nodes, at) => nodes === last.placements[at]))
      return last.known;
    this.#committed = { placements, known: catalogueOf([...this.stored()]) };
    return this.#committed.known;
  }

  *stored() {
    for (const [id, nodes] of this.placements) {
      const creation = { name: names.get(id) ?? "", startOffset: 0, checkpoint: new Uint8Array(0) };
      yield { id, createdMicros: 1, creation, nodes, isDeleting: false };
    }
  }

  healthOf(node: string): ServerHealth {
    const exposure = this.open.get(node);
    return { kind: "serving", exposures: exposure === undefined ? [] : [exposure] };
  }

  become(node: string, state: Member["state"]): void {
    this.states.set(node, state);
    for (const listener of this.listeners) listener();
  }
}

/** A node with its view of the cluster and its metrics. */
class ViewedNode {
  readonly node: TestNode;
  readonly watch: ReplicationWatch;
  readonly cluster: LocalView;
  readonly registry = new Registry();
  readonly #catalogue: Catalogue;
  readonly #timer: ReturnType<typeof setInterval>;

  private constructor(node: TestNode, watch: ReplicationWatch, catalogue: Catalogue, at: LocalViewOptions["at"]) {
    this.node = node;
    this.watch = watch;
    this.#catalogue = catalogue;
    const { driver, id } = node;
    const members = (): Member[] =>
      [...catalogue.states].map(([member, state]) => ({
        ...{
          id: member,
          state,
          isSelf: member === id,
          peerAddress: `${member}:1`,
          apiUrl: "",
          region: "",
          version: "1",
        },
        role: member === "o" ? ("observer" as const) : ("voter" as const),
      }));
    const nodes = {
      members,
      onChange(listener: () => void) {
        catalogue.listeners.add(listener);
        return () => void catalogue.listeners.delete(listener);
      },
    };
    const leads = () => driver.core.group(0)?.role.kind === "leader";
    const append = async (change: MetaChange) => {
      if (!leads()) throw new NotLeaderError(0, null);
      if (change.kind === "placed") for (const { id, nodes } of change.placements) catalogue.placements.set(id, nodes);
      if (change.kind === "policySet") catalogue.policy = change.policy;
      if (change.kind === "tokenCreated")
        catalogue.tokens = new Map(catalogue.tokens).set(change.token.id, change.token);
      return 0;
    };
    const chooseVoters = async (change: (chosen: ChosenVoters) => ChosenVoters) => {
      if (!leads()) throw new NotLeaderError(0, null);
      catalogue.chosen = change(catalogue.chosen);
    };
    const streams = {
      get catalogue() {
        const known = catalogue.committed();
        known.facts = { ...known.facts, chosen: catalogue.chosen, policy: catalogue.policy, tokens: catalogue.tokens };
        return known;
      },
      meta: {
        append,
        chooseVoters,
        deletions: () => assert.fail("no test asks for it"),
        batches: () => assert.fail("no test asks for it"),
      },
      endDeletion: async () => {},
      onChange: () => () => {},
    };
    const context = routeContext({});
    const meta = { id: 0, replica: undefined, gone: () => assert.fail("_meta is never deleted") };
    const route = (asking: Requester) =>
      new LeaderRoute({ ...context, peers: { ...context.peers, self: id } }, meta, asking);
    const queue = new WakeQueue({ driver, hasWork: () => false, canWake: () => false, wake: async () => {} });
    const sweep = { nextLeader: () => undefined, isLive: () => false, lacking: () => new IdRows(), queue };
    const census = new Census({ driver, streams, clock: systemClock, isStarting: () => false });
    this.cluster = new LocalView({
      newerClusterNodeIds: () => [],
      sweep,
      census,
      driver,
      streams,
      nodes,
      clock: systemClock,
      leadersChosen: () => {},
      at,
      route,
      copiesOf: async () => undefined,
      raiseEpochs: async () => {},
      askPushKeys: async () => [],
      askWhetherReads: async (other) =>
        catalogue.states.get(other) === "alive" ? !catalogue.older.has(other) : undefined,
      health: () => (catalogue.open.has(id) ? catalogue.healthOf(id) : { kind: "serving" }),
      askHealthOf: async (other) => (catalogue.states.get(other) === "alive" ? catalogue.healthOf(other) : undefined),
      clusterId: "c1",
      watch,
      votersWanted: 3,
      streamOf: () => undefined,
      askDiskOf: async () => undefined,
      caughtUp: async () => {},
      blockedSerialNumberOf: () => undefined,
      healths: { of: async (others) => new Map(others.map((other) => [other, healthOf(other)] as const)) },
    });
    const underReplicated = () => this.cluster.underReplicated();
    const facts = metricsSource({
      sweep,
      census,
      votersWanted: 3,
      foreignSeeds: () => 0,
      driver,
      streams,
      watch,
      underReplicated,
      members,
    });
    const metrics = registerClusterMetrics(this.registry, facts);
    this.roundTrip = metrics.roundTrip;
    this.#timer = setInterval(() => this.#follow(), 20);
  }

  readonly roundTrip: (node: string, ms: number) => void;

  static async start(
    id: string,
    folder: string,
    addresses: Map<string, string>,
    catalogue: Catalogue,
    at: LocalViewOptions["at"],
  ): Promise<ViewedNode> {
    const watch: ReplicationWatch = new ReplicationWatch({
      ...{ missedAfterMs: 200, nowMs: () => performance.now() },
      roundTrip: (to, ms) => viewed.roundTrip(to, ms),
    });
    const node = await TestNode.start(id, `${folder}/${id}`, addresses, 1, (input, effects) =>
      watch.stepped(input, effects),
    );
    const viewed: ViewedNode = new ViewedNode(node, watch, catalogue, at);
    return viewed;
  }

  async kill(): Promise<void> {
    clearInterval(this.#timer);
    this.cluster.stop();
    await this.node.kill();
  }

  leads(group: number): boolean {
    return this.node.driver.core.group(group)?.role.kind === "leader";
  }

  async append(group: number, bytes: number): Promise<void> {
    const batch = { kind: BatchKind.records, payload: new Uint8Array(bytes), recordCount: 1 };
    await this.node.driver.group(group)?.append(batch);
  }

  /** A minimal reconciler. */
  #follow(): void {
    const { driver, id: self } = this.node;
    for (const [group, [first]] of this.#catalogue.placements) {
      const g = driver.core.group(group);
      if (g?.role.kind !== "leader" || first === self || g.role.transfer) continue;
      const to = g.log.voters.find((voter) => nodeOf(voter) === first);
      driver
        .group(group)
        ?.transfer(to)
        .catch(() => {});
    }
    const meta = driver.core.group(0);
    if (meta?.role.kind !== "leader" || meta.role.change || meta.role.transfer) return;
    const { added, removed } = this.#catalogue.chosen;
    const { voters } = meta.log;
    const gone = voters.find((voter) => removed.includes(nodeOf(voter)));
    const come = [...meta.pendingFetches.keys()].find(
      (voter) => added.includes(nodeOf(voter)) && !voters.includes(voter),
    );
    const target = come ? [...voters, come] : voters.filter((voter) => voter !== gone);
    if (gone === meta.self)
      driver
        .group(0)
        ?.transfer()
        .catch(() => {});
    else if (come || gone)
      driver
        .group(0)
        ?.change(target)
        .catch(() => {});
  }
}

describe("a cluster of three", () => {
  let folder = "";
  let nodes = new Map<string, ViewedNode>();
  let catalogue = new Catalogue();
  const addresses = new Map<string, string>();
  /** If set, nodes forward changes through these peers instead of calling each other directly. */
  let peers: Peers | undefined;
  const at: LocalViewOptions["at"] = (id, callOptions) => {
    if (peers) return clusterAt(peers, id, callOptions);
    const node = nodes.get(id);
    if (!node) throw new UnreachableError(`node ${id} is not there`);
    const { cluster } = node;
    return {
      propose: (change) => cluster.propose(change, forwarded),
      addVoter: (voter) => cluster.addVoter(voter, forwarded),
      removeVoter: (voter, force) => cluster.removeVoter(voter, force, forwarded),
      transferLeadership: (request) => cluster.transferLeadership(request, forwarded),
      resumeRepaired: () => assert.fail("no copy was repaired"),
      recoverStreams: (request) => cluster.recoverStreams(request, forwarded),
    };
  };
  const get = (id: string) => present(nodes.get(id), `node ${id} is there`);
  const leaderOf = (group: number) => [...nodes.values()].find((node) => node.leads(group));
  const viewAt = async (id: string) => await get(id).cluster.describe(2);
  const server = async (asked: string, id: string): Promise<ServerStatus> =>
    present(
      (await viewAt(asked)).servers.find((found) => found.id === id),
      `node ${id} is reported`,
    );

  async function make(node: ViewedNode, group: number, replicas?: readonly string[]): Promise<void> {
    const voters = (replicas ?? founders.map((id) => get(id).node.replica)).map(replicaOf);
    const state = { ...emptyState, name: "s", voters, termStarts: [] };
    const checkpointState = encodeCheckpoint({ ...state, settings: { ...builtInSettings, version: 1 } });
    const create = { group, checkpointState, startOffset: 0, appendTimeMicros: 1, note: encodeVoters(voters) };
    const { folder: data, driver, replica } = node.node;
    await data.create(create).made;
    await driver.open(driver.add(present(data.log(group), "it was made"), replica));
  }

  async function start(id: string): Promise<ViewedNode> {
    const node = await ViewedNode.start(id, folder, addresses, catalogue, at);
    nodes.set(id, node);
    catalogue.become(id, "alive");
    return node;
  }

  async function kill(id: string): Promise<void> {
    await get(id).kill();
    nodes.delete(id);
  }

  beforeEach(async () => {
    folder = await temporaryFolder();
    [nodes, catalogue, peers] = [new Map(), new Catalogue(), undefined];
    for (const id of founders) await start(id);
    for (const group of [0, ...names.keys()]) for (const id of founders) await make(get(id), group);
    // Waits until every group has a leader, and each stream its preferred one.
    await until(() => [0, 1, 2, 3].every((group) => leaderOf(group) !== undefined));
    await until(() => [1, 2, 3].every((group) => get("a").leads(group)));
    await until(async () => (await viewAt("c")).leaderless.count === 0 && (await viewAt("c")).leader !== undefined);
    // The leader rejects a change of voters until all of them have responded.
    await until(() => leaderOf(0)?.node.driver.core.group(0)?.pendingFetches.size === 2);
  });

  afterEach(async () => {
    await Promise.all([...nodes.values()].map((node) => node.kill()));
    await fs.rm(folder, { recursive: true });
  });

  test("discovery doesn't walk many streams again, unless a node has changed", { timeout }, async () => {
    const { monotonicMs } = systemClock;
    const nowMs = monotonicMs();
    systemClock.monotonicMs = () => nowMs;
    using _ = { [Symbol.dispose]: () => void Object.assign(systemClock, { monotonicMs }) };
    const { cluster } = get("a");
    const discovered = async () => (await cluster.describe(100, { isDiscovery: true })).streams;
    const growTo = (count: number) => {
      for (let id = catalogue.placements.size + 1; id <= count; id++) catalogue.placements.set(id, founders);
    };
    assert.equal(await discovered(), 3);
    growTo(500);
    assert.equal(await discovered(), 500);
    growTo(501);
    assert.deepEqual([await discovered(), (await cluster.describe(10)).streams], [500, 501]);
    catalogue.become("c", "suspect");
    assert.equal(await discovered(), 501);
  });

  test("discovery hears of a replaced leader, but not of a new stream", { timeout }, () => {
    const { cluster, watch } = get("a");
    const calls = { status: 0, discovery: 0 };
    cluster.onChange(() => calls.status++);
    cluster.onChange(() => calls.discovery++, { isDiscovery: true });
    const follow = (term: number) =>
      watch.stepped({ kind: "tick" }, [{ kind: "event", event: "follows", group: 9, term }]);
    follow(1);
    assert.deepEqual(calls, { status: 1, discovery: 0 });
    follow(2);
    assert.deepEqual(calls, { status: 2, discovery: 1 });
  });

  test("a status of many streams lets other work run", { timeout }, async () => {
    for (let id = 4; id <= 3_000; id++) catalogue.placements.set(id, founders);
    const { cluster, node } = get("a");
    const find = node.driver.peek.bind(node.driver);
    const visited = new Set<number>();
    node.driver.peek = (id) => {
      visited.add(id);
      return find(id);
    };
    const status = cluster.describe(10);
    while (visited.size === 0) await Promise.resolve();
    assert.equal(visited.size, 1_000);
    assert.equal((await status).streams, 3_000);
  });

  test("any node reports the voters, and which node leads and holds which stream", { timeout }, async () => {
    for (const asked of founders) {
      // Under load leaders may change once more.
      await until(async () => {
        const { leader, leaderless, servers } = await viewAt(asked);
        const [a] = servers;
        return a?.leads.count === 3 && leaderless.count === 0 && leader === leaderOf(0)?.node.id;
      });
      const { servers, term, leader, ...rest } = await viewAt(asked);
      assert.ok(term > 0 && leader !== undefined);
      assert.deepEqual(rest, {
        newerClusterNodeIds: [],
        ...{ id: "c1", voters: founders, votersWanted: 3, streams: 3, leaderless: { count: 0, first: [] } },
        ...{ systemStreams: 0, streamsUnknown: false },
        underReplicated: { count: 0, first: [] },
        downgrade: { version: "0.1.0", blockedBy: [] },
      });
      assert.deepEqual(
        servers.map(({ id, isSelf, leads, holds, health, state }) => ({ id, isSelf, leads, holds, health, state })),
        founders.map((id) => ({
          ...{ id, isSelf: id === asked, state: "alive", holds: 3 },
          leads: id === "a" ? { count: 3, first: ["orders", "users"] } : { count: 0, first: [] },
          health: id === asked ? { kind: "serving" } : healthOf(id),
        })),
      );
    }
  });

  test("a leader reports the batches acknowledged while a node is down as that node's lag", {
    timeout,
  }, async () => {
    const node = get("a");
    // Node c must not lead `_meta` when it is killed: a leader elected while c is down wouldn't know c's position.
    await node.cluster.transferLeadership({ kind: "stream", name: "_meta", to: "b" }, requester);
    await until(() => get("b").leads(0));
    for (let at = 0; at < 10; at++) await node.append(1, 1000);
    await until(async () => (await server("a", "c")).lag === undefined);
    await kill("c");
    for (let at = 0; at < 10; at++) await node.append(1, 10_000);
    await node.append(2, 10);
    await until(() => node.node.driver.core.group(1)?.pendingFetches.size === 1);
    const { lag } = await server("a", "c");
    assert.ok(lag?.batches !== undefined && lag.bytes !== undefined && lag.ms !== undefined);
    const { stream, batches, reason, streams } = lag;
    assert.deepEqual(
      { stream, batches, reason, streams },
      { stream: "orders", batches: 10, reason: "not_following", streams: 2 },
    );
    // Earlier batches are smaller, so the estimate may be as low as half of the real size.
    assert.ok(lag.bytes > 50_000 && lag.bytes < 110_000, `${lag.bytes} bytes`);
    assert.ok(lag.ms > 0 && lag.ms < 20_000, `${lag.ms} ms`);
    assert.equal((await server("a", "b")).lag, undefined);
  });

  test("leaderless streams are reported, and so is the time at which a node died", { timeout }, async () => {
    await kill("a");
    await kill("b");
    catalogue.become("a", "dead");
    await until(async () => (await viewAt("c")).leaderless.count === 4);
    const { leaderless, leader } = await viewAt("c");
    const first = [
      { name: "_meta", voters: founders, replaced: [] },
      { name: "orders", voters: founders, replaced: [], placement: founders },
    ];
    // The end of each log depends on how many elections there were.
    const reported = leaderless.first.map(({ last: _, ...stream }) => stream);
    assert.deepEqual([leader, leaderless.count, reported], [undefined, 4, first]);
    const [a, b] = [await server("c", "a"), await server("c", "b")];
    assert.equal(a.state, "dead");
    assert.ok(Math.abs(Date.now() - (a.stateSinceMicros ?? 0) / 1000) < 20_000);
    assert.deepEqual([b.state, b.leads.count], ["alive", 0]);
  });

  test("a stream whose only copy was on a lost disk, or is on a node that is down, has no leader", {
    timeout,
  }, async () => {
    await make(get("c"), 4, ["c/00000000000000000000000000000001/0"]);
    catalogue.placements.set(4, ["c"]);
    catalogue.placements.set(5, ["d"]);
    catalogue.become("d", "dead");
    assert.deepEqual((await viewAt("c")).leaderless, {
      count: 2,
      first: [
        { name: "", voters: ["c"], replaced: ["c"], placement: ["c"], last: { term: 0, end: 1 } },
        { name: "", voters: ["d"], replaced: [], placement: ["d"] },
      ],
    });
    catalogue.become("d", "suspect");
    // On a slow machine, there may be an election just now.
    await until(async () => (await viewAt("a")).leaderless.count === 0);
  });

  test("the time at which a node became suspect is not reported unless it was recorded", { timeout }, async () => {
    catalogue.become("b", "dead");
    catalogue.become("b", "alive");
    assert.ok((await server("a", "b")).stateSinceMicros !== undefined);
    catalogue.states.set("b", "suspect");
    assert.equal((await server("a", "b")).stateSinceMicros, undefined);
  });

  test("listeners are notified of changes of leaders and nodes", { timeout }, async () => {
    let heard = 0;
    const stop = get("b").cluster.onChange(() => {
      heard += 1;
    });
    catalogue.become("c", "suspect");
    assert.equal(heard, 1);
    await get("c").cluster.transferLeadership({ kind: "stream", name: "orders", to: "b" }, requester);
    assert.ok(heard > 1);
    stop();
    const before = heard;
    catalogue.become("c", "alive");
    assert.equal(heard, before);
  });

  test("leadership of a stream moves to the chosen node, through any node, and stays there", { timeout }, async () => {
    for (const asked of founders) {
      for (const to of founders) {
        const moved = await get(asked).cluster.transferLeadership({ kind: "stream", name: "users", to }, requester);
        assert.deepEqual(moved, { moved: 1, failed: 0, failure: undefined });
        await until(() => get(to).leads(2));
        assert.equal(catalogue.placements.get(2)?.[0], to);
      }
    }
    await get("a").cluster.transferLeadership({ kind: "stream", name: "users", to: undefined }, requester);
    assert.ok(leaderOf(2) !== undefined && !get("c").leads(2), "a node other than c leads it");
  });

  test("all of a node's leadership moves evenly to the others, and is spread again on request", {
    timeout,
  }, async () => {
    await get("b").cluster.transferLeadership({ kind: "stream", name: "_meta", to: "a" }, requester);
    await until(() => get("a").leads(0));
    await until(async () => (await viewAt("b")).leader === "a");
    const moved = await get("b").cluster.transferLeadership({ kind: "node", id: "a", to: undefined }, requester);
    assert.deepEqual(moved, { moved: 4, failed: 0, failure: undefined });
    await until(() => [0, 1, 2, 3].every((group) => leaderOf(group) && !get("a").leads(group)));
    const led = (id: string) => [...catalogue.placements.values()].filter(([first]) => first === id).length;
    assert.deepEqual([led("b"), led("c")].sort(), [1, 2]);
    await until(async () => (await viewAt("a")).leader !== undefined);
    const spread = await get("a").cluster.transferLeadership({ kind: "spread" }, requester);
    assert.deepEqual([spread, led("a"), led("b"), led("c")], [{ moved: 1, failed: 0, failure: undefined }, 1, 1, 1]);
  });

  test("voters are removed and added again through any node", { timeout }, async () => {
    for (const asked of founders) {
      await until(async () => (await viewAt(asked)).leader !== undefined);
      const left = founders.filter((id) => id !== "b");
      assert.deepEqual(await get(asked).cluster.removeVoter("b", false, requester), left);
      assert.deepEqual(catalogue.chosen, { added: [], removed: ["b"], lostDisks: [], excluded: [], observers: [] });
      await until(async () => (await viewAt("b")).voters.length === 2);
      assert.deepEqual(await get(asked).cluster.addVoter("b", requester), founders);
      assert.deepEqual(catalogue.chosen, { added: ["b"], removed: [], lostDisks: [], excluded: [], observers: [] });
    }
  });

  test("a node is added even if the node that is asked learns of it a moment later", { timeout }, async () => {
    // The leader rejects the change until all voters have responded.
    const removing = () => get("a").cluster.removeVoter("b", false, requester);
    await until(() =>
      removing().then(
        () => true,
        (error) => error.reason !== "cluster_refused" && Promise.reject(error),
      ),
    );
    catalogue.become("b", "dead");
    const added = get("a").cluster.addVoter("b", requester);
    await new Promise((resolve) => setTimeout(resolve, 100));
    catalogue.become("b", "alive");
    assert.deepEqual(await added, founders);
  });

  test("a voter that is down can be removed, but no other one meanwhile, and never the last one", {
    timeout,
  }, async () => {
    const leader = present(leaderOf(0), "it is led").node.id;
    const [down = "", stays = ""] = founders.filter((id) => id !== leader);
    await kill(down);
    catalogue.become(down, "dead");
    const meta = () => get(leader).node.driver.core.group(0);
    await until(() => meta()?.pendingFetches.size === 1);
    const rejection = await rejectionOf(get(leader).cluster.removeVoter(stays, false, requester));
    assert.equal(rejection.reason, "cluster_refused");
    assert.match(rejection.message, new RegExp(`no majority while ${down} is down`));
    assert.deepEqual(catalogue.chosen, { added: [], removed: [], lostDisks: [] });
    const left = [leader, stays].sort();
    assert.deepEqual(await get(stays).cluster.removeVoter(down, true, requester), left);
    assert.deepEqual(await get(stays).cluster.removeVoter(down, false, requester), left);
    assert.deepEqual((await viewAt(stays)).voters, left);
    const last = await rejectionOf(
      get(leader)
        .cluster.removeVoter(stays, false, requester)
        .then(() => get(leader).cluster.removeVoter(leader, true, requester)),
    );
    assert.match(last.message, /it is the only voter/);
  });

  test("the first policy is set once all nodes can read it, except removed ones that are gone", {
    timeout,
  }, async () => {
    const first = { version: 1, text: "one" };
    catalogue.older.add("b");
    catalogue.become("d", "dead");
    catalogue.become("o", "left");
    for (const asked of founders) {
      const { reason, message } = await rejectionOf(
        get(asked).cluster.propose({ kind: "policySet", policy: first }, requester),
      );
      assert.equal(reason, "cluster_refused");
      const others = ["b (version 1)", "d (doesn't answer)", "o (doesn't answer)"];
      // The node that is asked never lists itself, because it knows that it can read policies.
      const named = asked === "b" ? others.slice(1) : others;
      assert.ok(message.endsWith(`these nodes can't: ${named.join(", ")}`), message);
    }
    catalogue.older.delete("b");
    catalogue.become("o", "alive");
    catalogue.chosen = { added: [], removed: ["d"], lostDisks: [] };
    catalogue.placements.set(1, ["a", "b", "d"]);
    assert.match(
      (await rejectionOf(get("a").cluster.propose({ kind: "policySet", policy: first }, requester))).message,
      /can't: d \(doesn't answer\)$/,
    );
    catalogue.placements.set(1, founders);
    catalogue.open.set("b", "peers_without_certificates").set("c", "peer_certificates_optional");
    for (const asked of founders) {
      const { reason, message, todo } = await rejectionOf(
        get(asked).cluster.propose({ kind: "policySet", policy: first }, requester),
      );
      assert.equal(reason, "cluster_refused");
      assert.match(message, /anyone who reaches the peer port of b, c can impersonate any caller$/);
      const flags = "b with --peer-cert, --peer-key and --peer-ca, and c without --tls-mode optional";
      assert.ok(String(todo).startsWith(`Start ${flags}. If open peer ports are intended, add --insecure-no-tls`));
    }
    catalogue.open.clear();
    await get("a").cluster.propose({ kind: "policySet", policy: first }, requester);
    catalogue.open.set("a", "peers_without_certificates");
    catalogue.become("b", "dead");
    for (const [at, asked] of founders.entries()) {
      await get(asked).cluster.propose({ kind: "policySet", policy: { version: 2 + at, text: "later" } }, requester);
    }
    assert.deepEqual(catalogue.policy, { version: 4, text: "later" });
  });

  test("the first access token is created once all nodes can read it, later ones while a node is down", {
    timeout,
  }, async () => {
    const creator = { name: "cert:a", roles: [], isAdministrator: false };
    const rights = { operations: ["read"], streams: ["*"], creator, createdMicros: 0, expiresMicros: 9e12 };
    const token = (id: string) => ({ id, secretHash: new Uint8Array(32), ...rights });
    catalogue.older.add("c");
    catalogue.become("b", "alive");
    const { reason, message } = await rejectionOf(
      get("a").cluster.propose({ kind: "tokenCreated", token: token("1") }, requester),
    );
    assert.equal(reason, "cluster_refused");
    assert.match(message, /^Cannot create an access token: .*these nodes can't: c \(version 1\)$/);
    catalogue.older.delete("c");
    await get("b").cluster.propose({ kind: "tokenCreated", token: token("1") }, requester);
    catalogue.become("c", "dead");
    await get("a").cluster.propose({ kind: "tokenCreated", token: token("2") }, requester);
    assert.deepEqual([...(catalogue.tokens?.keys() ?? [])], ["1", "2"]);
    catalogue.become("c", "alive");
  });

  test("a stream's leadership doesn't go to a node that was removed", { timeout }, async () => {
    await until(
      async () =>
        (await get("a")
          .cluster.removeVoter("b", false, requester)
          .catch(() => {})) !== undefined,
    );
    const request = { kind: "stream", name: "orders", to: undefined } as const;
    await get("a").cluster.transferLeadership(request, requester);
    assert.equal(catalogue.placements.get(1)?.[0], "c");
  });

  const invalidChanges = [
    {
      name: "an unknown node",
      ask: (view: LocalView) => view.addVoter("x", requester),
      reason: "invalid_field",
    },
    {
      name: "removing an unknown node",
      ask: (view: LocalView) => view.removeVoter("x", false, requester),
      reason: "invalid_field",
    },
    { name: "an observer", ask: (view: LocalView) => view.addVoter("o", requester), reason: "cluster_refused" },
    { name: "a node that is dead", ask: (view: LocalView) => view.addVoter("d", requester), reason: "cluster_refused" },
    {
      name: "a stream that doesn't exist",
      ask: (view: LocalView) => view.transferLeadership({ kind: "stream", name: "none", to: "a" }, requester),
      reason: "stream_not_found",
    },
    {
      name: "a node that does not hold the stream",
      ask: (view: LocalView) => view.transferLeadership({ kind: "stream", name: "orders", to: "d" }, requester),
      reason: "cluster_refused",
    },
    {
      name: "a dead node as the leader",
      ask: (view: LocalView) => view.transferLeadership({ kind: "stream", name: "clicks", to: "b" }, requester),
      reason: "cluster_refused",
    },
    {
      name: "a non-voter as the leader of _meta",
      ask: (view: LocalView) => view.transferLeadership({ kind: "stream", name: "_meta", to: "d" }, requester),
      reason: "cluster_refused",
    },
  ];
  test("rejects impossible changes, and says why", { timeout }, async () => {
    catalogue.become("d", "dead");
    catalogue.become("o", "alive");
    catalogue.become("b", "dead");
    for (const { name, ask, reason } of invalidChanges) {
      const reasons = await Promise.all(
        founders.map(async (asked) => (await rejectionOf(ask(get(asked).cluster))).reason),
      );
      assert.deepEqual(reasons, [reason, reason, reason], name);
    }
    // The observer may hold the stream, but it has no vote.
    const toObserver = { kind: "stream", name: "orders", to: "o" } as const;
    for (const asked of founders) {
      const { message } = await rejectionOf(get(asked).cluster.transferLeadership(toObserver, requester));
      assert.match(message, /node "o" is not a voter of "orders"$/);
    }
    assert.deepEqual(catalogue.chosen, { added: [], removed: [], lostDisks: [] });
  });

  test("the node that makes a change gets the client's trace and remaining time", { timeout }, async () => {
    const calls: PeerCallOptions[] = [];
    const never = () => assert.fail("no test asks for it");
    peers = {
      ...{ self: "", clusterId: "c1", addressOf: never, openAppendStream: never },
      call: async (_node, _path, _message, patience) => {
        calls.push(patience);
        throw new TailraceError("cluster_refused", { what: "Cannot change the cluster", why: "", todo: "" });
      },
    };
    const trace = { traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01" };
    const asking: Requester = { address: "192.0.2.1", identity: "somebody", trace, remainingMs: 1234 };
    const other = founders.find((id) => id !== leaderOf(0)?.node.id) ?? "";
    assert.equal((await rejectionOf(get(other).cluster.removeVoter("a", true, asking))).reason, "cluster_refused");
    const served = calls.map(({ requester: { address, identity, trace }, timeoutMs }) => {
      return { address, identity, trace, timeoutMs };
    });
    assert.deepEqual(served, [{ address: "192.0.2.1", identity: "somebody", trace, timeoutMs: 1234 }]);
  });

  test("a forwarded change is not forwarded again, and nothing changes without a leader", { timeout }, async () => {
    const other = founders.find((id) => id !== leaderOf(0)?.node.id) ?? "";
    assert.equal((await rejectionOf(get(other).cluster.addVoter("a", forwarded))).reason, "not_leader");
    for (const id of founders) if (id !== other) await kill(id);
    await until(async () => (await viewAt(other)).leader === undefined);
    assert.equal((await rejectionOf(get(other).cluster.removeVoter("a", true, requester))).reason, "not_ready");
    for (const id of founders) if (id !== other) catalogue.become(id, "dead");
    const { message, todo } = await rejectionOf(
      get(other).cluster.recoverStreams({ lostNodes: ["a"], accepted: undefined }, requester),
    );
    assert.match(message, /only 1 of its 3 voters is up$/);
    assert.match(todo, /^Run tailrace cluster status/);
  });

  test("metrics count leaders and elections, and measure heartbeats", { timeout }, async () => {
    await until(() => get("a").watch.leaders >= 4);
    for (let at = 0; at < 5; at++) await get("a").append(1, 100);
    const text = async () => await get("a").registry.metrics();
    await until(async () =>
      (await text()).includes('tailrace_follower_commit_lag_batches{stream="orders",node="c"} 0'),
    );
    const value = async (name: string) => {
      const line = (await text()).split("\n").find((found) => found.startsWith(`${name} `));
      return line === undefined ? Number.NaN : Number(line.split(" ").at(-1));
    };
    assert.ok((await value('tailrace_groups{role="leader"}')) >= 3);
    assert.equal(await value("tailrace_groups_leaderless"), 0);
    assert.equal(await value('tailrace_gossip_members{state="alive"}'), 3);
    assert.equal(await value('tailrace_gossip_members{state="dead"}'), 0);
    catalogue.states.delete("b");
    assert.equal(await value('tailrace_gossip_members{state="dead"}'), 1, "a voter that was never seen counts as dead");
    catalogue.placements.set(5, ["d"]);
    assert.equal(await value("tailrace_groups_leaderless"), 1, "no node has stream 5");
    await until(async () => (await value('tailrace_session_round_trip_seconds_count{node="b"}')) > 3);
    await eventually(async () => {
      const perHeartbeat =
        (await value('tailrace_session_round_trip_seconds_sum{node="b"}')) /
        (await value('tailrace_session_round_trip_seconds_count{node="b"}'));
      assert.ok(perHeartbeat > 0 && perHeartbeat < 0.2, `${perHeartbeat} s per heartbeat`);
    });
  });
});

async function rejectionOf(work: Promise<unknown>): Promise<TailraceError> {
  const error: unknown = await work.then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  assert.ok(error instanceof TailraceError, String(error));
  return error;
}
