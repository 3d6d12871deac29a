/**
 * Lets open calls outlive the token that they began with. The client presents a fresh token for the same subject in any
 * other request, to any node. Each node remembers the callers that it has authenticated, and queries its peers shortly
 * before a token expires.
 * @module
 */

import type { Caller } from "../../../access/caller.ts";
import { isFromJwt } from "../../../access/subject.ts";
import { RecentValues } from "../../../base/recent-values.ts";
import { sleep } from "../../../base/sleep.ts";
import type { Clock } from "../../../host/clock.ts";
import type { Signers } from "./signers.ts";

/** Limit on the subjects whose newest token is remembered. */
const subjectsMax = 10_000;
/** Lookups within this interval are combined into one query, because many calls may share one token. */
const batchDelayMs = 100;
/** Limit on the subjects in one query. */
export const querySubjectsMax = 200;

/** Asks the other nodes for the `Caller` of the newest token of each named subject. Never rejects. */
export type AskOthers = (names: readonly string[]) => Promise<readonly Caller[]>;

interface Query {
  readonly names: Set<string>;
  readonly answered: Promise<void>;
}

export class Renewals {
  readonly #clock: Clock;
  readonly #signers: Signers;
  readonly #latest = new RecentValues<Caller>(subjectsMax);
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
    const known = this.#latestOf(name);
    if (known === undefined || known.expiresAtMicros < caller.expiresAtMicros) this.#latest.set(name, caller);
  }

  /**
   * Returns the `Caller` for the subject's newest token. Undefined if this node has seen no token that expires later
   * than the given caller's.
   */
  after({ subject, expiresAtMicros }: Caller): Caller | undefined {
    const latest = this.#latestOf(subject.name);
    return latest !== undefined && latest.expiresAtMicros > expiresAtMicros ? latest : undefined;
  }

  /** Answers a peer's query. */
  latest(names: readonly string[]): readonly Caller[] {
    return names.slice(0, querySubjectsMax).flatMap((name) => this.#latestOf(name) ?? []);
  }

  /**
   * Asks the other nodes for a newer token of the caller. If they have seen one, `after()` then returns its `Caller`.
   */
  async seek(caller: Caller): Promise<void> {
    if (this.after(caller) !== undefined) return;
    if (this.#next === undefined || this.#next.names.size >= querySubjectsMax) this.#next = this.#ask();
    this.#next.names.add(caller.subject.name);
    await this.#next.answered;
  }

  /** A token of a withdrawn key renews nothing, and must not hide newer tokens that expire before it. */
  #latestOf(name: string): Caller | undefined {
    const latest = this.#latest.get(name);
    return latest !== undefined && this.#signers.whyNot(latest.subject) === undefined ? latest : undefined;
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
