/**
 * The size of all streams on a node, and its limit. Each stream reports the size of its log from time to time. Between
 * reports, each append is counted as soon as it begins, so concurrent appends can't together exceed the limit.
 * @module
 */
import { batchHeaderBytes } from "../model/batch.ts";
import { limitExceeded } from "../model/errors.ts";
import { limitName } from "../model/limits.ts";

/**
 * Share of the limit at which the operator is warned. The warning repeats only if usage has dropped below
 * `warnAgainBelow` in between.
 */
const warnAt = 0.8;
const warnAgainBelow = 0.75;

/** The size of a stream's log, as last counted. */
export interface CountedLog {
  countedBytes: number;
}

export interface UsageOptions {
  /** 0 disables the limit. */
  readonly maxBytes: number;
  /** Called when usage comes near the limit. */
  readonly nearLimit: (usedBytes: number, maxBytes: number) => void;
}

export class Usage {
  readonly #options: UsageOptions;
  #countedBytes = 0;
  #inFlightBytes = 0;
  #isWarned = false;

  constructor(options: UsageOptions) {
    this.#options = options;
  }

  /** Size of all stored batches with their headers, including appends in flight. */
  get usedBytes(): number {
    return this.#countedBytes + this.#inFlightBytes;
  }

  /** Sets the size of a log. */
  count(log: CountedLog, storedBytes: number): void {
    this.add(storedBytes - log.countedBytes);
    log.countedBytes = storedBytes;
  }

  /** For the logs of streams that are not resident. */
  add(bytes: number): void {
    this.#countedBytes += bytes;
    this.#warnIfNearLimit();
  }

  /**
   * Checks that a batch with a payload of this size stays within the limit.
   * @param verb Completes `Cannot ... stream "NAME"` in the error.
   * @throws {TailraceError} `limit`.
   */
  check(payloadBytes: number, verb: string, stream: string): void {
    const { maxBytes } = this.#options;
    if (maxBytes === 0 || this.usedBytes + batchHeaderBytes + payloadBytes <= maxBytes) return;
    const limit = { name: limitName("storedMaxBytes"), value: maxBytes };
    const hint = "Trim or delete streams, shorten their retention, or raise the node's limit. Reads still work";
    throw limitExceeded(`Cannot ${verb} stream "${stream}"`, limit, hint, { stream, fate: "nothing_written" });
  }

  /** Counts an append that is in flight. */
  reserve(payloadBytes: number): void {
    this.#inFlightBytes += batchHeaderBytes + payloadBytes;
    this.#warnIfNearLimit();
  }

  /** Ends a reservation. `log` is the log that stored the append, or undefined if it was not stored. */
  release(payloadBytes: number, log: CountedLog | undefined): void {
    this.#inFlightBytes -= batchHeaderBytes + payloadBytes;
    if (log !== undefined) this.count(log, log.countedBytes + batchHeaderBytes + payloadBytes);
  }

  #warnIfNearLimit(): void {
    const { maxBytes, nearLimit } = this.#options;
    if (maxBytes === 0) return;
    const { usedBytes } = this;
    if (usedBytes < warnAgainBelow * maxBytes) this.#isWarned = false;
    if (this.#isWarned || usedBytes < warnAt * maxBytes) return;
    this.#isWarned = true;
    nearLimit(usedBytes, maxBytes);
  }
}
