/**
 * Tells expiry and retention how much time a stream has lost to outages (`model/uptime.ts`).
 * - Every node notes when it sees the cluster serve, and adds that to the catalogue's record before it decides. So a
 *   deletion waits for no write, and works on a full disk.
 * - The catalogue's leader writes its notes to the record. These include its time as a follower, so an election adds only
 *   the time without a leader.
 * - The leader of a stream that is moving reports the outages of its former voters, before it changes them.
 * - The record begins with the first stream that ages. Until then an idle cluster writes nothing.
 * @module
 */
import { clockToleranceMicros } from "../base/clock-tolerance.ts";
import { every } from "../base/every.ts";
import { formatDuration } from "../base/units.ts";
import type { MetaChange } from "../catalogue/change.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { keptUntilOf } from "../model/lifetime.ts";
import type { Notice } from "../model/notice.ts";
import {
  lacksMajority,
  lostMicrosSince,
  missingMicros,
  type Outage,
  type ServedSpan,
  sameNodes,
  type Uptime,
  withSpans,
} from "../model/uptime.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { Absences } from "./absences.ts";
import type { AgreedClock } from "./agreed-clock.ts";
import type { MetaLog } from "./meta-log.ts";

export interface OutagesOptions {
  readonly meta: Pick<MetaLog, "catalogue" | "append" | "replica">;
  readonly clock: Clock;
  readonly time: Pick<AgreedClock, "now">;
  /** The last append in the data folder before this start, or 0. The uptime begins there if it has no record yet. */
  readonly lastActiveMicros: number;
  /** Whether this node accepts calls, and knows a leader of the catalogue. */
  readonly isServing: () => boolean;
  /** Undefined on a standalone node. */
  readonly cluster?: OutagesCluster | undefined;
  readonly warn: (text: string) => void;
  readonly failed: (error: unknown) => void;
}

export interface OutagesCluster {
  isUp(node: string): boolean;
  /** The nodes that gossip knows of, up or not. */
  nodes(): readonly string[];
  /** Whether the node is known to run a version that ignores outages. */
  isOlder(node: string): boolean;
  /** Whether the catalogue's leader would accept a report from another node. */
  acceptsUptime(): boolean;
  propose(change: MetaChange): Promise<unknown>;
}

/** The nodes of a stream's voters, and those that the catalogue wants. */
export interface Move {
  readonly voters: readonly string[];
  readonly placement: readonly string[];
}

const checkEveryMs = 250;
/** A longer gap between two checks means that the process was frozen, or that the clocks have jumped. */
const gapMaxMicros = 2e6;
/**
 * A crash turns the time since the last write into an outage. So the pause between writes is at most this share of the
 * process's age: otherwise frequent restarts would keep streams for ever.
 */
const writePauseShare = 1 / 4;
const writePauseMaxMs = 60_000;
/** Limit on the notes that are not in the record. Dropping the oldest can only lengthen an outage. */
const spansMax = 100;
/** Nodes notice a failure at different times, so their accounts of one outage may differ by this much. */
const lateMinMicros = 2e6;
/** The log and the status ignore shorter outages. */
const announcedMinMicros = 10e6;
/** The status shows an outage for as long as it has lasted, up to this time. */
const announcedMaxMicros = 3_600e6;

export class Outages {
  readonly #options: OutagesOptions;
  /** Oldest first. */
  #spans: ServedSpan[] = [];
  /** The last span goes on if the cluster still serves by this time. Undefined if it didn't at the last check. */
  #openUntilMicros: number | undefined;
  readonly #absences: Absences;
  #isNeeded = false;
  #isWriting = false;
  readonly #startedMs: number;
  #writeAtMs = 0;
  /** The end of the newest outage that this process has logged. */
  #loggedMicros = 0;
  readonly #timer: Timer;

  constructor(options: OutagesOptions) {
    const { clock, lastActiveMicros: micros } = options;
    this.#options = options;
    this.#startedMs = clock.monotonicMs();
    this.#absences = new Absences(micros);
    if (micros > 0) this.#spans.push({ startMicros: micros, endMicros: micros, down: [] });
    this.#timer = every(clock, checkEveryMs, () => this.#check());
  }

  stop(): void {
    this.#timer.cancel();
  }

  /** Begins the record, because a stream has an idle lifetime or a retention by age. */
  need(): void {
    if (!this.#isNeeded) this.#observe();
    this.#isNeeded = true;
  }

  /** Writes now if this node leads the catalogue, so that a clean stop loses no uptime. */
  flush(): void {
    this.#writeAtMs = 0;
    this.#check();
  }

  /** The time after `sinceMicros` that has not certainly been usable for a stream on each of these placements. */
  lostMicrosSince(sinceMicros: number, ...placements: (readonly string[])[]): number {
    const uptime = this.#known();
    return uptime ? lostMicrosSince(uptime, sinceMicros, placements) : 0;
  }

  /** The time that a moving stream has just lost on its voters, and that `lostMicrosSince` lacks. */
  unreportedMicros(move: Move): number {
    return this.#unreported(move)?.missingMicros ?? 0;
  }

  /** Adds `unreportedMicros` to the record. */
  async report(move: Move): Promise<void> {
    const late = this.#unreported(move)?.outage;
    if (late) await this.#options.cluster?.propose({ kind: "served", spans: [...this.#spans], nowMicros: 0, late });
  }

  /** Until when clients can count on a stream. Includes only the recorded outages, which every later leader will grant. */
  keptUntilMicros({ lifetime, nodes }: Pick<StoredStream, "lifetime" | "nodes">): number | undefined {
    if (lifetime === undefined) return undefined;
    const recorded = this.#recorded;
    return keptUntilOf(lifetime, recorded ? lostMicrosSince(recorded, lifetime.renewedMicros, [nodes]) : 0);
  }

  notices(): Notice[] {
    const [longest] = this.#announced().sort((a, b) => b.lostMicros - a.lostMicros);
    return longest ? [noticeOf(longest)] : [];
  }

  get #recorded(): Uptime | undefined {
    return this.#options.meta.catalogue.facts.uptime;
  }

  /** The record, with this node's notes up to now. */
  #known(): Uptime | undefined {
    // After a freeze, the caller's timer may fire before this object's.
    const nowMicros = this.#observe() ?? 0;
    const now = { startMicros: nowMicros, endMicros: nowMicros, down: [] };
    return withSpans(this.#recorded, [...this.#spans, now], nowMicros);
  }

  #unreported({ voters, placement }: Move): { outage: Outage; missingMicros: number } | undefined {
    const isInPlace = voters.length === placement.length && voters.every((node) => placement.includes(node));
    if (isInPlace || !this.#recorded || !this.#options.cluster?.acceptsUptime()) return undefined;
    const uptime = this.#known();
    const absence = this.#absences.withoutMajority(voters);
    if (uptime === undefined || absence === undefined) return undefined;
    const outage = { ...absence, lostMicros: absence.endMicros - absence.startMicros, nodes: placement };
    const missing = missingMicros(uptime, outage);
    return missing >= lateMinMicros ? { outage, missingMicros: missing } : undefined;
  }

  #check(): void {
    const nowMicros = this.#observe();
    if (nowMicros === undefined) return;
    this.#forget();
    if (this.#openUntilMicros !== undefined) this.#writeIfDue(nowMicros);
    for (const outage of this.#announced()) {
      if (outage.endMicros <= this.#loggedMicros) continue;
      this.#loggedMicros = outage.endMicros;
      const { what, todo } = noticeOf(outage);
      this.#options.warn(`In this cluster, ${what}. ${todo}`);
    }
  }

  /** Notes whether the cluster serves now. Returns the agreed time, if it is known. */
  #observe(): number | undefined {
    const { time, isServing } = this.#options;
    const now = time.now();
    const openUntilMicros = this.#openUntilMicros ?? 0;
    this.#openUntilMicros = now && isServing() ? now.latestMicros + gapMaxMicros : undefined;
    if (now === undefined || this.#openUntilMicros === undefined) return now?.earliestMicros;
    const nowMicros = now.earliestMicros;
    if ((this.#spans.at(-1)?.endMicros ?? 0) > nowMicros + clockToleranceMicros) this.#spans = [];
    const last = this.#spans.at(-1);
    const endMicros = Math.max(nowMicros, last?.endMicros ?? 0);
    const continued = nowMicros <= openUntilMicros ? last : undefined;
    const { cluster, meta } = this.#options;
    const nodes = new Set([...(cluster?.nodes() ?? []), ...meta.catalogue.facts.chosen.removed]);
    this.#absences.observe(
      nowMicros,
      [...nodes].filter((node) => !cluster?.isUp(node)),
      !continued,
    );
    const down = this.#downNodes();
    if (continued && sameNodes(continued.down, down)) {
      this.#spans[this.#spans.length - 1] = { ...continued, endMicros };
    } else {
      this.#spans = [
        ...this.#spans.slice(1 - spansMax),
        { startMicros: continued?.endMicros ?? endMicros, endMicros, down },
      ];
      this.#writeAtMs = Math.min(this.#writeAtMs, this.#options.clock.monotonicMs());
    }
    return nowMicros;
  }

  /** Leaves out the nodes that an operator has removed: nobody waits for those. */
  #downNodes(): string[] {
    const { cluster, meta } = this.#options;
    if (cluster === undefined) return [];
    const { placement, facts } = meta.catalogue;
    const down = [...placement.loads.keys()].filter(
      (node) => !cluster.isUp(node) && !facts.chosen.removed.includes(node),
    );
    if (down.length === 0) return down;
    // rule lost-majority-is-an-outage: the catalogue may have a leader while a stream has none
    for (const { nodes } of placement.sets.values()) if (lacksMajority(nodes, down)) return down.sort();
    return [];
  }

  /** Drops the notes that the record has. The last span stays, because it may go on. */
  #forget(): void {
    const { meta, cluster } = this.#options;
    const { leadership } = meta.replica.status;
    // An older leader has expired whatever was overdue. Without this, each rolling upgrade would look like an outage.
    const isOlder = leadership.kind === "elsewhere" && cluster?.isOlder(leadership.node);
    const endMicros = this.#recorded?.endMicros ?? (isOlder ? Number.POSITIVE_INFINITY : 0);
    this.#spans = this.#spans.filter((span, at, all) => at === all.length - 1 || span.endMicros > endMicros);
  }

  #writeIfDue(nowMicros: number): void {
    const { meta, clock, cluster, failed } = this.#options;
    const recorded = this.#recorded;
    const nowMs = clock.monotonicMs();
    if (this.#isWriting || nowMs < this.#writeAtMs || (recorded === undefined && !this.#isNeeded)) return;
    const { kind } = meta.replica.status.leadership;
    // A sole voter campaigns only on request.
    if (kind === "unknown") meta.replica.requestLeader();
    const spans = [...this.#spans];
    let written: Promise<unknown>;
    if (kind === "here") written = meta.append({ kind: "served", spans, nowMicros });
    // A proposal may arrive late, so it doesn't tell the time.
    else if (!recorded && cluster?.acceptsUptime()) written = cluster.propose({ kind: "served", spans, nowMicros: 0 });
    else return;
    this.#writeAtMs = nowMs + Math.min((nowMs - this.#startedMs) * writePauseShare, writePauseMaxMs);
    this.#isWriting = true;
    void written.catch(failed).finally(() => {
      this.#isWriting = false;
    });
  }

  /** The long outages that have ended recently. */
  #announced(): Outage[] {
    const recorded = this.#recorded;
    const nowMicros = this.#options.time.now()?.earliestMicros;
    if (recorded === undefined || nowMicros === undefined) return [];
    return recorded.outages.filter(
      ({ lostMicros, endMicros, nodes }) =>
        lostMicros >= announcedMinMicros &&
        (nodes.length === 0 || endMicros < recorded.endMicros) &&
        nowMicros < endMicros + Math.min(lostMicros, announcedMaxMicros),
    );
  }
}

function noticeOf({ lostMicros, endMicros, nodes }: Outage): Notice {
  const length = formatDuration(lostMicros / 1000);
  const [streams, whose] = nodes.length === 0 ? ["streams", "older"] : ["some streams", "their older"];
  const end = new Date(endMicros / 1000).toISOString().replace(/\.\d+/, "");
  return {
    kind: "outage_grace",
    severity: "warning",
    what: `${streams} were unavailable for up to ${length} until ${end}, so idle lifetimes and retention by age give ${whose} data a grace period of that length`,
    todo: "Let lagging consumers catch up before it ends",
  };
}
