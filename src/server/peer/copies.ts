/**
 * Lists a node's copies of streams. Each node knows only its own copies, so a stream recovery must ask all nodes.
 * @module
 */
import { createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import type { NodeId, ReplicaId } from "../../raft/types.ts";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { inCluster } from "./peer-call.ts";

/** The state of one replica's log. */
export interface StreamCopy {
  readonly group: number;
  readonly replica: ReplicaId;
  /** The voters according to this replica's log. */
  readonly voters: readonly ReplicaId[];
  /** Term of the last batch. */
  readonly term: number;
  readonly endIndex: number;
  readonly endOffset: number;
  /** Whether the replica is a voter and knows a current leader, which may be itself. */
  readonly isLed: boolean;
}

export interface NodeCopies {
  /** The ids of the node and its disk, as `NODE/DISK`. */
  readonly disk: string;
  readonly copies: readonly StreamCopy[];
}

/** Long enough for a node to scan thousands of streams. */
const copiesTimeoutMs = 5_000;
/** Short, because requests for the cluster's status wait for the response. */
const diskTimeoutMs = 500;

/**
 * @param own Returns this node's copies of the streams that have a voter on one of the given nodes. Returns undefined
 *   if this node doesn't belong to the given cluster.
 */
export function copiesService(
  own: (clusterId: string, nodes: readonly NodeId[]) => NodeCopies | undefined,
): Pick<ServiceImpl<typeof PeerService>, "listCopies"> {
  return {
    listCopies: ({ clusterId, nodeIds }) => {
      const found = inCluster(own(clusterId, nodeIds));
      const copies = found.copies.map(({ voters, group, term, endIndex, endOffset, ...copy }) => ({
        ...copy,
        voters: [...voters],
        group: fromPosition(group),
        term: fromPosition(term),
        endIndex: fromPosition(endIndex),
        endOffset: fromPosition(endOffset),
      }));
      return { disk: found.disk, copies };
    },
  };
}

/**
 * Asks a node for its copies of the streams with a voter on one of `nodes`.
 * @returns Undefined if the node doesn't respond, or if another node has its address now.
 */
export async function askCopies(
  transport: Transport,
  clusterId: string,
  node: NodeId,
  nodes: readonly NodeId[],
  timeoutMs = copiesTimeoutMs,
): Promise<NodeCopies | undefined> {
  try {
    const request = { clusterId, nodeIds: [...nodes] };
    const { disk, copies } = await createClient(PeerService, transport).listCopies(request, { timeoutMs });
    if (disk.slice(0, disk.lastIndexOf("/")) !== node) return undefined;
    return {
      disk,
      copies: copies.map(({ group, replica, voters, term, endIndex, endOffset, isLed }) => ({
        group: toPosition(group, "group"),
        replica,
        voters,
        term: toPosition(term, "term"),
        isLed,
        endIndex: toPosition(endIndex, "end_index"),
        endOffset: toPosition(endOffset, "end_offset"),
      })),
    };
  } catch {
    return undefined;
  }
}

/** Returns the ids of the node and its current disk as `NODE/DISK`, or undefined if the node doesn't respond. */
export async function askDisk(transport: Transport, clusterId: string, node: NodeId): Promise<string | undefined> {
  return (await askCopies(transport, clusterId, node, [], diskTimeoutMs))?.disk;
}
