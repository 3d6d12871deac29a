/**
 * Decides whether `/readyz` reports this node as ready. A ready node gets client traffic, and a rolling restart can
 * move on to the next node.
 * - After startup, the node must know a leader of the cluster, be a voter again in every group in which it had a vote,
 *   and have caught up in its streams. Only then can the next node stop without costing any group its majority.
 * - After that, the node is ready as long as the cluster has a leader. An election takes a second or two, during which
 *   appends wait. If an election made nodes unready, all would become unready together, and a load balancer would have
 *   no node left. So the node becomes unready only after `leaderlessMaxMs` without a leader.
 * @module
 */

import type { Clock, Timer } from "../host/clock.ts";
import { type Group, upstreamOf } from "../raft/group.ts";
import { type NodeId, nodeOf } from "../raft/types.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { listed } from "./admin-context.ts";
import { leaderOf } from "./group-status.ts";

export interface ReadinessOptions {
  readonly node: NodeId;
  readonly meta: () => Group | undefined;
  readonly group: (id: number) => Group | undefined;
  readonly streams: () => Iterable<StoredStream>;
  /** Whether a node is alive according to gossip. */
  readonly isUp: (node: NodeId) => boolean;
  /** Returns any other reason why the node is not ready. */
  readonly obstacle?: () => string | undefined;
  /** The node stays ready for this long after the cluster has lost its leader. */
  readonly leaderlessMaxMs: number;
  /** The largest lag, in batches, at which a replica counts as caught up. */
  readonly catchUpMaxBatches: number;
  readonly clock: Clock;
}

/** Interval at which the node checks whether the cluster has a leader. */
const checkIntervalMs = 250;
/**
 * After startup, the node waits at most this long for streams that have no leader. They may never get one, if a
 * majority of their replicas is permanently lost.
 */
const streamLeaderMaxMs = 30_000;
/** Maximum number of streams listed in `reason`. */
const namesMax = 3;

export class Readiness {
  /** Resolves when the node is ready for the first time since startup. */
  readonly ready: Promise<void>;
  #becameReady: () => void = () => {};
  readonly #options: ReadinessOptions;
  /** When the cluster last had a leader. Undefined if it has had no leader since this node started. */
  #ledAtMs: number | undefined;
  /** When the cluster first had a leader after this node started. */
  #firstLedAtMs: number | undefined;
  /** Whether the node has caught up since startup. */
  #hasCaughtUp = false;
  /** The streams in which the node has caught up. */
  readonly #caughtUp = new Set<number>();
  #timer: Timer | undefined;

  constructor(options: ReadinessOptions) {
    this.#options = options;
    this.ready = new Promise((resolve) => {
      this.#becameReady = resolve;
    });
    this.#schedule();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** Why the node is not ready. Undefined if it is ready. */
  get reason(): string | undefined {
    const nowMs = this.#options.clock.monotonicMs();
    const isLed = this.#isLed();
    if (isLed) {
      this.#ledAtMs = nowMs;
      this.#firstLedAtMs ??= nowMs;
    }
    const obstacle = this.#options.obstacle?.();
    if (obstacle !== undefined) return obstacle;
    if (this.#hasCaughtUp) {
      const isElecting = this.#ledAtMs !== undefined && nowMs < this.#ledAtMs + this.#options.leaderlessMaxMs;
      return isLed || isElecting ? undefined : noLeader;
    }
    if (!isLed || this.#firstLedAtMs === undefined) return noLeader;
    const behind = this.#behind(nowMs >= this.#firstLedAtMs + streamLeaderMaxMs);
    if (behind !== undefined) return behind;
    this.#hasCaughtUp = true;
    this.#caughtUp.clear();
    this.#becameReady();
    return undefined;
  }

  /** Checks periodically, because `/readyz` may be called too rarely to notice when the leader was lost. */
  #schedule(): void {
    this.#timer = this.#options.clock.after(checkIntervalMs, () => {
      void this.reason;
      this.#schedule();
    });
  }

  #isLed(): boolean {
    const meta = this.#options.meta();
    if (meta === undefined) return false;
    if (leaderOf(meta) !== undefined) return true;
    // A non-voter may follow any other replica, even one that has no leader. So also require that a majority of the
    // voters is up.
    const voters = meta.log.voters.map(nodeOf);
    return upstreamOf(meta)?.isAccepted === true && 2 * voters.filter(this.#options.isUp).length > voters.length;
  }

  /** Describes the logs in which the node is still behind, if any. @param isLate Don't wait for leaderless streams. */
  #behind(isLate: boolean): string | undefined {
    const { meta, group, streams, node } = this.#options;
    const cluster = meta();
    if (!cluster || !this.#isCurrent(cluster)) return "the node is catching up with the catalogue";
    const names: string[] = [];
    for (const { id, nodes, creation, isDeleting } of streams()) {
      if (isDeleting || !nodes.includes(node) || this.#caughtUp.has(id)) continue;
      const found = group(id);
      const isLost = isLate && (found === undefined || leaderOf(found) === undefined);
      if (isLost || (found && this.#isCurrent(found))) this.#caughtUp.add(id);
      else names.push(creation.name);
    }
    if (names.length === 0) return undefined;
    const which = names.length === 1 ? "the stream" : `${names.length} streams:`;
    return `the node is catching up with ${which} ${listed(names, namesMax)}`;
  }

  /** Whether this replica is the leader or a caught-up follower, and no older replica on this node is still a voter. */
  #isCurrent(g: Group): boolean {
    const { log, self, role } = g;
    const { node, catchUpMaxBatches } = this.#options;
    // With a new disk the node has a new replica. The old replica remains a voter until it is replaced.
    if (log.voters.some((voter) => voter !== self && nodeOf(voter) === node)) return false;
    if (role.kind === "leader" || log.voters.every((voter) => voter === self)) return true;
    const upstream = upstreamOf(g);
    if (upstream?.isAccepted !== true || upstream.restartAt !== undefined) return false;
    // A new replica starts with the group's initial voters. Any batch that it lacks may have added the old replica.
    if (!log.voters.includes(self) && log.commit < upstream.initialCommit) return false;
    return upstream.reportedCommit - log.commit <= catchUpMaxBatches;
  }
}

const noLeader = "the cluster has no leader: a majority of its voters must be up and reach each other";
