/**
 * Builds the input of `next-step.ts` for the groups that this node leads: the Raft core's current state, and how long
 * that state has lasted.
 * @module
 */

import type { Group, LeaderRole } from "../raft/group.ts";
import { durableEndOf } from "../raft/quorum.ts";
import type { NodeId, ReplicaId } from "../raft/types.ts";
import type { FollowerView, GroupView } from "./next-step.ts";

/** State of a group while this node leads it. */
interface LeaderState {
  readonly term: number;
  readonly sinceMs: number;
  /** The preferred leader at that time. */
  readonly preferred: NodeId | undefined;
  /** Since when each follower has been connected and caught up. */
  readonly steadySinceMs: Map<ReplicaId, number>;
  /** The commit index when the group's previous view was built. */
  commit: number;
  /** When a transfer to each replica was last attempted. */
  readonly triedAtMs: Map<ReplicaId, number>;
}

/** Minimum time between attempts to transfer leadership to one replica, so a failed transfer isn't retried at once. */
const transferPauseMs = 10_000;

/** Facts from the catalogue and from gossip. */
export interface Wanted {
  readonly placement: readonly NodeId[];
  readonly deleting: boolean;
  readonly alive: (node: NodeId) => boolean;
}

export class GroupViews {
  readonly #catchUpMaxBatches: number;
  readonly #led = new Map<number, LeaderState>();

  /** @param catchUpMaxBatches The largest lag at which a replica counts as caught up. */
  constructor(catchUpMaxBatches: number) {
    this.#catchUpMaxBatches = catchUpMaxBatches;
  }

  /** Returns the group's view, or undefined if this node doesn't lead it. */
  of(g: Group, wanted: Wanted, nowMs: number): GroupView | undefined {
    const { role, term } = g;
    if (role.kind !== "leader") {
      this.#led.delete(g.group);
      return undefined;
    }
    let led = this.#led.get(g.group);
    if (led?.term !== term) {
      const [preferred] = wanted.placement;
      led = { term, sinceMs: nowMs, preferred, steadySinceMs: new Map(), commit: g.log.commit, triedAtMs: new Map() };
      this.#led.set(g.group, led);
    }
    const followers = this.#followers(g, role, led, nowMs);
    led.commit = g.log.commit;
    return {
      group: g.group,
      self: g.self,
      voters: g.log.voters,
      ...wanted,
      leadingForMs: nowMs - led.sinceMs,
      isChanging: role.change !== undefined || role.transfer !== undefined || !g.log.votersAreCommitted,
      followers,
    };
  }

  /** Whether this node leads, just the other voters follow and have caught up, and nothing is new since the last view. */
  isSteady({ group, role, term, log, pendingFetches }: Group): boolean {
    const led = this.#led.get(group);
    if (role.kind !== "leader" || led?.term !== term || led.commit !== log.end) return false;
    const { voters } = log;
    for (const replica of pendingFetches.keys())
      if (!led.steadySinceMs.has(replica) || !voters.includes(replica)) return false;
    return pendingFetches.size === voters.length - 1;
  }

  /** The preferred leader of a group when this node began to lead it. */
  firstPreferred(group: number): NodeId | undefined {
    return this.#led.get(group)?.preferred;
  }

  /** Records an attempt to transfer leadership. */
  transferring(group: number, to: ReplicaId, nowMs: number): void {
    this.#led.get(group)?.triedAtMs.set(to, nowMs);
  }

  /** Called when a group is no longer awake on this node. */
  forget(group: number): void {
    this.#led.delete(group);
  }

  #followers(
    g: Group,
    role: LeaderRole,
    { steadySinceMs, commit, triedAtMs }: LeaderState,
    nowMs: number,
  ): FollowerView[] {
    // A replica that has only batch 0 hasn't shown yet that it can follow this log.
    const enough = Math.max(Math.min(2, g.log.end), g.log.end - this.#catchUpMaxBatches);
    const views: FollowerView[] = [];
    for (const [replica, { isLeaving }] of g.pendingFetches) {
      const durable = durableEndOf(g, role, replica);
      const caughtUp = !isLeaving && durable >= enough;
      if (!caughtUp) steadySinceMs.delete(replica);
      else if (!steadySinceMs.has(replica)) steadySinceMs.set(replica, nowMs);
      const steadyMs = nowMs - (steadySinceMs.get(replica) ?? nowMs);
      const isTried = nowMs < (triedAtMs.get(replica) ?? Number.NEGATIVE_INFINITY) + transferPauseMs;
      views.push({ replica, caughtUp, steadyMs, mayLead: durable >= commit && !isTried });
    }
    for (const replica of steadySinceMs.keys()) if (!g.pendingFetches.has(replica)) steadySinceMs.delete(replica);
    return views;
  }
}
