import type { Clock, Timer } from "./clock.ts";

/** The root logger. pino's children inherit its level, unless they were given a level of their own. */
export interface LeveledLogger {
  level: string;
  isLevelEnabled(level: string): boolean;
  warn(fields: object, message: string): void;
}

export interface LogLevelState {
  readonly level: string;
  /** Absent if the level has no time limit. */
  readonly limit?: { readonly untilMicros: number; readonly returnsTo: string };
}

/** Changes the level of a log while the node runs. */
export class LogLevel {
  readonly #logger: LeveledLogger;
  readonly #clock: Clock;
  #limit: LogLevelState["limit"];
  #timer: Timer | undefined;

  constructor(logger: LeveledLogger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
  }

  get state(): LogLevelState {
    const { level } = this.#logger;
    return this.#limit === undefined ? { level } : { level, limit: this.#limit };
  }

  /**
   * @param options.cause The reason to give in the log line, such as `SIGHUP`.
   * @param options.durationS After this time, the last level without a time limit is restored.
   */
  set(level: string, { cause, durationS }: { cause: string; durationS?: number | undefined }): void {
    const previous = this.#logger.level;
    const returnsTo = this.#limit?.returnsTo ?? previous;
    this.#timer?.cancel();
    this.#limit = undefined;
    if (durationS !== undefined) {
      this.#limit = { untilMicros: this.#clock.nowMicros() + durationS * 1e6, returnsTo };
      this.#timer = this.#clock.after(durationS * 1000, () =>
        this.set(returnsTo, { cause: "the time limit has expired" }),
      );
    }
    const forTime = durationS === undefined ? "" : ` for ${durationS} s`;
    const report = () => this.#logger.warn({ logLevel: level }, `The log level is ${level}${forTime}: ${cause}`);
    // This warning explains why the log may go quiet, so it must not be filtered out. Write it before the change if the
    // old level allows warnings, and otherwise after the change.
    const isEnabledBefore = this.#logger.isLevelEnabled("warn");
    if (isEnabledBefore) report();
    this.#logger.level = level;
    if (!isEnabledBefore) report();
  }
}
