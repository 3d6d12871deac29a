/**
 * Batches of the scripts, with readable bytes and a valid chain of digests.
 * @module
 */
import { createHash } from "node:crypto";
import { sameBytes } from "../../base/bytes.ts";
import { BatchKind } from "../../model/batch.ts";
import type { OpenedLog } from "../log-view.ts";
import { type Batch, nodeOf, type PreviousBatch, type ReplicaId } from "../types.ts";

/** The contents of a new batch. */
export interface Content {
  readonly kind: BatchKind;
  readonly text?: string;
  /** Makes the batch larger. */
  readonly padding?: string;
  readonly voters?: readonly ReplicaId[];
}

/** Precedes the first batch of a log. */
export const nothing: PreviousBatch = { term: 0, digest: new Uint8Array(8) };

/** Creates the batch that follows another one. */
export function batchAfter(before: PreviousBatch, place: { index: number; term: number }, content: Content): Batch {
  const bytes = new TextEncoder().encode(JSON.stringify([place.index, place.term, content]));
  const isCheckpoint = content.kind === BatchKind.checkpoint;
  return {
    ...place,
    kind: content.kind,
    bytes,
    digest: digestOf(before.digest, bytes),
    ...(content.voters ? { voters: content.voters } : {}),
    ...(isCheckpoint ? { before } : {}),
  };
}

/** Returns a copy of the batch with a corrupt payload or a corrupt digest. */
export function corrupted(batch: Batch, part: "payload" | "digest"): Batch {
  if (part === "digest") return { ...batch, digest: batch.digest.map((byte) => 255 - byte) };
  return { ...batch, bytes: Uint8Array.from(batch.bytes, (byte, at) => (at === batch.bytes.length - 1 ? 0 : byte)) };
}

/** Rewrites the batches, with `text` in the first one. The chain of digests stays valid. */
export function forged(before: Batch, batches: readonly Batch[], text: string): Batch[] {
  const made: Batch[] = [];
  for (const { index, term, kind, voters } of batches) {
    const content = { kind, text: made.length === 0 ? text : "", ...(voters ? { voters } : {}) };
    made.push(batchAfter(made.at(-1) ?? before, { index, term }, content));
  }
  return made;
}

/** Returns the index of the first batch that doesn't follow the one before it. Undefined if the chain is valid. */
export function firstBad(before: PreviousBatch, batches: readonly Batch[]): number | undefined {
  let { digest } = before;
  for (const batch of batches) {
    if (!sameBytes(digestOf(digest, batch.bytes), batch.digest)) return batch.index;
    digest = batch.digest;
  }
  return undefined;
}

/** Returns the stored state of a log, as a group is opened with it. */
export function openedLog(batches: readonly Batch[], commit: number): OpenedLog {
  const [base] = batches;
  if (!base?.before) throw new Error("a log begins with a checkpoint");
  const end = base.index + batches.length;
  const known = batches.filter(({ index }) => index >= commit - 1);
  const starts = batches.filter(({ term }, at) => at === 0 || batches[at - 1]?.term !== term);
  const sets = batches.flatMap(({ index, voters }) => (voters ? [{ index, voters }] : []));
  const inForce = sets.findLastIndex(({ index }) => index < commit);
  return {
    base: { index: base.index, before: base.before },
    terms: starts.map(({ term, index }) => ({ term, index })),
    end,
    commit,
    digests: known.map(({ digest }) => digest),
    voterSets: sets.slice(Math.max(inForce, 0)),
  };
}

/**
 * Returns the name of a replica in scripts: `2` is node 2 with its first disk, `2b` with its second one, and `2+1` is
 * its next generation on the first disk.
 */
export function shortName(replica: ReplicaId): string {
  const [node = "", disk = "", generation = ""] = replica.split("/");
  return `${node}${disk === "a" ? "" : disk}${generation === "0" ? "" : `+${generation}`}`;
}

/** Returns the replica with that name. */
export function replicaOf(name: string): ReplicaId {
  const [, node, disk = "a", generation = "0"] = /^(\d+)([a-z])?(?:\+(\d+))?$/.exec(name) ?? [];
  if (node === undefined) throw new Error(`"${name}" is not the name of a replica`);
  return `${node}/${disk}/${generation}`;
}

/** Describes a batch by its contents and its term. */
export function describeBatch({ kind, term, bytes, voters }: Batch): string {
  const [text] = /"text":"[^"]*"/.exec(new TextDecoder().decode(bytes)) ?? [];
  switch (kind) {
    case BatchKind.records:
      return `${text?.slice(8, -1) ?? "?"}@${term}`;
    case BatchKind.checkpoint:
      return `checkpoint@${term}`;
    case BatchKind.leaderChange:
      return `leader@${term}`;
    case BatchKind.voters:
      return `voters(${voters?.map(shortName).join()})@${term}`;
    default:
      throw new Error(`scripts have no batches of kind ${kind}`);
  }
}

export function names(replicas: readonly ReplicaId[]): string {
  return `(${replicas.map(shortName).join()})`;
}

export function leaderName(leader: ReplicaId | null): string {
  return leader === null ? "nobody" : nodeOf(leader);
}

function digestOf(before: Uint8Array, bytes: Uint8Array): Uint8Array {
  return createHash("sha256").update(before).update(bytes).digest().subarray(0, 8);
}
