import type { Clock, Timer } from "../host/clock.ts";
import type { KeySetSource } from "./key-set-source.ts";
import { TokenError } from "./token-error.ts";
import { type JwtAlgorithm, parseKeySet, type VerificationKeys } from "./verification-keys.ts";

/** Tokens with unknown keys trigger at most one read of the set in this interval. */
export const tokenReadIntervalMs = 5_000;
/** Delay before a failed read is retried. */
export const retryIntervalMs = 5_000;
/** Timeout for a fetch, including redirects and the body. */
export const readTimeoutMs = 5_000;
/** Maximum number of tokens that may wait for a read of the key set. */
const waitingMax = 1_000;

/** The state of a key set, for the operator. */
export interface KeySetStatus {
  /** The file or URL of the key set. */
  readonly source: string;
  /** Number of usable keys. */
  readonly keys: number;
  /** Unusable keys of the set, each with the reason. */
  readonly ignored: readonly string[];
  /** Whether any of the ignored keys is a private key. */
  readonly hasPrivateKeys: boolean;
  /** Why the last read failed. Undefined if it succeeded. */
  readonly failure: string | undefined;
  /** Number of reads that have failed since startup. */
  readonly failures: number;
  /** Whether tokens can be checked: the keys are known, and not too old. */
  readonly isUsable: boolean;
}

/**
 * The keys that verify tokens, kept in sync with their source.
 * - The source is read periodically, so that withdrawn keys are dropped.
 * - A token with an unknown key triggers a read at once. That is rate-limited, because anyone can invent key ids.
 * - When reads fail, the known keys stay valid for the source's `knownKeysMaxMs`.
 */
export class KeySet {
  readonly #source: KeySetSource;
  readonly #algorithms: readonly JwtAlgorithm[];
  readonly #clock: Clock;
  readonly #onChange: () => void;
  /** The usable keys when `#onChange` was last called. */
  #reported: VerificationKeys | undefined;
  #text: string | undefined;
  #keys: VerificationKeys | undefined;
  #readAtMs = 0;
  #failure: string | undefined;
  #failures = 0;
  /** The read in progress. Never rejects. */
  #reading: Promise<void> | undefined;
  #abort = new AbortController();
  #nextRead: Timer | undefined;
  #tokenMayReadAtMs = Number.NEGATIVE_INFINITY;
  #waiting = 0;
  #isClosed = false;

  /** @param onChange Called after a read, if `usable` has changed. */
  constructor(source: KeySetSource, algorithms: readonly JwtAlgorithm[], clock: Clock, onChange: () => void) {
    this.#onChange = onChange;
    this.#source = source;
    this.#algorithms = algorithms;
    this.#clock = clock;
    this.#startRead();
  }

  get status(): KeySetStatus {
    return {
      source: this.#source.name,
      keys: this.#keys?.keys.length ?? 0,
      ignored: this.#keys?.ignored ?? [],
      hasPrivateKeys: this.#keys?.hasPrivateKeys ?? false,
      failure: this.#failure,
      failures: this.#failures,
      isUsable: this.usable !== undefined,
    };
  }

  /** Waits for any read in progress, then returns the status. */
  async nextStatus(): Promise<KeySetStatus> {
    await this.#reading;
    return this.status;
  }

  /** The current keys, if they are known and not too old. */
  get usable(): VerificationKeys | undefined {
    const ageMs = this.#clock.monotonicMs() - this.#readAtMs;
    return ageMs > this.#source.knownKeysMaxMs ? undefined : this.#keys;
  }

  /**
   * The current keys. The object stays the same as long as the set doesn't change.
   * @throws {TokenError} "key_set_unavailable"
   */
  async current(): Promise<VerificationKeys> {
    if (this.#keys === undefined) await this.#wait();
    const keys = this.usable;
    if (keys === undefined) throw unavailable();
    return keys;
  }

  /**
   * Looks for newer keys after `old` has failed to verify a token. Returns undefined if there are none.
   * @throws {TokenError} "key_set_unavailable" if too many tokens are waiting.
   */
  async newerThan(old: VerificationKeys): Promise<VerificationKeys | undefined> {
    // Wait for any read in progress. It began before the token arrived, so a second read may be needed to find the key.
    await this.#wait();
    if (this.#keys === old) {
      const nowMs = this.#clock.monotonicMs();
      if (nowMs >= this.#tokenMayReadAtMs) {
        this.#tokenMayReadAtMs = nowMs + tokenReadIntervalMs;
        this.#startRead();
      }
      await this.#wait();
    }
    return this.#keys === old ? undefined : this.#keys;
  }

  /** Aborts the read in progress, and schedules no further reads. */
  close(): void {
    this.#isClosed = true;
    this.#nextRead?.cancel();
    this.#abort.abort(new Error("the key set was closed"));
  }

  async #wait(): Promise<void> {
    if (this.#reading === undefined) return;
    if (this.#waiting >= waitingMax) throw unavailable();
    this.#waiting++;
    try {
      await this.#reading;
    } finally {
      this.#waiting--;
    }
  }

  #startRead(): void {
    if (this.#isClosed || this.#reading !== undefined) return;
    this.#nextRead?.cancel();
    this.#reading = this.#read().then((failure) => {
      this.#failure = failure;
      if (failure !== undefined) this.#failures++;
      this.#reading = undefined;
      if (this.#isClosed) return;
      const delayMs = failure === undefined ? this.#source.intervalMs : retryIntervalMs;
      this.#nextRead = this.#clock.after(delayMs, () => this.#startRead());
      if (this.usable === this.#reported) return;
      this.#reported = this.usable;
      this.#onChange();
    });
  }

  /** Resolves with the reason for a failure, or with undefined. */
  async #read(): Promise<string | undefined> {
    const abort = new AbortController();
    this.#abort = abort;
    const beginMs = this.#clock.monotonicMs();
    const late = new Error(`there was no complete response within ${readTimeoutMs} ms`);
    const timeout = this.#clock.after(readTimeoutMs, () => abort.abort(late));
    try {
      const text = await this.#source.read(abort.signal);
      // If the text is unchanged, keep the `#keys` object: the cache of verified tokens is tied to that object.
      if (text !== this.#text) this.#keys = await parseKeySet(text, this.#algorithms);
      this.#text = text;
      this.#readAtMs = beginMs;
      return undefined;
    } catch (error) {
      // Report the signal's reason, because the error of an aborted read doesn't say why it was aborted.
      return messageOf(abort.signal.aborted ? abort.signal.reason : error);
    } finally {
      timeout.cancel();
    }
  }
}

/** The error for a token that can't be checked right now. The token may be valid, and may be accepted later. */
export function unavailable(): TokenError {
  return new TokenError(
    "key_set_unavailable",
    "the node has no current key set to check the token with",
    "Try again later; if the error persists, tell the node's operator",
  );
}

/** Falls back to the error code: when connecting fails for every address of a host name, the error has no message. */
function messageOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.message || ("code" in error ? String(error.code) : error.name);
}
