/**
 * Limits how many logs have a write queue and a reader. These components are created when a log is used, and the log is
 * *active* until they are released. A log that isn't active doesn't change, so sums over all logs visit only active ones.
 * @module
 */
import { present } from "../../base/assert.ts";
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
  /** Kept between releases, because a new iterator would have to skip all the entries that they have deleted. */
  #oldest: Iterator<ReleasableLog, undefined> | undefined;
  /** May still have logs that were repaired. */
  readonly #corrupt = new Set<ReleasableLog>();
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

  /** Number of corrupt logs. Each health check asks for it, so it visits no other logs. */
  get corruptCount(): number {
    for (const log of this.#corrupt) if (log.state.corruption === undefined) this.#corrupt.delete(log);
    return this.#corrupt.size;
  }

  corruptGroups(): number[] {
    return [...this.#corrupt].flatMap(({ state }) => (state.corruption === undefined ? [] : state.group));
  }

  corrupted(log: ReleasableLog): void {
    this.#corrupt.add(log);
  }

  /** Counts a new log, which is not active yet. */
  add(log: ReleasableLog): void {
    this.#inactiveUnflushedBytes += log.state.unflushed.bytes;
    if (log.state.corruption !== undefined) this.corrupted(log);
  }

  remove(log: ReleasableLog): void {
    this.#corrupt.delete(log);
    // An iterator that stands still retains every earlier table of its set.
    this.#oldest = undefined;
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
    for (; this.#due > 0 && this.#logs.size > this.#max; this.#due--) {
      this.#oldest ??= this.#logs.values();
      const log = present(this.#oldest.next().value, "the set isn't empty");
      this.#logs.delete(log);
      if (log.release()) this.add(log);
      else this.#logs.add(log);
    }
    this.#due = 0;
  }
}
