/**
 * Rejects questions in the backend while the cluster can't take them. A rejection by the cluster costs work on two nodes,
 * and waits in the same queues as the tokens of running answers. Its late response also makes the page read the cluster.
 * @module
 */
import { isOverload, toRequestError } from "../common/errors.ts";
import type { PageClient } from "../page-client.ts";
import { overloaded } from "./chat-error.ts";

/** Creations are backlogged if this many wait, and the oldest has waited for `backlogMinMs`. */
export const backlogMin = 16;
export const backlogMinMs = 250;
/** After a rejection by the cluster, the backend repeats it for this long. Slots that become free meanwhile aren't lost. */
const closedMs = 100;
/** Cloudflare ends a request without running its `finally` blocks. */
const creationMaxMs = 30_000;
const retryMinMs = 1_000;

export class QuestionGate {
  static readonly #gates = new WeakMap<PageClient, QuestionGate>();
  /** Oldest first. */
  readonly #creations = new Set<{ readonly sinceMs: number }>();
  #closedUntilMs = 0;

  static of(client: PageClient): QuestionGate {
    const gate = QuestionGate.#gates.get(client) ?? new QuestionGate();
    QuestionGate.#gates.set(client, gate);
    return gate;
  }

  /** @throws {ChatError} with a time to ask again. */
  check(): void {
    const nowMs = Date.now();
    for (const creation of this.#creations) {
      if (creation.sinceMs > nowMs - creationMaxMs) break;
      this.#creations.delete(creation);
    }
    const [oldest] = this.#creations;
    const isBacklogged = this.#creations.size >= backlogMin && nowMs - (oldest?.sinceMs ?? nowMs) >= backlogMinMs;
    if (isBacklogged || nowMs < this.#closedUntilMs) throw overloaded(Math.round(retryMinMs * (1 + Math.random())));
  }

  /** Observes the creation of an answer's stream. */
  async watch<Result>(creating: Promise<Result>): Promise<Result> {
    const creation = { sinceMs: Date.now() };
    this.#creations.add(creation);
    try {
      return await creating;
    } catch (error) {
      if (isOverload(toRequestError(error))) this.#closedUntilMs = Date.now() + closedMs;
      throw error;
    } finally {
      this.#creations.delete(creation);
    }
  }
}
