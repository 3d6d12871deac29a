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
import { successorOf } from "./successor.ts";

interface OpenCall {
  readonly call: Call;
  /** One for each ongoing operation of the call. */
  readonly checks: Check[];
  /** Cancels the timer for the expiry of the caller's credential. */
  stop: () => void;
}

/** Returns the error if an operation is no longer allowed. */
type Check = () => TailraceError | undefined;

/**
 * How long before a token expires the node starts to look for a newer token of the same subject. The margin leaves time
 * for the call's forwarded reads to finish.
 */
const renewBeforeMicros = 3e6;
/** Limit on the calls checked in one iteration of the event loop. A check against a new policy takes up to 0.1 ms. */
const checkedPerIterationMax = 100;

export class OpenCalls {
  readonly accessTokens: AccessTokens;
  readonly renewals: Renewals;
  readonly signers: Signers;
  readonly #clock: Clock;
  readonly #permissions: Permissions;
  readonly #open = new Map<Call, OpenCall>();
  readonly #withAccessToken = new Set<OpenCall>();

  constructor(clock: Clock, permissions: Permissions) {
    this.#clock = clock;
    this.#permissions = permissions;
    const endRevoked = (among?: Iterable<OpenCall>) =>
      void this.#review(({ call }) => [() => this.#whyRevoked(call)], among);
    // Any user can change the tokens, so that must not cost a check of all calls.
    this.accessTokens = new AccessTokens(clock, () => endRevoked(this.#withAccessToken));
    this.signers = new Signers(() => endRevoked());
    this.renewals = new Renewals(clock, this.signers);
    permissions.onChange = () => void this.#review(({ checks }) => checks);
  }

  /** Ends the open calls that fail a check. */
  async #review(
    checksOf: (open: OpenCall) => readonly Check[],
    among: Iterable<OpenCall> = this.#open.values(),
  ): Promise<void> {
    const all = [...among].flatMap((open) => checksOf(open).map((check) => ({ call: open.call, check })));
    for (const [at, { call, check }] of all.entries()) {
      if (at > 0 && at % checkedPerIterationMax === 0) await sleep(this.#clock, 0);
      const why = this.#open.has(call) ? check() : undefined;
      if (why !== undefined) call.end(why);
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

  async #follow(call: Call, whyNot: Check): Promise<void> {
    call.isFollowed = true;
    if (call.caller !== undefined && this.#hasExpired(call.caller)) {
      const expiring = call.caller;
      await call.race(this.#seek(call, expiring));
      const successor = this.#successor(call, expiring);
      if (successor === undefined) throw expired();
      call.renew(successor);
    }
    const why = whyNot() ?? this.#whyRevoked(call);
    if (why !== undefined) throw why;
    const open = this.#open.get(call) ?? this.#add(call);
    open.checks.push(whyNot);
  }

  #add(call: Call): OpenCall {
    const { caller, channel } = call;
    const open: OpenCall = { call, checks: [], stop: () => {} };
    this.#open.set(call, open);
    if (caller?.subject.creator !== undefined) this.#withAccessToken.add(open);
    if (caller !== undefined) this.#endAtExpiry(open, caller);
    const release = caller && isRenewable(caller) ? this.renewals.hold(call.firstCaller ?? caller) : undefined;
    channel.whenClosed(() => {
      release?.();
      this.#open.delete(call);
      this.#withAccessToken.delete(open);
      open.stop();
    });
    return open;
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
    const isOver = this.#hasExpired(caller) && !(call.isFollowed && this.#successor(call, caller));
    const why = isOver ? expired() : (this.#whyRevoked(call) ?? permissions.whyBlocked(caller));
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

  #successor(call: Call, expiring: Caller): Caller | undefined {
    return successorOf(call, this.renewals.after(expiring), this.#permissions);
  }

  /** Asks the other nodes, unless this one knows a token that renews the call. */
  async #seek(call: Call, expiring: Caller): Promise<void> {
    if (isRenewable(expiring) && this.#successor(call, expiring) === undefined) await this.renewals.seek(expiring);
  }

  #endAtExpiry(open: OpenCall, caller: Caller): void {
    const { expiresAtMicros } = caller;
    const endThen = () => {
      open.stop = this.#at(expiresAtMicros, () => {
        if (!this.#renew(open, caller)) open.call.end(expired());
      });
    };
    if (!isRenewable(caller)) {
      endThen();
      return;
    }
    open.stop = this.#at(expiresAtMicros - renewBeforeMicros, () => {
      endThen();
      void this.#seek(open.call, caller).then(() => this.#renew(open, caller));
    });
  }

  /**
   * Switches the call to a newer credential of its caller, and to that credential's permissions. Returns false if there
   * is none that renews it.
   */
  #renew(open: OpenCall, expiring: Caller): boolean {
    const { call } = open;
    // The call may have been renewed while the other nodes were asked.
    const caller = call.caller === expiring ? this.#successor(call, expiring) : call.caller;
    if (caller === undefined) return false;
    open.stop();
    if (!this.#open.has(call)) return true;
    call.renew(caller);
    const why = open.checks.map((check) => check()).find((error) => error !== undefined);
    if (why === undefined) this.#endAtExpiry(open, caller);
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
