/**
 * Finds the nodes of a stream, also if its entry in the catalogue has no placement.
 * @module
 */
import { type NodeId, nodeOf } from "../raft/types.ts";
import { firstVotersOf } from "../replica/checkpoints.ts";
import { hexOf } from "../replica/core-batch.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { diskIdOf } from "./moved-away.ts";

/**
 * The nodes of a stream. A stream created by a standalone node has no placement until the cluster gets a second voter.
 * For such a stream, returns the node of its only voter.
 */
export function nodesOf({ id, nodes, creation }: StoredStream, driver: RaftDriver): readonly NodeId[] {
  if (nodes.length > 0) return nodes;
  const { core } = driver;
  const replica = driver.peek(id);
  if (replica?.state || replica?.isDormant) return replica.voters.map(nodeOf).filter((node) => node !== "");
  // The log is on another node. Find that node among the voters of `_meta` by its disk id.
  const disks = firstVotersOf(creation).map(({ diskId }) => hexOf(diskId));
  const members = core.group(metaGroup)?.log.voters ?? [];
  return [...new Set(members.filter((member) => disks.includes(diskIdOf(member) ?? "")).map(nodeOf))];
}
