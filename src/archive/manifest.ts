/**
 * The manifest of a backup lists its logs and their *pieces*: the stored objects that hold a log's batches
 * (docs/internals/format.md, "Backups"). The manifest is written last: a backup is complete only once its manifest
 * exists.
 * @module
 */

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

const folder = "backups/";
const newestFormat = 4;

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

export async function writeManifest(store: Store, manifest: Manifest): Promise<void> {
  await store.put(keyFor(manifest.name), encoded(manifest));
}

/** Whether the store has this very manifest: it may be removed, or replaced by a backup with the same name. */
export async function isStored(store: Store, manifest: Manifest): Promise<boolean> {
  const bytes = await store.get(keyFor(manifest.name));
  return bytes !== undefined && sameBytes(bytes, encoded(manifest));
}

function encoded(manifest: Manifest): Uint8Array {
  const { clusterId, archiveId, selection, policy, needs } = manifest;
  const logs = manifest.logs.map((log) => ({
    ...log,
    pieces: log.pieces.map(keyOf),
    archived: log.archived && Buffer.from(encodeList(log.archived)).toString("base64"),
  }));
  return encodeNote({ clusterId, archiveId, logs, selection, policy, needs }, formatOf(manifest));
}

/** The lowest format that no earlier version would misread. */
function formatOf(manifest: Manifest): number {
  // They would skip a catalogue that they can't read, and report the restore of no stream as a success.
  if (manifest.needs !== undefined) return 4;
  // They would restore streams without their archived records, and remove a backup without its hold.
  if (manifest.archiveId !== undefined) return 3;
  // They would take chosen streams for all, and don't know numbered copies.
  return manifest.selection !== undefined || piecesOf(manifest).some(({ copy }) => copy !== undefined) ? 2 : 1;
}

export function removeManifest(store: Store, name: string): Promise<void> {
  return store.remove(keyFor(name));
}

/**
 * Undefined if there is no such backup. Another process may have removed it since it was listed.
 * @throws {ArchiveError} The manifest is corrupt, or was written by a newer version.
 */
export async function readManifest(store: Store, name: string): Promise<Manifest | undefined> {
  const hint = "Use another backup, and remove this file";
  const content = await readNote<StoredManifest>(store, keyFor(name), hint, newestFormat);
  if (content === undefined) return undefined;
  const logs = content.logs.map((log) => ({
    ...log,
    pieces: log.pieces.map((key) => {
      const piece = pieceOf(key);
      if (piece === undefined || piece.streamId !== log.id) throw corruptNote(store, keyFor(name), hint);
      return piece;
    }),
    archived: log.archived === undefined ? undefined : decodeList(Buffer.from(log.archived, "base64")),
  }));
  const { clusterId, archiveId, selection, policy, needs } = content;
  if (needs?.some((need) => gatedFeature(need) === undefined))
    throw new ArchiveError({ why: `Backup ${name} was written by a newer version`, hint: "Upgrade this command" });
  return { name, clusterId, archiveId, logs, selection, policy, needs };
}

interface StoredManifest extends Omit<Manifest, "name" | "logs"> {
  readonly logs: readonly (Omit<CopiedLog, "pieces" | "archived"> & {
    readonly pieces: readonly string[];
    readonly archived?: string;
  })[];
}

function keyFor(name: string): string {
  return `${folder}${name}.json`;
}

/** Sorted patterns. */
export interface Selection {
  readonly streams: readonly string[];
  readonly exclude: readonly string[];
}
