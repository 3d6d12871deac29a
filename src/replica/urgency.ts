/**
 * Decides which messages of a leader a busy session may hold back (`peer/outbox.ts`).
 * To Raft, a message that is held back is only a slow one. So a wrong decision costs time, never safety.
 * @module
 */
import { BatchKind } from "../model/batch.ts";
import { countsForQuorum, pendingFetchOf } from "../raft/group.ts";
import type { RaftNode } from "../raft/node.ts";
import { type LeaderMessage, type NodeId, nodeOf } from "../raft/types.ts";

/** A voter stands in for another one only if its round trip is at most this much longer. */
const fartherMaxMs = 3;

/** Whether neither a reader at `node` nor the commit of an append depends on the message. */
export function mayWait(core: RaftNode, node: NodeId, message: LeaderMessage): boolean {
  // The follower of a deleted stream learns of that from the catalogue.
  if (message.kind === "notLeader") return core.group(message.group) === undefined;
  if (message.kind !== "batches" && message.kind !== "commit") return false;
  const g = core.group(message.group);
  const fetch = g && pendingFetchOf(g, node);
  if (!g || !fetch?.isUnread || g.role.kind !== "leader" || g.role.transfer) return false;
  if (message.kind === "commit") return true;
  const [first] = message.batches;
  if (!first || message.batches.some(({ kind }) => kind !== BatchKind.records)) return false;
  const { voters } = g.log;
  if (!voters.includes(fetch.replica)) return true;
  const nearMs = (core.followers.roundTripMs(node) ?? 0) + fartherMaxMs;
  let prompt = 1;
  for (const other of g.pendingFetches.values()) {
    if (other === fetch || !voters.includes(other.replica) || !countsForQuorum(g, g.role, other.replica)) continue;
    const isPreferred = !other.isUnread || comesFirst(other.node, { before: node, after: nodeOf(g.self) });
    const isNear = (core.followers.roundTripMs(other.node) ?? Number.POSITIVE_INFINITY) <= nearMs;
    if (isPreferred && isNear && other.durable >= first.index) prompt += 1;
  }
  return 2 * prompt > voters.length;
}

/** Orders the nodes in a ring that begins after the leader, so that leaders prefer different followers. */
function comesFirst(node: NodeId, { before, after }: { before: NodeId; after: NodeId }): boolean {
  return node > after === before > after ? node < before : node > after;
}
