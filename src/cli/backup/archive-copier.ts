/**
 * Makes sure that a store has the archived objects of a backup, and keeps them. It holds the objects, and then fetches
 * those that the store lacks through the nodes. At the archive's own location the store lacks none. Elsewhere the result
 * is a copy of the archive, which a restored cluster can use and adopt.
 * @module
 */
import { ArchiveError } from "../../archive/archive-error.ts";
import { HeldRanges, removeHold, writeHold } from "../../archive/holds.ts";
import { forgetDamage, type Inventory } from "../../archive/inventory.ts";
import { backupNames } from "../../archive/manifest.ts";
import { archiveFolder, type ObjectRange, objectKeyOf, rangeOfKey } from "../../archive/objects.ts";
import { ownerKey, readOwner, writeOwner } from "../../archive/owner.ts";
import { piecesFolder } from "../../archive/pieces.ts";
import type { Store } from "../../archive/store.ts";
import { readSweepNote } from "../../archive/sweep-note.ts";
import { sameBytes } from "../../base/bytes.ts";
import { type ArchiveObject, type ArchivePage, objectsOf } from "../../model/archive-list.ts";
import { decodePage } from "../../wire/archive-list.ts";
import { CommandError } from "../common/exit.ts";
import {
  type ArchivedLog,
  archivedRangesOf,
  forEachPiece,
  ListedPieces,
  missingObjectsOf,
  readArchivedPiece,
  readPage,
} from "./archived-part.ts";
import type { CopyContext } from "./copy-context.ts";
import { changed, type LogRange } from "./log-source.ts";

/** The hold of one backup. */
export class Hold {
  readonly name: string;
  readonly #store: Store;
  readonly #stopped: AbortSignal;
  #ranges = new Map<number, ObjectRange>();
  #writing: Promise<unknown> = Promise.resolve();

  /** @param stopped Aborts if the hold is about to be released while its backup still runs. */
  constructor(store: Store, name: string, stopped: AbortSignal) {
    this.#store = store;
    this.name = name;
    this.#stopped = stopped;
  }

  /** Whether the store may have the hold. */
  get isSet(): boolean {
    return this.#ranges.size > 0;
  }

  /** Holds the archived parts of these logs. Returns false if it is too late: a trim has overtaken the backup. */
  async set(logs: readonly (ArchivedLog | undefined)[], { archiveId, clusterId }: Ids): Promise<boolean> {
    const [store, before, ranges] = [this.#store, this.#ranges, archivedRangesOf(logs)];
    if (ranges.length + before.size === 0) return true;
    await claim(store, archiveId);
    this.#ranges = new Map([...before, ...ranges.map((range) => [range.streamId, range] as const)]);
    await this.beforeRelease(() => writeHold(store, this.name, ranges));
    const added = ranges.filter(({ streamId, endIndex }) => endIndex > (before.get(streamId)?.endIndex ?? 0));
    // A sweep that has read the holds already deletes only below these bounds. Later sweeps see this hold.
    const note = added.length === 0 ? undefined : await readSweepNote(store);
    const bounds = new Map(note?.clusterId === clusterId ? note.bounds : []);
    return added.every(({ streamId, startIndex }) => (bounds.get(streamId) ?? 0) <= startIndex);
  }

  /** Runs a write that must not follow the release: that of the hold itself, or of the manifest that relies on it. */
  async beforeRelease(write: () => Promise<void>): Promise<void> {
    this.#stopped.throwIfAborted();
    const written = write();
    this.#writing = written.catch(() => {});
    await written;
  }

  /** Removes the hold, unless its backup is complete. Returns false if the store has failed. */
  async release(): Promise<boolean> {
    await this.#writing;
    try {
      // A backup that began in the same millisecond has the same hold.
      if (this.isSet && !(await backupNames(this.#store)).includes(this.name)) await removeHold(this.#store, this.name);
      return true;
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
      return false;
    }
  }
}

interface Ids {
  readonly archiveId: string;
  readonly clusterId: string;
}

/** Checks that the store has this archive or a copy of it, or begins a copy. */
async function claim(store: Store, archiveId: string): Promise<void> {
  const reject = (why: string, hint: string) =>
    new CommandError(`Cannot back up archived streams to ${store.name}: ${why}. ${hint}.`);
  // A copy gets its owner before any object, so read them in the opposite order.
  const owner = (await readOwner(store)) ?? ((await hasObjects(store)) ? await readOwner(store) : "none");
  if (owner === "none") return await writeOwner(store, { archiveId });
  // With the owner of a copy, `--keep` would delete from an archive that a cluster uses.
  if (owner === undefined) {
    const hint = 'If it is the archive of a cluster, run "tailrace archive adopt --force" there. Or give another place';
    throw reject(`it has archived objects, but no ${ownerKey}`, hint);
  }
  if (owner.archiveId !== archiveId) {
    const why = `it has the archive of another cluster (${owner.clusterId ?? owner.archiveId}), or a copy of that`;
    throw reject(why, "Give each cluster that has an archive a folder or prefix of its own");
  }
}

async function hasObjects(store: Store): Promise<boolean> {
  for await (const page of store.scan(archiveFolder)) if (page.some(({ key }) => rangeOfKey(key))) return true;
  return false;
}

export class ArchiveCopier {
  readonly #context: CopyContext;
  readonly #inventory: Inventory;
  #listed: Promise<ListedPieces> | undefined;

  constructor(context: CopyContext, inventory: Inventory) {
    this.#context = context;
    this.#inventory = inventory;
  }

  async copy(range: LogRange): Promise<void> {
    if (range.archived === undefined) return;
    this.#listed ??= ListedPieces.in(this.#context.store);
    const listed = await this.#listed;
    const objects = objectsOf(range.archived, 0, (page) => this.#copyPage(range, page));
    await forEachPiece(objects, async (piece) => {
      const key = objectKeyOf(range.id, piece);
      if (listed.has(range.id, piece) && !this.#isDamaged(key)) return;
      const bytes = await this.#fetch(range, piece);
      await this.#write(key, bytes, piece.end.offset - piece.start.offset);
      listed.add(key, bytes.length);
    });
  }

  async #copyPage(range: LogRange, object: ArchiveObject): Promise<ArchivePage> {
    const key = objectKeyOf(range.id, object);
    const stored = await readPage(this.#context.store, range.id, object);
    if (typeof stored !== "string" && !this.#isDamaged(key)) return stored;
    const bytes = await this.#context.source.page(range, object);
    await this.#write(key, bytes, 0);
    return decodePage(bytes);
  }

  async #fetch(range: LogRange, piece: ArchiveObject): Promise<Uint8Array> {
    const { store, source } = this.#context;
    // An earlier backup may have copied it before it was archived.
    const earlierKey = piecesFolder + objectKeyOf(range.id, piece).slice(archiveFolder.length);
    const earlier =
      this.#inventory.usable.has(earlierKey) && (await readArchivedPiece(store, range.id, piece, earlierKey));
    if (earlier instanceof Uint8Array) return earlier;
    const { start, end } = piece;
    const read = await source.piece(range, { startIndex: start.index, endIndex: end.index }, start);
    if (!sameBytes(read.end.digest, end.digest)) throw changed(range, "an archived piece differs from its list");
    return read.bytes;
  }

  async #write(key: string, bytes: Uint8Array, records: number): Promise<void> {
    const { store, tally } = this.#context;
    await store.put(key, bytes);
    tally.add(bytes.length, records);
    if (!this.#isDamaged(key)) return;
    tally.replaced.add(key);
    await forgetDamage(store, key);
  }

  #isDamaged(key: string): boolean {
    return this.#inventory.noted.has(key) && !this.#context.tally.replaced.has(key);
  }
}

/**
 * Whether the store has all archived objects of these logs, and none is being removed.
 * @param removing Must have been read after the hold was written.
 */
export async function hasArchived(
  store: Store,
  logs: readonly ArchivedLog[],
  removing: ReadonlySet<string>,
): Promise<boolean> {
  const ranges = archivedRangesOf(logs);
  if (ranges.length === 0) return true;
  const held = new HeldRanges();
  for (const range of ranges) held.add(range);
  for (const range of [...removing].map(rangeOfKey)) if (range !== undefined && held.has(range)) return false;
  const listed = await ListedPieces.in(store);
  for (const log of logs) if ((await missingObjectsOf(store, log, listed)).length > 0) return false;
  return true;
}
