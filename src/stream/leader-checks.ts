/**
 * In a cluster, some streams expire only while they can get a leader:
 * - A stream with one replica. An operator may be repairing it, and the recovery that follows a repair pauses the expiry
 *   before the replica leads again.
 * - An idle stream. Its nodes may be up, but without their copies, and then nobody could have used it.
 * @module
 */
import { Semaphore } from "../base/semaphore.ts";
import type { CatalogueView } from "../catalogue/catalogue.ts";

export interface LeaderChecksOptions {
  readonly meta: { readonly catalogue: CatalogueView };
  /** Resolves with the nodes of the stream's voters, once it has a leader. */
  readonly wake: (id: number) => Promise<readonly string[]>;
  /** Whether this node has the whole of a closed stream, which it serves without a leader. */
  readonly isClosedHere: (id: number) => boolean;
}

/** Each placement has its own limit, so that a node that is down doesn't delay the streams of the others. */
const wakesPerPlacementMax = 16;
/** For the same reason, one placement may take only a part of the expiries that are under way. */
const queuedPerPlacementMax = 1_000;

interface Queue {
  readonly slots: Semaphore;
  /** Includes the streams that have a slot. */
  size: number;
}

export class LeaderChecks {
  readonly #options: LeaderChecksOptions;
  readonly #queues = new Map<string, Queue>();

  constructor(options: LeaderChecksOptions) {
    this.#options = options;
  }

  /** Whether the stream's expiry must wait for `confirm`. A stream without a placement is from a standalone node. */
  isNeeded(id: number, end: "idle" | "fixed"): boolean {
    const { meta, isClosedHere } = this.#options;
    const stream = meta.catalogue.peek(id);
    if (stream === undefined || stream.isDeleting || stream.fork?.isDraft) return false;
    // rule idle-expiry-needs-leader: the stream may be waiting for a recovery
    if (stream.nodes.length > 1) return end === "idle" && !isClosedHere(id);
    return !stream.nodes.some((node) => meta.catalogue.facts.chosen.removed.includes(node));
  }

  /** Fails if the stream needs a leader, and finds none. Resolves with the nodes of its voters, if it was asked. */
  async confirm(id: number, end: "idle" | "fixed"): Promise<readonly string[]> {
    try {
      if (this.isNeeded(id, end)) return await this.#options.wake(id);
    } catch (error) {
      if (this.isNeeded(id, end)) throw error;
    }
    return [];
  }

  /** Like `confirm`, for work in the background. Undefined if the queue of the stream's placement is full. */
  confirmQueued(id: number, end: "idle" | "fixed"): Promise<readonly string[]> | undefined {
    const placement = this.#options.meta.catalogue.nodesOf(id).join();
    const queue = this.#queues.get(placement) ?? { slots: new Semaphore(wakesPerPlacementMax), size: 0 };
    this.#queues.set(placement, queue);
    return queue.size < queuedPerPlacementMax ? this.#confirmIn(queue, id, end) : undefined;
  }

  async #confirmIn(queue: Queue, id: number, end: "idle" | "fixed"): Promise<readonly string[]> {
    queue.size += 1;
    await queue.slots.acquire();
    return await this.confirm(id, end).finally(() => {
      queue.size -= 1;
      queue.slots.release();
    });
  }
}
