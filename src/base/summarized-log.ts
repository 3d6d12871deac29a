/**
 * Logs an event that may happen to each of a million streams. The first events of a series get a line each. The others
 * are counted, and get one line a minute. A minute without an event ends the series.
 * @module
 */
import type { Timers } from "./sleep.ts";

const linesMax = 1_000;
const intervalMs = 60_000;

type Level = "info" | "warn" | "error";
type Logger = Record<Level, (fields: object, message: string) => void>;
type Clock = Timers & { monotonicMs(): number };

interface Series {
  lines: number;
  lastAtMs: number;
  /** The events since the last line, except the first of them. Undefined if there are none. */
  others: number | undefined;
}

export class SummarizedLog {
  readonly #logger: Logger;
  readonly #clock: Clock;
  readonly #series = new Map<string, Series>();

  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
  }

  /** @param kind Equal for the events of a series. There must be few kinds. */
  log(kind: string, level: Level, fields: object, message: string): void {
    const nowMs = this.#clock.monotonicMs();
    const series = this.#series.get(kind) ?? { lines: 0, lastAtMs: nowMs, others: undefined };
    this.#series.set(kind, series);
    if (nowMs > series.lastAtMs + intervalMs) series.lines = 0;
    series.lastAtMs = nowMs;
    if (series.lines < linesMax) {
      series.lines += 1;
      this.#logger[level](fields, message);
    } else if (series.others !== undefined) series.others += 1;
    else {
      series.others = 0;
      this.#clock.after(intervalMs, () => {
        const { others } = series;
        series.others = undefined;
        this.#logger[level]({ ...fields, others }, `${message} (and ${others} such events in the last minute)`);
      });
    }
  }
}
