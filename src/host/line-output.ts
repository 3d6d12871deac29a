/**
 * Writes lines to standard output or standard error without blocking. The runtimes' own streams block, throw, or buffer
 * without limit.
 * - A line that can't be written, because the reader is gone or the disk is full, is dropped and counted. Later lines
 *   are still attempted.
 * - While the reader is busy, lines are buffered up to `waitingMaxBytes`. On exit, the process flushes as many lines as
 *   it can.
 * @module
 */
import * as fs from "node:fs";
import * as net from "node:net";
import * as tty from "node:tty";
import { codeOf } from "./system-errors.ts";

const waitingMaxBytes = 4 << 20;
/** Delay before retrying a busy reader. */
const retryMs = 10;
/** How long a busy reader can delay the exit of the process. */
const lastWaitMaxMs = 500;

export class LineOutput {
  readonly #fd: number;
  readonly #waiting: Buffer[] = [];
  #waitingBytes = 0;
  /** The first buffered line was partly written. */
  #isMidLine = false;
  /** A partly written line was dropped, so the next line must start with a newline. */
  #needsNewline = false;
  #timer: NodeJS.Timeout | undefined;
  #lost = 0;

  constructor(descriptor: 1 | 2) {
    this.#fd = nonBlocking(descriptor);
    process.once("exit", () => this.#writeLast());
  }

  /** Lines that were dropped. */
  get lost(): number {
    return this.#lost;
  }

  /** Writes whole lines: `text` must end with a newline. If `text` is dropped, it counts as one lost line. */
  write(text: string): void {
    const bytes = Buffer.from(text);
    if (this.#waitingBytes + bytes.length > waitingMaxBytes) {
      this.#lost++;
      return;
    }
    this.#waiting.push(bytes);
    this.#waitingBytes += bytes.length;
    if (this.#timer === undefined) this.#writeWaiting();
  }

  /** Writes as much as the reader accepts now, and retries the rest later. */
  #writeWaiting(): void {
    this.#timer = undefined;
    if (this.#writeSome()) return;
    this.#timer = setTimeout(() => this.#writeWaiting(), retryMs);
    this.#timer.unref();
  }

  /** @returns false while the reader is busy. */
  #writeSome(): boolean {
    for (let first = this.#waiting[0]; first !== undefined; first = this.#waiting[0]) {
      try {
        if (this.#needsNewline) this.#needsNewline = fs.writeSync(this.#fd, "\n") === 0;
        const written = fs.writeSync(this.#fd, first);
        this.#waitingBytes -= written;
        this.#isMidLine = written < first.length;
        if (this.#isMidLine) this.#waiting[0] = first.subarray(written);
        else this.#waiting.shift();
      } catch (error) {
        if (isBusy(error)) return false;
        this.#drop(first);
      }
    }
    return true;
  }

  #drop(line: Buffer): void {
    this.#needsNewline ||= this.#isMidLine;
    this.#isMidLine = false;
    this.#waiting.shift();
    this.#waitingBytes -= line.length;
    this.#lost++;
  }

  #writeLast(): void {
    const endMs = performance.now() + lastWaitMaxMs;
    const neverNotified = new Int32Array(new SharedArrayBuffer(4));
    while (!this.#writeSome() && performance.now() < endMs) Atomics.wait(neverNotified, 0, 0, retryMs);
  }
}

function isBusy(error: unknown): boolean {
  const code = codeOf(error);
  return code === "EAGAIN" || code === "EINTR";
}

/** Returns a non-blocking descriptor for the same file, pipe, socket or terminal. */
function nonBlocking(descriptor: 1 | 2): number {
  if (tty.isatty(descriptor)) return reopened(descriptor);
  const stat = fs.fstatSync(descriptor);
  if (!stat.isFIFO() && !stat.isSocket()) return descriptor;
  // No runtime has fcntl. Bun and Node set O_NONBLOCK when they create the descriptor's stream, and Deno sets it when
  // the `net.Socket` below is created.
  const stream = descriptor === 1 ? process.stdout : process.stderr;
  keptStreams.push("Deno" in globalThis ? new net.Socket({ fd: descriptor, readable: false, writable: true }) : stream);
  return descriptor;
}

/** Keeps the streams from being garbage-collected, which would close their descriptors. */
const keptStreams: unknown[] = [];

/** Reopens a terminal. The inherited open file is shared with the shell, which must not get O_NONBLOCK. */
function reopened(descriptor: 1 | 2): number {
  const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = fs.constants;
  try {
    return fs.openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY);
  } catch {
    // Reopening fails on macOS, and for another user's terminal. The descriptor then stays blocking, so Ctrl-S in the
    // terminal blocks the process.
    return descriptor;
  }
}
