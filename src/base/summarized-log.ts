/**
 * Logs an event that may happen to each of a million streams. The first events of a series get a line each. The others
 * are counted, and get one line a minute. A minute without an event ends the series.
 * @module
 */
import type { Logger } from "pino";
import type { Timers } from "./sleep.ts";

const linesMax = 1_000;
const intervalMs = 60_000;

interface Series {
  lines: number;
  isActive: boolean;
  omitted: number;
  /** Logs the last event that was omitted. */
  summarize: () => void;
}

export class SummarizedLog {
  readonly #logger: Pick<Logger, "info" | "warn" | "error">;
  readonly #clock: Timers;
  readonly #series = new Map<string, Series>();

  constructor(logger: Pick<Logger, "info" | "warn" | "error">, clock: Timers) {
    this.#logger = logger;
    this.#clock = clock;
  }

  /** @param kind Equal for the events of a series. There must be few kinds. */
  log(kind: string, level: "info" | "warn" | "error", fields: object, message: string): void {
    const series = this.#series.get(kind) ?? this.#begin(kind);
    series.isActive = true;
    if (series.lines < linesMax) {
      series.lines += 1;
      this.#logger[level](fields, message);
      return;
    }
    series.omitted += 1;
    const others = series.omitted - 1;
    series.summarize = () =>
      this.#logger[level]({ ...fields, others }, `${message} (and ${others} such events in the last minute)`);
  }

  #begin(kind: string): Series {
    const series = { lines: 0, isActive: true, omitted: 0, summarize: () => {} };
    const check = () => {
      if (series.omitted > 0) series.summarize();
      if (series.isActive) this.#clock.after(intervalMs, check);
      else this.#series.delete(kind);
      series.isActive = false;
      series.omitted = 0;
    };
    this.#series.set(kind, series);
    this.#clock.after(intervalMs, check);
    return series;
  }
}
