/**
 * Groups that this node leads, as the placement's rules look at them (`placement/next-step.ts`): what the core knows now, and
 * for how long that has been so.
 * @module
 */

import { durableEndOf } from "../raft/commit.ts";
import type { Group, LeaderRole } from "../raft/group.ts";
import type { NodeId, ReplicaId } from "../raft/types.ts";
import type { FollowerView, GroupView } from "./next-step.ts";

/** State of a group while this node leads it. */
interface Led {
  readonly term: number;
  readonly sinceMs: number;
  /** Since when followers stand and have caught up. */
  readonly steadySinceMs: Map<ReplicaId, number>;
  /** The commit index at the last look. */
  commit: number;
  /** When a transfer to a replica was tried last. */
  readonly triedAtMs: Map<ReplicaId, number>;
}

/** Pause between two transfers to one replica, milliseconds: the first one may have failed. */
const transferPauseMs = 10_000;

/** Facts from the catalogue and from gossip. */
export interface Wanted {
  readonly placement: readonly NodeId[];
  readonly deleting: boolean;
  readonly alive: (node: NodeId) => boolean;
}

/** Views of one node's groups. */
export class GroupViews {
  readonly #catchUpMaxBatches: number;
  readonly #led = new Map<number, Led>();

  /** @param catchUpMaxBatches How far a replica may be behind to be counted as caught up. */
  constructor(catchUpMaxBatches: number) {
    this.#catchUpMaxBatches = catchUpMaxBatches;
  }

  /** The group's view; undefined: it is not led here. */
  of(g: Group, wanted: Wanted, nowMs: number): GroupView | undefined {
    const { role, term } = g;
    if (role.kind !== "leader") {
      this.#led.delete(g.group);
      return undefined;
    }
    let led = this.#led.get(g.group);
    if (led?.term !== term) {
      led = { term, sinceMs: nowMs, steadySinceMs: new Map(), commit: g.log.commit, triedAtMs: new Map() };
      this.#led.set(g.group, led);
    }
    const followers = this.#followers(g, role, led, nowMs);
    led.commit = g.log.commit;
    return {
      ...{ group: g.group, self: g.self, voters: g.log.voters, ...wanted, leadingForMs: nowMs - led.sinceMs },
      isChanging: role.change !== undefined || role.transfer !== undefined || !g.log.votersAreCommitted,
      followers,
    };
  }

  /** Leadership is about to be transferred. */
  transferring(group: number, to: ReplicaId, nowMs: number): void {
    this.#led.get(group)?.triedAtMs.set(to, nowMs);
  }

  /** Forgets the groups that are here no more. */
  keep(isHere: (group: number) => boolean): void {
    for (const group of this.#led.keys()) if (!isHere(group)) this.#led.delete(group);
  }

  #followers(g: Group, role: LeaderRole, { steadySinceMs, commit, triedAtMs }: Led, nowMs: number): FollowerView[] {
    const enough = g.log.end - this.#catchUpMaxBatches;
    const views: FollowerView[] = [];
    for (const [replica, { isLeaving }] of g.pendingFetches) {
      const durable = durableEndOf(g, role, replica);
      const caughtUp = !isLeaving && durable >= enough;
      if (!caughtUp) steadySinceMs.delete(replica);
      else if (!steadySinceMs.has(replica)) steadySinceMs.set(replica, nowMs);
      const steadyMs = nowMs - (steadySinceMs.get(replica) ?? nowMs);
      const isTried = nowMs < (triedAtMs.get(replica) ?? Number.NEGATIVE_INFINITY) + transferPauseMs;
      views.push({ replica, standing: true, caughtUp, steadyMs, mayLead: durable >= commit && !isTried });
    }
    for (const replica of steadySinceMs.keys()) if (!g.pendingFetches.has(replica)) steadySinceMs.delete(replica);
    return views;
  }
}
