/**
 * Lets open calls outlive the token that they began with. The client presents a fresh token for the same subject in any
 * other request, to any node. Each node remembers the callers that it has authenticated, and queries its peers shortly
 * before a token expires.
 * @module
 */

import type { Caller } from "../../../access/caller.ts";
import { purposeOf } from "../../../access/narrowing.ts";
import { isFromJwt, subjectBytes } from "../../../access/subject.ts";
import { RecentValues } from "../../../base/recent-values.ts";
import { sleep } from "../../../base/sleep.ts";
import type { Clock } from "../../../host/clock.ts";
import type { Signers } from "./signers.ts";

/** Limit on the memory for the tokens of users without an open call on this node. */
const rememberedMaxBytes = 16 << 20;
/** Limit on the memory for one user's tokens, besides the newest and those with the purpose of an open call. */
export const userMaxBytes = 96 << 10;
/** Limit on the tokens in a response to a peer. */
const responseMaxBytes = 4 << 20;
/** Lookups within this interval are combined into one query, because many calls may share one token. */
const batchDelayMs = 100;
/** Limit on the subjects in one query. */
export const querySubjectsMax = 200;

/** Asks the other nodes for the newest tokens of each named subject. Never rejects. */
export type AskOthers = (names: readonly string[]) => Promise<readonly Caller[]>;

interface User {
  readonly name: string;
  /** The token that expires last for each purpose. The one that was added last comes first. */
  readonly tokens: readonly { readonly caller: Caller; readonly purpose: string; readonly bytes: number }[];
  readonly bytes: number;
}

interface Query {
  readonly names: Set<string>;
  readonly answered: Promise<void>;
}

export class Renewals {
  readonly #clock: Clock;
  readonly #signers: Signers;
  /** The number of open calls, by user and purpose. */
  readonly #held = new Map<string, Map<string, number>>();
  readonly #users = new RecentValues<User>(
    rememberedMaxBytes,
    ({ name }) => this.#held.has(name),
    ({ bytes }) => bytes,
  );
  /** The query that is still collecting names, and has not been sent yet. */
  #next: Query | undefined;
  /** The default suits a standalone node. In a cluster, it is replaced with a function that queries the peers. */
  askOthers: AskOthers = async () => [];

  constructor(clock: Clock, signers: Signers) {
    this.#signers = signers;
    this.#clock = clock;
  }

  /** Records a caller that was authenticated by a token. */
  add(caller: Caller): void {
    const { name } = caller.subject;
    if (!isRenewable(caller)) return;
    const purpose = purposeOf(caller.subject);
    const known = this.#users.get(name)?.tokens ?? [];
    const same = known.find((token) => token.purpose === purpose);
    if (same && same.caller.expiresAtMicros >= caller.expiresAtMicros && this.#isValid(same.caller)) return;
    let bytes = subjectBytes(caller.subject);
    const tokens = [{ caller, purpose, bytes }];
    const nowMicros = this.#clock.nowMicros();
    for (const token of known) {
      if (token === same || token.caller.expiresAtMicros <= nowMicros) continue;
      if (bytes + token.bytes > userMaxBytes && !this.#held.get(name)?.has(token.purpose)) continue;
      tokens.push(token);
      bytes += token.bytes;
    }
    this.#users.sweep((user) => user.tokens.every((token) => token.caller.expiresAtMicros <= nowMicros));
    this.#users.set(name, { name, tokens, bytes });
  }

  /** Keeps other tokens from displacing the renewal of an open call, until the returned function is called. */
  hold({ subject }: Caller): () => void {
    const purpose = purposeOf(subject);
    const counts = this.#held.get(subject.name) ?? new Map<string, number>();
    this.#held.set(subject.name, counts.set(purpose, (counts.get(purpose) ?? 0) + 1));
    return () => {
      const left = (counts.get(purpose) ?? 0) - 1;
      if (left > 0) counts.set(purpose, left);
      else counts.delete(purpose);
      if (counts.size === 0) this.#held.delete(subject.name);
    };
  }

  /** The subject's valid tokens that expire later than the given one. The one that expires last comes first. */
  after({ subject, expiresAtMicros }: Caller): readonly Caller[] {
    return this.#validOf(this.#users.get(subject.name))
      .filter((caller) => caller.expiresAtMicros > expiresAtMicros)
      .sort((one, other) => other.expiresAtMicros - one.expiresAtMicros);
  }

  /** Answers a peer's query. If the response would be too large, it omits the users with the most tokens. */
  latest(names: readonly string[]): readonly Caller[] {
    const users = names.slice(0, querySubjectsMax).flatMap((name) => this.#users.get(name) ?? []);
    let bytes = 0;
    return users
      .sort((one, other) => one.bytes - other.bytes)
      .flatMap((user) => {
        bytes += user.bytes;
        // The peer adds them in this order.
        return bytes > responseMaxBytes ? [] : this.#validOf(user).reverse();
      });
  }

  /** Asks the other nodes for newer tokens of the caller, which `after()` then returns. */
  async seek(caller: Caller): Promise<void> {
    if (this.#next === undefined || this.#next.names.size >= querySubjectsMax) this.#next = this.#ask();
    this.#next.names.add(caller.subject.name);
    await this.#next.answered;
  }

  #validOf(user: User | undefined): Caller[] {
    return (user?.tokens ?? []).map(({ caller }) => caller).filter((caller) => this.#isValid(caller));
  }

  /** A token of a withdrawn key renews nothing, and must not hide newer tokens that expire before it. */
  #isValid({ subject, expiresAtMicros }: Caller): boolean {
    return expiresAtMicros > this.#clock.nowMicros() && this.#signers.whyNot(subject) === undefined;
  }

  #ask(): Query {
    const names = new Set<string>();
    const answered = sleep(this.#clock, batchDelayMs).then(async () => {
      if (this.#next === query) this.#next = undefined;
      const callers = (await this.askOthers([...names])).filter(({ subject }) => names.has(subject.name));
      const addIfTrusted = async (caller: Caller) => {
        if ((await this.#signers.confirm(caller.subject)) === undefined) this.add(caller);
      };
      await Promise.all(callers.map(addIfTrusted));
    });
    const query = { names, answered };
    return query;
  }
}

/**
 * Whether the credential is a JWT. Other credentials can't be renewed: a certificate is bound to its connection, and
 * each access token has a subject of its own.
 */
export function isRenewable({ subject }: Caller): boolean {
  return isFromJwt(subject);
}
