import type { NodeCopies, StreamCopy } from "../peer/copies.ts";
import { type NodeId, nodeOf } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { ReplicaGroup } from "../replica/replica-group.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { leaderOf } from "./group-status.ts";

/**
 * The local copies of the streams that have a voter on one of `nodes`, in order of id. Wakes nothing.
 * @param page.maxCount Default: all.
 */
export function localCopies(
  driver: RaftDriver,
  streams: Iterable<StoredStream>,
  nodes: readonly NodeId[],
  { fromGroup = 0, maxCount = Number.POSITIVE_INFINITY } = {},
): NodeCopies {
  const copies: StreamCopy[] = [];
  for (const { id } of nodes.length > 0 ? streams : []) {
    if (copies.length === maxCount) break;
    const replica = id < fromGroup ? undefined : driver.group(id);
    if (!replica || !(replica.state || replica.isDormant)) continue;
    if (replica.voters.some((voter) => nodes.includes(nodeOf(voter)))) copies.push(copyOf(replica));
  }
  return { disk: `${driver.options.node}/${driver.options.disk}`, copies };
}

function copyOf({ group, self, voters, state, last, log }: ReplicaGroup): StreamCopy {
  const { term, end: endIndex } = state?.log.last ?? last;
  // Only a voter can tell whether there is a leader. A non-voter may be fetching from another follower, even when
  // that follower has no leader.
  const isLed = voters.includes(self) && (state ? leaderOf(state) !== undefined : voters.length === 1);
  return { group, replica: self, voters, term, endIndex, endOffset: log.durableEnd.offset, isLed };
}
