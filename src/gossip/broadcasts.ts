/**
 * The queue of rumors to broadcast. It holds at most one rumor per member: a newer one replaces the older one. Rumors
 * that were sent least often go first, and each is sent a limited number of times (SWIM 4.1).
 * @module
 */
import { rumorBytes } from "./message-size.ts";
import type { NodeId, Rumor } from "./types.ts";

interface Waiting {
  readonly rumor: Rumor;
  readonly bytes: number;
}

/** A lower bound for the size of a rumor. */
const rumorMinBytes = 24;

export class Broadcasts {
  /** Rumors by the number of times they were sent. Each map is in insertion order. */
  readonly #bySends: Map<NodeId, Waiting>[] = [];
  readonly #sends = new Map<NodeId, number>();

  get size(): number {
    return this.#sends.size;
  }

  /** Whether a rumor about this member is queued. */
  has(id: NodeId): boolean {
    return this.#sends.has(id);
  }

  put(id: NodeId, rumor: Rumor): void {
    this.#remove(id);
    this.#insert(id, { rumor, bytes: rumorBytes(rumor) }, 0);
  }

  /** Removes the rumor that was sent most often, and returns the id of its member. */
  dropMostSent(): NodeId | undefined {
    const most = this.#bySends.findLast((waiting) => waiting.size > 0);
    const id = most?.keys().next().value;
    if (id !== undefined) this.#remove(id);
    return id;
  }

  /**
   * Returns rumors for one message, up to `maxBytes` in total. A rumor leaves the queue once it has been sent
   * `sendsMax` times.
   */
  take(maxBytes: number, sendsMax: number): Rumor[] {
    const taken: { id: NodeId; waiting: Waiting; sends: number }[] = [];
    let left = maxBytes;
    for (const [sends, all] of this.#bySends.entries()) {
      for (const [id, waiting] of all) {
        if (left < rumorMinBytes) break;
        if (waiting.bytes > left) continue;
        left -= waiting.bytes;
        taken.push({ id, waiting, sends });
      }
    }
    for (const { id, waiting, sends } of taken) {
      this.#remove(id);
      // rule limit-rumor-sends: without a limit, every rumor would be sent forever
      if (sends + 1 < sendsMax) this.#insert(id, waiting, sends + 1);
    }
    return taken.map(({ waiting }) => waiting.rumor);
  }

  #insert(id: NodeId, waiting: Waiting, sends: number): void {
    while (this.#bySends.length <= sends) this.#bySends.push(new Map());
    this.#bySends[sends]?.set(id, waiting);
    this.#sends.set(id, sends);
  }

  #remove(id: NodeId): void {
    const sends = this.#sends.get(id);
    if (sends === undefined) return;
    this.#bySends[sends]?.delete(id);
    this.#sends.delete(id);
  }
}
