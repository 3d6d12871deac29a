/**
 * Keeps the archived objects that a backup needs from being deleted, by the cluster's sweep or by another backup's
 * `--keep`. A backup writes its hold before it copies or checks any of these objects.
 * @module
 */

import { ArchiveError } from "../archive/archive-error.ts";
import { HeldRanges, removeHold, writeHold } from "../archive/holds.ts";
import { backupNames } from "../archive/manifest.ts";
import { archiveFolder, type ObjectRange, rangeOfKey } from "../archive/objects.ts";
import { claimOwner, ownerKey, readOwner } from "../archive/owner.ts";
import type { Store } from "../archive/store.ts";
import { readSweepNote } from "../archive/sweep-note.ts";
import { pause } from "../base/backoff.ts";
import { type ArchivedLog, archivedRangesOf, ListedPieces, missingObjectsOf } from "./archived-part.ts";
import { BackupError } from "./backup-error.ts";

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
  async beforeRelease<T>(write: () => Promise<T>): Promise<T> {
    this.#stopped.throwIfAborted();
    const written = write();
    this.#writing = written.catch(() => {});
    return await written;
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
    new BackupError(`Cannot back up archived streams to ${store.name}: ${why}. ${hint}.`);
  // A copy gets its owner before any object, so read them in the opposite order.
  let owner = await readOwner(store);
  if (owner === undefined && !(await hasObjects(store))) await claimOwner(store, { archiveId }, pause);
  owner ??= await readOwner(store);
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
