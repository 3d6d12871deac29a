/**
 * Finds the disks on which a stream may ever have been, by replaying `_meta`. The catalogue can't tell: a placement
 * names no disks, and it changes before the records move.
 * @module
 */
import { IdRows } from "../../base/id-rows.ts";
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
  /** For each node: the index at which a stream was first placed there, if the stream was created with a placement. */
  const placedSince = new Map<NodeId, IdRows<"index">>();
  const isKnown = (id: number) => [...placedSince.values()].some((since) => since.has(id));
  const place = (id: number, nodes: readonly NodeId[], index: number) => {
    for (const node of nodes) {
      const since = placedSince.get(node) ?? new IdRows("index");
      placedSince.set(node, since);
      if (!since.has(id)) since.set(id, "index", index);
    }
  };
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
    if (change?.kind === "created") place(index, change.nodes, index);
    for (const { id, nodes } of change?.kind === "placed" ? change.placements : [])
      if (isKnown(id)) place(id, nodes, index);
  }
  // A standalone node has no name. The log names its disk again when the cluster grows.
  const named = [...votedUntil].filter(([voter]) => nodeOf(voter) !== "");
  return {
    voters: named.map(([voter]) => voter),
    holders(streamId) {
      const wasPlaced = isKnown(streamId);
      const firstIndex = (node: NodeId) =>
        wasPlaced ? placedSince.get(node)?.get(streamId, "index") || end : streamId;
      return named.flatMap(([voter, until]) => (firstIndex(nodeOf(voter)) <= until ? voter : []));
    },
  };
}
