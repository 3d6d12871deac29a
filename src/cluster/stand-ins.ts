/**
 * The status of groups that have no leader because they need none. Their next leader (`replica/next-leader.ts`) stands
 * in, so they count as leaderless only if an election would fail.
 * @module
 */
import type { NodeId, ReplicaId } from "../raft/types.ts";
import { type IsLive, nextLeaderOf } from "../replica/next-leader.ts";
import type { ReplicaGroup } from "../replica/replica-group.ts";
import { isLed } from "./group-status.ts";

/** Whether a replica is dormant, or is awake and neither has a leader nor campaigns. */
export function isResting(replica: ReplicaGroup | undefined): replica is ReplicaGroup {
  if (!replica?.isOnDemand) return false;
  const { state } = replica;
  return state === undefined || (state.role.kind === "follower" && !isLed(state));
}

export type StandIn = (replica: ReplicaGroup, placement: readonly NodeId[]) => NodeId | undefined;

/** For one pass over the streams. Most of them share their voters and placements, so the results are cached. */
export function standIns(isLive: IsLive): StandIn {
  const known = new Map<readonly ReplicaId[], Map<readonly NodeId[], NodeId | undefined>>();
  return ({ voters }, placement) => {
    let byPlacement = known.get(voters);
    if (byPlacement === undefined) {
      byPlacement = new Map();
      known.set(voters, byPlacement);
    }
    if (!byPlacement.has(placement)) byPlacement.set(placement, nextLeaderOf(voters, placement, isLive));
    return byPlacement.get(placement);
  };
}
