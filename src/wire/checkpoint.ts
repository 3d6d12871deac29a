/**
 * Payloads of the control batches that a replica writes: checkpoints, which store a snapshot of the state, leader
 * changes and voters. These types have numbers where `tailrace.storage.v1` has 64-bit integers.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { RecentValues } from "../base/recent-values.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { decodeCatalogue, encodeCatalogue, type StoredCatalogue } from "./catalogue.ts";
import { toCloseReason, unlessDone } from "./close-reason.ts";
import { fromStoredFacts, type StreamFacts, toStoredFacts } from "./control-kinds.ts";
import {
  CheckpointSchema,
  LeaderChangeSchema,
  type ProducerState as Producer,
  ProducerStateSchema,
  type Replica,
  ReplicaSchema,
  VotersSchema,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import { checkpointPrefixBytes } from "./split-creation.ts";

export { checkpointPrefixBytes };

/** A copy of a group's log on one disk. */
export interface StoredReplica {
  readonly diskId: Uint8Array;
  /** The replica's generation, which increases each time the replica is rebuilt. */
  readonly generation: number;
  /** The node that has the disk. Absent on a standalone node. */
  readonly nodeId?: string;
}

/** Where a term begins: the index of its first batch. */
export interface TermStart {
  readonly term: number;
  readonly index: number;
}

/** The last batch of a producer. */
export interface StoredProducer {
  /** 16 bytes. */
  readonly id: Uint8Array;
  readonly epoch: number;
  readonly sequence: number;
  readonly index: number;
  readonly startOffset: number;
  readonly recordCount: number;
  readonly appendTimeMicros: number;
  /** 32 bytes. */
  readonly digest: Uint8Array;
  /** Throwaway producers have displaced it from the most recently used ones. */
  readonly isDisplaced?: true;
}

/** The state that results from all batches before a checkpoint. */
export interface CheckpointState extends StreamFacts {
  readonly name: string;
  readonly voters: readonly StoredReplica[];
  readonly termStarts: readonly TermStart[];
  readonly producers: readonly StoredProducer[];
  /** Absent while the stream is open. */
  readonly closeReason?: CloseReason;
  /** The last writer sequence. Absent if there was none. */
  readonly writerSequence?: Uint8Array;
  /** Set only for the internal stream `_meta`, and only if this version of tailrace can read the catalogue. */
  readonly catalogue?: StoredCatalogue;
}

/** The payload of a checkpoint after its first 40 bytes. */
export function encodeCheckpoint(state: CheckpointState): Uint8Array {
  const catalogue = state.catalogue && encodeCatalogue(state.catalogue);
  return toBinary(
    CheckpointSchema,
    create(CheckpointSchema, {
      name: state.name,
      voters: state.voters.map(toReplica),
      ...toStoredFacts(state),
      termStarts: state.termStarts.map(({ term, index }) => ({ term: fromPosition(term), index: fromPosition(index) })),
      producers: state.producers.filter(({ isDisplaced }) => !isDisplaced).map(producerMessage),
      displacedProducers: state.producers.filter(({ isDisplaced }) => isDisplaced).map(producerMessage),
      closed: state.closeReason !== undefined,
      closeReason: unlessDone(state.closeReason),
      ...(state.writerSequence && { writerSequence: state.writerSequence }),
      ...(catalogue && (catalogue.needs.length === 0 ? { catalogue } : { extendedCatalogue: catalogue })),
    }),
  );
}

function producerMessage({ id, epoch, recordCount, digest, ...positions }: StoredProducer): Producer {
  return create(ProducerStateSchema, {
    id,
    epoch,
    recordCount,
    digest,
    sequence: fromPosition(positions.sequence),
    index: fromPosition(positions.index),
    startOffset: fromPosition(positions.startOffset),
    appendTimeUs: fromPosition(positions.appendTimeMicros),
  });
}

function producerOf({ id, epoch, recordCount, digest, ...positions }: Producer): StoredProducer {
  return {
    id,
    epoch,
    recordCount,
    digest,
    sequence: toPosition(positions.sequence, "producers.sequence"),
    index: toPosition(positions.index, "producers.index"),
    startOffset: toPosition(positions.startOffset, "producers.start_offset"),
    appendTimeMicros: toPosition(positions.appendTimeUs, "producers.append_time_us"),
  };
}

/** Decodes a checkpoint's payload after its first 40 bytes. All decoders in this file throw on invalid bytes. */
export function decodeCheckpoint(bytes: Uint8Array): CheckpointState {
  const message = fromBinary(CheckpointSchema, bytes);
  const stored = message.extendedCatalogue ?? message.catalogue;
  const catalogue = stored && decodeCatalogue(stored);
  return {
    name: message.name,
    voters: message.voters.map(fromReplica),
    ...fromStoredFacts(message),
    termStarts: message.termStarts.map(({ term, index }) => ({
      term: toPosition(term, "term_starts.term"),
      index: toPosition(index, "term_starts.index"),
    })),
    producers: [
      ...message.producers.map(producerOf),
      ...message.displacedProducers.map((producer) => ({ ...producerOf(producer), isDisplaced: true as const })),
    ],
    ...(message.closed ? { closeReason: toCloseReason(message.closeReason) } : {}),
    ...(message.writerSequence.length > 0 ? { writerSequence: new Uint8Array(message.writerSequence) } : {}),
    ...(catalogue === undefined ? {} : { catalogue }),
  };
}

export function encodeLeaderChange(leader: StoredReplica): Uint8Array {
  return toBinary(LeaderChangeSchema, create(LeaderChangeSchema, { leader: toReplica(leader) }));
}

/** The payload of a voters batch. The voters in a log's hard state (its `note`) use the same encoding. */
export function encodeVoters(voters: readonly StoredReplica[]): Uint8Array {
  return toBinary(VotersSchema, create(VotersSchema, { voters: voters.map(toReplica) }));
}

export function decodeVoters(payload: Uint8Array): StoredReplica[] {
  return fromBinary(VotersSchema, payload).voters.map(fromReplica);
}

function toReplica({ diskId, generation, nodeId = "" }: StoredReplica): Replica {
  return create(ReplicaSchema, { diskId, life: generation, nodeId });
}

/** Thousands of streams have the same few voters, so the decoded objects are cached and shared. */
const knownReplicas = new RecentValues<StoredReplica>(1024);

function fromReplica({ diskId, life: generation, nodeId }: Replica): StoredReplica {
  const key = `${diskId.join()} ${generation} ${nodeId}`;
  let replica = knownReplicas.get(key);
  if (replica === undefined) {
    // A copy, because a view would retain the whole read buffer.
    replica = { diskId: new Uint8Array(diskId), generation, ...(nodeId === "" ? {} : { nodeId }) };
    knownReplicas.set(key, replica);
  }
  return replica;
}

/** The state in batch 0 of a stream, as a copy. */
export function createdStateBytes({ checkpoint }: { readonly checkpoint: Uint8Array }): Uint8Array {
  return checkpoint.slice(checkpointPrefixBytes);
}

/** The payload of batch 0. It has no previous batch, so the term and the digest in its prefix are zero. */
export function encodeCreatedState(state: CheckpointState): Uint8Array {
  const bytes = encodeCheckpoint(state);
  const payload = new Uint8Array(checkpointPrefixBytes + bytes.length);
  payload.set(bytes, checkpointPrefixBytes);
  return payload;
}
