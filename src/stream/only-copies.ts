/**
 * In a cluster, a stream with one replica expires only while that replica can lead. Otherwise an operator may be
 * repairing it, and the recovery that follows a repair pauses the expiry before the replica leads again.
 * @module
 */
import { Semaphore } from "../base/semaphore.ts";
import type { CatalogueView } from "../catalogue/catalogue.ts";

/** Each node has its own limit, so that one that is down doesn't delay the streams of the others. */
const wakesPerNodeMax = 16;

export class OnlyCopies {
  readonly #meta: { readonly catalogue: CatalogueView };
  readonly #slots = new Map<string | undefined, Semaphore>();
  readonly #wake: (id: number) => Promise<void>;

  /** @param wake Resolves once the stream has a leader. */
  constructor(meta: { readonly catalogue: CatalogueView }, wake: (id: number) => Promise<void>) {
    this.#meta = meta;
    this.#wake = wake;
  }

  /** Whether the stream's expiry must wait for `confirm`. A stream without a placement is from a standalone node. */
  has(id: number): boolean {
    const { catalogue } = this.#meta;
    const stream = catalogue.stream(id);
    if (stream === undefined || stream.isDeleting || stream.fork?.isDraft || stream.nodes.length > 1) return false;
    return !stream.nodes.some((node) => catalogue.facts.chosen.removed.includes(node));
  }

  /** Fails if the stream finds no leader. */
  async confirm(id: number): Promise<void> {
    try {
      if (this.has(id)) await this.#wake(id);
    } catch (error) {
      if (this.has(id)) throw error;
    }
  }

  /** Like `confirm`, for work in the background. */
  async confirmInTurn(id: number): Promise<void> {
    const node = this.#meta.catalogue.stream(id)?.nodes[0];
    const slots = this.#slots.get(node) ?? new Semaphore(wakesPerNodeMax);
    this.#slots.set(node, slots);
    await slots.acquire();
    await this.confirm(id).finally(() => slots.release());
  }
}
