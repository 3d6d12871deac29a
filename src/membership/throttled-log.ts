/**
 * Logs problems with peers, such as invalid requests or unreachable addresses, at most once a minute for each peer.
 * @module
 */
import type { Logger } from "pino";
import type { Clock } from "../host/clock.ts";
import { withoutTokenSecrets } from "../model/token-secrets.ts";

const intervalMs = 60_000;
/** Maximum number of peers that are logged within one interval. */
const peersMax = 100;
/** Peer names and messages are truncated, because they may quote a request of any size. */
const nameMaxLength = 255;
const messageMaxLength = 2_000;

export class ThrottledLog {
  readonly #logger: Logger;
  readonly #clock: Clock;
  /** When each peer was last logged, oldest first. */
  readonly #loggedAtMs = new Map<string, number>();
  #overflowAtMs = Number.NEGATIVE_INFINITY;

  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
  }

  /** @param key The key for throttling, usually a node id or an address. */
  report(key: string, message: string, level: "warn" | "error" = "warn"): void {
    const peer = key.slice(0, nameMaxLength);
    const nowMs = this.#clock.monotonicMs();
    const last = this.#loggedAtMs.get(peer);
    if (last !== undefined && nowMs - last < intervalMs) return;
    this.#loggedAtMs.delete(peer);
    for (const [other, loggedAtMs] of this.#loggedAtMs) {
      if (nowMs - loggedAtMs < intervalMs) break;
      this.#loggedAtMs.delete(other);
    }
    if (this.#loggedAtMs.size < peersMax) {
      this.#loggedAtMs.set(peer, nowMs);
      this.#logger[level]({ peer }, withoutTokenSecrets(message).slice(0, messageMaxLength));
      return;
    }
    if (nowMs - this.#overflowAtMs < intervalMs) return;
    this.#overflowAtMs = nowMs;
    this.#logger.warn(
      { peersMax },
      `More than ${peersMax} peers had problems within a minute. Only the first ${peersMax} are logged`,
    );
  }
}
