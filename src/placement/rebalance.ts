/**
 * Computes the placements that must change when nodes come and go, so that each group has its replicas and the load is
 * even. As few replicas as possible move: a move costs disk and network, and the group depends on one more node
 * meanwhile. There are four steps, and each preserves the results of the earlier ones:
 *
 * 1. Replace nodes that are no longer voters, add missing replicas, and drop surplus ones.
 * 2. Move replicas from a region that has too many replicas of a group to a region that has fewer.
 * 3. Move replicas from the fullest nodes to the emptiest, until their replica counts differ by at most `slack`, or a move
 *    would undo step 2.
 * 4. Balance the preferred leaders of the groups that change anyway. Other groups keep their preferred leaders, because
 *    an operator may have chosen them. `evenLeaders` balances all groups, after a node has come up or on request.
 *
 * Of the moves that serve a step equally, those to a neighbour of the leader come first (`ring.ts`). No replica moves
 * for that reason alone.
 *
 * A voter that is down keeps its replicas but gets no new ones. To replace it, an operator removes it.
 * @module
 */
import type { NodeId } from "../raft/types.ts";
import { type Candidates, countInRegion, isAlive, lowestRanked, replicaCount } from "./candidates.ts";
import { nextReplica } from "./place.ts";
import { type Distance, ringMinReplicas, ringOf } from "./ring.ts";

/** The search for a move widens in these steps. Each is a limit on the distance of a new pair of leader and follower. */
const reaches = [1, 2, Number.POSITIVE_INFINITY];

/** A group and its placement. */
export interface PlacedGroup {
  readonly id: number;
  /** The replication factor, or 0 for the default. */
  readonly factor: number;
  /** The group's nodes, with the preferred leader first. */
  readonly nodes: readonly NodeId[];
  /** The catalogue doesn't name these nodes yet, because a standalone node has created the group. */
  readonly isUnplaced?: boolean;
  /** The number of groups like this one that the input leaves out. They count as load, and don't change. */
  readonly omitted?: number;
}

/**
 * Returns at most `changesMax` new placements. Call it again after applying them, until it returns none.
 * @param groups All placed groups, except `_meta` and streams that are being deleted.
 */
export function rebalance(
  groups: Iterable<PlacedGroup>,
  cluster: Candidates,
  changesMax: number,
  slack = 1,
): readonly PlacedGroup[] {
  if (cluster.voters.length === 0) return [];
  const plan = new Plan(groups, cluster, changesMax);
  plan.repair();
  plan.spreadRegions();
  plan.evenReplicas(slack);
  plan.evenLeaders(0);
  return plan.changes();
}

/**
 * Returns at most `changesMax` placements with the same nodes in another order, so that preferred leaders are balanced
 * as far as possible. Only leadership moves.
 */
export function evenLeaders(
  groups: Iterable<PlacedGroup>,
  cluster: Candidates,
  changesMax: number,
): readonly PlacedGroup[] {
  const plan = new Plan(groups, cluster, changesMax);
  plan.evenLeaders(changesMax);
  return plan.changes();
}

/** A group in the plan. */
interface Planned {
  readonly group: PlacedGroup;
  nodes: readonly NodeId[];
  isChanged: boolean;
}

/** A move from a fuller node to an emptier one. */
interface Pair {
  readonly from: NodeId;
  readonly to: NodeId;
}

/** The planned placements. */
class Plan {
  readonly #cluster: Candidates;
  readonly #distance: Distance;
  /** The groups that may change. */
  readonly #groups: Planned[] = [];
  readonly #changed: Planned[] = [];
  readonly #live: readonly NodeId[];
  /** The regions of the live voters. */
  readonly #liveRegions: ReadonlySet<string | undefined>;
  readonly #replicas: Map<NodeId, number>;
  readonly #leaders: Map<NodeId, number>;
  /**
   * For each move, keyed `"from to reach"`, the index in `#groups` at which the search resumes. No earlier group can make
   * that move.
   */
  readonly #searchedUpTo = new Map<string, number>();
  /** How many more placements may change. */
  #changesLeft: number;

  constructor(groups: Iterable<PlacedGroup>, cluster: Candidates, changesMax: number) {
    this.#cluster = cluster;
    this.#live = cluster.voters.filter((node) => isAlive(cluster, node));
    this.#liveRegions = new Set(this.#live.map((node) => cluster.regions?.get(node)));
    this.#replicas = new Map(cluster.voters.map((node) => [node, 0]));
    this.#leaders = new Map(cluster.voters.map((node) => [node, 0]));
    this.#changesLeft = changesMax;
    for (const group of groups) {
      this.#groups.push({ group, nodes: group.nodes, isChanged: false });
      this.#count(group.nodes, 1 + (group.omitted ?? 0));
    }
    // rule move-to-neighbours: otherwise each change of the voters would give the nodes more peers
    this.#distance = Math.max(...this.#replicas.values()) < ringMinReplicas ? () => 0 : ringOf(cluster);
  }

  changes(): readonly PlacedGroup[] {
    return this.#groups
      .filter(({ isChanged }) => isChanged)
      .map(({ group: { id, factor }, nodes }) => ({ id, factor, nodes }));
  }

  repair(): void {
    for (const planned of this.#groups) {
      if (this.#changesLeft === 0) return;
      // Without a placement, the other nodes wouldn't notice the loss of the group's only disk.
      const needsPlacement = planned.group.isUnplaced && this.#cluster.voters.length > 1;
      if (!needsPlacement && this.#isComplete(planned)) continue;
      const repaired = this.#repaired(planned);
      if (needsPlacement || !sameNodes(repaired, planned.nodes)) this.#set(planned, repaired);
    }
  }

  spreadRegions(): void {
    if (this.#liveRegions.size < 2) return;
    for (const planned of this.#groups) {
      if (!this.#mayChange(planned)) continue;
      for (let pair = this.#lessCrowded(planned); pair; pair = this.#lessCrowded(planned)) this.#replace(planned, pair);
    }
  }

  evenReplicas(slack: number): void {
    for (let move = this.#replicaMove(slack); move; move = this.#replicaMove(slack))
      this.#replace(move.planned, move.pair);
  }

  /** @param changesMax How many groups may get a new preferred leader, in addition to the groups that change anyway. */
  evenLeaders(changesMax: number): void {
    this.#changesLeft = changesMax;
    for (let swap = this.#leaderSwap(); swap; swap = this.#leaderSwap()) {
      const { planned, to } = swap;
      this.#set(planned, [to, ...planned.nodes.filter((node) => node !== to)]);
    }
  }

  /** Whether the group has the right number of nodes, all of them voters. A cheap check that most groups pass. */
  #isComplete({ group, nodes }: Planned): boolean {
    const { voters } = this.#cluster;
    if (nodes.length !== replicaCount(group.factor, voters.length)) return false;
    return nodes.every((node, at) => this.#replicas.has(node) && nodes.indexOf(node) === at);
  }

  /** The group's placement without nodes that are no longer voters, and with the right number of nodes. */
  #repaired({ group, nodes: before }: Planned): readonly NodeId[] {
    const cluster = this.#cluster;
    const wanted = replicaCount(group.factor, cluster.voters.length);
    const nodes = before.filter((node, at) => cluster.voters.includes(node) && before.indexOf(node) === at);
    while (nodes.length > wanted) {
      const rank = (node: NodeId) => [
        isAlive(cluster, node) ? 1 : 0,
        -countInRegion(cluster, nodes, node),
        // Other things being equal, the preferred leader stays.
        node === nodes[0] ? 1 : 0,
        -countOf(this.#replicas, node),
      ];
      const dropped = lowestRanked(nodes, rank);
      nodes.splice(0, nodes.length, ...nodes.filter((node) => node !== dropped));
    }
    while (nodes.length < wanted) {
      const next = nextReplica(cluster, nodes, (node) => [
        countOf(this.#replicas, node),
        this.#distance(nodes[0] ?? node, node),
      ]);
      if (next === undefined) break;
      nodes.push(next);
    }
    if (nodes[0] === before[0]) return nodes;
    const leader = lowestRanked(nodes, (node) => [isAlive(cluster, node) ? 0 : 1, countOf(this.#leaders, node)]);
    return leader === undefined ? nodes : [leader, ...nodes.filter((node) => node !== leader)];
  }

  /** A move of one of the group's replicas to a region that has fewer of them, if there is one. */
  #lessCrowded({ nodes }: Planned): Pair | undefined {
    const cluster = this.#cluster;
    if (!this.#isCrowded(nodes)) return undefined;
    const from = lowestRanked(
      nodes.filter((node) => this.#live.includes(node)),
      (node) => [-countInRegion(cluster, nodes, node), -countOf(this.#replicas, node)],
    );
    if (from === undefined) return undefined;
    const others = this.#live.filter((node) => !nodes.includes(node));
    const to = lowestRanked(others, (node) => [countInRegion(cluster, nodes, node), countOf(this.#replicas, node)]);
    if (to === undefined || countInRegion(cluster, nodes, to) + 1 >= countInRegion(cluster, nodes, from))
      return undefined;
    return { from, to };
  }

  /** Whether one region has at least two more of the group's replicas than another region with a live voter. */
  #isCrowded(nodes: readonly NodeId[]): boolean {
    const { regions } = this.#cluster;
    const counts = new Map<string | undefined, number>();
    let highest = 0;
    for (const node of nodes) {
      const region = regions?.get(node);
      const count = (counts.get(region) ?? 0) + 1;
      counts.set(region, count);
      highest = Math.max(highest, count);
    }
    for (const region of this.#liveRegions) if ((counts.get(region) ?? 0) + 1 < highest) return true;
    return false;
  }

  #replicaMove(slack: number): { planned: Planned; pair: Pair } | undefined {
    for (const pair of uneven(this.#live, this.#replicas, slack)) {
      for (const reach of reaches) {
        const planned = this.#movable(pair, reach);
        if (planned) return { planned, pair };
      }
    }
    return undefined;
  }

  /** Finds a group whose replica on `from` could move to `to`. Groups that didn't fit before are skipped. */
  #movable(pair: Pair, reach: number): Planned | undefined {
    const { from, to } = pair;
    const fits = ({ nodes }: Planned) =>
      nodes.includes(from) &&
      !nodes.includes(to) &&
      this.#mayReplace(nodes, pair) &&
      (nodes[0] === from ? nodes.slice(1) : nodes.slice(0, 1)).every((peer) => this.#distance(peer, to) <= reach);
    if (this.#changesLeft === 0) return this.#changed.find(fits);
    const key = `${from} ${to} ${reach}`;
    for (let at = this.#searchedUpTo.get(key) ?? 0; at < this.#groups.length; at++) {
      const found = this.#groups[at];
      if (found === undefined || !fits(found)) continue;
      this.#searchedUpTo.set(key, at);
      return found;
    }
    this.#searchedUpTo.set(key, this.#groups.length);
    return undefined;
  }

  #leaderSwap(): { planned: Planned; to: NodeId } | undefined {
    for (const { from, to } of uneven(this.#live, this.#leaders)) {
      const planned = (this.#changesLeft > 0 ? this.#groups : this.#changed).find(
        (found) => found.nodes[0] === from && found.nodes.includes(to) && this.#mayChange(found),
      );
      if (planned) return { planned, to };
    }
    return undefined;
  }

  /** Whether the move keeps the group's replicas at least as spread over regions as they are. */
  #mayReplace(nodes: readonly NodeId[], { from, to }: Pair): boolean {
    const cluster = this.#cluster;
    const { regions } = cluster;
    if (regions === undefined || regions.get(from) === regions.get(to)) return true;
    return countInRegion(cluster, nodes, to) < countInRegion(cluster, nodes, from);
  }

  #mayChange(planned: Planned): boolean {
    return planned.isChanged || this.#changesLeft > 0;
  }

  /** Replaces `from` with `to` in the placement. If `from` was the preferred leader, `to` takes over that role. */
  #replace(planned: Planned, { from, to }: Pair): void {
    this.#set(
      planned,
      planned.nodes.map((node) => (node === from ? to : node)),
    );
  }

  #set(planned: Planned, nodes: readonly NodeId[]): void {
    if (!planned.isChanged) {
      planned.isChanged = true;
      this.#changesLeft -= 1;
      this.#changed.push(planned);
    }
    this.#count(planned.nodes, -1);
    planned.nodes = nodes;
    this.#count(nodes, 1);
  }

  #count(nodes: readonly NodeId[], change: number): void {
    for (const [at, node] of nodes.entries()) {
      if (!this.#replicas.has(node)) continue;
      this.#replicas.set(node, countOf(this.#replicas, node) + change);
      if (at === 0) this.#leaders.set(node, countOf(this.#leaders, node) + change);
    }
  }
}

/** The pairs of nodes whose counts differ by more than `slack`, largest difference first. */
function uneven(nodes: readonly NodeId[], counts: ReadonlyMap<NodeId, number>, slack = 1): readonly Pair[] {
  const differ = ({ from, to }: Pair) => countOf(counts, from) - countOf(counts, to);
  const pairs = nodes.flatMap((from) => nodes.map((to) => ({ from, to })));
  return pairs.filter((pair) => differ(pair) > slack).sort((a, b) => differ(b) - differ(a));
}

function countOf(counts: ReadonlyMap<NodeId, number>, node: NodeId): number {
  return counts.get(node) ?? 0;
}

function sameNodes(a: readonly NodeId[], b: readonly NodeId[]): boolean {
  return a.length === b.length && a.every((node, at) => node === b[at]);
}
