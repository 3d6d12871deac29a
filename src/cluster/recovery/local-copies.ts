import { waitAtMost } from "../../base/sleep.ts";
import type { LogFacts } from "../../log/state/types.ts";
import { isPlaceholder, type NodeCopies, type StreamCopy } from "../../peer/copies.ts";
import type { Group } from "../../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId, replicaId } from "../../raft/types.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { StoredStream } from "../../wire/catalogue.ts";
import { leaderOf } from "../common/group-status.ts";

/** Well below the caller's timeout. A log that takes longer is reported as loading. */
const wakeMaxMs = 2_000;

/** Loads dormant replicas, so that `localCopies` reports the corruption that a load finds. */
export async function wakeCopies(driver: RaftDriver, groups: readonly number[]): Promise<void> {
  const loads = groups.flatMap((group) => {
    const replica = driver.group(group);
    return (replica && driver.wake(replica)) ?? [];
  });
  if (loads.length > 0) await waitAtMost(driver.options.clock, Promise.all(loads), wakeMaxMs);
}

/**
 * The local copies of the streams that have a voter on one of `nodes`, in order of id. Wakes nothing.
 * They include logs that a starting node has not loaded yet: a recovery could otherwise continue with an empty copy.
 * @param page.maxCount Default: all.
 */
export function localCopies(
  driver: RaftDriver,
  catalogue: { stream(id: number): StoredStream | undefined } | undefined,
  nodes: readonly NodeId[],
  {
    fromGroup = 0,
    endGroup = Number.POSITIVE_INFINITY,
    maxCount = Number.POSITIVE_INFINITY,
    withPlaceholders = true,
    withAll = false,
  } = {},
): NodeCopies {
  const { folder, node, disk } = driver.options;
  const copies: StreamCopy[] = [];
  for (const id of nodes.length > 0 ? folder.groups(Math.max(fromGroup, metaGroup + 1)) : []) {
    if (copies.length === maxCount || id >= endGroup) break;
    const [log, state] = [folder.peek(id), driver.core.group(id)];
    // rule report-unloaded-logs
    const copy = log && (state ? loadedCopy(state, log) : storedCopy(driver, log, catalogue?.stream(id)));
    if (!log || !copy || (isPlaceholder(copy) && !withPlaceholders)) continue;
    // A log that is new or was cut back may name only voters that are long gone, or a standalone node, which has no name.
    const mayNameNobody =
      log.generation > 0 || log.corruption !== undefined || copy.voters.every((voter) => nodeOf(voter) === "");
    const isAsked =
      copy.voters.some((voter) => nodes.includes(nodeOf(voter))) || (mayNameNobody && nodes.includes(node));
    if (!isAsked && !withAll) continue;
    copies.push(log.corruption === undefined ? copy : { ...copy, isCorrupt: true });
  }
  return { disk: `${node}/${disk}`, copies, dataFolder: folder.path };
}

function loadedCopy(g: Group, { durableEnd }: LogFacts): StreamCopy {
  const { group, self: replica } = g;
  const { voters, last } = g.log;
  // Only a voter can tell whether there is a leader. A non-voter may be fetching from another follower, even when
  // that follower has no leader.
  const isLed = voters.includes(replica) && leaderOf(g) !== undefined;
  return { group, replica, voters, term: last.term, endIndex: last.end, endOffset: durableEnd.offset, isLed };
}

/** Undefined for a log that may never be loaded. */
function storedCopy(driver: RaftDriver, log: LogFacts, stream: StoredStream | undefined): StreamCopy | undefined {
  const { group, generation, corruption } = log;
  const { term, index, offset: endOffset } = log.durableEnd;
  const added = driver.peek(group);
  const isDormant = added?.isDormant === true;
  const replica = added?.self ?? replicaId(driver.options.node, driver.options.disk, generation);
  const voters = isDormant ? added.voters : driver.votersOf(log, replica);
  const isSoleVoter = voters.every((voter) => voter === replica);
  // A sole voter is never replaced, so it counts with its whole log. Otherwise a blank copy would seem the best.
  if (!isDormant && !isSoleVoter && corruption !== undefined) return stream && corruptCopy(driver, log, voters, stream);
  const isEmpty = !isDormant && index <= 1;
  const chosen = stream?.soleVoter?.replica === replica ? stream.soleVoter : undefined;
  // A chosen copy is reported even if it is blank. Otherwise the recovery would choose a second one.
  if (isEmpty && !chosen && generation === 0 && corruption === undefined) return undefined;
  const isLed = isDormant && voters.length === 1 && isSoleVoter;
  // The log grows while it is closed to become the sole voter. That must not void the recovery's decision.
  const ownEnd = isEmpty && chosen?.endIndex !== index ? 0 : index;
  const endIndex = chosen && !added ? chosen.endIndex : ownEnd;
  const copy = { group, replica, voters, term, endIndex, endOffset, isLed };
  // A sole voter's guard may delay its load until another node has rebuilt its own copy.
  return (isDormant && !added.isOpening) || isSoleVoter ? copy : { ...copy, isLoading: true };
}

/**
 * The empty replica that will replace a corrupt log. If a recovery chooses it, the log is rebuilt. A log that is still
 * being opened may not need that, and is a placeholder under its own name.
 */
function corruptCopy(
  driver: RaftDriver,
  { group, generation }: LogFacts,
  voters: readonly ReplicaId[],
  { nodes, creation }: StoredStream,
): StreamCopy {
  const { node, disk } = driver.options;
  const stays = driver.peek(group) !== undefined;
  const replica = replicaId(node, disk, stays ? generation : generation + 1);
  const endIndex = !stays && nodes.length > 1 && nodes.includes(node) ? 1 : 0;
  return { group, replica, voters, term: 0, endIndex, endOffset: creation.startOffset, isLed: false };
}
