import { type NodeId, nodeOf } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { NodeCopies } from "../server/peer/copies.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { leaderOf } from "./group-status.ts";

/** The local copies of the streams that have a voter on one of `nodes`. */
export function localCopies(driver: RaftDriver, streams: Iterable<StoredStream>, nodes: readonly NodeId[]): NodeCopies {
  const copies = [...streams].flatMap(({ id }) => {
    const g = driver.core.group(id);
    const log = driver.group(id)?.log;
    if (!g || !log || !g.log.voters.some((voter) => nodes.includes(nodeOf(voter)))) return [];
    const { term, end: endIndex } = g.log.last;
    const { offset: endOffset } = log.durableEnd;
    // Only a voter can tell whether there is a leader. A non-voter may be fetching from another follower, even when
    // that follower has no leader.
    const hasLeader = g.log.voters.includes(g.self) && leaderOf(g) !== undefined;
    return [{ group: id, replica: g.self, voters: g.log.voters, term, endIndex, endOffset, isLed: hasLeader }];
  });
  return { disk: `${driver.options.node}/${driver.options.disk}`, copies };
}
