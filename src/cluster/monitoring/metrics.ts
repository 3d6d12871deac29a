/**
 * Metrics of replication and of the other nodes, read at each scrape. Cardinality is bounded: only `_meta` (the
 * cluster's metadata) and the streams in the worst state have series of their own.
 * @module
 */
import { Gauge, type Registry } from "prom-client";
import { Distribution, scrapedMetrics, secondsBuckets } from "../../metrics/scraped-metrics.ts";
import { metaName } from "../../stream/meta-log.ts";

/** The state of a Raft group on this node. */
export interface GroupMetrics {
  /** Label of the stream. Of the groups that share one, the worst gets the series. */
  readonly name: string;
  readonly term: number;
  /** The replica's role. `observer`: a follower without a vote. */
  readonly role: GroupRole;
  /** Whether a leader is known. */
  readonly hasLeader: boolean;
  /** Committed batches that readers of this node can't see yet. */
  readonly applyLag: number;
  /** If this node leads the group: its followers, connected or not. */
  readonly followers: readonly FollowerMetrics[];
}

export type GroupRole = "leader" | "follower" | "observer" | "candidate" | "stopped";

/** A follower. Its lags are undefined until it has reported its position. */
export interface FollowerMetrics {
  readonly node: string;
  /** Batches of the leader's log that the follower hasn't stored durably. */
  readonly logLag: number | undefined;
  /** Committed batches that the follower hasn't stored durably. */
  readonly commitLag: number | undefined;
}

/** `stopped`: the node left gossip cleanly, but is still a voter or holds streams. */
export type NodeState = "alive" | "suspect" | "dead" | "stopped";

/** Source of the metrics, read at each scrape. */
export interface ClusterFacts {
  /** Id of this node. */
  readonly self: string;
  /** The nodes of the cluster, including this one. Nodes that have left permanently are absent. */
  nodes(): ReadonlyMap<string, NodeState>;
  /** The groups that are awake on this node, in order of id, so `_meta` is first. */
  groups(): Iterable<GroupMetrics>;
  /** The number of other streams that can't have a leader: dormant without a live majority, or with all nodes down. */
  unreachable(): number;
  /** The number of dormant replicas. */
  dormant(): number;
  /** The number of groups that this node must wake, to catch up or to change their voters. */
  queued(): number;
  /** Streams that this node leads, and that have fewer voters than they should. Undefined while that is unknown. */
  underReplicated(): Promise<number | undefined>;
  /** The number of nodes that vote in `_meta`. */
  voters(): number;
  readonly votersWanted: number;
  /** The number of this node's seeds that belong to another cluster. */
  foreignSeeds(): number;
  counts(): ClusterCounts;
  /** The number of nodes in each gossip state, including this node. A voter unknown to gossip counts as dead. */
  members(): { readonly [state in "alive" | "suspect" | "dead" | "left"]: number };
}

/** Counts since the node started. */
export interface ClusterCounts {
  readonly elections: number;
  readonly electionsWon: number;
  readonly leaders: number;
  readonly reelections: number;
  readonly restarted: number;
  readonly repaired: number;
  readonly renewed: number;
  readonly left: number;
  readonly replaced: number;
  readonly missed: ReadonlyMap<string, number>;
}

/** Limit on the streams that get series of their own, including `_meta`. */
const streamSeriesMax = 20;
/**
 * Lags below this are ignored when streams are ranked. Otherwise a busy node would report different streams at each
 * scrape.
 */
const notableLagBatches = 100;
/** Limit on the nodes that get series of their own. The remaining nodes share the label value `other`. */
const nodeSeriesMax = 100;
const roles: readonly GroupRole[] = ["leader", "follower", "observer", "candidate", "stopped"];

/** Receives measurements as they happen. */
export interface ClusterMetrics {
  /** Time from a heartbeat to the node's response. */
  roundTrip(node: string, ms: number): void;
}

export function registerClusterMetrics(registry: Registry, facts: ClusterFacts): ClusterMetrics {
  const { gauge, gauges, histograms } = scrapedMetrics(registry);
  const nodes = new BoundedNames(nodeSeriesMax);
  const roundTrips = new Map<string, Distribution>();
  const infoHelp = "Always 1. The label is the id of this node";
  gauges("tailrace_node_info", infoHelp, ["node"], () => [[{ node: facts.self }, 1]]);
  // prom-client collects in order of registration, so this metric drops departed nodes before later metrics are read.
  gauges("tailrace_node_state", "Always 1. Each node's state, as this node sees it", ["node", "state"], () => {
    const states = facts.nodes();
    for (const node of nodes.keepOnly(states)) roundTrips.delete(node);
    return [...states].map(([node, state]) => [{ node: nodes.labelOf(node), state }, 1]);
  });
  registerGroups(registry, facts, nodes);
  gauge("tailrace_groups_dormant", "Replicas on this node that are idle, and need no leader", () => facts.dormant());
  const queuedHelp = "Idle groups in which this node has yet to catch up, or whose voters have yet to change";
  gauge("tailrace_groups_queued", queuedHelp, () => facts.queued());
  const lackingHelp = "Streams led by this node with fewer replicas than their replication factor";
  gauges("tailrace_streams_under_replicated", lackingHelp, [], async () => {
    const count = await facts.underReplicated();
    return count === undefined ? [] : [[{}, count]];
  });
  gauge("tailrace_voters", "Voters of the cluster, whether they are up or not", () => facts.voters());
  gauge("tailrace_voters_wanted", "The setting voters-wanted", () => facts.votersWanted);
  const seedsHelp = "Seeds of this node that belong to another cluster";
  gauge("tailrace_seeds_in_other_clusters", seedsHelp, () => facts.foreignSeeds());
  registerCounts(registry, facts, nodes);
  const membersHelp = "Nodes by gossip state, including this one. A voter unknown to gossip counts as dead";
  gauges("tailrace_gossip_members", membersHelp, ["state"], () =>
    Object.entries(facts.members()).map(([state, count]) => [{ state }, count]),
  );
  const roundTripHelp = "Round-trip time of heartbeats, by follower";
  histograms("tailrace_session_round_trip_seconds", roundTripHelp, "node", roundTrips);
  return {
    roundTrip(id, ms) {
      const node = nodes.labelOf(id);
      const distribution = roundTrips.get(node) ?? new Distribution(secondsBuckets);
      roundTrips.set(node, distribution);
      distribution.add(ms / 1000);
    },
  };
}

function registerGroups(registry: Registry, facts: ClusterFacts, nodes: BoundedNames): void {
  const gauge = <Label extends string>(name: string, help: string, ...labelNames: Label[]) =>
    new Gauge<Label>({ name, help, labelNames, registers: [registry] });
  // prom-client collects in order of registration, so this metric scans the groups once, for itself and for the metrics
  // below.
  const groups = new Gauge({
    name: "tailrace_groups",
    help: "Raft groups with a replica on this node that is not dormant, by the replica's role",
    labelNames: ["role"],
    registers: [registry],
    collect: () => collectGroups(),
  });
  const leaderless = gauge(
    "tailrace_groups_leaderless",
    "Raft groups of this node without a known leader, and streams whose nodes are all down",
  );
  const term = gauge("tailrace_group_term", "Current term of a Raft group", "stream");
  const role = gauge("tailrace_group_role", "1 if the local replica has this role; otherwise 0", "stream", "role");
  const applyHelp = "Committed batches that this node can't serve to readers yet";
  const apply = gauge("tailrace_group_apply_lag_batches", applyHelp, "stream");
  const logHelp = "Batches that a follower has not synced to disk, in a group led by this node";
  const log = gauge("tailrace_follower_log_lag_batches", logHelp, "stream", "node");
  const commitHelp = "Committed batches that a follower has not synced to disk, in a group led by this node";
  const commit = gauge("tailrace_follower_commit_lag_batches", commitHelp, "stream", "node");
  const worstHelp = "Highest tailrace_follower_commit_lag_batches of a follower, over all groups led by this node";
  const worst = gauge("tailrace_follower_commit_lag_batches_max", worstHelp, "node");
  const lagging = gauge(
    "tailrace_follower_groups_lagging",
    "Groups led by this node in which the follower lags",
    "node",
  );

  function collectGroups(): void {
    for (const metric of [term, role, apply, log, commit, worst, lagging]) metric.reset();
    const byRole = new Map(roles.map((name) => [name, 0]));
    const byNode = new Map<string, { worst: number; lagging: number }>();
    let withoutLeader = 0;
    const all = [...facts.groups()];
    for (const group of all) {
      byRole.set(group.role, (byRole.get(group.role) ?? 0) + 1);
      if (!group.hasLeader) withoutLeader += 1;
      for (const { node: id, commitLag } of group.followers) {
        const node = nodes.labelOf(id);
        const of = byNode.get(node) ?? { worst: 0, lagging: 0 };
        of.worst = Math.max(of.worst, commitLag ?? 0);
        // A follower that has not reported its position counts as lagging.
        if (commitLag !== 0) of.lagging += 1;
        byNode.set(node, of);
      }
    }
    for (const group of namedGroups(all)) {
      const { name: stream } = group;
      term.set({ stream }, group.term);
      for (const name of roles) role.set({ stream, role: name }, name === group.role ? 1 : 0);
      apply.set({ stream }, group.applyLag);
      for (const { node: id, logLag, commitLag } of group.followers) {
        const node = nodes.labelOf(id);
        if (logLag !== undefined) log.set({ stream, node }, logLag);
        if (commitLag !== undefined) commit.set({ stream, node }, commitLag);
      }
    }
    for (const [name, count] of byRole) groups.set({ role: name }, count);
    leaderless.set(withoutLeader + facts.unreachable());
    for (const [node, of] of byNode) {
      worst.set({ node }, of.worst);
      lagging.set({ node }, of.lagging);
    }
  }
}

/**
 * Selects the groups that get series of their own: `_meta`, then the groups without a leader, then those with the
 * largest lag, then the oldest.
 */
function namedGroups(groups: readonly GroupMetrics[]): GroupMetrics[] {
  const rankOf = ({ name, hasLeader, applyLag, followers }: GroupMetrics): number => {
    if (name === metaName) return Number.MAX_SAFE_INTEGER;
    if (!hasLeader) return Number.MAX_SAFE_INTEGER - 1;
    const lag = followers.reduce((most, { commitLag = 0 }) => Math.max(most, commitLag), applyLag);
    return lag < notableLagBatches ? 0 : lag;
  };
  const ranked = groups.map((group) => ({ group, rank: rankOf(group) })).sort((a, b) => b.rank - a.rank);
  const named = new Map<string, GroupMetrics>();
  for (const { group } of ranked)
    if (named.size < streamSeriesMax && !named.has(group.name)) named.set(group.name, group);
  return [...named.values()];
}

function registerCounts(registry: Registry, facts: ClusterFacts, nodes: BoundedNames): void {
  const scraped = scrapedMetrics(registry);
  const counter = (name: string, help: string, count: Exclude<keyof ClusterCounts, "missed">): void => {
    scraped.counter(name, help, () => facts.counts()[count]);
  };
  counter("tailrace_elections_total", "Elections in which replicas of this node were candidates", "elections");
  counter("tailrace_elections_won_total", "Elections that replicas of this node won", "electionsWon");
  const leadersHelp = "Leader changes seen by replicas of this node: one for each group and term";
  counter("tailrace_leader_changes_total", leadersHelp, "leaders");
  const reelectionsHelp =
    "Elections that replicas of this node won after a leader was lost, excluding first elections and transfers";
  counter("tailrace_reelections_total", reelectionsHelp, "reelections");
  const restartedHelp = "Replicas of this node that lagged too far and restarted from the leader's first checkpoint";
  counter("tailrace_replicas_restarted_total", restartedHelp, "restarted");
  const repairedHelp = "Replicas of this node whose corrupt bytes were repaired from another replica";
  counter("tailrace_replicas_repaired_total", repairedHelp, "repaired");
  const renewedHelp = "Replicas of this node that were lost or beyond repair, and were rebuilt from other nodes";
  counter("tailrace_replicas_renewed_total", renewedHelp, "renewed");
  const leftHelp = "Replicas removed from this node because their streams moved to other nodes";
  counter("tailrace_replicas_left_total", leftHelp, "left");
  const replacedHelp = "Voters replaced because their node lost its data, in groups led by this node";
  counter("tailrace_replicas_replaced_total", replacedHelp, "replaced");
  const missedHelp = "Heartbeats that got no response in time, by follower";
  scraped.counters("tailrace_beats_missed_total", missedHelp, ["node"], () => {
    const { missed } = facts.counts();
    const others = [...facts.nodes().keys()].filter((node) => node !== facts.self);
    return others.map((node) => [{ node: nodes.labelOf(node) }, missed.get(node) ?? 0]);
  });
}

/** Bounds the values of a label: the first names are kept, and all later ones become `other`. */
class BoundedNames {
  readonly #known = new Set<string>();
  readonly #maxCount: number;

  constructor(maxCount: number) {
    this.#maxCount = maxCount;
  }

  /** Drops the names that are not in `kept`, and returns them. */
  keepOnly(kept: { has(name: string): boolean }): string[] {
    const forgotten = [...this.#known].filter((name) => !kept.has(name));
    for (const name of forgotten) this.#known.delete(name);
    return forgotten;
  }

  labelOf(name: string): string {
    if (this.#known.has(name)) return name;
    if (this.#known.size >= this.#maxCount) return "other";
    this.#known.add(name);
    return name;
  }
}
