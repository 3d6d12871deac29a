/**
 * Lets open calls outlive the token that they began with. Their client shows a fresh one of the same subject in any other request, to any
 * node. Each node remembers whom it has identified, and asks the others shortly before a token expires.
 * @module
 */
import { RecentValues } from "../../base/recent-values.ts";
import type { Clock } from "../../host/clock.ts";
import type { Caller } from "./caller.ts";

/** Most subjects whose latest token is remembered. */
const subjectsMax = 10_000;
/** Questions of so many milliseconds are sent together: many calls may have begun with one token. */
const gatherMs = 100;
/** Most subjects in one question. */
export const askedMax = 200;

/** Asks the other nodes for the latest callers with these names that they have identified. Never rejects. */
export type AskOthers = (names: readonly string[]) => Promise<readonly Caller[]>;

interface Question {
  readonly names: Set<string>;
  readonly answered: Promise<void>;
}

export class Renewals {
  readonly #clock: Clock;
  readonly #latest = new RecentValues<Caller>(subjectsMax);
  /** The question that isn't sent yet. */
  #next: Question | undefined;
  /** Replaced by a node of a cluster. */
  askOthers: AskOthers = async () => [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Notes a caller whom a token has identified. */
  add(caller: Caller): void {
    const { name } = caller.subject;
    if (!isRenewable(caller)) return;
    const known = this.#latest.get(name);
    if (known === undefined || known.expiresAtMicros < caller.expiresAtMicros) this.#latest.set(name, caller);
  }

  /** The caller as the subject's latest token identifies it. Undefined if this node has seen none that expires later. */
  after({ subject, expiresAtMicros }: Caller): Caller | undefined {
    const latest = this.#latest.get(subject.name);
    return latest !== undefined && latest.expiresAtMicros > expiresAtMicros ? latest : undefined;
  }

  /** For another node: the latest callers with these names. */
  latest(names: readonly string[]): readonly Caller[] {
    return names.slice(0, askedMax).flatMap((name) => this.#latest.get(name) ?? []);
  }

  /** Resolves when `after` also knows what other nodes know. */
  async seek(caller: Caller): Promise<void> {
    if (this.after(caller) !== undefined) return;
    if (this.#next === undefined || this.#next.names.size >= askedMax) this.#next = this.#ask();
    this.#next.names.add(caller.subject.name);
    await this.#next.answered;
  }

  #ask(): Question {
    const names = new Set<string>();
    const answered = new Promise<void>((resolve) => this.#clock.after(gatherMs, resolve)).then(async () => {
      if (this.#next === question) this.#next = undefined;
      for (const caller of await this.askOthers([...names])) if (names.has(caller.subject.name)) this.add(caller);
    });
    const question = { names, answered };
    return question;
  }
}

/** Whether there can be a later token of the same subject. Certificates belong to their connection. */
export function isRenewable({ subject }: Caller): boolean {
  return subject.name.startsWith("jwt:");
}
