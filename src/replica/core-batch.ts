/**
 * Converts stored batches and replica ids to the types of the Raft core, and back.
 * @module
 */

import { getU64, joinBytes, viewOf } from "../base/bytes.ts";
import { RecentValues } from "../base/recent-values.ts";
import type { Hash } from "../host/hash.ts";
import { batchBytes, readBatch } from "../log/format/batch-reader.ts";
import type { VerifiedBatch } from "../log/format/stored-batch.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { type Batch, type ReplicaId, replicaId } from "../raft/types.ts";
import { decodeVoters, type StoredReplica } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { decodeStoredCheckpoint } from "./checkpoints.ts";

/** A batch from another node that was verified to continue the local log. */
export interface ReceivedBatch extends Batch {
  readonly verified: VerifiedBatch;
}

/** A batch from another node whose checksums are valid. */
interface ParsedBatch extends Batch {
  readonly parsed: StoredBatch;
}

export function isParsed(batch: Batch): batch is ParsedBatch {
  return "parsed" in batch;
}

export function isReceived(batch: Batch): batch is ReceivedBatch {
  return "verified" in batch;
}

export function coreBatch(batch: StoredBatch): Batch {
  return withBytes(batch, wholeOf(batch));
}

export function receivedBatch(verified: VerifiedBatch, bytes: Uint8Array): ReceivedBatch {
  const { index, term, kind } = verified.batch;
  // Nearly all batches hold records. A literal is several times as fast as a spread.
  if (kind === BatchKind.records) return { index, term, digest: verified.end.digest, kind, bytes, verified };
  return { ...withBytes(verified.batch, bytes), verified };
}

function withBytes(batch: StoredBatch, bytes: Uint8Array): Batch {
  const { index, term, kind } = batch;
  const plain = { index, term, digest: batch.digest.slice(), kind, bytes };
  const voters = votersIn(batch);
  if (!voters) return plain;
  return kind === BatchKind.checkpoint ? { ...plain, voters, before: beforeOf(batch.payload) } : { ...plain, voters };
}

/** Header and payload as one array. Copies them only if they are not contiguous in memory. */
function wholeOf({ header, payload }: StoredBatch): Uint8Array {
  const end = header.byteOffset + header.length;
  const areContiguous = header.buffer === payload.buffer && end === payload.byteOffset;
  if (!areContiguous) return joinBytes([header, payload]);
  return new Uint8Array(header.buffer, header.byteOffset, header.length + payload.length);
}

/**
 * Parses a batch that another node sent. The batch is verified later, before it is written.
 * @returns Undefined if it is not a batch, or its content can't be decoded.
 */
export function unverifiedBatch(bytes: Uint8Array, group: number, hash: Hash): ParsedBatch | undefined {
  const batch = readBatch(bytes, group, hash);
  if (!batch || batchBytes(batch) !== bytes.length) return undefined;
  const { index, term, digest, kind } = batch;
  if (kind === BatchKind.records) return { index, term, digest, kind, bytes, parsed: batch };
  try {
    // Check now that a trim can be decoded. It is decoded again in the middle of a step, where nothing may fail.
    if (batch.kind === BatchKind.trim) controlKinds.trim.decode(batch.payload);
    return { ...withBytes(batch, bytes), parsed: batch };
  } catch {
    return undefined;
  }
}

/** The voters listed in a batch, if it is of a kind that lists them. */
export function votersIn(batch: StoredBatch): ReplicaId[] | undefined {
  if (batch.kind === BatchKind.voters) return decodeVoters(batch.payload).map(nameOf);
  return batch.kind === BatchKind.checkpoint ? decodeStoredCheckpoint(batch).voters.map(nameOf) : undefined;
}

/** Reads the term and digest of the batch before a checkpoint from the first 40 bytes of the checkpoint's payload. */
export function beforeOf(payload: Uint8Array): { readonly term: number; readonly digest: Uint8Array } {
  return { term: getU64(viewOf(payload), 0), digest: payload.slice(8, 40) };
}

export function nameOf({ nodeId = "", diskId, generation }: StoredReplica): ReplicaId {
  return replicaId(nodeId, hexOf(diskId), generation);
}

export function replicaOf(name: ReplicaId): StoredReplica {
  const known = parsedReplicas.get(name);
  if (known !== undefined) return known;
  const [generation = "", disk = "", ...node] = name.split("/").reverse();
  const replica = { nodeId: node.reverse().join("/"), diskId: bytesOf(disk), generation: Number(generation) };
  parsedReplicas.set(name, replica);
  return replica;
}

const parsedReplicas = new RecentValues<StoredReplica>(1024);

/** Encodes bytes as lowercase hexadecimal. */
export function hexOf(bytes: Uint8Array): string {
  let hex = "";
  for (const byte of bytes) hex += hexDigits[byte];
  return hex;
}

const hexDigits = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

export function bytesOf(hex: string): Uint8Array {
  return new Uint8Array(hex.length / 2).map((_, i) => Number.parseInt(hex.slice(2 * i, 2 * i + 2), 16));
}
