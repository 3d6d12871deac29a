/**
 * Decides when the journal is purged. The time of the last purge is in a file, so that restarts neither delay the next
 * one nor cause more of them. The file is never synced: losing it costs one early purge or one interval.
 * @module
 */
import { putU64, readU64 } from "../base/bytes.ts";
import type { Clock } from "../host/clock.ts";
import type { Disk } from "../host/disk.ts";
import { createFile, readAt, withFile } from "./disk/files.ts";
import { purgedFile } from "./format/format.ts";
import { ignoringDiskErrors } from "./journal/journal-index-file.ts";
import type { DataFolder } from "./state/types.ts";

/** A purge of `_consumers` and the following one of the journal must fit into a day, with time left for retries. */
export const purgeIntervalMicros = 8 * 3_600e6;

export interface PurgeScheduleOptions {
  readonly folder: Pick<DataFolder, "purgeJournal">;
  /** Of the data folder. */
  readonly path: string;
  readonly disk: Disk;
  readonly clock: Pick<Clock, "nowMicros">;
}

export class PurgeSchedule {
  readonly #options: PurgeScheduleOptions;
  readonly #path: string;
  #lastMicros = 0;

  private constructor(options: PurgeScheduleOptions) {
    this.#options = options;
    this.#path = `${options.path}/journal/${purgedFile.name}`;
  }

  /** Without a file, the first interval begins now. If that can't be recorded, a purge is due. */
  static async open(options: PurgeScheduleOptions): Promise<PurgeSchedule> {
    const schedule = new PurgeSchedule(options);
    const read = () =>
      ignoringDiskErrors(() => withFile(options.disk, schedule.#path, (file) => readAt(file, 0, purgedFile.bytes)));
    if ((await read()) === undefined) await schedule.#record(options.clock.nowMicros());
    const bytes = await read();
    if (bytes?.length === purgedFile.bytes) schedule.#lastMicros = readU64(bytes, 0);
    return schedule;
  }

  /** Also true if a wrong clock has recorded a time far in the future. */
  get isDue(): boolean {
    return Math.abs(this.#options.clock.nowMicros() - this.#lastMicros) >= purgeIntervalMicros;
  }

  /** Returns and throws like `DataFolder.purgeJournal`. After a failure, the purge stays due. */
  async purge(): Promise<boolean> {
    const startMicros = this.#options.clock.nowMicros();
    const hasPurged = await this.#options.folder.purgeJournal();
    this.#lastMicros = startMicros;
    if (hasPurged) await this.#record(startMicros);
    return hasPurged;
  }

  async #record(micros: number): Promise<void> {
    const bytes = new Uint8Array(purgedFile.bytes);
    putU64(bytes, 0, micros);
    await ignoringDiskErrors(async () => {
      const file = await createFile(this.#options.disk, this.#path);
      await file.write([bytes], 0).finally(() => file.close());
    });
  }
}
