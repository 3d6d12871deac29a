/**
 * Advances a log's commit index. Readers also need the offset at that index. If the batch is only in a segment, its
 * offset is read from disk before the commit index advances.
 * @module
 */
import { assert } from "../../base/assert.ts";
import type { LogState } from "./log-state.ts";

/** The log that owns a commit index. */
interface CommitOwner {
  /** Reads the offset at an index. */
  offsetAt(index: number): Promise<number>;
  /** Called whenever the commit index advances. */
  commitMoved(): void;
}

/** The commit index of one log. */
export class CommitIndex {
  readonly #log: LogState;
  readonly #owner: CommitOwner;
  #reading: Promise<void> | undefined;

  constructor(log: LogState, owner: CommitOwner) {
    this.#log = log;
    this.#owner = owner;
  }

  /** All batches below `index` are committed. */
  set(index: number): void {
    const log = this.#log;
    if (index > log.durable.index) assert(false, `commit ${index} is beyond the durable end ${log.durable.index}`);
    log.committed = Math.max(log.committed, index);
    if (index <= log.commit.index) return;
    log.machine.committed(index);
    const offset = this.#offsetInMemory(index);
    if (offset !== undefined) this.#move(index, offset);
    else this.#reading ??= this.#readOffset(index);
  }

  /** Waits until no offset is being read. */
  async idle(): Promise<void> {
    while (this.#reading) await this.#reading;
  }

  #offsetInMemory(index: number): number | undefined {
    const { durable, flushed, unflushed } = this.#log;
    if (index === durable.index) return durable.offset;
    if (index === flushed.end.index) return flushed.end.offset;
    return index >= unflushed.startIndex && index < unflushed.endIndex ? unflushed.entry(index).baseOffset : undefined;
  }

  async #readOffset(index: number): Promise<void> {
    const log = this.#log;
    const { logNumber } = log;
    // The read fails if the log was removed, is corrupt, or has failed. Ignore the error, because the log's readers get
    // it anyway. The next `set` tries again.
    const offset = await this.#owner.offsetAt(index).catch(() => undefined);
    this.#reading = undefined;
    if (offset === undefined || log.logNumber !== logNumber) return;
    if (index > log.commit.index) this.#move(index, offset);
    if (log.committed > log.commit.index) this.set(log.committed);
  }

  #move(index: number, offset: number): void {
    this.#log.commit = { index, offset };
    this.#owner.commitMoved();
  }
}
