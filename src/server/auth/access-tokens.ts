/**
 * Authenticates callers by the access tokens of the cluster. A node has all tokens in its catalogue, so that it needs no other node
 * for a check. It regularly makes sure that the catalogue is current: a node that is cut off wouldn't hear of a revocation.
 * @module
 */
import { hasSecret, parseAccessToken } from "../../access/access-token.ts";
import { operations } from "../../access/operations.ts";
import type { Subject } from "../../access/subject.ts";
import { TokenError } from "../../access/token-error.ts";
import { TailraceError } from "../../base/errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { StoredToken, StoredTokens } from "../../wire/catalogue.ts";
import type { Caller } from "./caller.ts";

/** The access tokens in the catalogue, as a node follows them. */
export interface ClusterTokens {
  /** By id. Undefined until the first one is created. */
  readonly all: StoredTokens | undefined;
  /** Resolves once `all` has each change that was acknowledged before the call. Rejects if the cluster can't be reached. */
  caughtUp(): Promise<void>;
  /** Calls `listener` after changes, until the returned function is called. */
  onChange(listener: () => void): () => void;
}

/** A node that has been cut off from the cluster for longer accepts no access tokens, and ends their calls. */
export const tokensCutOffMaxMs = 10_000;
/** How often a node that is used with tokens makes sure that it isn't cut off. */
const checkIntervalMs = 1_000;
/** Longest wait of a request until the node has made sure. */
const checkMaxWaitMs = 2_000;
/** Most requests that wait for it: anybody can invent tokens. */
export const tokensWaitingMax = 1_000;
const retryAfterMs = 1_000;

export class AccessTokens {
  readonly #clock: Clock;
  readonly #onRevoked: () => void;
  #find: () => ClusterTokens | undefined = () => undefined;
  #followed: ClusterTokens | undefined;
  /** The last tokens that open calls were compared with. */
  #seen: StoredTokens | undefined;
  /** `all` had each change that was acknowledged before this time. */
  #currentAtMs = Number.NEGATIVE_INFINITY;
  #running: Promise<void> | undefined;
  #next: Promise<void> | undefined;
  #timer: Timer | undefined;
  #stop: () => void = () => {};
  #waiting = 0;
  #isClosed = false;
  /** Requests with one token have one caller. */
  readonly #callers = new WeakMap<StoredToken, Caller>();

  /** @param onRevoked Called when `whyNot` may have changed for callers that were accepted. */
  constructor(clock: Clock, onRevoked: () => void) {
    this.#clock = clock;
    this.#onRevoked = onRevoked;
  }

  /** @param find Returns the tokens once the node serves. */
  follow(find: () => ClusterTokens | undefined): void {
    this.#find = find;
  }

  close(): void {
    this.#stop();
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  /**
   * Returns the caller, or a promise if this node has to ask the cluster first.
   * @throws {TokenError} Also from the promise.
   * @throws {TailraceError} `not_ready`, also from the promise.
   */
  verify(text: string): Caller | Promise<Caller> {
    const token = parseAccessToken(text);
    const find = (): Caller => {
      const stored = this.#cluster?.all?.get(token.id);
      if (stored === undefined || !hasSecret(token, stored.secretHash)) {
        throw new TokenError(
          "revoked",
          "the access token was revoked, has expired, or belongs to another cluster",
          "Ask its creator for a new one",
        );
      }
      if (stored.expiresMicros <= this.#clock.nowMicros()) {
        throw new TokenError("expired", "the access token has expired", "Ask its creator for a new one");
      }
      return this.#callerOf(stored);
    };
    // Another node may have created it a moment ago.
    if (this.#cluster?.all?.has(token.id) === true && !this.#isCutOff) return find();
    return this.#makeCurrent().then(find);
  }

  /** Why a caller that was accepted no longer is. Undefined if it still is, or has another kind of credential. */
  whyNot({ subject }: Caller): TailraceError | undefined {
    if (subject.creator === undefined) return undefined;
    if (this.#isCutOff) return cutOff();
    if (this.#cluster?.all?.has(subject.name.slice(tokenPrefix.length)) === true) return undefined;
    return new TailraceError("unauthenticated", {
      what: "Cannot serve the request",
      why: "the access token was revoked",
      todo: "Ask its creator for a new one",
    });
  }

  get #cluster(): ClusterTokens | undefined {
    if (this.#followed === undefined) {
      const found = this.#find();
      this.#followed = found;
      if (found !== undefined) this.#stop = found.onChange(() => this.#changed(found));
    }
    return this.#followed;
  }

  get #isCutOff(): boolean {
    return this.#clock.monotonicMs() > this.#currentAtMs + tokensCutOffMaxMs;
  }

  #callerOf(stored: StoredToken): Caller {
    const known = this.#callers.get(stored) ?? {
      subject: subjectOfToken(stored),
      expiresAtMicros: stored.expiresMicros,
    };
    this.#callers.set(stored, known);
    return known;
  }

  #changed({ all }: ClusterTokens): void {
    if (all === this.#seen) return;
    this.#seen = all;
    this.#onRevoked();
  }

  /** @throws {TailraceError} `not_ready`: the cluster can't be reached, or too many requests wait for it. */
  async #makeCurrent(): Promise<void> {
    if (this.#waiting >= tokensWaitingMax) throw tooManyWait();
    this.#waiting++;
    let timer: Timer | undefined;
    const late = new Promise<never>((_, reject) => {
      timer = this.#clock.after(checkMaxWaitMs, () => reject(cutOff()));
    });
    try {
      await Promise.race([this.#caughtUp(), late]);
    } catch {
      throw cutOff();
    } finally {
      timer?.cancel();
      this.#waiting--;
    }
  }

  /** Shares one question to the cluster among all that ask before it begins. */
  #caughtUp(): Promise<void> {
    if (this.#running === undefined) {
      this.#running = this.#ask().finally(() => {
        this.#running = undefined;
      });
      return this.#running;
    }
    this.#next ??= this.#running
      .catch(() => {})
      .then(() => {
        this.#next = undefined;
        return this.#caughtUp();
      });
    return this.#next;
  }

  async #ask(): Promise<void> {
    const cluster = this.#cluster;
    if (cluster === undefined) throw cutOff();
    const sinceMs = this.#clock.monotonicMs();
    await cluster.caughtUp();
    this.#currentAtMs = sinceMs;
    this.#schedule();
  }

  /** From the first token on, open calls need the regular checks. */
  #schedule(): void {
    if (this.#isClosed) return;
    this.#timer ??= this.#clock.after(checkIntervalMs, () => {
      this.#timer = undefined;
      this.#caughtUp().catch(() => {});
      if (this.#isCutOff) this.#onRevoked();
      this.#schedule();
    });
  }
}

/** Begins the subject of each access token. */
export const tokenPrefix = "token:";

/** The subject of a token, for the access policy. */
export function subjectOfToken({ id, operations: allowed, streams, creator }: StoredToken): Subject {
  return {
    name: tokenPrefix + id,
    roles: [],
    isAdministrator: false,
    limits: { operations: operations.filter((operation) => allowed.includes(operation)), streams },
    creator,
  };
}

function tooManyWait(): TailraceError {
  const limit = { name: "tokens_waiting_max", value: tokensWaitingMax };
  const why = `too many requests wait until this node has checked their access tokens (${limit.name} is ${limit.value})`;
  const todo = "Try again in a moment, or connect to another node";
  return new TailraceError("not_ready", { what: "Cannot serve the request", why, todo }, { retryAfterMs, limit });
}

function cutOff(): TailraceError {
  const why =
    "this node can't reach the cluster, and doesn't know whether the access token was revoked " +
    `(tokens_cut_off_max_ms is ${tokensCutOffMaxMs})`;
  const todo = "Try again in a moment, or connect to another node";
  return new TailraceError("not_ready", { what: "Cannot serve the request", why, todo }, { retryAfterMs });
}
