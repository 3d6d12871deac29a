/**
 * The manifest of a backup lists its logs and their *pieces*: the stored objects that hold a log's batches
 * (docs/internals/format.md, "Backups"). The manifest is written last: a backup is complete only once its manifest
 * exists. A cluster that may have a million streams lists its logs in *parts*, which the manifest names by their hashes.
 * @module
 */

import { createHash } from "node:crypto";
import { sameBytes } from "../base/bytes.ts";
import { counted } from "../base/units.ts";
import type { ArchiveList } from "../model/archive-list.ts";
import { isSystemName } from "../model/stream-name.ts";
import { decodeList, encodeList } from "../wire/archive-list.ts";
import type { StoredPolicy } from "../wire/catalogue.ts";
import { gatedFeature } from "../wire/features.ts";
import { ArchiveError } from "./archive-error.ts";
import { corruptNote, encodeNote, readNote } from "./notes.ts";
import { keyOf, type Piece, pieceOf } from "./pieces.ts";
import type { Store } from "./store.ts";

export interface Manifest {
  /** When the backup began, such as `20261225T190102.345Z`. Names sort by time. */
  readonly name: string;
  readonly clusterId: string;
  /** Set if the cluster uses an archive. Hexadecimal, like `clusterId`. */
  readonly archiveId?: string | undefined;
  /** Includes `_meta`. */
  readonly logs: readonly CopiedLog[];
  /** Set if the backup has only chosen streams. */
  readonly selection?: Selection | undefined;
  /**
   * A second copy of the access policy, in case `_meta` gets damaged. Null if the cluster has none. Undefined in the
   * manifests of earlier versions.
   */
  readonly policy?: StoredPolicy | null | undefined;
  /** The features beyond the first level that the catalogue uses. Undefined if there are none. */
  readonly needs?: readonly string[] | undefined;
}

export interface CopiedLog {
  readonly id: number;
  readonly name: string;
  /** Offset after the last record. */
  readonly nextOffset: number;
  /** In order; the first piece begins at the start of a segment. Empty if nothing was ever written to the log. */
  readonly pieces: readonly Piece[];
  /** The list of the objects below `archive/` that precede the pieces. It is the one at the end of the log. */
  readonly archived?: ArchiveList | undefined;
}

/** What a manifest says without its parts. */
export interface Summary extends Pick<Manifest, "name" | "clusterId" | "selection"> {
  /** Without system streams. */
  readonly streamCount: number;
}

const folder = "backups/";
export const partsFolder = "parts/";
const newestFormat = 5;
/** A part ends with the log that brings it to this many logs and pieces: about a megabyte. */
const partEntriesMax = 10_000;
const corruptHint = "Use another backup, and remove this file";

export function nameAt(time: Date): string {
  return time.toISOString().replace(/[-:]/g, "");
}

/** The logs of users' streams. */
export function streamsOf({ logs }: Manifest): CopiedLog[] {
  return logs.filter(({ name }) => !isSystemName(name));
}

/** The number of users' streams, such as `3 streams`. */
export function countOf(manifest: Manifest): string {
  return counted(streamsOf(manifest).length, "stream");
}

export function piecesOf({ logs }: Pick<Manifest, "logs">): Piece[] {
  return logs.flatMap(({ pieces }) => pieces);
}

export function bytesOf({ pieces }: CopiedLog): number {
  return pieces.reduce((sum, { bytes }) => sum + bytes, 0);
}

/** Names of all backups, the oldest first. */
export async function backupNames(store: Store): Promise<string[]> {
  const keys = await store.list(folder);
  return keys.flatMap(({ key }) => /^backups\/(\d{8}T\d{6}\.\d{3}Z)\.json$/.exec(key)?.[1] ?? []).sort();
}

/** When a backup was completed, by the store's clock. NaN if it has been removed. */
export async function writtenAtMs(store: Store, name: string): Promise<number> {
  return (await store.list(folder)).find(({ key }) => key === keyFor(name))?.modifiedMs ?? Number.NaN;
}

/** Returns the bytes of the manifest's own object. */
export async function writeManifest(store: Store, manifest: Manifest): Promise<Uint8Array> {
  const { name, clusterId, archiveId, selection, policy, needs } = manifest;
  const format = formatOf(manifest);
  const listed =
    format < 5
      ? { logs: manifest.logs.map(storedLog) }
      : { parts: await writeParts(store, manifest), streamCount: streamsOf(manifest).length };
  const bytes = encodeNote({ clusterId, archiveId, ...listed, selection, policy, needs }, format);
  await store.put(keyFor(name), bytes);
  return bytes;
}

/** Whether the store has this very manifest: it may be removed, or replaced by a backup with the same name. */
export async function isStored(store: Store, name: string, written: Uint8Array): Promise<boolean> {
  const bytes = await store.get(keyFor(name));
  return bytes !== undefined && sameBytes(bytes, written);
}

/** Returns their hashes. */
async function writeParts(store: Store, { name, logs }: Manifest): Promise<string[]> {
  const hashes: string[] = [];
  for (let start = 0, end = 0; start < logs.length; start = end) {
    for (let entries = 0; end < logs.length && entries < partEntriesMax; end++)
      entries += 1 + (logs[end]?.pieces.length ?? 0);
    const bytes = new TextEncoder().encode(`${JSON.stringify(logs.slice(start, end).map(storedLog))}\n`);
    const hash = hashOf(bytes);
    await store.put(partKey(name, hash), bytes);
    hashes.push(hash);
  }
  return hashes;
}

function storedLog({ id, name, nextOffset, pieces, archived }: CopiedLog): StoredLog {
  const list = archived && Buffer.from(encodeList(archived)).toString("base64");
  return { id, name, nextOffset, pieces: pieces.map(keyOf), archived: list };
}

/** The lowest format that no earlier version would misread. */
function formatOf(manifest: Manifest): number {
  // They don't know that feature anyway, and without it a cluster has at most 200,000 streams.
  if (manifest.needs?.includes("packed_streams")) return 5;
  // They would skip a catalogue that they can't read, and report the restore of no stream as a success.
  if (manifest.needs !== undefined) return 4;
  // They would restore streams without their archived records, and remove a backup without its hold.
  if (manifest.archiveId !== undefined) return 3;
  // They would take chosen streams for all, and don't know numbered copies.
  return manifest.selection !== undefined || piecesOf(manifest).some(({ copy }) => copy !== undefined) ? 2 : 1;
}

/** Its parts stay until a prune. */
export function removeManifest(store: Store, name: string): Promise<void> {
  return store.remove(keyFor(name));
}

/**
 * Undefined if there is no such backup. Another process may have removed it since it was listed.
 * @throws {ArchiveError} The manifest is corrupt, or was written by a newer version.
 */
export async function readManifest(store: Store, name: string): Promise<Manifest | undefined> {
  const content = await readContent(store, name);
  if (content === undefined) return undefined;
  const copiedLog = (log: StoredLog): CopiedLog => ({
    id: log.id,
    name: log.name,
    nextOffset: log.nextOffset,
    pieces: log.pieces.map((key) => {
      const piece = pieceOf(key);
      if (piece === undefined || piece.streamId !== log.id) throw corruptNote(store, keyFor(name), corruptHint);
      return piece;
    }),
    archived: log.archived === undefined ? undefined : decodeList(Buffer.from(log.archived, "base64")),
  });
  const logs = "logs" in content ? content.logs.map(copiedLog) : [];
  for (const hash of "parts" in content ? content.parts : []) {
    const bytes = await store.get(partKey(name, hash));
    // rule manifest-needs-all-parts: a restore would lack streams, and a prune would remove their pieces
    if (bytes === undefined || hashOf(bytes) !== hash) return await badPart(store, name, hash);
    for (const log of JSON.parse(new TextDecoder().decode(bytes)) as StoredLog[]) logs.push(copiedLog(log));
  }
  const { clusterId, archiveId, selection, policy, needs } = content;
  return { name, clusterId, archiveId, logs, selection, policy, needs };
}

/** Like `readManifest`, but reads no parts. */
export async function readSummary(store: Store, name: string): Promise<Summary | undefined> {
  const content = await readContent(store, name);
  if (content === undefined) return undefined;
  const streamCount =
    "parts" in content ? content.streamCount : content.logs.filter((log) => !isSystemName(log.name)).length;
  return { name, clusterId: content.clusterId, selection: content.selection, streamCount };
}

async function readContent(store: Store, name: string): Promise<StoredManifest | undefined> {
  const content = await readNote<StoredManifest>(store, keyFor(name), corruptHint, newestFormat);
  if (content?.needs?.some((need) => gatedFeature(need) === undefined))
    throw new ArchiveError({ why: `Backup ${name} was written by a newer version`, hint: "Upgrade this command" });
  return content;
}

/** Parts are removed after their manifest. @throws {ArchiveError} The manifest still exists. */
async function badPart(store: Store, name: string, hash: string): Promise<undefined> {
  if ((await store.sizeOf(keyFor(name))) === undefined) return undefined;
  const why = `${partKey(name, hash)} in ${store.name} is missing or corrupt`;
  throw new ArchiveError({ why, hint: `Use another backup, and remove ${keyFor(name)}` });
}

type StoredManifest = Omit<Manifest, "name" | "logs"> &
  ({ readonly logs: readonly StoredLog[] } | { readonly parts: readonly string[]; readonly streamCount: number });

interface StoredLog extends Omit<CopiedLog, "pieces" | "archived"> {
  readonly pieces: readonly string[];
  readonly archived?: string | undefined;
}

function keyFor(name: string): string {
  return `${folder}${name}.json`;
}

function partKey(name: string, hash: string): string {
  return `${partsFolder}${name}/${hash}.json`;
}

function hashOf(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** Sorted patterns. */
export interface Selection {
  readonly streams: readonly string[];
  readonly exclude: readonly string[];
}
