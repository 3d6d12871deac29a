/**
 * A client's token, given as a string or as a function that fetches a fresh token.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { bareValue } from "../../base/credential-text.ts";
import { NotConnectedError } from "./errors.ts";
import { SharedWork } from "./sharing.ts";

/**
 * A token, or a function that returns one. The function is called again before a JWT expires, and when a node rejects a
 * token or denies a call. It gets no argument for the token that all calls share, so write a function for narrow tokens
 * as `({ stream, prefix }: TokenRequest = {}) => …`.
 */
export type TokenSource =
  string | (() => string | Promise<string>) | ((request?: TokenRequest) => string | Promise<string>);

/** The stream or prefix that needs a token of its own. */
export interface TokenRequest {
  readonly stream?: string;
  /** `stream`, and others that the page follows: at most 50. With a token for all of them, they share a connection. */
  readonly streams?: readonly string[];
  /** The prefix to list or follow. */
  readonly prefix?: string;
}

/**
 * A JWT is renewed this long before it expires, or after four fifths of its lifetime if that is later. The margin
 * covers slow calls and clock skew.
 */
const earlyMs = 30_000;
/** Delay before a failed token function is called again, while the old token is still valid. */
const askAgainMs = 1_000;
/** If a call of the token function is still pending after this time, the next request calls the function again. */
const askMaxMs = 60_000;

export class Token {
  readonly #source: TokenSource;
  #text: string | undefined;
  #renewAtMs = Infinity;
  /** The last token that a node rejected. */
  #rejected: string | undefined;
  /** Whether the token function has returned the rejected token again. */
  #isExhausted = false;
  #asking: SharedWork<string> | undefined;
  #askedAtMs = 0;

  constructor(source: TokenSource) {
    this.#source = source;
  }

  /**
   * Whether a call that failed with UNAUTHENTICATED may succeed with another token: the source is a function, and it
   * hasn't returned the rejected token again.
   */
  get isRenewable(): boolean {
    return typeof this.#source === "function" && !this.#isExhausted;
  }

  get hasScope(): boolean {
    return "tailrace_scope" in claimsOf(this.#text ?? "");
  }

  /** The streams that the scope names for reading. Empty unless the token is valid. */
  get readable(): Set<unknown> {
    const entries = [claimsOf(this.#valid)["tailrace_scope"]].flat().map(Object);
    return new Set(entries.flatMap(({ allow, streams }) => (/view|read/.test(allow) ? streams : [])));
  }

  get #valid(): string {
    const text = this.#text ?? "";
    return text !== this.#rejected && expiryMs(text) > Date.now() ? text : "";
  }

  /** Renews a valid token in the background, by default only if it expires soon. */
  refresh(isDue: boolean = Date.now() >= this.#renewAtMs): void {
    if (!isDue || !this.#valid) return;
    this.#renewAtMs = 0;
    this.forCall().catch(() => {});
  }

  /** The token for a new call. Concurrent calls share one call of the token function. */
  async forCall(): Promise<string> {
    const [nowMs, text] = [Date.now(), this.#text];
    const isGood = text !== undefined && text !== this.#rejected;
    if (isGood && nowMs < this.#renewAtMs) return text;
    let own: Promise<string> | undefined;
    if (this.#asking === undefined || this.#asking.isLost || nowMs > this.#askedAtMs + askMaxMs) {
      this.#askedAtMs = nowMs;
      own = this.#ask().finally(() => {
        if (this.#asking === asking) this.#asking = undefined;
      });
      own.catch(() => {});
      const asking = new SharedWork(own);
      this.#asking = asking;
    }
    // If the old token is still valid, don't wait for the new one.
    if (isGood && expiryMs(text) > nowMs) return text;
    if (own !== undefined) return await own;
    const outcome = await this.#asking.outcome();
    if (outcome?.status === "rejected") throw outcome.reason;
    return outcome?.value ?? (await this.forCall());
  }

  /** Records that a node has rejected this token. */
  reject(token: string): void {
    this.#rejected = token;
  }

  async #ask(): Promise<string> {
    const before = this.#text;
    let token: string;
    try {
      token = typeof this.#source === "function" ? await this.#source() : this.#source;
      if (typeof token !== "string") throw new TypeError(`it returned type ${typeof token}`);
      token = bareValue(token);
    } catch (error) {
      if (!before || before === this.#rejected || expiryMs(before) <= Date.now()) throw failureOf(error);
      this.#renewAtMs = Date.now() + askAgainMs;
      return before;
    }
    this.#isExhausted = token === this.#rejected;
    this.#text = token;
    // If the function returned the same token, use it until a node rejects it.
    this.#renewAtMs = token === before ? Infinity : renewalMs(token, Date.now());
    return token;
  }
}

/** See `isTokenFailure`. */
function failureOf(cause: unknown): ConnectError {
  const why = new NotConnectedError(`the token function failed: ${(cause as Error)?.message ?? cause}`, { cause });
  return new ConnectError(why.message, Code.Unauthenticated, undefined, undefined, why);
}

function renewalMs(token: string, nowMs: number): number {
  const endMs = expiryMs(token);
  return endMs - Math.min(earlyMs, (endMs - nowMs) / 5);
}

/** When a JWT expires. Infinity for other tokens. */
function expiryMs(token: string): number {
  const { exp } = claimsOf(token);
  return typeof exp === "number" ? exp * 1_000 : Infinity;
}

/** Empty unless the token is a JWT. */
function claimsOf(token: string): Record<string, unknown> {
  const [, claims = ""] = token.split(".");
  try {
    return Object(JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/"))));
  } catch {
    return {};
  }
}
