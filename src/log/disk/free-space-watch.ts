/**
 * Watches the free space of the volume. Appends must not use the space that is reserved for operations that release
 * space, such as deletions.
 * @module
 */

import type { Clock } from "../../host/clock.ts";
import type { Disk, DiskSpace } from "../../host/disk.ts";
import { freeSpaceReserve, noInodes } from "../../model/disk-advice.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";

const checkEveryMs = 500;
const gibibyte = 1 << 30;
/**
 * The disk counts as full for this long after it has rejected an append. Only such a rejection reveals an exhausted
 * quota or too many open files.
 */
export const rejectedForMs = 30_000;

/** Tracks whether there is space for appends. `rejection()` starts a new check if the last one is half a second old. */
export class FreeSpaceWatch {
  readonly #disk: Disk;
  readonly #clock: Clock;
  readonly #path: string;
  readonly #reserve: number;
  readonly #failed: (error: Error) => void;
  #space: DiskSpace | undefined;
  #checkedMs = Number.NEGATIVE_INFINITY;
  #isChecking = false;
  #newestRejection: { error: NoSpaceError; atMs: number } | undefined;

  constructor(disk: Disk, clock: Clock, path: string, reserve: number, failed: (error: Error) => void) {
    this.#disk = disk;
    this.#clock = clock;
    this.#path = path;
    this.#reserve = reserve;
    this.#failed = failed;
  }

  /** Called when a check begins. The returned function is called when the result takes effect. */
  onCheck: () => () => void = () => () => {};

  /**
   * Returns the error to reject appends with, or `undefined` if there is enough space.
   * @param neededBytes Space that the journal will grow into, and that segments will need for unflushed batches.
   * @param reserveUsable Fraction of the reserve that the appends may use, from 0 to 1.
   */
  rejection(neededBytes: number, reserveUsable = 0): NoSpaceError | undefined {
    if (this.#clock.monotonicMs() - this.#checkedMs >= checkEveryMs && !this.#isChecking) {
      this.check().catch((error: Error) => this.#failed(error));
    }
    if (!this.#space) return undefined;
    const { freeBytes, totalBytes } = this.#space;
    const reserveBytes = reserveBytesOf(totalBytes, this.#reserve) * (1 - reserveUsable);
    if (freeBytes - neededBytes >= reserveBytes) return undefined;
    const kept = Math.ceil(reserveBytes);
    return new NoSpaceError(
      `the volume of ${this.#path} has ${freeBytes} bytes free. ${neededBytes} of them are needed for ` +
        `the journal and unflushed batches, and the limit free_space_reserve keeps ${kept} free`,
      freeSpaceReserve,
    );
  }

  /** The size of the volume, and how much of it appends may still use, as of the last check. */
  usage(neededBytes: number): { volumeBytes: number; reserveBytes: number; availableBytes: number } {
    const { freeBytes = 0, totalBytes = 0 } = this.#space ?? {};
    const reserveBytes = Math.ceil(reserveBytesOf(totalBytes, this.#reserve));
    const availableBytes = freeBytes - neededBytes - reserveBytes;
    return { volumeBytes: totalBytes, reserveBytes, availableBytes: Math.max(availableBytes, 0) };
  }

  /** As of the last check. */
  get freeInodes(): number | undefined {
    return this.#space?.freeInodes;
  }

  /** Records that the disk had no space for an append that `rejection()` had accepted. */
  rejected(error: NoSpaceError): void {
    this.#newestRejection = { error, atMs: this.#clock.monotonicMs() };
  }

  /** Why some or all appends are rejected now. Without free inodes, only appends that need a new file fail. */
  lack(neededBytes: number): NoSpaceError | undefined {
    const rejection = this.rejection(neededBytes);
    if (rejection) return rejection;
    if (this.#space?.freeInodes === 0) {
      return new NoSpaceError(`the volume of ${this.#path} has no free inodes for new files`, noInodes);
    }
    const newest = this.#newestRejection;
    return newest && this.#clock.monotonicMs() - newest.atMs < rejectedForMs ? newest.error : undefined;
  }

  async check(): Promise<void> {
    this.#isChecking = true;
    try {
      const checked = this.onCheck();
      this.#space = await this.#disk.space(this.#path);
      checked();
      this.#checkedMs = this.#clock.monotonicMs();
    } finally {
      this.#isChecking = false;
    }
  }
}

/**
 * The limit `free_space_reserve` of a volume.
 * @param reserve Fraction of the volume, from 0 to 1.
 */
export function reserveBytesOf(totalBytes: number, reserve: number): number {
  return Math.max(totalBytes * reserve, totalBytes >= gibibyte ? gibibyte / 16 : 0);
}
