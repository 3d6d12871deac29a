import * as fs from "node:fs";
import { assert } from "../base/assert.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import type { DiskFile } from "./disk.ts";
import { diskFailure, failWith, syncFailure } from "./system-errors.ts";

/**
 * Writes up to this size run on the calling thread. Copying them to the page cache is faster than handing them to
 * another thread, and they can't queue behind syncs in the runtime's small thread pool.
 */
export const syncWriteMaxBytes = 64 << 10;

/** Maximum number of buffers that Linux accepts in one call (IOV_MAX). */
const partsMax = 1024;

/**
 * Opens a file or folder. Returns a plain descriptor, because the runtimes close an unreferenced `FileHandle`, which
 * would release its lock.
 */
export function openDescriptor(path: string, flags: number): Promise<number> {
  return new Promise((resolve, reject) => {
    fs.open(path, flags, 0o666, (error, fd) => (error ? reject(error) : resolve(fd)));
  });
}

/** Called after each sync, with its duration as seen by this thread. */
export type SyncListener = (ms: number) => void;

/**
 * An open file.
 * - `close` waits for calls in flight. The system may reuse a closed descriptor at once, so a late write could go to
 *   another file.
 * - A call after `close` is a bug in the caller.
 */
export class NodeFile implements DiskFile {
  readonly #path: string;
  readonly #fd: number;
  readonly #synced: SyncListener | undefined;
  #inFlight = 0;
  #open = true;
  #onIdle: (() => void) | undefined;

  constructor(path: string, fd: number, synced?: SyncListener) {
    this.#synced = synced;
    this.#path = path;
    this.#fd = fd;
  }

  async size(): Promise<number> {
    const fail = failWith("Cannot read the size of", this.#path);
    const { size } = await this.#call<fs.Stats>((done) => fs.fstat(this.#fd, done)).catch(fail);
    return size;
  }

  async read(into: Uint8Array, at: number): Promise<number> {
    let filled = 0;
    while (filled < into.length) {
      const count = await this.#call<number>((done) =>
        fs.read(this.#fd, into, filled, into.length - filled, at + filled, done),
      ).catch(failWith("Cannot read", this.#path));
      if (count === 0) break;
      filled += count;
    }
    return filled;
  }

  async readRecent(into: Uint8Array, at: number): Promise<number> {
    this.#assertOpen();
    let filled = 0;
    try {
      while (filled < into.length) {
        const count = fs.readSync(this.#fd, into, filled, into.length - filled, at + filled);
        if (count === 0) break;
        filled += count;
      }
    } catch (error) {
      throw diskFailure("Cannot read", this.#path, error);
    }
    return filled;
  }

  async write(parts: readonly Uint8Array[], at: number): Promise<void> {
    let total = 0;
    for (const part of parts) total += part.length;
    const onThisThread = total <= syncWriteMaxBytes;
    let rest = parts;
    let position = at;
    const end = at + total;
    while (position < end) {
      const some = rest.length > partsMax ? rest.slice(0, partsMax) : rest;
      const written = onThisThread ? this.#writeInline(some, position) : await this.#writeInPool(some, position);
      // A write may be short, at a size limit or on a full volume. The loop continues, and the next write fails with
      // the reason. A write of 0 bytes is an error, because the loop might never end.
      if (written === 0) throw new NoSpaceError(`Cannot write to ${this.#path}: the system wrote no more bytes`);
      position += written;
      if (position < end) rest = after(rest, written);
    }
    assert(position === end, "the system wrote more bytes than requested");
  }

  async sync(): Promise<void> {
    const startMs = performance.now();
    await this.#call<void>((done) => fs.fdatasync(this.#fd, (error) => done(error && syncFailure(this.#path, error))));
    this.#synced?.(performance.now() - startMs);
  }

  async truncate(size: number): Promise<void> {
    await this.#call<void>((done) => fs.ftruncate(this.#fd, size, done)).catch(failWith("Cannot truncate", this.#path));
  }

  async close(): Promise<void> {
    assert(this.#open, `${this.#path} is closed twice`);
    this.#open = false;
    if (this.#inFlight > 0) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve;
      });
    }
    await new Promise<void>((resolve, reject) => {
      fs.close(this.#fd, (error) => (error ? reject(diskFailure("Cannot close", this.#path, error)) : resolve()));
    });
  }

  #assertOpen(): void {
    if (!this.#open) assert(false, `${this.#path} is used after close`);
  }

  #writeInline(parts: readonly Uint8Array[], at: number): number {
    this.#assertOpen();
    try {
      const [only] = parts;
      if (parts.length === 1 && only !== undefined) return fs.writeSync(this.#fd, only, 0, only.length, at);
      return fs.writevSync(this.#fd, parts, at);
    } catch (error) {
      throw diskFailure("Cannot write to", this.#path, error);
    }
  }

  #writeInPool(parts: readonly Uint8Array[], at: number): Promise<number> {
    const written = this.#call<number>((done) => fs.writev(this.#fd, parts, at, done));
    return written.catch(failWith("Cannot write to", this.#path));
  }

  /** Runs one call in the thread pool, and counts it as in flight. */
  #call<T>(start: (done: (error: Error | null | undefined, value: T) => void) => void): Promise<T> {
    this.#assertOpen();
    this.#inFlight += 1;
    return new Promise<T>((resolve, reject) => {
      start((error, value) => {
        this.#inFlight -= 1;
        if (this.#inFlight === 0) this.#onIdle?.();
        if (error) reject(error);
        else resolve(value);
      });
    });
  }
}

/** Returns `parts` without their first `count` bytes. */
function after(parts: readonly Uint8Array[], count: number): readonly Uint8Array[] {
  let left = count;
  const index = parts.findIndex((part) => {
    if (part.length > left) return true;
    left -= part.length;
    return false;
  });
  assert(index >= 0, "some bytes remain to be written");
  return parts.slice(index).map((part, at) => (at === 0 ? part.subarray(left) : part));
}
