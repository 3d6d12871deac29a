/**
 * Aggregates repeated calls in the audit log, so that a client can't fill the disk. The first few calls of a kind (see
 * `Kind`) get an entry each, and later calls share one entry per interval. The table of kinds is bounded. When it is
 * full, failed calls of new kinds are counted together, but successful calls still get an entry each, so a flood of
 * denials can't hide a change.
 * @module
 */
import { type AuditEntry, type AuditedFacts, type CountedCalls, othersOutcome } from "./entry.ts";

/** Limit on the kinds of calls that are counted separately. */
export const kindsMax = 200;
/**
 * How many calls of a kind immediately get an entry of their own. The allowance resets after an interval without such
 * calls.
 */
const atOnceMax = { ok: 10, failed: 1 };

/** A kind of call: the calls of one client to one method, on one stream, with the same outcome. */
interface Kind {
  /** The facts of the last call. */
  facts: AuditedFacts;
  atOnceLeft: number;
  counted: CountedCalls | undefined;
  isActive: boolean;
}

export class Repetitions {
  readonly #kinds = new Map<string, Kind>();
  #others: CountedCalls | undefined;

  /** True if there is nothing to report or forget at the end of the interval. */
  get isEmpty(): boolean {
    return this.#kinds.size === 0 && this.#others === undefined;
  }

  /**
   * Adds a call. Returns its entry, or undefined if it is aggregated.
   * @param client The subject or network that the call is attributed to.
   */
  add(facts: AuditedFacts, client: string, nowMicros: number): AuditEntry | undefined {
    const isOk = facts.outcome === "ok";
    const entry = { ...facts, count: 1, firstMicros: nowMicros, lastMicros: nowMicros };
    // Successful calls with a target aren't aggregated: each changes a different token or policy version, and an entry
    // can name only one target.
    if (isOk && facts.target !== "") return entry;
    const { serial, unverified, method, stream, outcome, why } = facts;
    const key = JSON.stringify([client, serial, unverified, method, stream, outcome, why]);
    let kind = this.#kinds.get(key);
    if (kind === undefined) {
      if (this.#kinds.size >= kindsMax) {
        if (isOk) return entry;
        this.#others = oneMore(this.#others, nowMicros);
        return undefined;
      }
      kind = { facts, atOnceLeft: isOk ? atOnceMax.ok : atOnceMax.failed, counted: undefined, isActive: true };
      this.#kinds.set(key, kind);
    }
    kind.facts = facts;
    kind.isActive = true;
    if (kind.atOnceLeft > 0) {
      kind.atOnceLeft--;
      return entry;
    }
    kind.counted = oneMore(kind.counted, nowMicros);
    return undefined;
  }

  /** Ends the interval. Returns the entries of all calls that were counted in it. */
  endInterval(): AuditEntry[] {
    const entries: AuditEntry[] = [];
    for (const [key, kind] of this.#kinds) {
      if (kind.counted !== undefined) entries.push({ ...kind.facts, ...kind.counted });
      if (!kind.isActive) this.#kinds.delete(key);
      kind.counted = undefined;
      kind.isActive = false;
    }
    if (this.#others !== undefined) entries.push({ ...others, ...this.#others });
    this.#others = undefined;
    return entries;
  }
}

const others: AuditedFacts = {
  address: "",
  subject: "",
  roles: [],
  serial: "",
  unverified: "",
  method: "",
  operation: "",
  stream: "",
  target: "",
  outcome: othersOutcome,
  why: "",
  requestId: "",
};

function oneMore(counted: CountedCalls | undefined, nowMicros: number): CountedCalls {
  const { count, firstMicros } = counted ?? { count: 0, firstMicros: nowMicros };
  return { count: count + 1, firstMicros, lastMicros: nowMicros };
}
