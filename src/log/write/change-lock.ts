/**
 * Serializes the operations that change a log other than by appending, and blocks writes while such a change runs. A
 * read sees the log before or after a change, never a mix of both.
 * @module
 */

import { DiskError } from "../../model/disk-errors.ts";
import type { TailraceError } from "../../model/errors.ts";
import { isCorruption } from "../state/corruption-errors.ts";
import type { LogContext } from "./context.ts";
import type { WriteQueue } from "./write-queue.ts";

interface ChangeEvents {
  /** A change is about to begin. */
  changing(): void;
  /** A read found corruption. */
  corrupted(error: TailraceError): void;
}

/** The lock of one log. */
export class ChangeLock {
  readonly #queue: WriteQueue;
  readonly #context: LogContext;
  readonly #events: ChangeEvents;
  #changes: Promise<void> = Promise.resolve();
  /** Number of changes that are running or waiting for writes to end. Changes queued behind them don't count. */
  #changing = 0;
  /** Number of changes started since the log was opened. */
  #changesBegun = 0;
  /** Number of reads and changes that were requested and have not ended. */
  #users = 0;

  constructor(queue: WriteQueue, context: LogContext, events: ChangeEvents) {
    this.#queue = queue;
    this.#context = context;
    this.#events = events;
  }

  /** Whether a change is running or waiting. */
  get isChanging(): boolean {
    return this.#changing > 0;
  }

  get isInUse(): boolean {
    return this.#users > 0 || this.isChanging;
  }

  /**
   * Treats the creation of the log as its first change. Reads and other changes wait until batch 0 is durable or
   * rejected, because before that there is nothing to read.
   */
  creating(made: Promise<unknown>): void {
    this.#changing += 1;
    const done = () => {
      this.#changing -= 1;
    };
    this.#changes = made.then(done, done);
  }

  /** Waits for all requested changes. */
  idle(): Promise<void> {
    return this.#changes;
  }

  /**
   * Runs a read, and repeats it if a change began during it. If the log was removed, discards the result and throws the
   * error that the write queue was closed with.
   */
  async read<T>(read: () => Promise<T>): Promise<T> {
    for (;;) {
      this.#users += 1;
      if (this.isChanging) await this.#changes;
      const changesBegun = this.#changesBegun;
      try {
        if (this.#queue.closedBy) throw this.#queue.closedBy;
        const found = await read();
        if (this.#queue.closedBy) throw this.#queue.closedBy;
        if (changesBegun === this.#changesBegun) return found;
      } catch (error) {
        // If the log was removed or the data folder has failed or is closing, report that instead of the read error.
        const rejection = this.#queue.closedBy ?? this.#context.rejection(1);
        if (rejection) throw rejection;
        if (changesBegun === this.#changesBegun) {
          if (isCorruption(error)) this.#events.corrupted(error);
          throw error;
        }
      } finally {
        this.#users -= 1;
      }
      // A change began during the read, which may have seen a mix of both states. Read again.
    }
  }

  /** Waits until nothing is being written, then runs a change. New writes wait until it is complete. */
  change(change: () => Promise<void>): Promise<void> {
    const run = async () => {
      if (this.#queue.closedBy) throw this.#queue.closedBy;
      this.#changing += 1;
      this.#queue.hold();
      try {
        // rule change-idle-log: check again after each wait, because another flush may have begun
        while (this.#queue.isWriting) await this.#queue.writesDone();
        const failure = this.#context.failure();
        if (failure) throw failure;
        this.#changesBegun += 1;
        this.#events.changing();
        await this.#queue.flusher.hold(change);
      } catch (error) {
        // The state of the files is unknown after a failed change.
        if (error instanceof DiskError) this.#context.failed(error);
        throw error;
      } finally {
        this.#changing -= 1;
        this.#queue.release();
      }
    };
    const result = this.#changes.then(run);
    const done = () => {
      this.#users -= 1;
    };
    this.#users += 1;
    this.#changes = result.then(done, done);
    return result;
  }
}
