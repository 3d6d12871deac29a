/**
 * Creates `_meta`, the log of the catalogue, in a data folder, and reads that log to find out which cluster the folder
 * belongs to. The first batch of `_meta` is identical on every node, byte for byte.
 * @module
 */
import { present } from "../base/assert.ts";
import type { DataFolder } from "../log/state/types.ts";
import { clusterTimeMicros } from "../model/cluster-id.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { nodeOf, type ReplicaId } from "../raft/types.ts";
import { creationOf, decodeStoredCheckpoint } from "../replica/checkpoints.ts";
import { newGroup } from "../replica/cluster-replicas.ts";
import { bytesOf, hexOf, nameOf, replicaOf } from "../replica/core-batch.ts";
import { emptyState } from "../replica/types.ts";
import { metaGroup, metaName } from "../stream/meta-log.ts";
import { builtInSettings } from "../stream/settings.ts";
import { noneChosen } from "../wire/catalogue.ts";
import { decodeVoters } from "../wire/checkpoint.ts";
import type { GatedFeature } from "../wire/features.ts";
import type { FirstMetaBatch } from "./types.ts";

/** The cluster that a data folder belongs to. */
export interface FolderCluster {
  /** As hexadecimal digits. */
  readonly clusterId: string;
  /**
   * The first batch of `_meta` for a joining node. If `_meta` starts above index 0, after a trim or an offline
   * repair, this field holds a placeholder batch 0, which the leader's first checkpoint replaces.
   */
  readonly firstBatch: FirstMetaBatch;
  /** The level of the standalone node that created the folder. Undefined once the folder has been in a cluster. */
  readonly standaloneLevel: string | undefined;
}

/**
 * The first batch of `_meta` in a new cluster.
 * @param features Only for a sole founder: several founders must derive the same bytes, whatever their versions.
 */
export function firstBatchOf(
  clusterId: string,
  voters: readonly ReplicaId[],
  features: readonly GatedFeature[] = [],
): FirstMetaBatch {
  const snapshot = {
    name: metaName,
    settings: { version: 1, ...builtInSettings },
    ...emptyState,
    catalogue: { clusterId: bytesOf(clusterId), streams: [], chosen: noneChosen, features },
  };
  const { checkpoint, startOffset } = creationOf(snapshot, 0, voters.map(replicaOf));
  return { checkpoint, startOffset, appendTimeMicros: clusterTimeMicros(clusterId) };
}

/** Creates `_meta`, and resolves when it is durable. @throws {NoSpaceError} Nothing was created. */
export async function createMeta(folder: DataFolder, firstBatch: FirstMetaBatch): Promise<void> {
  await folder.create(newMetaLog(firstBatch)).made;
}

/** Describes a log of `_meta` that has only its first batch. */
export function newMetaLog({ checkpoint, startOffset, appendTimeMicros }: FirstMetaBatch): ReturnType<typeof newGroup> {
  return newGroup({ group: metaGroup, creation: { name: metaName, startOffset, checkpoint }, appendTimeMicros });
}

/**
 * Returns the folder's cluster, or undefined if it has none yet.
 * @throws {DataFolderError}
 * @throws {TailraceError} `damaged`.
 */
export async function clusterOf(folder: DataFolder): Promise<FolderCluster | undefined> {
  const log = folder.log(metaGroup);
  if (log === undefined) return undefined;
  const { index } = log.base;
  const [base] = await log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
  if (base === undefined) throw unreadable(`${metaName} has no batch at its first index, ${index}`);
  const { catalogue, voters } = decodeStoredCheckpoint(base);
  const clusterId = hexOf(present(catalogue, "a checkpoint of _meta has the catalogue").clusterId);
  const { baseOffset: startOffset, appendTimeMicros, payload } = base;
  // The replica of a standalone node has no node id.
  const isStandalone = decodeVoters(log.note).every((voter) => nodeOf(nameOf(voter)) === "");
  const standaloneLevel = isStandalone ? catalogue?.creatorLevel : undefined;
  if (index > 0)
    return {
      clusterId,
      standaloneLevel,
      firstBatch: { ...firstBatchOf(clusterId, voters.map(nameOf)), appendTimeMicros },
    };
  return { clusterId, standaloneLevel, firstBatch: { checkpoint: payload.slice(), startOffset, appendTimeMicros } };
}

function unreadable(why: string): DataFolderError {
  const hint = 'Copy the folder, then run "tailrace repair" on it';
  return new DataFolderError(`Cannot read which cluster the data folder belongs to: ${why}`, hint);
}
