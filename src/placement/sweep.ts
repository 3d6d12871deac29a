/**
 * Finds the dormant groups that have work to do, and queues them. A *sweep* compares this node's logs with those of the
 * other nodes, and then visits all streams. It runs once a minute, and when a node comes or goes. Among very many
 * streams the visits are rarer: comparisons and changes of the catalogue report nearly all work at once.
 * See also: the comparison (`comparison.ts`), the queue (`wake-queue.ts`), groups that are awake (`reconciler.ts`).
 * @module
 */

import { every } from "../base/every.ts";
import { IdRows } from "../base/id-rows.ts";
import { inSlices } from "../base/slices.ts";
import type { Timer } from "../host/clock.ts";
import { defaultThresholds } from "../model/thresholds.ts";
import { hasUpstreamOrLeads, isMajority } from "../raft/group.ts";
import { isOnNode, type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import type { ReplicaFacts } from "../replica/idle-replicas.ts";
import { type NextLeader, nextLeaders } from "../replica/next-leader.ts";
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
/** A visit takes a microsecond or two. */
const pausePerStreamMs = 1;
/** A node that has just started has its own first comparisons to make, and isn't ready until then. */
const headStartPerStreamMs = 0.01;
const { fewStreamsMax } = defaultThresholds;

interface Schedule {
  atMs: number;
  /** The pause after a failure. */
  retryMs: number;
  readonly notBeforeMs: number;
}

export class DormantSweep {
  /** Whether this node has compared its logs with those of all live nodes, and has queued the work that it found. */
  hasSwept = false;
  readonly queue: WakeQueue;
  /** Replaced at each check, because nodes come and go. */
  nextLeader: NextLeader = () => undefined;
  readonly #options: SweepOptions;
  readonly #comparison: Comparison;
  #up: ReadonlySet<NodeId> = new Set();
  /** For each live node: when to compare with it next. */
  readonly #due = new Map<NodeId, Schedule>();
  /** The queued streams whose batches, or whose vote, this node lacked when it last visited them. */
  readonly #lacking = new IdRows();
  /** Live nodes that have not answered since this node started. */
  readonly #unheard = new Set<NodeId>();
  #firstAtMs: number | undefined;
  #visitAtMs = 0;
  #isVisiting = false;
  readonly #timer: Timer;

  constructor(options: SweepOptions) {
    const { driver, askEnds: ask, wake } = options;
    this.#options = options;
    this.#comparison = new Comparison({ driver, ask, follows: (group, node) => this.#follows(group, node) });
    const hasWork = (group: number) => this.#checkWork(group, options.streams.entry(group));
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

  /** The queued streams of which this node has yet to get batches, or its vote. Other work leaves its copy as it is. */
  lacking(): Pick<IdRows, "size" | "next"> {
    const { streams } = this.#options;
    if (this.#lacking.size <= fewStreamsMax) for (const id of this.#lacking) this.#checkWork(id, streams.entry(id));
    return this.#lacking;
  }

  /** Whether the replica's node may be up, and has not reported another disk. */
  isLive(replica: ReplicaId): boolean {
    return this.#up.has(nodeOf(replica)) && !this.#comparison.isReplaced(replica);
  }

  #check(): void {
    const { driver, streams } = this.#options;
    const { clock } = driver.options;
    this.#updatePeers();
    this.nextLeader = nextLeaders((replica) => this.isLive(replica));
    if (!driver.dormancy.isAllowed || !streams.isCurrent()) return;
    const nowMs = clock.monotonicMs();
    this.#firstAtMs ??= nowMs;
    // rule compare-logs: a replica that was down would look current, and the others' batches would keep too few copies
    for (const [node, due] of this.#due)
      if (nowMs >= Math.max(due.atMs, due.notBeforeMs)) this.#start(this.#compareWith(node, due));
    if (!this.#isVisiting && nowMs >= this.#visitAtMs) this.#start(this.#visitAll());
    this.#checkSwept();
  }

  #start(work: Promise<void>): void {
    work.then(() => this.#checkSwept()).catch((error: unknown) => this.#options.driver.broken(error));
  }

  #checkSwept(): void {
    const nowMs = this.#options.driver.options.clock.monotonicMs();
    if (this.hasSwept || this.#isVisiting || nowMs >= this.#visitAtMs) return;
    const isLate = nowMs >= Math.max(this.#firstAtMs ?? nowMs, this.#comparison.progressAtMs) + firstAnswerMaxMs;
    this.hasSwept = isLate || (this.#unheard.size === 0 && this.#seesMajority());
  }

  #updatePeers(): void {
    const { driver, peers } = this.#options;
    const live = peers();
    const up = new Set([driver.options.node, ...live.map(({ id }) => id)]);
    if (up.size === this.#up.size && [...up].every((node) => this.#up.has(node))) return;
    this.#up = up;
    this.queue.retry();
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
      const headStartMs = this.hasSwept ? headStartPerStreamMs * Math.max(driver.groupCount - fewStreamsMax, 0) : 0;
      this.#due.set(id, {
        atMs: 0,
        retryMs: retryMinMs,
        notBeforeMs: driver.options.clock.monotonicMs() + headStartMs,
      });
      if (!this.hasSwept) this.#unheard.add(id);
    }
    driver.submit({ kind: "observers", nodes: live.flatMap(({ id, isObserver }) => (isObserver ? id : [])) });
  }

  /** Each node has its own schedule, so that one that is slow delays no other. */
  async #compareWith(node: NodeId, due: Schedule): Promise<void> {
    const { driver, streams, intervalMs = defaultIntervalMs } = this.#options;
    const { clock } = driver.options;
    due.atMs = Number.POSITIVE_INFINITY;
    const hasAnswered = await this.#comparison.compareWith(node);
    await inSlices(clock, this.#comparison.groups(), (group) => {
      if (this.#lacking.has(group)) return;
      const stream = streams.entry(group);
      if (streams.isDeleted(group) || this.#holds(stream) === false) this.#comparison.forget(group);
      else this.#visit(stream);
    });
    due.atMs = clock.monotonicMs() + (hasAnswered ? intervalMs : due.retryMs);
    due.retryMs = hasAnswered ? retryMinMs : Math.min(2 * due.retryMs, intervalMs);
    if (hasAnswered) this.#unheard.delete(node);
  }

  async #visitAll(): Promise<void> {
    const { driver, streams, intervalMs = defaultIntervalMs } = this.#options;
    const { clock } = driver.options;
    this.#visitAtMs = clock.monotonicMs() + intervalMs;
    this.#isVisiting = true;
    let count = 0;
    await inSlices(clock, streams.all(), (stream) => {
      count += 1;
      this.#visit(stream);
    });
    // It is 0 if a node has come or gone meanwhile.
    if (this.#visitAtMs > 0) this.#visitAtMs += Math.max(pausePerStreamMs * count - intervalMs, 0);
    this.#isVisiting = false;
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
    if (!(g && hasUpstreamOrLeads(g)) && this.#checkWork(stream.id, stream)) this.queue.add(stream.id);
  }

  /** Returns whether a stream has work, and keeps `#lacking` current. */
  #checkWork(id: number, stream: SweptStream | undefined): boolean {
    const replica = this.#options.driver.peek(id);
    const hasWork = stream !== undefined && !stream.isDeleting && this.#hasWork(stream, replica);
    if (hasWork && this.#lacks(stream, replica)) this.#lacking.add(id);
    else this.#lacking.delete(id);
    return hasWork;
  }

  #lacks({ id, nodes }: SweptStream, replica: ReplicaFacts | undefined): boolean {
    if (replica === undefined || this.#comparison.isBehind(id)) return true;
    return nodes.includes(this.#options.driver.options.node) && !replica.voters.includes(replica.self);
  }

  #hasWork(stream: SweptStream, replica: ReplicaFacts | undefined): boolean {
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
  #isMisplaced({ self, voters }: ReplicaFacts, { nodes }: SweptStream): boolean {
    const isPlacedHere = nodes.includes(this.#options.driver.options.node);
    const isVoter = voters.includes(self);
    if (nodes.length === 0 || (this.#options.isObserver && !isPlacedHere && !isVoter)) return false;
    // rule queue-new-replica: after a wipe, the logs of an empty stream are equal, but the old disk is still its voter
    if (isPlacedHere && !isVoter) return true;
    const missing = nodes.filter((node) => !voters.some((voter) => isOnNode(voter, node)));
    if (missing.length > 0) return missing.some((node) => this.#up.has(node));
    return !isPlacedHere || voters.length > nodes.length;
  }

  #canWake(group: number): boolean {
    const { driver, streams } = this.#options;
    const [replica, stream] = [driver.peek(group), streams.entry(group)];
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
    const holders = stream.nodes.length > 0 ? stream.nodes : (driver.peek(group)?.voters.map(nodeOf) ?? [""]);
    // rule ignore-removed-replicas: such a replica gets no more batches, so it may differ for ever
    return this.#holds(stream) === true && (holders.includes(node) || holders.includes(""));
  }
}

/** Whether `cluster recover` chose this replica to continue the stream, and the replica hasn't done so yet. */
function isChosen(replica: ReplicaFacts, { soleVoter }: SweptStream): boolean {
  return soleVoter?.replica === replica.self && soleVoter.endIndex === replica.last.end;
}
