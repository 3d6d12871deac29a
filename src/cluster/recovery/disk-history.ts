/**
 * Finds the disks on which a stream may ever have been, by replaying `_meta`. The catalogue can't tell: a placement
 * names no disks, and it changes before the records move.
 * @module
 */
import { decodeMetaChange } from "../../catalogue/change.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import { votersIn } from "../../replica/core-batch.ts";

/** A disk is represented by its replica of `_meta`. Streams are placed only on the voters of `_meta`. */
export interface DiskHistory {
  /** The past and present voters that the log names. */
  readonly voters: readonly ReplicaId[];
  /** The voters that may have held a stream. Those from before the log's last trim are forgotten. */
  holders(streamId: number): readonly ReplicaId[];
}

export async function readDiskHistory(batches: AsyncIterable<StoredBatch>): Promise<DiskHistory> {
  /** The index of the last batch at which each replica was a voter. */
  const votedUntil = new Map<ReplicaId, number>();
  /** For each stream that was created with a placement: the index at which it was first placed on each node. */
  const placedSince = new Map<number, Map<NodeId, number>>();
  let current: readonly ReplicaId[] = [];
  let end = 0;
  for await (const batch of batches) {
    const { index, kind, payload } = batch;
    // A trim may also overtake the reading.
    if (index > end) placedSince.clear();
    end = index + 1;
    current = votersIn(batch) ?? current;
    for (const voter of current) votedUntil.set(voter, index);
    const change = kind === BatchKind.records ? decodeMetaChange(payload) : undefined;
    if (change?.kind === "created" && change.nodes.length > 0) {
      placedSince.set(index, new Map(change.nodes.map((node) => [node, index])));
    }
    for (const { id, nodes } of change?.kind === "placed" ? change.placements : []) {
      const since = placedSince.get(id);
      for (const node of nodes) since?.set(node, since.get(node) ?? index);
    }
  }
  // A standalone node has no name. The log names its disk again when the cluster grows.
  const named = [...votedUntil].filter(([voter]) => nodeOf(voter) !== "");
  return {
    voters: named.map(([voter]) => voter),
    holders(streamId) {
      const since = placedSince.get(streamId);
      const firstIndex = (node: NodeId) => (since ? (since.get(node) ?? end) : streamId);
      return named.flatMap(([voter, until]) => (firstIndex(nodeOf(voter)) <= until ? voter : []));
    },
  };
}
