/**
 * Limits how many logs have a write queue and a reader. These components are created when a log is used, and the log is
 * *active* until they are released. A log that isn't active doesn't change, so sums over all logs visit only active ones.
 * @module
 */
import type { LogState } from "./log-state.ts";

/** A log as `ActiveLogs` sees it. */
export interface ReleasableLog {
  readonly state: LogState;
  /** Releases the log's components, unless they are in use. Returns whether it did. */
  release(): boolean;
}

export class ActiveLogs {
  readonly #max: number;
  /** Oldest first. */
  readonly #logs = new Set<ReleasableLog>();
  #inactiveUnflushedBytes = 0;
  /** Number of logs that the next attempt tries to release. */
  #due = 0;

  constructor(max: number) {
    this.#max = max;
  }

  /** Bytes of all logs that are only in the journal. */
  get unflushedBytes(): number {
    let bytes = this.#inactiveUnflushedBytes;
    for (const { state } of this.#logs) bytes += state.unflushed.bytes;
    return bytes;
  }

  /** Number of corrupt logs. They are always active. */
  get corruptCount(): number {
    let count = 0;
    for (const { state } of this.#logs) if (state.corruption !== undefined) count++;
    return count;
  }

  /** Counts a new log, which is not active yet. */
  add({ state }: ReleasableLog): void {
    this.#inactiveUnflushedBytes += state.unflushed.bytes;
  }

  remove(log: ReleasableLog): void {
    if (!this.#logs.delete(log)) this.#inactiveUnflushedBytes -= log.state.unflushed.bytes;
  }

  activated(log: ReleasableLog): void {
    this.#inactiveUnflushedBytes -= log.state.unflushed.bytes;
    this.#logs.add(log);
    if (this.#logs.size <= this.#max) return;
    // Not at once: the caller may be a listener of another log, whose write queue is in the middle of a step.
    if (this.#due === 0) void Promise.resolve().then(() => this.#releaseOldest());
    // Two for one, to catch up after a time in which many logs were in use.
    this.#due += 2;
  }

  #releaseOldest(): void {
    for (const log of this.#logs) {
      if (this.#due-- === 0 || this.#logs.size <= this.#max) break;
      this.#logs.delete(log);
      if (log.release()) this.add(log);
      else this.#logs.add(log);
    }
    this.#due = 0;
  }
}
