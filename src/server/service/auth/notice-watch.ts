import type { Logger } from "pino";
import { every } from "../../../base/every.ts";
import type { Clock, Timer } from "../../../host/clock.ts";
import type { Notice } from "../../../model/notice.ts";

/** How often notices are checked. Certificates and key sets are reloaded at the same interval. */
const checkIntervalMs = 5_000;
/** A notice that still applies is logged again at this interval, because logs are rotated. */
export const repeatIntervalMs = 86_400_000;

export interface NoticeWatchOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Returns the notices that currently apply. */
  readonly notices: () => readonly Notice[];
}

/** Logs each notice (a security problem) when it appears and when it is resolved, and once a day in between. */
export class NoticeWatch {
  readonly #options: NoticeWatchOptions;
  /** The notices that were logged, keyed by kind. */
  readonly #logged = new Map<string, { readonly notice: Notice; readonly atMs: number }>();
  readonly #timer: Timer;

  constructor(options: NoticeWatchOptions) {
    this.#options = options;
    this.#timer = every(options.clock, checkIntervalMs, () => this.check(), { startsNow: true });
  }

  check(): void {
    const { clock, logger, notices } = this.#options;
    const nowMs = clock.monotonicMs();
    const current = new Map(notices().map((notice) => [notice.kind, notice]));
    for (const [kind, { notice }] of this.#logged) {
      if (current.has(kind)) continue;
      this.#logged.delete(kind);
      logger.info({ notice: kind }, `Resolved: ${notice.what}`);
    }
    for (const [kind, notice] of current) {
      const last = this.#logged.get(kind);
      const isKnown = last?.notice.severity === notice.severity && nowMs - last.atMs < repeatIntervalMs;
      if (isKnown) continue;
      this.#logged.set(kind, { notice, atMs: nowMs });
      const text = `${notice.what.slice(0, 1).toUpperCase()}${notice.what.slice(1)}. ${notice.todo}`;
      if (notice.severity === "problem") logger.error({ notice: kind }, text);
      else logger.warn({ notice: kind }, text);
    }
  }

  stop(): void {
    this.#timer.cancel();
  }
}
