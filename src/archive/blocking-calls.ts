/**
 * Runs calls that can't be cancelled, such as those to a file system, a few at a time.
 * - A caller stops waiting at its deadline, or when the queue closes.
 * - A call that has started keeps its slot until it really ends, so stuck calls never hold more than `runningMax`
 *   threads or processes.
 * - A call that has not started when its caller stops waiting never starts.
 * @module
 */

export interface BlockingCallLimits {
  readonly runningMax: number;
  readonly waitingMax: number;
  /** Includes the time in the queue. */
  readonly callMaxMs: number;
}

/** The queue gave up on a call. The message is a clause, such as "the store is closed". */
export class AbandonedError extends Error {
  override readonly name = "AbandonedError";
}

export class BlockingCalls {
  readonly #limits: BlockingCallLimits;
  /** Starts each call that waits for a slot, oldest first. */
  readonly #waiting = new Set<() => void>();
  /** Rejects each caller that has no result yet. */
  readonly #callers = new Set<(why: string) => void>();
  #running = 0;
  #isClosed = false;

  constructor(limits: BlockingCallLimits) {
    this.#limits = limits;
  }

  /** @throws {AbandonedError}, or the error of `call`. */
  async run<T>(call: () => Promise<T>): Promise<T> {
    const { runningMax, waitingMax, callMaxMs } = this.#limits;
    if (this.#isClosed) throw new AbandonedError("the store is closed");
    if (this.#running >= runningMax && this.#waiting.size >= waitingMax) {
      throw new AbandonedError(`the limit of ${waitingMax} waiting calls is reached`);
    }
    return await new Promise<T>((resolve, reject) => {
      const leave = () => {
        clearTimeout(timer);
        this.#waiting.delete(start);
        this.#callers.delete(abandon);
      };
      const abandon = (why: string) => {
        leave();
        reject(new AbandonedError(why));
      };
      const start = async () => {
        this.#waiting.delete(start);
        this.#running++;
        try {
          resolve(await call());
        } catch (error) {
          reject(error);
        }
        leave();
        this.#running--;
        this.#waiting.values().next().value?.();
      };
      const timer = setTimeout(() => abandon(`it has not answered for ${callMaxMs / 1000} s`), callMaxMs);
      this.#callers.add(abandon);
      if (this.#running < runningMax) void start();
      else this.#waiting.add(start);
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const abandon of this.#callers) abandon("the store is closed");
  }
}
