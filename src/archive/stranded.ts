/**
 * A piece is *stranded* if the archive has it, but no log leads to it any more: a restore, a repair or a recovery has
 * left the log older than its archive. It may be the only copy of its records. `live/survey.ts` finds such pieces.
 * @module
 */
import { createHash } from "node:crypto";
import { counted, formatBytes } from "../base/units.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../wire/checkpoint.ts";
import { ArchiveError } from "./archive-error.ts";
import { readNote, writeNote } from "./notes.ts";
import { archiveFolder, readObject } from "./objects.ts";
import { type Piece, pieceOf, piecesFolder, startDigestDigits, validBatches } from "./pieces.ts";
import type { Store } from "./store.ts";

export interface KeyedPiece extends Piece {
  readonly key: string;
}

/** Consecutive stranded pieces. */
export interface StrandedRun {
  readonly streamId: number;
  /** Empty if the first piece has no readable checkpoint. */
  readonly name: string;
  readonly contentType: string;
  readonly startOffset: number;
  readonly endOffset: number;
  readonly keys: string[];
  readonly bytes: number;
}

/** Notes never change, so that nodes can write them concurrently. */
export interface StrandedNote {
  readonly keys: readonly string[];
  /** The cluster whose operator has accepted their loss. */
  readonly discardedBy?: string;
}

/** The pieces that a log had when its stream was deleted. */
export interface Release {
  /** The end of its list. */
  readonly index: number;
  readonly digest: string;
  /** The pieces of an upload that was under way. */
  readonly keys: readonly string[];
}

/** In a run, and in a note. */
export const strandedKeysMax = 10_000;

/** Undefined if the key is not that of an archived piece. */
export function archivedPieceOf(key: string): KeyedPiece | undefined {
  const piece = key.startsWith(archiveFolder) ? pieceOf(piecesFolder + key.slice(archiveFolder.length)) : undefined;
  return piece && piece.copy === undefined ? { ...piece, key } : undefined;
}

/** In the order of the log. */
export async function listPieces(
  store: Store,
  streamId: number,
  isWanted: (piece: KeyedPiece) => boolean = () => true,
): Promise<KeyedPiece[]> {
  const pieces: KeyedPiece[] = [];
  for await (const page of store.scan(`${archiveFolder}${streamId}/`))
    pieces.push(...page.flatMap(({ key }) => archivedPieceOf(key) ?? []).filter(isWanted));
  return pieces.sort((a, b) => a.startIndex - b.startIndex);
}

/** Names a position in one history of a log. A piece continues another if its start has the link of the other's end. */
export function linkOf(index: number, digest: string): string {
  return `${index} ${digest.slice(0, startDigestDigits)}`;
}

/** Groups the pieces of one stream into chains. The order depends only on their keys. */
export function chainsOf(pieces: readonly KeyedPiece[]): KeyedPiece[][] {
  const chains: KeyedPiece[][] = [];
  const byEnd = new Map<string, KeyedPiece[]>();
  for (const piece of pieces.toSorted((a, b) => a.startIndex - b.startIndex || (a.key < b.key ? -1 : 1))) {
    const start = linkOf(piece.startIndex, piece.startDigest);
    const chain = byEnd.get(start) ?? [];
    byEnd.delete(start);
    if (chain.push(piece) === 1) chains.push(chain);
    if (chain.length < strandedKeysMax) byEnd.set(linkOf(piece.endIndex, piece.endDigest), chain);
  }
  return chains;
}

/**
 * Reads the first and the last piece of a chain.
 * @param isInLog The first piece may begin with batches that the log still has.
 */
export async function describeRun(
  store: Store,
  chain: readonly KeyedPiece[],
  isInLog: (batch: StoredBatch) => Promise<boolean>,
): Promise<StrandedRun> {
  const read = async (piece: KeyedPiece | undefined) => (piece ? (await readStranded(store, piece)).batches : []);
  const first = await read(chain[0]);
  const last = (chain.length === 1 ? first : await read(chain.at(-1))).at(-1) ?? first.at(-1);
  let [low, high] = [0, first.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    const batch = first[middle];
    if (batch !== undefined && (await isInLog(batch))) low = middle + 1;
    else high = middle;
  }
  const endOf = (batch: StoredBatch | undefined) => batch && batch.baseOffset + batch.recordCount;
  const checkpoint = first.find(({ kind }) => kind === BatchKind.checkpoint);
  const state = checkpoint && decodeCheckpoint(checkpoint.payload.subarray(checkpointPrefixBytes));
  return {
    streamId: chain[0]?.streamId ?? 0,
    name: state?.name ?? "",
    contentType: state?.settings.contentType ?? "",
    startOffset: endOf(first[low - 1]) ?? first[0]?.baseOffset ?? 0,
    endOffset: endOf(last) ?? 0,
    keys: chain.map(({ key }) => key),
    bytes: chain.reduce((sum, { bytes }) => sum + bytes, 0),
  };
}

/** The batches with valid checksums. If some are missing, `fault` continues the sentence "The object is". */
export async function readStranded(
  store: Store,
  piece: KeyedPiece,
): Promise<{ batches: StoredBatch[]; fault: string }> {
  const bytes = await readObject(store, piece.key);
  if (typeof bytes === "string") return { batches: [], fault: bytes };
  const batches = [...validBatches(piece, bytes)];
  return { batches, fault: batches.length === piece.endIndex - piece.startIndex ? "" : "corrupt" };
}

export function strandedLine({ streamId, name, startOffset, endOffset, keys, bytes }: StrandedRun): string {
  const stream = name === "" ? `stream ${streamId}` : `stream "${name}" (id ${streamId})`;
  const records = `${counted(endOffset - startOffset, "record")} at offsets ${startOffset} to ${endOffset - 1}`;
  const objects = `${counted(keys.length, "stranded object")} (${formatBytes(bytes)})`;
  return `${stream}: the archive has ${objects}${endOffset > startOffset ? ` with ${records}` : ""}, beginning with ${keys[0]}`;
}

export const strandedHint =
  'No stream leads to stranded objects, and they may be the only copy of their records. "tailrace archive salvage" copies those into new streams. The objects stay until "tailrace archive adopt --accept-loss"';

/** The stream's id, if the key is that of a note. */
export function streamOfNote(key: string): number | undefined {
  const id = /^archive\/(\d{1,16})\/stranded-[0-9a-f]{64}$/.exec(key)?.[1];
  return id === undefined ? undefined : Number(id);
}

/**
 * Reads a note that a listing has named.
 * @returns undefined if another survey has removed it since.
 * @throws {ArchiveError} if the store still lists it. Without the note, the objects that it protects could be deleted.
 */
export async function readStrandedNote(store: Store, key: string): Promise<StrandedNote | undefined> {
  const hint = "Copy the folder of that stream, because the note protects objects there, and then remove the note";
  const note = await readNote<StrandedNote>(store, key, hint);
  if (note !== undefined) return note;
  for await (const page of store.scan(`${archiveFolder}${streamOfNote(key)}/`)) {
    if (page.some((object) => object.key === key))
      throw new ArchiveError({ why: `${store.name} lists ${key}, but doesn't return it`, hint: "Try again" });
  }
  return undefined;
}

export async function writeStrandedNotes(store: Store, streamId: number, all: StrandedNote): Promise<void> {
  for (let at = 0; at < all.keys.length; at += strandedKeysMax) {
    const note = { ...all, keys: all.keys.slice(at, at + strandedKeysMax) };
    await writeNote(store, `${archiveFolder}${streamId}/stranded-${hashOf(note)}`, note);
  }
}

/** Removes pieces from the notes, because their log lists them again. A later trim must not leave them stranded. */
export async function forgetStranded(store: Store, streamId: number, listed: ReadonlySet<string>): Promise<void> {
  const noteKeys: string[] = [];
  for await (const page of store.scan(`${archiveFolder}${streamId}/`))
    noteKeys.push(...page.map(({ key }) => key).filter((key) => streamOfNote(key) !== undefined));
  for (const noteKey of noteKeys) {
    const note = await readStrandedNote(store, noteKey);
    if (!note?.keys.some((key) => listed.has(key))) continue;
    await writeStrandedNotes(store, streamId, { ...note, keys: note.keys.filter((key) => !listed.has(key)) });
    await store.remove(noteKey);
  }
}

/** The stream's id, if the key is that of a release. */
export function streamOfRelease(key: string): number | undefined {
  const id = /^archive\/(\d{1,16})\/released-[0-9a-f]{64}$/.exec(key)?.[1];
  return id === undefined ? undefined : Number(id);
}

export async function readReleases(store: Store, streamId: number): Promise<Release[]> {
  const releases: Release[] = [];
  for await (const page of store.scan(`${archiveFolder}${streamId}/`)) {
    for (const { key } of page.filter((object) => streamOfRelease(object.key) !== undefined)) {
      const release = await readNote<Release>(store, key, "Remove it: that stream's objects then count as stranded");
      if (release !== undefined) releases.push(release);
    }
  }
  return releases;
}

export function writeRelease(store: Store, streamId: number, release: Release): Promise<void> {
  return writeNote(store, `${archiveFolder}${streamId}/released-${hashOf(release)}`, release);
}

function hashOf(note: object): string {
  return createHash("sha256").update(JSON.stringify(note)).digest("hex");
}
