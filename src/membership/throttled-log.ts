/**
 * Logs problems with peers, such as invalid requests or unreachable addresses, at most once a minute for each peer.
 * @module
 */
import type { Logger } from "pino";
import { withoutTokenSecrets } from "../base/token-secrets.ts";
import type { Clock } from "../host/clock.ts";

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
  #count = 0;

  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
  }

  /** The number of reports since the start, logged or not. */
  get count(): number {
    return this.#count;
  }

  /** @param peer The key for throttling, usually a node id or an address. @param what The message. */
  report(peer: string, what: string, level: "warn" | "error" = "warn"): void {
    this.#count += 1;
    this.#log(peer.slice(0, nameMaxLength), withoutTokenSecrets(what).slice(0, messageMaxLength), level);
  }

  #log(peer: string, what: string, level: "warn" | "error"): void {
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
      this.#logger[level]({ peer }, what);
      return;
    }
    if (nowMs - this.#overflowAtMs < intervalMs) return;
    this.#overflowAtMs = nowMs;
    this.#logger.warn(
      { peersMax },
      `More than ${peersMax} unexpected peers within a minute: the others are not logged`,
    );
  }
}
