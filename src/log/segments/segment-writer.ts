/**
 * Writes batches to the segments of one log. Seals full segments and begins new ones.
 * @module
 */

import type { DiskFile } from "../../host/disk.ts";
import { DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import type { LogState } from "../state/log-state.ts";
import type { SyncCounts } from "../state/types.ts";
import type { FlushContents } from "./flush-contents.ts";
import type { FolderSyncs } from "./folder-syncs.ts";
import type { SegmentContext } from "./segment.ts";
import type { Segments } from "./segments.ts";

/** Dependencies of a segment writer. It needs no journal. */
export interface WriterContext extends SegmentContext {
  readonly folderSyncs: FolderSyncs;
  readonly counters: { readonly syncs: SyncCounts };
  /** The folder with a subfolder for each group. */
  readonly groupsFolder: string;
}

/** Writes the segment files of one log. Two flushes may write at a time, but only one may begin a segment. */
export class SegmentWriter {
  readonly #group: number;
  readonly #segments: Segments;
  readonly #context: WriterContext;
  /** New files whose first write was rejected. */
  readonly #abandoned = new Set<string>();
  /** Number of unsynced writes to the active segment. */
  #unsynced = 0;
  #foldersMade: boolean;

  constructor(log: Pick<LogState, "group" | "hasFiles">, segments: Segments, context: WriterContext) {
    this.#group = log.group;
    this.#segments = segments;
    this.#context = context;
    this.#foldersMade = log.hasFiles;
  }

  /**
   * Seals the active segment and begins the next one.
   * @throws {NoSpaceError}
   * @throws {DiskError}
   */
  async begin(firstIndex: number): Promise<void> {
    const { handles, counters, disk } = this.#context;
    const sealed = this.#segments.active;
    if (sealed) {
      await handles.use(sealed.path, false, async (file) => {
        // rule sealed-segment-size: after a restart, the file's size is taken as the end of the segment's batches
        await existing(file, sealed.path).truncate(sealed.sizeBytes);
        counters.syncs.seal += 1;
        // rule sync-sealed-segment: recovery trusts a sealed segment's size, so that size must be durable
        await file?.sync();
      });
      // Save the index only if it is in memory. An evicted index is completed by the next read, because scanning the
      // segment here would delay other flushes.
      if (sealed.indexChanged) await sealed.writeIndexFile();
    }
    this.#segments.needsFolder();
    if (!this.#foldersMade) await disk.makeFolder(this.#segments.folder);
    this.#segments.begin(firstIndex);
  }

  /**
   * Writes and syncs batches through one file handle.
   * @param waitToSync Resolves when the file may be synced. Resolves with false if an earlier flush failed. This write
   * then returns false without syncing.
   */
  async write(
    path: string,
    taken: FlushContents,
    isNew: boolean,
    waitToSync: () => Promise<boolean>,
  ): Promise<boolean> {
    const { handles, counters } = this.#context;
    let isOpened = false;
    try {
      const synced = await handles.use(path, isNew, async (file) => {
        isOpened = true;
        if (!isNew) this.#unsynced += 1;
        await existing(file, path).write(taken.parts, taken.position);
        if (!(await waitToSync())) return false;
        counters.syncs.flush += 1;
        taken.direct?.syncing();
        // rule acknowledge-after-flush-sync: until the sync returns, a power failure can still lose the batches. A sync
        // through another handle could miss a failed write
        await file?.sync();
        if (!isNew) this.#unsynced -= 1;
        return true;
      });
      // rule sync-new-segment-name: otherwise a power failure could lose the new file and its acknowledged batches
      if (synced && isNew) await this.#syncFolders();
      return synced;
    } catch (error) {
      if (error instanceof NoSpaceError && isNew) {
        this.#segments.abandonLast();
        if (isOpened) this.#abandoned.add(path);
      }
      throw error;
    }
  }

  async #syncFolders(): Promise<void> {
    const { folderSyncs, groupsFolder } = this.#context;
    await folderSyncs.sync(this.#segments.folder);
    if (this.#foldersMade) return;
    await folderSyncs.sync(`${groupsFolder}/${this.#group}`);
    await folderSyncs.sync(groupsFolder);
    this.#foldersMade = true;
  }

  /**
   * Removes the bytes of rejected flushes, and syncs the removal.
   * @throws {NoSpaceError} The rollback must be retried before anything else is written.
   */
  async rollBack(): Promise<void> {
    const { handles, counters, folderSyncs } = this.#context;
    const active = this.#segments.active;
    if (active && this.#unsynced > 0) {
      await handles.use(active.path, false, async (file) => {
        if (!file) return;
        // rule roll-back-rejected-flush: otherwise recovery could accept batches whose appends were rejected
        await file.truncate(active.sizeBytes);
        counters.syncs.other += 1;
        // rule sync-rolled-back-flush: otherwise the rejected bytes could reappear after a power failure
        await file.sync();
      });
      this.#unsynced = 0;
    }
    if (this.#abandoned.size === 0) return;
    for (const path of this.#abandoned) {
      // rule remove-rejected-segment: otherwise recovery could accept the rejected batches in this file
      await handles.remove(path);
    }
    // rule sync-removed-segment: otherwise the removed files could reappear after a power failure
    await folderSyncs.sync(this.#segments.folder);
    this.#abandoned.clear();
  }
}

/** The file of a segment, which must exist. */
function existing(file: DiskFile | undefined, path: string): DiskFile {
  if (!file) throw new DiskError(`Cannot write batches to ${path}: the file is missing`, "ENOENT");
  return file;
}
