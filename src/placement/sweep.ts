/**
 * Finds the dormant groups that have work to do, and queues them. A *sweep* compares this node's logs with those of the
 * other nodes, and then visits all streams. It runs once a minute, and when a node comes or goes.
 * See also: the comparison (`comparison.ts`), the queue (`wake-queue.ts`), groups that are awake (`reconciler.ts`).
 * @module
 */
import { every } from "../base/every.ts";
import type { Timer } from "../host/clock.ts";
import { hasUpstreamOrLeads, isMajority } from "../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import { type NextLeader, nextLeaders } from "../replica/next-leader.ts";
import type { ReplicaGroup } from "../replica/replica-group.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { type AskEnds, Comparison } from "./comparison.ts";
import { WakeQueue, type WakeQueueOptions } from "./wake-queue.ts";

export type SweptStream = Pick<StoredStream, "id" | "nodes" | "isDeleting" | "soleVoter">;

/** The catalogue, as the sweep uses it. */
export interface SweptStreams {
  /** Whether the catalogue has all changes from before this node started. */
  isCurrent(): boolean;
  /** The nodes that vote on the catalogue's changes. */
  voters(): readonly NodeId[];
  all(): Iterable<SweptStream>;
  entry(id: number): SweptStream | undefined;
  isDeleted(id: number): boolean;
}

/** Another node that may be up. */
export interface LivePeer {
  readonly id: NodeId;
  readonly isObserver: boolean;
}

export interface SweepOptions extends Pick<WakeQueueOptions, "driver" | "wake"> {
  readonly streams: SweptStreams;
  /** An observer holds every stream, regardless of its placement. */
  readonly isObserver: boolean;
  readonly peers: () => readonly LivePeer[];
  readonly askEnds: AskEnds;
  readonly intervalMs?: number;
}

const defaultIntervalMs = 60_000;
/** How often the sweep checks whether it is due, and whether the peers have changed. */
const checkMs = 250;
/** A node that didn't answer is asked again after this time, which doubles up to the interval. */
const retryMinMs = 500;
/** The first sweep waits at most this long for gossip to find the other nodes, and for their answers. */
const firstAnswerMaxMs = 30_000;
/** Streams that are visited without a pause. */
const sliceStreams = 5_000;

export class DormantSweep {
  /** Whether this node has compared its logs with those of all live nodes, and has queued the work that it found. */
  hasSwept = false;
  readonly queue: WakeQueue;
  /** Replaced at each check, because nodes come and go. */
  nextLeader: NextLeader = () => undefined;
  readonly #options: SweepOptions;
  readonly #comparison: Comparison;
  #up: ReadonlySet<NodeId> = new Set();
  /** For each live node: when to compare with it next, and the pause after a failure. */
  readonly #due = new Map<NodeId, { atMs: number; retryMs: number }>();
  /** Live nodes that have not answered since this node started. */
  readonly #unheard = new Set<NodeId>();
  #firstAtMs: number | undefined;
  /** Whether the first sweep has stopped waiting for other nodes. */
  #isLate = false;
  #visitAtMs = 0;
  #isVisiting = false;
  readonly #timer: Timer;

  constructor(options: SweepOptions) {
    const { driver, askEnds: ask, wake } = options;
    this.#options = options;
    this.#comparison = new Comparison({ driver, ask, follows: (group, node) => this.#follows(group, node) });
    const hasWork = (group: number) => this.#hasWork(options.streams.entry(group));
    this.queue = new WakeQueue({ driver, wake, hasWork, canWake: (group) => this.#canWake(group) });
    this.#timer = every(driver.options.clock, checkMs, () => this.#check(), { startsNow: true });
  }

  stop(): void {
    this.#timer.cancel();
    this.queue.stop();
  }

  /** Called when a stream was created, or its entry has changed. */
  changed(stream: SweptStream): void {
    if (this.#firstAtMs !== undefined) this.#visit(stream);
  }

  /** Called when a node can be reached again. It may have led groups that are dormant by now. */
  regained(node: NodeId): void {
    const due = this.#due.get(node);
    if (due === undefined) return;
    due.retryMs = retryMinMs;
    if (Number.isFinite(due.atMs)) due.atMs = 0;
  }

  /** Whether this node has yet to get batches of a queued stream, or its vote. Other work leaves its copy as it is. */
  lacks({ id, nodes }: SweptStream): boolean {
    if (!this.queue.has(id)) return false;
    const { driver } = this.#options;
    const replica = driver.group(id);
    if (replica === undefined || this.#comparison.isBehind(id)) return true;
    return nodes.includes(driver.options.node) && !replica.voters.includes(replica.self);
  }

  #isLive(replica: ReplicaId): boolean {
    return this.#up.has(nodeOf(replica)) && !this.#comparison.isReplaced(replica);
  }

  #check(): void {
    const { driver, streams } = this.#options;
    const { clock } = driver.options;
    this.#updatePeers();
    this.nextLeader = nextLeaders((replica) => this.#isLive(replica));
    if (!driver.dormancy.isAllowed || !streams.isCurrent()) return;
    const nowMs = clock.monotonicMs();
    this.#firstAtMs ??= nowMs;
    if (!this.hasSwept && !this.#isLate && nowMs >= this.#firstAtMs + firstAnswerMaxMs) {
      this.#isLate = true;
      this.#visitAtMs = 0;
    }
    // rule compare-logs: a replica that was down would look current, and the others' batches would keep too few copies
    for (const [node, due] of this.#due) if (nowMs >= due.atMs) void this.#compareWith(node, due);
    this.#visitIfDue();
  }

  #updatePeers(): void {
    const { driver, peers } = this.#options;
    const live = peers();
    const up = new Set([driver.options.node, ...live.map(({ id }) => id)]);
    if (up.size === this.#up.size && [...up].every((node) => this.#up.has(node))) return;
    this.#up = up;
    this.#visitAtMs = 0;
    for (const node of this.#due.keys()) {
      if (up.has(node)) continue;
      this.#due.delete(node);
      this.#unheard.delete(node);
      // rule compare-when-node-goes: that node may have sent its last batches to only some of its followers.
      for (const other of up) this.regained(other);
    }
    for (const { id } of live) {
      if (this.#due.has(id)) continue;
      this.#due.set(id, { atMs: 0, retryMs: retryMinMs });
      if (!this.hasSwept) this.#unheard.add(id);
    }
    driver.submit({ kind: "observers", nodes: live.flatMap(({ id, isObserver }) => (isObserver ? id : [])) });
  }

  /** Each node has its own schedule, so that one that is slow delays no other. */
  async #compareWith(node: NodeId, due: { atMs: number; retryMs: number }): Promise<void> {
    const { driver, intervalMs = defaultIntervalMs } = this.#options;
    due.atMs = Number.POSITIVE_INFINITY;
    const hasAnswered = await this.#comparison.compareWith(node);
    due.atMs = driver.options.clock.monotonicMs() + (hasAnswered ? intervalMs : due.retryMs);
    due.retryMs = hasAnswered ? retryMinMs : Math.min(2 * due.retryMs, intervalMs);
    if (hasAnswered && this.#unheard.delete(node)) this.#visitAtMs = 0;
    for (const group of this.#comparison.groups()) this.#visit(this.#options.streams.entry(group));
  }

  #visitIfDue(): void {
    const { driver, intervalMs = defaultIntervalMs } = this.#options;
    const nowMs = driver.options.clock.monotonicMs();
    if (this.#isVisiting || nowMs < this.#visitAtMs) return;
    this.#visitAtMs = nowMs + intervalMs;
    this.#visitAll().catch((error: unknown) => driver.broken(error));
  }

  async #visitAll(): Promise<void> {
    const { driver, streams } = this.#options;
    const hasHeardAll = this.#isLate || (this.#unheard.size === 0 && this.#seesMajority());
    this.#isVisiting = true;
    let visited = 0;
    for (const stream of streams.all()) {
      this.#visit(stream);
      visited += 1;
      if (visited % sliceStreams === 0) await driver.sleep(0);
    }
    this.#comparison.keep((group) => !streams.isDeleted(group) && this.#holds(streams.entry(group)) !== false);
    this.#isVisiting = false;
    this.hasSwept ||= hasHeardAll;
  }

  /**
   * The catalogue has become current, so a majority of its voters is up. If gossip shows fewer, it has yet to learn
   * that they are back, and the logs have been compared with too few nodes.
   */
  #seesMajority(): boolean {
    // A formerly standalone node has no name in the catalogue until there is a second voter.
    return isMajority(this.#options.streams.voters(), (node) => (node === "" ? this.#up.size > 1 : this.#up.has(node)));
  }

  #visit(stream: SweptStream | undefined): void {
    if (stream === undefined) return;
    const g = this.#options.driver.core.group(stream.id);
    // The reconciler takes care of a group that has a leader.
    if (!(g && hasUpstreamOrLeads(g)) && this.#hasWork(stream)) this.queue.add(stream.id);
  }

  #hasWork(stream: SweptStream | undefined): boolean {
    if (stream === undefined || stream.isDeleting) return false;
    const replica = this.#options.driver.group(stream.id);
    if (replica === undefined) return this.#holds(stream) === true;
    if (!replica.isOnDemand) return false;
    const { state } = replica;
    const isLed = state !== undefined && hasUpstreamOrLeads(state);
    if (isLed && state.commitIsCurrent) this.#comparison.forget(stream.id);
    // rule queue-uncommitted: a leader may have acknowledged these batches before all replicas stopped
    if (replica.hasUncommitted && !isLed) return true;
    return this.#comparison.isBehind(stream.id) || isChosen(replica, stream) || this.#isMisplaced(replica, stream);
  }

  /** Whether the voters differ from the placement, and the reconciler could do something about it now. */
  #isMisplaced({ self, voters }: ReplicaGroup, { nodes }: SweptStream): boolean {
    const isPlacedHere = nodes.includes(this.#options.driver.options.node);
    const isVoter = voters.includes(self);
    if (nodes.length === 0 || (this.#options.isObserver && !isPlacedHere && !isVoter)) return false;
    // rule queue-new-replica: after a wipe, the logs of an empty stream are equal, but the old disk is still its voter
    if (isPlacedHere && !isVoter) return true;
    const voting = voters.map(nodeOf);
    const missing = nodes.filter((node) => !voting.includes(node));
    if (missing.length > 0) return missing.some((node) => this.#up.has(node));
    return !isPlacedHere || voters.length > nodes.length;
  }

  #canWake(group: number): boolean {
    const { driver, streams } = this.#options;
    const [replica, stream] = [driver.group(group), streams.entry(group)];
    if (replica === undefined || stream === undefined) return false;
    if (isChosen(replica, stream) || this.nextLeader(replica.voters, stream.nodes) !== undefined) return true;
    // A replica that is new or behind may know only voters that the stream no longer has.
    const mayBeOutdated = !replica.voters.includes(replica.self) || this.#comparison.isBehind(group);
    // A standalone node's stream has no placement that could tell whether its voter is up.
    if (stream.nodes.length === 0) return mayBeOutdated;
    // rule skip-without-majority: these wakes would time out, and hold up the groups that can be repaired
    return mayBeOutdated && isMajority(stream.nodes, (node) => this.#up.has(node));
  }

  /** Whether this node should have a replica. Undefined for a stream that the catalogue doesn't list. */
  #holds(stream: SweptStream | undefined): boolean | undefined {
    const { driver, isObserver } = this.#options;
    return stream && (isObserver || stream.nodes.includes(driver.options.node));
  }

  #follows(group: number, node: NodeId): boolean {
    const { driver, streams } = this.#options;
    const stream = streams.entry(group);
    // The other node's catalogue may be ahead.
    if (stream === undefined) return !streams.isDeleted(group);
    // A standalone node's stream has no placement, and its first voter has no name. This node may have no replica yet.
    const holders = stream.nodes.length > 0 ? stream.nodes : (driver.group(group)?.voters.map(nodeOf) ?? [""]);
    // rule ignore-removed-replicas: such a replica gets no more batches, so it may differ for ever
    return this.#holds(stream) === true && (holders.includes(node) || holders.includes(""));
  }
}

/** Whether `cluster recover` chose this replica to continue the stream, and the replica hasn't done so yet. */
function isChosen(replica: ReplicaGroup, { soleVoter }: SweptStream): boolean {
  return soleVoter?.replica === replica.self && soleVoter.endIndex === replica.last.end;
}
