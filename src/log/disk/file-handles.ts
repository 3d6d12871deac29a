/**
 * Keeps recently used files open. A file in use stays open, because it must be synced through the same handle that
 * wrote it. Otherwise the system may not report a failed write (docs/internals/disk.md).
 * @module
 */
import type { Disk, DiskFile } from "../../host/disk.ts";

interface Entry {
  readonly path: string;
  readonly file: Promise<DiskFile | undefined>;
  uses: number;
  /** Called when the last use ends. */
  onUnused: () => void;
}

/** Keeps at most `max` files open, besides those in use. */
export class FileHandles {
  readonly #disk: Disk;
  readonly #max: number;
  /** Least recently used first. */
  readonly #entries = new Map<string, Entry>();

  constructor(disk: Disk, max: number) {
    this.#disk = disk;
    this.#max = max;
  }

  /** Calls `work` with the open file, or with `undefined` if the file doesn't exist and `create` is false. */
  async use<T>(path: string, create: boolean, work: (file: DiskFile | undefined) => Promise<T>): Promise<T> {
    let entry = this.#acquire(path, create);
    try {
      let file = await this.#opened(entry);
      if (!file && create) {
        // The entry came from a concurrent call without `create`, which found no file. Open again to create the file.
        this.#release(entry);
        entry = this.#acquire(path, create);
        file = await this.#opened(entry);
      }
      return await work(file);
    } finally {
      this.#release(entry);
      await this.#closeOldest();
    }
  }

  /** Closes a file when it is no longer in use. */
  async close(path: string): Promise<void> {
    const entry = this.#entries.get(path);
    if (entry) await this.#close(entry);
  }

  /** Closes a file and removes it. */
  async remove(path: string): Promise<void> {
    await this.close(path);
    await this.#disk.remove(path);
    // A read may have opened the file again. That handle would keep the file's disk space in use, and writes to a new
    // file with the same name would be lost.
    await this.close(path);
  }

  /** Closes all files below a folder, and removes the folder by calling `remove`. */
  async removeFolder(folder: string, remove: () => Promise<void>): Promise<void> {
    await this.closeBelow(folder);
    await remove();
    // A read may have reopened a file during the removal, and its handle would pin the disk space.
    await this.closeBelow(folder);
  }

  /** Closes all files below a folder when they are no longer in use. */
  async closeBelow(folder: string): Promise<void> {
    for (const [path, entry] of [...this.#entries]) {
      if (path.startsWith(`${folder}/`)) await this.#close(entry);
    }
  }

  #acquire(path: string, create: boolean): Entry {
    const entry = this.#entries.get(path) ?? {
      path,
      file: this.#disk.open(path, { create }),
      uses: 0,
      onUnused: () => {},
    };
    this.#entries.delete(path);
    this.#entries.set(path, entry);
    entry.uses += 1;
    return entry;
  }

  #release(entry: Entry): void {
    entry.uses -= 1;
    if (entry.uses === 0) entry.onUnused();
  }

  /** Waits until the file is open. Drops the entry if the file doesn't exist or can't be opened. */
  async #opened(entry: Entry): Promise<DiskFile | undefined> {
    let file: DiskFile | undefined;
    try {
      file = await entry.file;
      return file;
    } finally {
      if (!file) this.#forget(entry);
    }
  }

  #forget(entry: Entry): void {
    if (this.#entries.get(entry.path) === entry) this.#entries.delete(entry.path);
  }

  async #closeOldest(): Promise<void> {
    for (const entry of this.#entries.values()) {
      if (this.#entries.size <= this.#max) return;
      if (entry.uses === 0) await this.#close(entry);
    }
  }

  async #close(entry: Entry): Promise<void> {
    if (this.#entries.get(entry.path) !== entry) return;
    this.#forget(entry);
    if (entry.uses > 0) {
      await new Promise<void>((resolve) => {
        entry.onUnused = resolve;
      });
    }
    const file = await entry.file.catch(() => undefined);
    await file?.close();
  }
}
