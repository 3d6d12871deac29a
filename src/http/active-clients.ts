/**
 * Tracks whether a client has the cluster to itself. The clients of other nodes count, because their appends need this
 * node's replicas.
 * @module
 */

/** A client is active for this long after its last step. */
export const activeMs = 1_000;
const askIntervalMs = activeMs / 2;

/** Asks each other node for its `local` clients. A node that doesn't respond has none. */
export type AskPeers = () => readonly Promise<readonly string[] | undefined>[];

export class ActiveClients {
  /** A standalone node has no peers. */
  askPeers: AskPeers = () => [];
  readonly #local = new LastTwo();
  readonly #remote = new LastTwo();
  #askAtMs = 0;

  add(client: string, nowMs: number): void {
    this.#local.add(client, nowMs);
  }

  /** At most two, which is enough to tell for any client whether there is another. */
  local(nowMs: number): string[] {
    return this.#local.since(nowMs - activeMs);
  }

  hasOtherThan(client: string, nowMs: number): boolean {
    return Math.max(this.#local.otherSeenMs(client), this.#remote.otherSeenMs(client)) > nowMs - activeMs;
  }

  /** Call it while a client is demanding. A quiet node asks nothing. */
  refresh(client: string, nowMs: number): void {
    if (nowMs < this.#askAtMs || this.#local.otherSeenMs(client) > nowMs - askIntervalMs) return;
    this.#askAtMs = nowMs + askIntervalMs;
    for (const answer of this.askPeers()) {
      void answer.then((clients = []) => {
        for (const each of clients) this.#remote.add(each, this.#askAtMs);
      });
    }
  }
}

class LastTwo {
  #last = { client: "", atMs: Number.NEGATIVE_INFINITY };
  #before = { ...this.#last };

  add(client: string, atMs: number): void {
    if (client === this.#last.client) this.#last.atMs = atMs;
    else [this.#before, this.#last] = [this.#last, { client, atMs }];
  }

  otherSeenMs(client: string): number {
    return (client === this.#last.client ? this.#before : this.#last).atMs;
  }

  since(sinceMs: number): string[] {
    return [this.#last, this.#before].filter(({ atMs }) => atMs > sinceMs).map(({ client }) => client);
  }
}
