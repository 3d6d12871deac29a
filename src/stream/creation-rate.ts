/**
 * Limits how fast each client may create streams: a token bucket allows a burst of `perSecond` creations, then a steady
 * rate. The caller decides what counts as one client.
 * @module
 */

import { RecentValues } from "../base/recent-values.ts";
import { TokenBucket } from "../base/token-bucket.ts";
import type { Clock } from "../host/clock.ts";
import { limitExceeded } from "../model/errors.ts";
import { limitName } from "../model/limits.ts";

/** Maximum number of clients tracked. */
const clientsMax = 10_000;

export class CreationRate {
  readonly #perSecond: number;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #clients = new RecentValues<TokenBucket>(clientsMax);

  /** @param perSecond 0 disables the limit. */
  constructor(perSecond: number, clock: Pick<Clock, "monotonicMs">) {
    this.#perSecond = perSecond;
    this.#clock = clock;
  }

  /**
   * Counts a creation.
   * @throws {TailraceError} `limit`: the client created too many streams. The error says when to try again.
   */
  take(client: string, stream: string): void {
    const perSecond = this.#perSecond;
    if (perSecond === 0) return;
    const nowMs = this.#clock.monotonicMs();
    const known = this.#clients.get(client);
    const allowance = known ?? new TokenBucket(perSecond, nowMs);
    if (known === undefined) {
      this.#clients.sweep((each) => each.isFull(nowMs));
      this.#clients.set(client, allowance);
    }
    const retryAfterMs = allowance.take(1, nowMs);
    if (retryAfterMs === 0) return;
    const limit = { name: limitName("streamCreationsMaxPerS"), value: perSecond };
    const hint = `Try again in ${retryAfterMs} ms. Existing streams still accept appends`;
    throw limitExceeded(`Cannot create stream "${stream}"`, limit, hint, {
      stream,
      retryAfterMs,
      fate: "nothing_written",
    });
  }
}
