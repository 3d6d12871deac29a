import type { Disk } from "../../host/disk.ts";
import type { SyncCounts } from "../state/types.ts";

/** Syncs folders. Calls that arrive during a sync of the same folder all wait for a single follow-up sync. */
export class FolderSyncs {
  readonly #disk: Disk;
  readonly #counts: SyncCounts;
  readonly #running = new Map<string, Promise<void>>();
  readonly #next = new Map<string, Promise<void>>();

  constructor(disk: Disk, counts: SyncCounts) {
    this.#disk = disk;
    this.#counts = counts;
  }

  /** Makes a folder's current list of files and subfolders durable. */
  sync(path: string): Promise<void> {
    const running = this.#running.get(path);
    if (!running) return this.#start(path);
    // The running sync may have begun before the caller's change. Only the next one is sure to include it.
    const next =
      this.#next.get(path) ??
      running
        .catch(() => {})
        .then(() => {
          this.#next.delete(path);
          return this.#start(path);
        });
    this.#next.set(path, next);
    return next;
  }

  #start(path: string): Promise<void> {
    this.#counts.folder += 1;
    const sync = this.#disk.syncFolder(path).finally(() => {
      if (this.#running.get(path) === sync) this.#running.delete(path);
    });
    this.#running.set(path, sync);
    return sync;
  }
}

/** Counts that are all zero. */
export function noSyncs(): SyncCounts {
  return { journal: 0, journalFill: 0, flush: 0, seal: 0, folder: 0, other: 0 };
}
