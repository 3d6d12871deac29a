/**
 * Limits the rate of failed logins for each network, because verifying a signature takes up to 0.3 ms. Many clients may
 * share a network, so one of them that keeps retrying a bad credential must not use up the allowance of the others:
 * - credentials that have failed before, and expired tokens, have an allowance of their own;
 * - credentials that were accepted before need none.
 * @module
 */
import { hash } from "node:crypto";
import { claimsToHaveExpired } from "../../../access/jwt.ts";
import { RecentValues } from "../../../base/recent-values.ts";
import { TokenBucket } from "../../../base/token-bucket.ts";
import type { Clock } from "../../../host/clock.ts";

/** Limit for each allowance. */
const failedLoginsMaxPerS = 1_000;
/** Limit on the networks, and on the credentials, that are remembered. */
const rememberedMax = 10_000;

interface Allowances {
  readonly first: TokenBucket;
  readonly repeated: TokenBucket;
}

type Outcome = { readonly kind: "accepted"; readonly expiresAtMicros: number } | { readonly kind: "failed" };

export interface Login {
  readonly network: string;
  /** The token, or the serial number of the certificate. Empty without either. */
  readonly credential: string;
}

export class FailedLogins {
  readonly #clock: Clock;
  readonly #maxPerS: number;
  /** Only networks with a failed login have an entry, so that logins from other networks cost no hash. */
  readonly #networks = new RecentValues<Allowances>(rememberedMax);
  /** The last outcome of each login. Keyed by hash, so that no token stays in memory. */
  readonly #outcomes = new RecentValues<Outcome>(rememberedMax);

  /** @param requestsMaxPerS The limit for all requests of a client, which applies if it is lower. 0 means no limit. */
  constructor(clock: Clock, requestsMaxPerS: number) {
    this.#clock = clock;
    this.#maxPerS = Math.min(requestsMaxPerS, failedLoginsMaxPerS);
  }

  /** Milliseconds until the node may check this credential. */
  waitMs(login: Login): number {
    const allowances = this.#networks.get(login.network);
    if (allowances === undefined) return 0;
    const last = this.#outcomes.get(keyOf(login));
    if (last?.kind === "accepted") return 0;
    return allowances[this.#allowanceFor(login, last)].waitMs(this.#clock.monotonicMs());
  }

  /** Remembers a credential until it expires. */
  accepted(login: Login, expiresAtMicros = Number.POSITIVE_INFINITY): void {
    if (this.#networks.get(login.network) === undefined) return;
    const nowMicros = this.#clock.nowMicros();
    this.#outcomes.sweep((each) => each.kind === "accepted" && each.expiresAtMicros <= nowMicros);
    this.#outcomes.set(keyOf(login), { kind: "accepted", expiresAtMicros });
  }

  /** Counts a failed login. Returns how many milliseconds the client must wait; 0 within the allowance. */
  failed(login: Login): number {
    const nowMs = this.#clock.monotonicMs();
    const allowances = this.#networks.get(login.network) ?? {
      first: new TokenBucket(this.#maxPerS, nowMs),
      repeated: new TokenBucket(this.#maxPerS, nowMs),
    };
    this.#networks.set(login.network, allowances);
    const key = keyOf(login);
    const allowance = allowances[this.#allowanceFor(login, this.#outcomes.get(key))];
    this.#outcomes.set(key, { kind: "failed" });
    return allowance.take(1, nowMs);
  }

  /** A client whose clock is wrong may sign a new, expired token for each request. */
  #allowanceFor({ credential }: Login, last: Outcome | undefined): keyof Allowances {
    return last?.kind === "failed" || claimsToHaveExpired(credential, this.#clock) ? "repeated" : "first";
  }
}

function keyOf({ network, credential }: Login): string {
  return hash("sha256", `${network} ${credential}`, "base64url");
}
