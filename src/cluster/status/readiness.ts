/**
 * Decides whether `/readyz` reports this node as ready. A ready node gets client traffic, and a rolling restart can
 * move on to the next node.
 * - After startup, the node must know a leader of the cluster, know its streams (`newcomer.ts`), have caught up in
 *   them, and have its votes. Only then can the next node stop without costing any group its majority.
 *   Dormant streams count as caught up once the first sweep has found no work for them, or that work is done.
 * - After that, the node is ready as long as the cluster has a leader. An election takes a second or two, during which
 *   appends wait. If an election made nodes unready, all would become unready together, and a load balancer would have
 *   no node left. So the node becomes unready only after `leaderlessMaxMs` without a leader.
 * @module
 */

import type { Logger } from "pino";
import { every } from "../../base/every.ts";
import { firstOf } from "../../base/id-classes.ts";
import { IdRows } from "../../base/id-rows.ts";
import type { EntryFacts } from "../../catalogue/catalogue.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { metaGroup } from "../../model/stream-name.ts";
import type { DormantSweep } from "../../placement/sweep.ts";
import { type Group, hasUpstreamOrLeads, isMajority, isOnlyVoter, upstreamOf } from "../../raft/group.ts";
import { type NodeId, nodeOf } from "../../raft/types.ts";
import { listed } from "../common/admin-context.ts";
import { leaderOf, likelyLeaderOf } from "../common/group-status.ts";
import type { Newcomer } from "./newcomer.ts";

interface SweepProgress extends Pick<DormantSweep, "hasSwept"> {
  readonly queue: Pick<DormantSweep["queue"], "has" | "progressAtMs"> & Iterable<number>;
}

type Entry = Pick<EntryFacts, "id" | "name" | "nodes" | "isDeleting">;

export interface ReadinessOptions {
  readonly node: NodeId;
  /** An observer holds every stream, regardless of its placement. */
  readonly isObserver: boolean;
  readonly newcomer: Pick<Newcomer, "check">;
  readonly meta: () => Group | undefined;
  readonly group: (id: number) => Group | undefined;
  readonly awake: () => Iterable<Group>;
  /** Whether `streams` and `dormancy` reflect all changes from before this node started. */
  readonly isCatalogueCurrent: () => boolean;
  readonly streams: () => Iterable<Entry>;
  readonly entry: (id: number) => Entry | undefined;
  /** Returns undefined until groups may be dormant. */
  readonly dormancy?: () => SweepProgress | undefined;
  /** Whether a node is alive according to gossip. */
  readonly isUp: (node: NodeId) => boolean;
  readonly isDiskFull: () => boolean;
  /** Returns any other reason why the node is not ready. */
  readonly obstacle?: () => string | undefined;
  /** The node stays ready for this long after the cluster has lost its leader. */
  readonly leaderlessMaxMs: number;
  /** The largest lag, in batches, at which a replica counts as caught up. */
  readonly catchUpMaxBatches: number;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Interval at which the node checks whether the cluster has a leader. */
const checkIntervalMs = 250;
/**
 * After this long without progress, the node stops waiting for what may never come: streams that have lost their
 * majority, and missed batches for which its disk has no space.
 */
const stallMaxMs = 30_000;
/** The same for missed batches on a disk with space. A slow link may need minutes for the first large ones. */
const transferMaxMs = 600_000;
/** Maximum number of streams listed in `reason`. */
const namesMax = 3;
/** While at least this many streams are behind, they are checked only once in `reuseMs`. */
const reusedMinStreams = 500;
const reuseMs = 1_000;
/** A check visits at most this many of the streams that are behind, in rotation. */
const visitsMax = 10_000;

export class ReadinessCheck {
  /** Resolves when the node is ready for the first time since startup. */
  readonly ready: Promise<void>;
  #becameReady: () => void = () => {};
  readonly #options: ReadinessOptions;
  /** When the cluster last had a leader. Undefined if it has had no leader since this node started. */
  #ledAtMs: number | undefined;
  /** When the node last made progress in catching up. */
  #progressAtMs = 0;
  /** The highest commit index seen in each group that the node has waited for. */
  readonly #commits = new IdRows("commit");
  /** The commit index of each observed stream when the node first followed it. */
  readonly #missedEnds = new Map<number, number>();
  /** Whether the node has caught up since startup. */
  #hasCaughtUp = false;
  /** The streams in which the node has yet to catch up. Undefined until it knows its streams. */
  #pending: IdRows | undefined;
  /** Where the rotation continues. */
  #nextId = 0;
  #recent: { readonly behind: string; readonly untilMs: number } | undefined;
  /** When the cluster lost its leader, if that has made the node unready. */
  #outageSinceMs: number | undefined;
  readonly #timer: Timer;

  constructor(options: ReadinessOptions) {
    this.#options = options;
    this.ready = new Promise((resolve) => {
      this.#becameReady = resolve;
    });
    // `/readyz` may be called too rarely to notice when the leader was lost.
    this.#timer = every(options.clock, checkIntervalMs, () => this.#logOutage(this.reason));
  }

  stop(): void {
    this.#timer.cancel();
  }

  /** Why the node is not ready. Undefined if it is ready. */
  get reason(): string | undefined {
    const nowMs = this.#options.clock.monotonicMs();
    const isLed = this.#isLed();
    if (isLed) this.#ledAtMs = nowMs;
    const obstacle = this.#options.obstacle?.();
    if (obstacle !== undefined) return obstacle;
    if (this.#hasCaughtUp) {
      const isElecting = this.#ledAtMs !== undefined && nowMs < this.#ledAtMs + this.#options.leaderlessMaxMs;
      return isLed || isElecting ? undefined : noLeader;
    }
    if (!isLed) return noLeader;
    if (this.#recent && nowMs < this.#recent.untilMs) return this.#recent.behind;
    const behind = this.#behind(nowMs - this.#lastProgressMs(nowMs));
    if (behind !== undefined) {
      if ((this.#pending?.size ?? 0) >= reusedMinStreams) this.#recent = { behind, untilMs: nowMs + reuseMs };
      return behind;
    }
    this.#hasCaughtUp = true;
    this.#pending = undefined;
    this.#commits.clear();
    this.#missedEnds.clear();
    this.#becameReady();
    return undefined;
  }

  /** How long this node has known no leader of the cluster. Infinite if it has known none since it started. */
  get leaderlessMs(): number {
    return this.#isLed() ? 0 : this.#options.clock.monotonicMs() - (this.#ledAtMs ?? Number.NEGATIVE_INFINITY);
  }

  /** Whether the node has yet to find out in which dormant streams it is behind. Nobody can tell its lag until then. */
  get isComparing(): boolean {
    return !this.#hasCaughtUp && this.#isLed() && this.#options.dormancy?.()?.hasSwept === false;
  }

  #logOutage(reason: string | undefined): void {
    const { clock, logger } = this.#options;
    if (this.#outageSinceMs === undefined && this.#hasCaughtUp && reason === noLeader) {
      this.#outageSinceMs = this.#ledAtMs;
      logger.warn(`Not ready, because ${noLeader}. Run "tailrace cluster status"`);
    } else if (this.#outageSinceMs !== undefined && this.#isLed()) {
      const outageS = Math.round((clock.monotonicMs() - this.#outageSinceMs) / 1000);
      this.#outageSinceMs = undefined;
      logger.info({ outageS }, `The cluster has a leader again, after ${outageS} s`);
    }
  }

  #isLed(): boolean {
    const meta = this.#options.meta();
    if (meta === undefined) return false;
    if (leaderOf(meta) !== undefined) return true;
    // A non-voter may follow any other replica, even one that has no leader. So also require that a majority of the
    // voters is up.
    const upstream = upstreamOf(meta);
    if (upstream?.isAccepted !== true) return false;
    // Voters on new disks are up, but can't elect a leader.
    const { clock, leaderlessMaxMs } = this.#options;
    const { reportsLag, lagsSinceMs = Number.POSITIVE_INFINITY } = upstream;
    if (reportsLag && clock.monotonicMs() - lagsSinceMs >= leaderlessMaxMs) return false;
    // The log of a formerly standalone node doesn't name its only voter.
    const voters = meta.log.voters.map((voter) => nodeOf(voter) || upstream.node);
    return isMajority(voters, this.#options.isUp);
  }

  /** A slow link or a long queue is no reason to stop waiting, as long as batches arrive or the queue moves. */
  #lastProgressMs(nowMs: number): number {
    const { dormancy } = this.#options;
    if (this.isComparing) this.#progressAtMs = nowMs;
    for (const { group, log } of this.#awaitedGroups()) {
      if (log.commit <= this.#commits.get(group, "commit")) continue;
      this.#commits.set(group, "commit", log.commit);
      this.#progressAtMs = nowMs;
    }
    return Math.max(this.#progressAtMs, dormancy?.()?.queue.progressAtMs ?? 0);
  }

  /** The groups that the node waits for, and that are awake. */
  #awaitedGroups(): Group[] {
    return [...this.#options.awake()].filter(({ group }) => this.#pending?.has(group) ?? group === metaGroup);
  }

  /** Describes the logs in which the node is still behind, if any. */
  #behind(stalledMs: number): string | undefined {
    const { meta, entry, newcomer, clock, dormancy, isDiskFull, isCatalogueCurrent } = this.#options;
    const isLate = stalledMs >= (isDiskFull() ? stallMaxMs : transferMaxMs);
    const cluster = meta();
    // A node that started without a leader has stored the catalogue before it has read it, and knows no stream yet.
    const hasCatalogue = cluster !== undefined && this.#isCurrent(cluster, isLate) && isCatalogueCurrent();
    if (!hasCatalogue) return "the node is catching up with the catalogue";
    const awaited = newcomer.check();
    if (awaited !== undefined) {
      this.#progressAtMs = clock.monotonicMs();
      return awaited;
    }
    // rule ready-after-sweep: otherwise a rolling restart could stop the next node while this one lacks records
    if (dormancy?.()?.hasSwept === false) return "the node is comparing its streams with those of the other nodes";
    this.#pending ??= this.#firstPending();
    const pending = this.#pending;
    this.#dropCaughtUp(pending, isLate);
    if (pending.size === 0) return undefined;
    // While a stream is being copied, the others may have no leader only because they are queued behind it.
    if (stalledMs >= stallMaxMs && !this.#awaitedGroups().some(canProgress)) return undefined;
    const names = firstOf(pending, namesMax).map((id) => entry(id)?.name ?? `with id ${id}`);
    const which = pending.size === 1 ? "the stream" : `${pending.size} streams:`;
    return `the node is catching up with ${which} ${listed(names, namesMax, pending.size)}`;
  }

  /** The streams in which the node may be behind. The sweep has found the others current. */
  #firstPending(): IdRows {
    const { streams, awake, dormancy, clock } = this.#options;
    const pending = new IdRows();
    const queue = dormancy?.()?.queue;
    if (queue === undefined) for (const { id } of streams()) pending.add(id);
    else {
      for (const id of queue) pending.add(id);
      for (const { group } of awake()) pending.add(group);
    }
    this.#progressAtMs = clock.monotonicMs();
    return pending;
  }

  #dropCaughtUp(pending: IdRows, isLate: boolean): void {
    for (let left = Math.min(pending.size, visitsMax); left > 0; left--) {
      const id = pending.next(this.#nextId) ?? pending.next(0) ?? 0;
      this.#nextId = id + 1;
      if (this.#isBehind(id, isLate)) continue;
      pending.delete(id);
      this.#commits.delete(id);
      this.#missedEnds.delete(id);
    }
  }

  #holds({ nodes }: Entry): boolean {
    return this.#options.isObserver || nodes.includes(this.#options.node);
  }

  #isBehind(id: number, isLate: boolean): boolean {
    const { group, entry, node, dormancy } = this.#options;
    const stored = entry(id);
    if (stored === undefined || stored.isDeleting || !this.#holds(stored)) return false;
    const found = group(id);
    if (!stored.nodes.includes(node) && (isLate || (found && this.#hasObserved(id, found)))) return false;
    if (found && !isLate && stored.nodes.includes(node) && !hasArrived(found, stored)) return true;
    const queue = dormancy?.()?.queue;
    if (queue && (found === undefined || (found.mayBeDormant && !hasUpstreamOrLeads(found)))) return queue.has(id);
    return found === undefined || !this.#isCurrent(found, isLate);
  }

  /** Whether an observer has the batches that it missed. Its lag doesn't count: on a slow link, that may never shrink. */
  #hasObserved(id: number, g: Group): boolean {
    const upstream = upstreamOf(g);
    if (upstream?.isAccepted && !this.#missedEnds.has(id)) this.#missedEnds.set(id, upstream.initialCommit);
    return g.log.commit >= (this.#missedEnds.get(id) ?? Number.POSITIVE_INFINITY);
  }

  /**
   * Whether this replica is the leader or a caught-up follower, and no older replica on this node is still a voter.
   * @param isLate The node has stopped waiting for the batches that it missed.
   */
  #isCurrent(g: Group, isLate: boolean): boolean {
    const { log, self, role } = g;
    const { node, isObserver, catchUpMaxBatches } = this.#options;
    // With a new disk the node has a new replica. The old replica remains a voter until it is replaced.
    if (log.voters.some((voter) => voter !== self && nodeOf(voter) === node)) return false;
    if (role.kind === "leader" || isOnlyVoter(g)) return true;
    const upstream = upstreamOf(g);
    if (upstream?.isAccepted !== true || upstream.restartAt !== undefined) return false;
    // Most streams are shorter than the allowed lag, so the lag alone would pass a replica that has copied nothing yet.
    const lacksMissedBatches = log.commit < upstream.initialCommit;
    // A new replica starts with the group's initial voters. Any batch that it lacks may have added the old replica.
    if (lacksMissedBatches && !(isLate && (isObserver || log.voters.includes(self)))) return false;
    return upstream.reportedCommit - log.commit <= catchUpMaxBatches;
  }
}

/** Whether a replica has its vote. A stream with one replica also depends on its previous node until that one's is gone. */
function hasArrived({ log, self }: Group, { nodes }: Entry): boolean {
  return log.committedVoters.includes(self) && (nodes.length > 1 || log.committedVoters.length === 1);
}

/** Whether a replica has a leader, or is copying from another follower. */
function canProgress(g: Group): boolean {
  const upstream = upstreamOf(g);
  return likelyLeaderOf(g) !== undefined || (upstream?.isAccepted === true && g.log.commit < upstream.initialCommit);
}

const noLeader = "the cluster has no leader: a majority of its voters must be up and reach each other";
