/**
 * How a simulated cluster's `_meta` begins.
 * @module
 */

import { systemHash } from "../../host/hash.ts";
import { firstCheckpoint } from "../../log/format/batch-writer.ts";
import { firstBatchOf } from "../../membership/meta-creation.ts";
import type { FirstMetaBatch } from "../../membership/types.ts";
import { newClusterId } from "../../model/cluster-id.ts";
import { nodeOf, type ReplicaId } from "../../raft/types.ts";
import { creationOf } from "../../replica/checkpoints.ts";
import { bytesOf, replicaOf } from "../../replica/core-batch.ts";
import { emptyState } from "../../replica/types.ts";
import { metaGroup, metaName } from "../../stream/meta-log.ts";
import { builtInSettings } from "../../stream/settings.ts";
import { noneChosen } from "../../wire/catalogue.ts";
import { createdStateBytes, decodeCheckpoint, encodeCheckpoint } from "../../wire/checkpoint.ts";
import type { SimRandom } from "../common/random.ts";

export interface Founding {
  readonly firstBatch: FirstMetaBatch;
  /** A stored checkpoint that replaces the first batch and lists streams, as after a restore or an offline repair. */
  readonly checkpoint: Uint8Array | undefined;
}

const foundedMicros = 1_800_000_000_000_000;

/**
 * Returns a function that each starting node calls. It resolves once all nodes have reported their replicas.
 * @param names The streams that exist from the beginning.
 * @param metaSegmentBytes A segment size for `_meta` that is far below the real one, so that it is trimmed often.
 */
export function founder(
  nodeCount: number,
  names: readonly string[],
  random: SimRandom,
  metaSegmentBytes?: number,
): (self: ReplicaId) => Promise<Founding> {
  const voters = new Set<ReplicaId>();
  let found: (founding: Founding) => void = () => {};
  const founding = new Promise<Founding>((resolve) => {
    found = resolve;
  });
  return (self) => {
    if (voters.has(self) || voters.add(self).size < nodeCount) return founding;
    const first = foundingOf([...voters], names, random);
    found(metaSegmentBytes === undefined ? first : { ...first, firstBatch: withSegments(first, metaSegmentBytes) });
    return founding;
  };
}

function withSegments({ firstBatch }: Founding, segmentMaxBytes: number): FirstMetaBatch {
  const state = decodeCheckpoint(createdStateBytes(firstBatch));
  const { checkpoint } = creationOf({ ...state, settings: { ...state.settings, segmentMaxBytes } }, 0, state.voters);
  return { ...firstBatch, checkpoint };
}

function foundingOf(voters: readonly ReplicaId[], names: readonly string[], random: SimRandom): Founding {
  const clusterId = newClusterId(foundedMicros, random.bytes(16));
  const firstBatch = firstBatchOf(clusterId, voters);
  if (names.length === 0) return { firstBatch, checkpoint: undefined };
  const streams = names.map((name, i) => {
    const holders = voters.slice(0, random.pick([1, 3]));
    const settings = { ...builtInSettings, version: 1, replicationFactor: holders.length };
    const creation = creationOf({ ...emptyState, name, settings }, 0, holders.map(replicaOf));
    return { id: i + 1, createdMicros: foundedMicros, creation, nodes: holders.map(nodeOf), isDeleting: false };
  });
  const state = encodeCheckpoint({
    ...emptyState,
    name: metaName,
    settings: { ...builtInSettings, version: 1 },
    voters: voters.map(replicaOf),
    termStarts: [],
    catalogue: { clusterId: bytesOf(clusterId), streams, chosen: noneChosen },
  });
  const fields = { group: metaGroup, index: names.length + 1, baseOffset: 0, term: 0, appendTimeMicros: foundedMicros };
  return { firstBatch, checkpoint: firstCheckpoint(fields, state, systemHash) };
}
