/**
 * Authenticates callers by the cluster's access tokens. Every node has all tokens in its copy of the catalogue (the
 * cluster's replicated metadata), so it verifies them locally. The node regularly confirms that the catalogue is
 * current, because a partitioned node would miss revocations.
 * @module
 */

import { type AccessToken, hasSecret, parseAccessToken } from "../../../access/access-token.ts";
import type { Caller } from "../../../access/caller.ts";
import { operations } from "../../../access/operations.ts";
import { type Subject, storedSubject } from "../../../access/subject.ts";
import { TokenError } from "../../../access/token-error.ts";
import { every } from "../../../base/every.ts";
import { shared } from "../../../base/shared-run.ts";
import { waitAtMost } from "../../../base/sleep.ts";
import type { Clock, Timer } from "../../../host/clock.ts";
import { TailraceError } from "../../../model/errors.ts";
import { WaitingRoom } from "../../../model/waiting-room.ts";
import type { ClusterTokens } from "../../../routing/cluster-view.ts";
import type { StoredToken, StoredTokens } from "../../../wire/catalogue.ts";
import { networkOf } from "../call/client-address.ts";

/**
 * A node that has been partitioned from the cluster for longer than this rejects access tokens, and ends the open calls
 * that use them.
 */
export const tokensCutOffMaxMs = 10_000;
/** How often the node confirms that its catalogue is current, once tokens are in use. */
const checkIntervalMs = 1_000;
/** How long a request waits for that confirmation. */
const checkMaxWaitMs = 2_000;
/** Limit on the requests that wait for a confirmation: anyone can send made-up tokens. */
export const tokensWaitingMax = 1_000;
const retryAfterMs = 1_000;

export class AccessTokens {
  readonly #clock: Clock;
  readonly #onRevoked: () => void;
  #find: () => ClusterTokens | undefined = () => undefined;
  #followed: ClusterTokens | undefined;
  /** The set of tokens against which the open calls were last checked. */
  #seen: StoredTokens | undefined;
  /** The catalogue reflects every change that was acknowledged before this time. */
  #currentAtMs = Number.NEGATIVE_INFINITY;
  #timer: Timer | undefined;
  #stop: () => void = () => {};
  readonly #waiting = new WaitingRoom(tokensWaitingMax);
  #isClosed = false;
  /** Requests with the same token share one `Caller`. */
  readonly #callers = new WeakMap<StoredToken, Caller>();

  /** @param onRevoked Called when callers that were already accepted must be checked again with `whyNot`. */
  constructor(clock: Clock, onRevoked: () => void) {
    this.#clock = clock;
    this.#onRevoked = onRevoked;
  }

  /** @param find Returns the cluster's tokens, or undefined until the node has started serving requests. */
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
   * @throws {TokenError} The token is not valid. The promise may reject with this error too.
   * @throws {TailraceError} `not_ready`. The promise may reject with this error too.
   */
  verify(text: string, sender: { readonly clientAddress?: string } = {}): Caller | Promise<Caller> {
    const token = parseAccessToken(text);
    const find = () => this.#callerWith(token);
    // Before rejecting an unknown token, catch up with the cluster: the token may have just been created through
    // another node.
    if (this.#cluster?.all?.has(token.id) === true && !this.#isCutOff) return find();
    return this.#confirmCurrent(networkOf(sender.clientAddress ?? "")).then(find);
  }

  /** The caller that `verify` would return without a wait. Undefined if it would wait or throw. */
  known(text: string): Caller | undefined {
    try {
      const token = parseAccessToken(text);
      return this.#isCutOff ? undefined : this.#callerWith(token);
    } catch (error) {
      if (error instanceof TokenError) return undefined;
      throw error;
    }
  }

  /**
   * The error for a caller whose access token is no longer accepted. Undefined if the token is still accepted, or if
   * the caller used another kind of credential.
   */
  whyNot({ subject }: Caller): TailraceError | undefined {
    if (subject.creator === undefined) return undefined;
    if (this.#isCutOff) return cutOff();
    if (this.#cluster?.all?.has(subject.name.slice(tokenPrefix.length)) === true) return undefined;
    return new TailraceError("unauthenticated", {
      what: "Cannot serve the request",
      why: "the access token was revoked",
      todo: "Ask the token's creator for a new one",
    });
  }

  /** Whether the catalogue, with its tokens and its policy, is recent enough to decide with. Never rejects. */
  async isCurrent(): Promise<boolean> {
    if (this.#isCutOff) await waitAtMost(this.#clock, this.#caughtUp(), checkMaxWaitMs).catch(() => {});
    return !this.#isCutOff;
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

  #callerWith(token: AccessToken): Caller {
    const stored = this.#cluster?.all?.get(token.id);
    if (stored === undefined || !hasSecret(token, stored.secretHash)) {
      throw new TokenError(
        "revoked",
        "the access token was revoked, has expired, or belongs to another cluster",
        "Ask the token's creator for a new one",
      );
    }
    if (stored.expiresMicros <= this.#clock.nowMicros()) {
      throw new TokenError("expired", "the access token has expired", "Ask the token's creator for a new one");
    }
    return this.#callerOf(stored);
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
  async #confirmCurrent(network: string): Promise<void> {
    if (!this.#waiting.enter(network)) throw tooManyWaiting();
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
      this.#waiting.leave(network);
    }
  }

  /**
   * Catches up with the cluster. A request that is already in flight may miss the latest changes, so all callers that
   * arrive meanwhile share one follow-up request.
   */
  readonly #caughtUp = shared(() => this.#ask());

  async #ask(): Promise<void> {
    const cluster = this.#cluster;
    if (cluster === undefined) throw cutOff();
    const sinceMs = this.#clock.monotonicMs();
    await cluster.caughtUp();
    this.#currentAtMs = sinceMs;
    this.#schedule();
  }

  /**
   * Starts checking periodically that the catalogue is current. Once any token has been used, the node needs these
   * checks to end open calls whose token was revoked.
   */
  #schedule(): void {
    if (this.#isClosed) return;
    this.#timer ??= every(this.#clock, checkIntervalMs, () => {
      this.#caughtUp().catch(() => {});
      if (this.#isCutOff) this.#onRevoked();
    });
  }
}

/** Prefix of the subject name of an access token. */
export const tokenPrefix = "token:";

/** The subject of a token, for the access policy. */
export function subjectOfToken({ id, operations: allowed, streams, creator }: StoredToken): Subject {
  return {
    name: tokenPrefix + id,
    roles: [],
    isAdministrator: false,
    limits: { operations: operations.filter((operation) => allowed.includes(operation)), streams },
    creator: storedSubject(creator),
  };
}

function tooManyWaiting(): TailraceError {
  const limit = { name: "tokens_waiting_max", value: tokensWaitingMax };
  const why = `too many requests are waiting for their access tokens to be checked (${limit.name} is ${limit.value})`;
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
