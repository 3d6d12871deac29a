/**
 * Aggregates repeated calls in the audit log, so that a client can't fill the disk. The first few calls of a kind (see
 * `Kind`) get an entry each, and later calls share one entry per interval. The table of kinds is bounded. When it is
 * full, failed calls of new kinds are counted together, but successful calls still get an entry each, so a flood of
 * denials can't hide a change.
 *
 * Users and callers without a credential also have a ration of entries, so that they can't push those of others out of
 * the stream's retention. Their further calls are only counted.
 * @module
 */
import { anonymous } from "../../../access/subject.ts";
import { type AuditEntry, type AuditedFacts, type CountedCalls, othersOutcome, sanitized } from "./entry.ts";

/** Limit on the kinds of calls that are counted separately. */
export const kindsMax = 200;
/**
 * How many calls of a kind immediately get an entry of their own. The allowance resets after an interval without such
 * calls.
 */
const atOnceMax = { ok: 10, failed: 1 };
/** Kinds of failures that a subject gets even if others have filled the table. */
const reservedKinds = 5;
/** A rationed client gets this many entries at once, and then one in `intervalsPerEntry`: about 15 MB in 90 days. */
const rationMax = 100;
const intervalsPerEntry = 10;
const clientsMax = 50_000;

/** A kind of call: the calls of one client to one method, on one stream, with the same outcome. */
interface Kind {
  /** The facts of the last call. */
  facts: AuditedFacts;
  readonly share: Share;
  atOnceLeft: number;
  counted: CountedCalls | undefined;
  isActive: boolean;
}

/** The subject or network that a call is attributed to. */
export interface AuditedClient {
  readonly name: string;
  /** Anyone can be such a client: it is one of an application's users, or has no valid credential. */
  readonly isRationed: boolean;
}

interface Share {
  /** Empty for a network. */
  readonly subject: string;
  kinds: number;
  /** The part of `rationMax` that is used up. */
  used: number;
  /** The calls of a subject that got no entry. */
  unlisted: CountedCalls | undefined;
  /** Intervals until `unlisted` may be reported again. */
  pause: number;
}

export class Repetitions {
  readonly #kinds = new Map<string, Kind>();
  readonly #shares = new Map<string, Share>();
  /** For the clients beyond `clientsMax`. */
  readonly #commonShare = newShare("");
  #others: CountedCalls | undefined;

  /** True if there is nothing to report or forget at the end of the interval. */
  get isEmpty(): boolean {
    return this.#kinds.size === 0 && this.#shares.size === 0 && this.#others === undefined;
  }

  /** Adds a call. Returns its entry, or undefined if it is aggregated. */
  add(facts: AuditedFacts, client: AuditedClient, nowMicros: number): AuditEntry | undefined {
    const isOk = facts.outcome === "ok";
    const entry = { ...facts, count: 1, firstMicros: nowMicros, lastMicros: nowMicros };
    const share = this.#shareOf(client, facts);
    const hasRation = !client.isRationed || share.used + 1 <= rationMax;
    const { subject, serial, unverified, method, stream, outcome, why } = facts;
    // A duplicate has changed nothing, so its stream is not worth an entry.
    const place = outcome === "duplicate" ? "" : stream;
    const key = JSON.stringify([client.name, subject, serial, unverified, method, place, outcome, why]);
    // Successful calls with a target aren't aggregated: each changes a different token or policy version, and an entry
    // can name only one target.
    const isUnique = isOk && facts.target !== "";
    const kind = isUnique
      ? undefined
      : (this.#kinds.get(key) ?? (hasRation ? this.#newKind(key, facts, share) : undefined));
    if (kind?.counted === undefined) {
      if (!hasRation || (kind === undefined && !isOk)) return this.#leaveOut(share, nowMicros);
      if (client.isRationed) share.used += 1;
    }
    if (kind === undefined) return entry;
    kind.facts = facts;
    kind.isActive = true;
    if (kind.atOnceLeft > 0) {
      kind.atOnceLeft--;
      return entry;
    }
    kind.counted = oneMore(kind.counted, nowMicros);
    return undefined;
  }

  /**
   * Ends the interval. Returns the entries of the calls that were counted.
   * @param isLast Also returns those that are not due yet.
   */
  endInterval(isLast = false): AuditEntry[] {
    const entries: AuditEntry[] = [];
    for (const [key, kind] of this.#kinds) {
      if (kind.counted !== undefined) entries.push({ ...kind.facts, ...kind.counted });
      if (!kind.isActive) {
        this.#kinds.delete(key);
        kind.share.kinds -= 1;
      }
      kind.counted = undefined;
      kind.isActive = false;
    }
    for (const [name, share] of this.#shares) {
      share.used = Math.max(share.used - 1 / intervalsPerEntry, 0);
      share.pause = isLast ? 0 : Math.max(share.pause - 1, 0);
      if (share.unlisted !== undefined && share.pause === 0) {
        entries.push({ ...sanitized({ ...others, subject: share.subject }), ...share.unlisted });
        share.unlisted = undefined;
        share.pause = intervalsPerEntry;
      }
      if (share.kinds + share.used + share.pause === 0) this.#shares.delete(name);
    }
    this.#commonShare.used = 0;
    if (this.#others !== undefined) entries.push({ ...others, ...this.#others });
    this.#others = undefined;
    return entries;
  }

  #shareOf({ name }: AuditedClient, { subject }: AuditedFacts): Share {
    const known = this.#shares.get(name);
    if (known !== undefined || this.#shares.size >= clientsMax) return known ?? this.#commonShare;
    const isNetwork = subject === "" || subject === anonymous.name;
    // Without a kind, a network gets no entry. Many of them must not crowd out the subjects.
    if (isNetwork && this.#kinds.size >= kindsMax) return this.#commonShare;
    const share = newShare(isNetwork ? "" : name);
    this.#shares.set(name, share);
    return share;
  }

  #newKind(key: string, facts: AuditedFacts, share: Share): Kind | undefined {
    const isOk = facts.outcome === "ok";
    const isReserved = !isOk && share.subject !== "" && share.kinds < reservedKinds;
    if (this.#kinds.size >= (isReserved ? 10 * kindsMax : kindsMax)) return undefined;
    const kind = {
      facts,
      share,
      atOnceLeft: isOk ? atOnceMax.ok : atOnceMax.failed,
      counted: undefined,
      isActive: true,
    };
    this.#kinds.set(key, kind);
    share.kinds += 1;
    return kind;
  }

  #leaveOut(share: Share, nowMicros: number): undefined {
    if (share.subject === "") this.#others = oneMore(this.#others, nowMicros);
    else share.unlisted = oneMore(share.unlisted, nowMicros);
  }
}

function newShare(subject: string): Share {
  return { subject, kinds: 0, used: 0, unlisted: undefined, pause: 0 };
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
