/**
 * Ends open calls when a policy change forbids them, or when the caller's credential expires or is revoked.
 * @module
 */

import type { Caller } from "../../../access/caller.ts";
import type { Operation } from "../../../access/operations.ts";
import { sleep } from "../../../base/sleep.ts";
import { timerMaxMs } from "../../../base/timer-limit.ts";
import type { Clock } from "../../../host/clock.ts";
import type { TailraceError } from "../../../model/errors.ts";
import type { Call } from "../call/call.ts";
import { AccessTokens } from "./access-tokens.ts";
import { expired } from "./caller-errors.ts";
import type { Permissions } from "./permissions.ts";
import { isRenewable, Renewals } from "./renewals.ts";
import { Signers } from "./signers.ts";

/** An ongoing operation of an open call. */
interface Use {
  readonly call: Call;
  /** Returns the error if the operation is no longer allowed. */
  readonly whyNot: () => TailraceError | undefined;
  /** Cancels the timer for the expiry of the caller's credential. */
  stop: () => void;
}

/**
 * How long before a token expires the node starts to look for a newer token of the same subject. The margin leaves time
 * for the call's forwarded reads to finish.
 */
const renewBeforeMicros = 3e6;
/** Limit on the calls checked in one turn of the event loop. A check against a new policy takes up to 0.1 ms. */
const checkedPerTurnMax = 100;

export class OpenCalls {
  readonly accessTokens: AccessTokens;
  readonly renewals: Renewals;
  readonly signers: Signers;
  readonly #clock: Clock;
  readonly #permissions: Permissions;
  readonly #open = new Set<Use>();

  constructor(clock: Clock, permissions: Permissions) {
    this.#clock = clock;
    this.#permissions = permissions;
    const endRevoked = () => void this.#review(({ call }) => this.#whyRevoked(call));
    this.accessTokens = new AccessTokens(clock, endRevoked);
    this.signers = new Signers(endRevoked);
    this.renewals = new Renewals(clock, this.signers);
    permissions.onChange = () => void this.#review((use) => use.whyNot());
  }

  /** Ends the open calls for which `whyNot` returns a reason. */
  async #review(whyNot: (use: Use) => TailraceError | undefined): Promise<void> {
    for (const [at, use] of [...this.#open].entries()) {
      if (at > 0 && at % checkedPerTurnMax === 0) await sleep(this.#clock, 0);
      const why = this.#open.has(use) ? whyNot(use) : undefined;
      if (why !== undefined) use.call.end(why);
    }
  }

  /**
   * Like `Permissions.require`, for a long-running call. Ends the call when the caller loses the permission, or when
   * its credential expires without being renewed.
   * @throws {TailraceError} `denied`, or `unauthenticated`: the credential was revoked or has expired since the call
   * began.
   */
  follow(call: Call, operation: Operation, stream?: string): Promise<void> {
    call.needs.push({ operation, stream, checkedAt: this.#permissions.changes });
    return this.#follow(call, () => this.#permissions.whyNot(call, operation, stream));
  }

  /**
   * Like `follow`, for a call whose responses are filtered by the caller's permissions. Ends the call only if the caller is
   * blocked, or if its credential expires or is revoked.
   */
  followCaller(call: Call): Promise<void> {
    return this.#follow(call, () => {
      call.onNewRights?.();
      return call.caller && this.#permissions.whyBlocked(call.caller);
    });
  }

  async #follow(call: Call, whyNot: Use["whyNot"]): Promise<void> {
    call.isFollowed = true;
    if (call.caller !== undefined && this.#hasExpired(call.caller)) {
      call.renew(await call.race(this.#latest(call.caller)));
    }
    const why = whyNot() ?? this.#whyRevoked(call);
    if (why !== undefined) throw why;
    const { caller, channel } = call;
    const use: Use = { call, whyNot, stop: () => {} };
    this.#open.add(use);
    if (caller !== undefined) this.#endAtExpiry(use, caller);
    channel.whenClosed(() => {
      this.#open.delete(use);
      use.stop();
    });
  }

  /**
   * Checks a call again after it has waited, for its body, a leader or anything else.
   * @throws {TailraceError} Since the call began, its credential has expired, or was revoked or blocked, or the caller
   * has lost a permission that the call needs.
   */
  requireCaller(call: Call): void {
    const permissions = this.#permissions;
    for (const need of call.needs) {
      if (need.checkedAt === permissions.changes) continue;
      const why = permissions.whyNot(call, need.operation, need.stream, need.verb);
      if (why !== undefined) throw why;
      need.checkedAt = permissions.changes;
    }
    const { caller, channel } = call;
    if (caller === undefined || channel.isForwarded) return;
    const latest = (call.isFollowed && this.renewals.after(caller)) || caller;
    const why = this.#hasExpired(latest) ? expired() : (this.#whyRevoked(call) ?? permissions.whyBlocked(caller));
    if (why !== undefined) throw why;
  }

  /** Only the node that the client called checks for revocation: other nodes may not know the token yet. */
  #whyRevoked({ caller, firstCaller, channel }: Call): TailraceError | undefined {
    if (caller === undefined || channel.isForwarded) return undefined;
    // A call that began with a forged token may have been renewed with a token of the rightful owner.
    const forged = firstCaller === undefined ? undefined : this.signers.whyNot(firstCaller.subject);
    return forged ?? this.accessTokens.whyNot(caller) ?? this.signers.whyNot(caller.subject);
  }

  #hasExpired({ expiresAtMicros }: Caller): boolean {
    return expiresAtMicros <= this.#clock.nowMicros();
  }

  /**
   * Returns the `Caller` for the newest token of the same subject. The client may have presented that token to another
   * node.
   * @throws {TailraceError} `unauthenticated`: that token has expired too.
   */
  async #latest(caller: Caller): Promise<Caller> {
    const known = this.renewals.after(caller) ?? caller;
    if (this.#hasExpired(known) && isRenewable(known)) await this.renewals.seek(known);
    const latest = this.renewals.after(known) ?? known;
    if (this.#hasExpired(latest)) throw expired();
    return latest;
  }

  #endAtExpiry(use: Use, caller: Caller): void {
    const { expiresAtMicros } = caller;
    const endThen = () => {
      use.stop = this.#at(expiresAtMicros, () => {
        if (!this.#renew(use, caller)) use.call.end(expired());
      });
    };
    if (!isRenewable(caller)) {
      endThen();
      return;
    }
    use.stop = this.#at(expiresAtMicros - renewBeforeMicros, () => {
      endThen();
      void this.renewals.seek(caller).then(() => this.#renew(use, caller));
    });
  }

  /**
   * Switches the call to a newer credential of its caller, and to that credential's permissions. Returns false if there
   * is no newer credential.
   */
  #renew(use: Use, expiring: Caller): boolean {
    const { call } = use;
    // A call may have several `Use` entries. The first to get here renews the credential for the whole call.
    const caller = call.caller === expiring ? this.renewals.after(expiring) : call.caller;
    if (caller === undefined) return false;
    use.stop();
    if (!this.#open.has(use)) return true;
    call.renew(caller);
    const why = use.whyNot();
    if (why === undefined) this.#endAtExpiry(use, caller);
    else call.end(why);
    return true;
  }

  /** Calls `act` once, at the wall time `micros`. The returned function cancels the timer. */
  #at(micros: number, act: () => void): () => void {
    const leftMs = (micros - this.#clock.nowMicros()) / 1_000;
    let stop = () => {};
    const timer = this.#clock.after(Math.min(Math.max(leftMs, 0), timerMaxMs), () => {
      if (this.#clock.nowMicros() >= micros) act();
      else stop = this.#at(micros, act);
    });
    return () => {
      timer.cancel();
      stop();
    };
  }
}
