/**
 * The manifest of a backup lists its logs and their *pieces*: the stored objects that hold a log's batches
 * (docs/format.md, "Backups"). The manifest is written last: a backup is complete only once its manifest exists.
 * @module
 */
import { createHash } from "node:crypto";
import { isSystemName } from "../../base/stream-name.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { counted } from "../units.ts";
import { keyOf, type Piece, pieceOf } from "./pieces.ts";
import type { Store } from "./store.ts";

export interface Manifest {
  /** When the backup began, such as `20261225T190102.345Z`. Names sort by time. */
  readonly name: string;
  readonly clusterId: string;
  /** Includes `_meta`. */
  readonly logs: readonly CopiedLog[];
}

export interface CopiedLog {
  readonly id: number;
  readonly name: string;
  /** Offset after the last record. */
  readonly nextOffset: number;
  /** In order; the first piece begins at the start of a segment. Empty if nothing was ever written to the log. */
  readonly pieces: readonly Piece[];
}

const folder = "backups/";
const format = 1;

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

/** Names of all backups, the oldest first. */
export async function backupNames(store: Store): Promise<string[]> {
  const keys = await store.list(folder);
  return keys.flatMap(({ key }) => /^backups\/(\d{8}T\d{6}\.\d{3}Z)\.json$/.exec(key)?.[1] ?? []).sort();
}

export async function writeManifest(store: Store, { name, clusterId, logs }: Manifest): Promise<void> {
  const content = { clusterId, logs: logs.map((log) => ({ ...log, pieces: log.pieces.map(keyOf) })) };
  const text = JSON.stringify({ format, sha256: digestOf(content), content });
  await store.put(keyFor(name), new TextEncoder().encode(`${text}\n`));
}

export function removeManifest(store: Store, name: string): Promise<void> {
  return store.remove(keyFor(name));
}

/** @throws {CommandError} The manifest is missing, corrupt, or was written by a newer version. */
export async function readManifest(store: Store, name: string): Promise<Manifest> {
  const bytes = await store.get(keyFor(name));
  if (bytes === undefined) throw noBackup(store, name);
  const file = parsed(new TextDecoder().decode(bytes));
  const what = `${keyFor(name)} in ${store.name}`;
  const corrupt = () => new CommandError(`${what} is corrupt. Use another backup, and remove this file.`);
  if (typeof file?.format === "number" && file.format > format) {
    throw new CommandError(`${what} was written by a newer version of tailrace. Use that version.`);
  }
  if (file?.content === undefined || file.sha256 !== digestOf(file.content)) throw corrupt();
  const logs = file.content.logs.map((log) => ({
    ...log,
    pieces: log.pieces.map((key) => {
      const piece = pieceOf(key);
      if (piece === undefined || piece.streamId !== log.id) throw corrupt();
      return piece;
    }),
  }));
  return { name, clusterId: file.content.clusterId, logs };
}

export function noBackup(store: Store, name?: string): CommandError {
  const hint = `"tailrace backup ${store.name} --list" lists the backups`;
  const message =
    name === undefined
      ? `${store.name} has no complete backup. Check the path`
      : `${store.name} has no backup ${name}. ${hint}`;
  return new CommandError(`${message}.`, exitCodes.notFound);
}

interface ManifestFile {
  readonly format?: unknown;
  readonly sha256?: unknown;
  readonly content?: {
    readonly clusterId: string;
    readonly logs: readonly (Omit<CopiedLog, "pieces"> & { readonly pieces: readonly string[] })[];
  };
}

function parsed(text: string): ManifestFile | undefined {
  try {
    return JSON.parse(text) ?? undefined;
  } catch {
    return undefined;
  }
}

function digestOf(content: unknown): string {
  return createHash("sha256").update(JSON.stringify(content)).digest("hex");
}

function keyFor(name: string): string {
  return `${folder}${name}.json`;
}
