/**
 * Lists a node's copies of streams. Each node knows only its own copies, so a stream recovery must ask all nodes.
 * @module
 */
import { createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { none } from "../base/lists.ts";
import type { Epochs } from "../model/epochs.ts";
import type { NodeId, ReplicaId } from "../raft/types.ts";
import { type Copy, type ListCopiesResponse, PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { epochsMessage, readEpochs } from "./epochs.ts";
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
  /** Set if the node has found corruption in the log, and has not repaired it yet. */
  readonly isCorrupt?: true;
  /** Set if the node is about to load the log, which may find it corrupt. */
  readonly isLoading?: true;
}

/** No stream can resume from a placeholder. It only shows which replica its disk has now. */
export function isPlaceholder({ endIndex }: StreamCopy): boolean {
  return endIndex === 0;
}

export interface NodeCopies {
  /** The ids of the node and its disk, as `NODE/DISK`. */
  readonly disk: string;
  readonly copies: readonly StreamCopy[];
  /** Absent until the cluster's first recovery. */
  readonly epochs?: Epochs;
  /** The node has applied the changes of the catalogue below this index. 0 while it starts. Absent if it can't tell. */
  readonly catalogueEnd?: number;
  /** The path of its data folder. Absent if its version can't tell. */
  readonly dataFolder?: string;
}

/** Reads committed batches of a node's copy. There are none below its `baseIndex`. */
export async function askRange(
  transport: Transport,
  clusterId: string,
  { group, from, maxBytes }: { readonly group: number; readonly from: number; readonly maxBytes: number },
): Promise<{ batches: Uint8Array; baseIndex: number }> {
  const request = { clusterId, group: fromPosition(group), from: fromPosition(from), maxBytes: fromPosition(maxBytes) };
  const { batches, baseIndex } = await createClient(PeerService, transport).range(request, {
    timeoutMs: rangeTimeoutMs,
  });
  return { batches, baseIndex: toPosition(baseIndex, "base_index") };
}

/** Selects a part of a node's copies. */
export interface CopiesPage {
  readonly fromGroup: number;
  /** Exclusive. */
  readonly endGroup?: number;
  readonly maxCount: number;
  readonly withPlaceholders: boolean;
  /** Whatever their voters. */
  readonly withAll: boolean;
  /** The groups whose replicas must be woken first. */
  readonly wakeGroups: readonly number[];
}

/** Ids of groups. `end` is exclusive. */
export interface GroupRange {
  readonly start: number;
  readonly end: number;
}

/** A range has at most this many ids, so that distant groups don't bring the copies of all those between them. */
const rangeIdsMax = 5_000;

/** Divides items into runs of nearby groups. */
export function inRanges<T>(items: Iterable<T>, groupOf: (item: T) => number): (GroupRange & { items: T[] })[] {
  const runs: { start: number; end: number; items: T[] }[] = [];
  for (const item of [...items].sort((a, b) => groupOf(a) - groupOf(b))) {
    const [group, last] = [groupOf(item), runs.at(-1)];
    if (last && group < last.start + rangeIdsMax) {
      last.end = group + 1;
      last.items.push(item);
    } else runs.push({ start: group, end: group + 1, items: [item] });
  }
  return runs;
}

const allGroups: GroupRange = { start: 0, end: Number.POSITIVE_INFINITY };

/** A page of this many copies has about 1 MB. */
const copiesPerPageMax = 5_000;
/** For each page. */
const copiesTimeoutMs = 5_000;
/** A checkpoint of the catalogue may have 8 MiB, and an observer may be far away. */
const rangeTimeoutMs = 60_000;
/** Short, because requests for the cluster's status wait for the response. */
const diskTimeoutMs = 500;

/**
 * @param own Returns this node's copies of the streams that have a voter on one of the given nodes. Returns undefined
 *   if this node doesn't belong to the given cluster.
 */
export function copiesService(
  own: (clusterId: string, nodes: readonly NodeId[], page: CopiesPage) => Promise<NodeCopies | undefined>,
): Pick<ServiceImpl<typeof PeerService>, "listCopies"> {
  return {
    listCopies: async ({ clusterId, nodeIds, fromGroup, maxCopies, withPlaceholders, withAll, wakeGroups }) => {
      const page = {
        fromGroup: toPosition(fromGroup, "from_group"),
        maxCount: maxCopies || Number.POSITIVE_INFINITY,
        withPlaceholders,
        withAll,
        wakeGroups: wakeGroups.map((group) => toPosition(group, "wake_groups")),
      };
      const found = inCluster(await own(clusterId, nodeIds, page));
      const copies = found.copies.map(({ voters, group, term, endIndex, endOffset, ...copy }) => ({
        ...copy,
        voters: [...voters],
        group: fromPosition(group),
        term: fromPosition(term),
        endIndex: fromPosition(endIndex),
        endOffset: fromPosition(endOffset),
      }));
      const last = copies[page.maxCount - 1];
      return {
        disk: found.disk,
        dataFolder: found.dataFolder ?? "",
        copies,
        nextGroup: last ? last.group + 1n : 0n,
        epochs: epochsMessage(found.epochs),
        ...(found.catalogueEnd !== undefined && { catalogueEnd: fromPosition(found.catalogueEnd) }),
      };
    },
  };
}

/**
 * Asks a node for its copies of the streams with a voter on one of `nodes`.
 * @param options.groups The groups of interest. The result may include others.
 * @param options.withAll Also asks for the copies with other voters. An older version ignores that.
 * @param options.wake The node first wakes these groups. An older version ignores that.
 * @returns Undefined if the node doesn't respond, or if another node has its address now.
 */
export async function askCopies(
  transport: Transport,
  clusterId: string,
  node: NodeId,
  nodes: readonly NodeId[],
  { timeoutMs = copiesTimeoutMs, groups = allGroups, withAll = false, wake = none as readonly number[] } = {},
): Promise<NodeCopies | undefined> {
  const client = createClient(PeerService, transport);
  const copies: StreamCopy[] = [];
  const maxCopies = Math.min(copiesPerPageMax, groups.end - groups.start);
  const request = { clusterId, nodeIds: [...nodes], maxCopies, withPlaceholders: true, withAll };
  const wakeGroups = wake.map(fromPosition);
  try {
    for (let fromGroup = fromPosition(groups.start), first: ListCopiesResponse | undefined; ;) {
      const response = await client.listCopies({ ...request, fromGroup, wakeGroups }, { timeoutMs });
      const { disk, nextGroup } = response;
      first ??= response;
      if (disk !== first.disk || disk.slice(0, disk.lastIndexOf("/")) !== node) return undefined;
      for (const copy of response.copies) copies.push(copyIn(copy));
      if (nextGroup <= fromGroup || nextGroup >= groups.end) return { ...nodeIn(first), copies };
      fromGroup = nextGroup;
    }
  } catch {
    return undefined;
  }
}

function nodeIn({ disk, epochs, catalogueEnd, dataFolder }: ListCopiesResponse): Omit<NodeCopies, "copies"> {
  return {
    disk,
    ...(dataFolder && { dataFolder }),
    ...(epochs && { epochs: readEpochs(epochs) }),
    ...(catalogueEnd !== undefined && { catalogueEnd: toPosition(catalogueEnd, "catalogue_end") }),
  };
}

function copyIn({ group, replica, voters, term, endIndex, endOffset, isLed, isCorrupt, isLoading }: Copy): StreamCopy {
  return {
    group: toPosition(group, "group"),
    replica,
    voters,
    term: toPosition(term, "term"),
    isLed,
    ...(isCorrupt && { isCorrupt }),
    ...(isLoading && { isLoading }),
    endIndex: toPosition(endIndex, "end_index"),
    endOffset: toPosition(endOffset, "end_offset"),
  };
}

/** Returns the ids of the node and its current disk as `NODE/DISK`, or undefined if the node doesn't respond. */
export async function askDisk(transport: Transport, clusterId: string, node: NodeId): Promise<string | undefined> {
  return (await askCopies(transport, clusterId, node, [], { timeoutMs: diskTimeoutMs }))?.disk;
}
