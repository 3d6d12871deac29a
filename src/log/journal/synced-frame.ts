/**
 * The number of the journal's newest synced frame, kept in a file of its own (docs/internals/format.md, "The newest
 * synced frame"). Without it, a journal that lost its end would look like one whose last frames were never written.
 *
 * - The number is written after the frame's sync and before its acknowledgement. So it may lag, but never leads.
 * - No append waits for a sync of this file. The number is exact after a kill, because the page cache survives. After a
 *   power cut it lags by about `syncedFrameDelayMs`.
 * @module
 */
import { putU32, putU64, readU32, readU64 } from "../../base/bytes.ts";
import { asError } from "../../base/thrown.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { Disk, DiskFile } from "../../host/disk.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { createFile, readAt, withFile } from "../disk/files.ts";
import { syncedFrameFile as at } from "../format/format.ts";
import type { LogSettings } from "../state/settings.ts";
import type { SyncCounts } from "../state/types.ts";
import { ignoringDiskErrors } from "./journal-index-file.ts";
import type { RingPlace } from "./ring-place.ts";

/** Returns `undefined` if the file is missing, unreadable, corrupt, or belongs to another journal. */
export async function readSyncedFrame({ disk, folder, hash, owner }: RingPlace): Promise<number | undefined> {
  const path = `${folder}/${at.name}`;
  const bytes = await ignoringDiskErrors(() => withFile(disk, path, (file) => readAt(file, 0, at.bytes)));
  const isValid =
    bytes?.length === at.bytes &&
    readU32(bytes, at.magicAt) === at.magic &&
    readU32(bytes, at.crcAt) === hash.crc32(bytes.subarray(at.magicAt), owner.crcKey);
  return isValid ? readU64(bytes, at.numberAt) : undefined;
}

/** Dependencies of the file's writer. */
export interface SyncedFrameContext extends Omit<RingPlace, "disk"> {
  readonly disk: Disk;
  readonly clock: Clock;
  readonly settings: LogSettings;
  readonly syncs: SyncCounts;
  /** Called when a write or sync has failed permanently. */
  readonly failed: (error: Error) => void;
}

/** Writes the file. */
export class SyncedFrame {
  readonly #context: SyncedFrameContext;
  readonly #bytes = new Uint8Array(at.bytes);
  #file: DiskFile | undefined;
  #isNameSynced = false;
  #timer: Timer | undefined;
  #syncing: Promise<void> = Promise.resolve();
  #isStopped = false;

  constructor(context: SyncedFrameContext) {
    this.#context = context;
    putU32(this.#bytes, at.magicAt, at.magic);
  }

  /** Records that the frame with this number is synced. Calls must not overlap. */
  async record(number: number): Promise<void> {
    const { disk, folder, hash, owner, clock, settings } = this.#context;
    const bytes = this.#bytes;
    putU64(bytes, at.numberAt, number);
    putU32(bytes, at.crcAt, hash.crc32(bytes.subarray(at.magicAt), owner.crcKey));
    try {
      this.#file ??= await createFile(disk, `${folder}/${at.name}`);
      await this.#file.write([bytes], 0);
    } catch (error) {
      // The frame is durable, so its appends must not be rejected. The next frame tries again.
      if (error instanceof NoSpaceError) return;
      throw error;
    }
    this.#timer ??= clock.after(settings.syncedFrameDelayMs, () => void this.syncNow());
  }

  /** Resolves when the recorded number is durable, or can't be made so. */
  syncNow(): Promise<void> {
    if (this.#timer === undefined) return this.#syncing;
    this.#timer.cancel();
    this.#syncing = this.#syncing.then(() => this.#sync());
    return this.#syncing;
  }

  /** No more syncs begin. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  async close(): Promise<void> {
    this.stop();
    await this.#syncing;
    await this.#file?.close();
  }

  async #sync(): Promise<void> {
    const { disk, folder, syncs, failed } = this.#context;
    if (this.#isStopped) return;
    this.#timer = undefined;
    try {
      syncs.other += 1;
      await this.#file?.sync();
      if (this.#isNameSynced) return;
      syncs.folder += 1;
      await disk.syncFolder(folder);
      this.#isNameSynced = true;
    } catch (error) {
      // The process may have no handle left for the folder. The next sync tries again.
      if (error instanceof NoSpaceError) return;
      this.stop();
      failed(asError(error));
    }
  }
}
