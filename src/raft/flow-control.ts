/**
 * Flow control for a follower's node: limits the total bytes, across all groups, that are being read for that node or
 * that it has not acknowledged yet. This bounds the memory of both nodes, however many groups are behind.
 * Waiting groups are kept in two queues, which take turns: one for groups with nothing in flight, and one for the
 * others. So a group with a single new batch doesn't wait for groups that are far behind.
 * @module
 */

/** The flow-control window of a session. */
export class FlowControl {
  readonly #maxBytes: number;
  #bytes = 0;
  /** Waiting groups: those without batches in flight, and those with some. */
  readonly #idle = new Set<number>();
  readonly #busy = new Set<number>();
  #isBusyNext = false;

  /** @param maxBytes No read starts at or above this limit. Reads in progress may exceed it. */
  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Whether a waiting group may continue. */
  get canResume(): boolean {
    return this.#isOpen && this.#idle.size + this.#busy.size > 0;
  }

  /** Adds bytes in flight. A negative number removes them. */
  addInFlight(bytes: number): void {
    this.#bytes += bytes;
  }

  /** Whether a group may read batches now. Otherwise it is queued. @param isBusy Whether it has batches in flight. */
  admit(group: number, isBusy: boolean): boolean {
    const isWaiting = this.#idle.has(group) || this.#busy.has(group);
    if (!isWaiting && this.#isOpen && !this.canResume) return true;
    if (!isWaiting) (isBusy ? this.#busy : this.#idle).add(group);
    return false;
  }

  /** Removes a group from the queues. */
  remove(group: number): void {
    this.#idle.delete(group);
    this.#busy.delete(group);
  }

  /** Removes the next group from the queues and returns it. Undefined if no group waits or the window is full. */
  next(): number | undefined {
    if (!this.#isOpen) return undefined;
    const [first, second] = this.#isBusyNext ? [this.#busy, this.#idle] : [this.#idle, this.#busy];
    this.#isBusyNext = !this.#isBusyNext;
    const [group] = first.size > 0 ? first : second;
    if (group !== undefined) this.remove(group);
    return group;
  }

  get #isOpen(): boolean {
    // rule limit-session-bytes
    return this.#bytes < this.#maxBytes;
  }
}
