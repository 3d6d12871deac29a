/**
 * Decides which segments retention removes from a stream. It removes only whole segments, oldest first.
 * - By size: a segment is removed if the remaining segments still hold at least `retention_bytes`.
 * - By age: a segment is removed when its newest record is older than `retention_age_s`. The active segment is removed
 *   only if all its records have expired. Outages don't count toward the age.
 * - With any settings: a segment is removed once it is an hour old, if all records of the stream are trimmed.
 *
 * If a check finds nothing to remove, it notes when the next check is due, so most streams cost nothing most of the
 * time.
 * See also: the removal (`stream-changes.ts`), the schedule (`retention-schedule.ts`).
 * @module
 */
import { clockToleranceMicros } from "../base/clock-tolerance.ts";
import { BatchKind } from "../model/batch.ts";
import { branchedMicros, noBranches } from "../model/branch.ts";
import type { Replica } from "../replica/replica.ts";
import type { SegmentSize } from "../replica/types.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { StreamFacts } from "../wire/control-kinds.ts";
import type { AgreedClock } from "./agreed-clock.ts";
import type { AppendTimes } from "./append-times.ts";
import type { Outages } from "./outages.ts";

/** The part of a `StreamLog` that retention uses. */
export interface RetainedLog {
  readonly replica: Replica | undefined;
  readonly isDeleted: boolean;
  readonly isDeleting: boolean;
  readonly isCatalogue: boolean;
  readonly isRetentionPaused: boolean;
  readonly logStart: number;
  readonly times: AppendTimes;
  readonly machine: { readonly facts: StreamFacts };
  readonly isSystem: boolean;
  readonly stored: Pick<StoredStream, "nodes" | "branches">;
  readonly context: {
    readonly mayTrimCatalogue: () => boolean;
    readonly time: Pick<AgreedClock, "now">;
    readonly outages: Pick<Outages, "need" | "lostMicrosSince" | "unreportedMicros">;
    readonly consumerNodes: () => readonly string[];
  };
}

/**
 * The part of a log to keep: everything, the segments from batch `index` on, or no records at all. In the last
 * case, `end` is the offset after the last record, and `hasSnapshot` says that the active segment still has the value of
 * a snapshot that has ended.
 */
export type Kept =
  | { readonly what: "all" }
  | { readonly what: "some"; readonly index: number; readonly offset: number }
  | { readonly what: "nothing"; readonly end: number; readonly hasSnapshot: boolean };

/**
 * How many segments the catalogue's log keeps. Each segment begins with the whole catalogue, so one would be enough.
 * The second one preserves recent history.
 */
const catalogueSegments = 2;
/** Maximum number of segments that one check covers. The next check continues from there. */
const checkMaxSegments = 1000;
/** A trim of all records leaves a small segment. A queue that is often empty gets a new one only this often. */
const trimmedSegmentMicros = 3_600e6;
/** After a repair, a restore or a recovery, no record expires for this long, or for the retention age if that is less. */
const branchGraceMicros = 86_400e6;
const searchBytes = 64 << 10;
const never = Number.POSITIVE_INFINITY;

/** The conditions under which the next check can be skipped. */
interface SkipUntil {
  readonly untilMicros: number;
  /** When `untilMicros` was computed. A jump of the clocks counts as an outage, which ends when they are set back. */
  readonly checkedMicros?: number;
  /** The first index of the active segment. If that changes, a check is due. */
  readonly newest: number | undefined;
  /** The high watermark at the last check. If set, any change of the high watermark makes a check due. */
  readonly end?: number;
  /** At this log size the oldest segment can be removed, because the other segments hold `retention_bytes`. */
  readonly sizeBytes: number;
}

export class StreamRetention {
  readonly #log: RetainedLog;
  #skip: SkipUntil | undefined;
  /**
   * When this node first saw the newest record of each segment, keyed by the segment's first index. Needed only if
   * append times are ahead of the clock, because such times don't tell how old the records are.
   */
  #firstSeen: ReadonlyMap<number, FirstSeen> | undefined;
  /** A segment of trimmed records is too young to be removed before this time. */
  #trimmedUntilMicros = 0;

  constructor(log: RetainedLog) {
    this.#log = log;
  }

  /** Discards the result of the last check. Called when the settings, the log start or the segments have changed. */
  changed(): void {
    this.#skip = undefined;
  }

  /**
   * Whether a check may find something to remove. Reads nothing. The state machine must be loaded.
   * @param nowMicros Undefined while the voters don't agree on the time. Then nothing is removed for its age.
   */
  isDue(nowMicros: number | undefined): boolean {
    const { replica, isDeleted, isDeleting, isCatalogue, machine, context } = this.#log;
    if (replica === undefined || isDeleted || isDeleting || replica.isCorrupt) return false;
    if (isCatalogue) return replica.storage.segmentSizes().length > catalogueSegments && context.mayTrimCatalogue();
    if (this.#mayDropTrimmed(replica, nowMicros)) return true;
    const { retentionBytes, retentionAgeS } = machine.facts.settings;
    if (retentionAgeS > 0 && !this.#log.isSystem) context.outages.need();
    if (retentionBytes === 0 && (retentionAgeS === 0 || nowMicros === undefined)) return false;
    if (this.#log.isRetentionPaused) return false;
    const skip = this.#skip;
    if (skip === undefined || (nowMicros ?? 0) >= skip.untilMicros) return true;
    if (nowMicros !== undefined && nowMicros < (skip.checkedMicros ?? 0) - clockToleranceMicros) return true;
    return isOutdated(skip, replica);
  }

  /**
   * When `isDue` becomes true, if the log doesn't change and retention is not paused. 0 if no check has found that out.
   */
  get dueMicros(): number {
    const { replica, logStart, machine } = this.#log;
    if (replica === undefined) return never;
    const { storage, commit } = replica;
    const hasOnlyTrimmed = storage.base.offset < logStart && logStart >= commit.offset;
    const trimmedMicros = hasOnlyTrimmed ? this.#trimmedUntilMicros : never;
    const { retentionBytes, retentionAgeS } = machine.facts.settings;
    if (retentionBytes === 0 && retentionAgeS === 0) return trimmedMicros;
    const skip = this.#skip;
    return skip === undefined || isOutdated(skip, replica) ? 0 : Math.min(skip.untilMicros, trimmedMicros);
  }

  /** Decides which part of the log to keep at `nowMicros`. */
  async kept(replica: Replica, nowMicros: number | undefined): Promise<Kept> {
    if (this.#log.isCatalogue) return await keepFrom(replica, replica.storage.segmentSizes().at(-catalogueSegments));
    if (nowMicros !== undefined && this.#mayDropTrimmed(replica, nowMicros)) {
      const [end, baseMicros] = [this.#log.logStart, await baseMicrosOf(replica)];
      if (Math.abs(nowMicros - baseMicros) >= trimmedSegmentMicros) return { what: "nothing", end, hasSnapshot: false };
      this.#trimmedUntilMicros = baseMicros + trimmedSegmentMicros;
    }
    const { retentionBytes, retentionAgeS } = this.#log.machine.facts.settings;
    const { commit } = replica;
    const newest = newestOf(replica);
    const segments = replica.storage.segmentSizes();
    let base = retentionBytes === 0 ? 0 : firstKept(segments, retentionBytes);
    const [oldest] = segments;
    const sizeBytes = retentionBytes > 0 && oldest && segments.length > 1 ? retentionBytes + oldest.sizeBytes : never;
    let skip: SkipUntil = { untilMicros: never, newest, sizeBytes };
    if (retentionAgeS > 0 && nowMicros === undefined) skip = { ...skip, untilMicros: 1 };
    else if (retentionAgeS > 0 && nowMicros !== undefined) {
      const retained = await this.#firstRetained(replica, segments, commit.offset, { nowMicros, retentionAgeS });
      if (retained === undefined) return { what: "all" };
      if (retained.at === segments.length) {
        const hasSnapshot = this.#log.logStart >= commit.offset && (await beginsWithSnapshot(replica));
        return { what: "nothing", end: commit.offset, hasSnapshot };
      }
      base = Math.max(base, retained.at);
      const isLast = retained.at === segments.length - 1;
      skip = {
        untilMicros: retained.untilMicros,
        checkedMicros: nowMicros,
        newest,
        sizeBytes,
        ...(isLast ? { end: commit.offset } : {}),
      };
    }
    const first = segments[base];
    if (base > 0 && first !== undefined) return await keepFrom(replica, first);
    this.#skip = skip;
    return { what: "all" };
  }

  /** Until when a record with this append time is kept, unless there is another outage. */
  keptUntilMicros(appendTimeMicros: number, retentionAgeS: number): number {
    const { stored, context, replica } = this.#log;
    const ageMicros = retentionAgeS * 1e6;
    // A stream that waits for a repair or a recovery is unusable although its nodes may be up, which no outage records.
    const graceMicros = branchedMicros(stored.branches ?? noBranches) - Math.max(ageMicros - branchGraceMicros, 0);
    const sinceMicros = Math.max(appendTimeMicros, graceMicros);
    const unreportedMicros = context.outages.unreportedMicros({
      voters: replica?.voterNodes ?? [],
      placement: stored.nodes,
    });
    // Groups and subscriptions stand still without `_consumers`.
    const lostMicros = context.outages.lostMicrosSince(sinceMicros, stored.nodes, context.consumerNodes());
    // rule outage-adds-no-age: no consumer could have caught up
    return sinceMicros + ageMicros + lostMicros + unreportedMicros;
  }

  /** Whether the files have records, all of them are trimmed, and they may be old enough. */
  #mayDropTrimmed({ storage: { base }, commit }: Replica, nowMicros: number | undefined): boolean {
    const { logStart } = this.#log;
    if (base.offset >= logStart || logStart < commit.offset) return false;
    return nowMicros !== undefined && nowMicros >= this.#trimmedUntilMicros && !this.#log.isRetentionPaused;
  }

  /** Called after all records were removed. If only an empty segment is left, no check is due until the next append. */
  emptied(replica: Replica): void {
    const { offset: end } = replica.commit;
    const isDone = replica.storage.segmentSizes().length === 1 && end === this.#log.logStart;
    if (isDone) this.#skip = { untilMicros: never, newest: newestOf(replica), end, sizeBytes: never };
  }

  /**
   * Finds the oldest segment that has an unexpired record. Returns its position in `segments` as `at`, and the time
   * until which it is kept. If all records have expired, `at` is the number of segments. Returns undefined if the
   * segments have changed in the meantime. The times are read from the records themselves, because a removal can't be
   * undone and a segment's index file is only a cache.
   */
  async #firstRetained(
    replica: Replica,
    segments: readonly SegmentSize[],
    logEnd: number,
    { nowMicros, retentionAgeS }: { nowMicros: number; retentionAgeS: number },
  ): Promise<{ at: number; untilMicros: number } | undefined> {
    let expired = 0;
    for (const [at, { firstIndex }] of segments.entries()) {
      if (at === checkMaxSegments) return { at: expired, untilMicros: nowMicros };
      const next = segments[at + 1];
      const end = next === undefined ? logEnd : await offsetOf(replica, next);
      if (end === undefined) return undefined;
      const isTrimmed = end <= this.#log.logStart;
      if (isTrimmed) expired = at + 1;
      // If the record before `end` is only in the archive, a later segment decides.
      if (isTrimmed || (end <= replica.storage.base.offset && end < logEnd)) continue;
      let newestMicros = await this.#log.times.of(end - 1);
      if (newestMicros > nowMicros) {
        // `nowMicros` is only the earliest possible time. An age that is counted from it could be too high.
        const seenMicros = this.#log.context.time.now()?.latestMicros;
        if (seenMicros !== undefined) this.#noteSeen(segments, logEnd, Math.max(seenMicros, nowMicros));
        const seen = seenMicros === undefined ? undefined : this.#firstSeen?.get(firstIndex);
        newestMicros = Math.min(newestMicros, seen?.micros ?? never);
      }
      const untilMicros = this.keptUntilMicros(newestMicros, retentionAgeS);
      if (untilMicros >= nowMicros) return { at: expired, untilMicros };
      expired = at + 1;
    }
    return { at: segments.length, untilMicros: 0 };
  }

  /** Updates `#firstSeen`. A segment keeps its earlier time only if it has had no new record since the last check. */
  #noteSeen(segments: readonly SegmentSize[], logEnd: number, nowMicros: number): void {
    const newest = segments.at(-1)?.firstIndex;
    const seen = segments.map(({ firstIndex }): [number, FirstSeen] => {
      const end = firstIndex === newest ? logEnd : undefined;
      const before = this.#firstSeen?.get(firstIndex);
      const isSame = before !== undefined && before.end === end && before.micros <= nowMicros;
      return [firstIndex, isSame ? before : { end, micros: nowMicros }];
    });
    this.#firstSeen = new Map(seen);
  }
}

/**
 * For a segment whose newest record has an append time in the future: when this node first saw that record. Its age is
 * counted from that moment, because the record can't be younger.
 */
interface FirstSeen {
  /** The offset after that record. Set only for the active segment. */
  readonly end: number | undefined;
  readonly micros: number;
}

/**
 * Position in `segments` of the first segment to keep, so that at least `keepBytes` remain. The active segment is
 * always kept.
 */
export function firstKept(segments: readonly SegmentSize[], keepBytes: number): number {
  let bytes = 0;
  for (let at = segments.length - 1; at >= 0; at--) {
    bytes += segments[at]?.sizeBytes ?? 0;
    if (bytes >= keepBytes) return at;
  }
  return 0;
}

/** Whether the log has changed so much that a check is due. */
function isOutdated(skip: SkipUntil, { storage, commit }: Replica): boolean {
  const segments = storage.segmentSizes();
  if (skip.newest !== segments.at(-1)?.firstIndex || bytesOf(segments) >= skip.sizeBytes) return true;
  return skip.end !== undefined && skip.end !== commit.offset;
}

/** Whether the active segment has a snapshot before any record. */
async function beginsWithSnapshot(replica: Replica): Promise<boolean> {
  const belowIndex = replica.commit.index;
  for (let index = (newestOf(replica) ?? belowIndex) + 1; index < belowIndex;) {
    const batches = await replica.read({ from: { index }, belowIndex, maxBytes: searchBytes });
    const found = batches.find(({ kind }) => kind === BatchKind.snapshot || kind === BatchKind.records);
    if (found) return found.kind === BatchKind.snapshot;
    index = (batches.at(-1)?.index ?? belowIndex) + 1;
  }
  return false;
}

/** Keeps the log from a segment on. */
async function keepFrom(replica: Replica, first: SegmentSize | undefined): Promise<Kept> {
  if (first === undefined) return { what: "all" };
  const offset = await offsetOf(replica, first);
  return offset === undefined ? { what: "all" } : { what: "some", index: first.firstIndex, offset };
}

/** Append time of the oldest batch in the files; 0 if a trim has just removed it. */
export async function baseMicrosOf(replica: Replica): Promise<number> {
  const { index } = replica.storage.base;
  const [checkpoint] = await replica.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
  return checkpoint?.appendTimeMicros ?? 0;
}

export function bytesOf(segments: readonly SegmentSize[]): number {
  return segments.reduce((bytes, { sizeBytes }) => bytes + sizeBytes, 0);
}

function newestOf(replica: Replica): number | undefined {
  return replica.storage.segmentSizes().at(-1)?.firstIndex;
}

/**
 * First offset of a segment. Undefined if the segment was truncated or dropped, which happens when another node has
 * become the leader.
 */
export async function offsetOf(
  replica: Replica,
  { firstIndex }: Pick<SegmentSize, "firstIndex">,
): Promise<number | undefined> {
  const request = { from: { index: firstIndex }, belowIndex: firstIndex + 1, maxBytes: 1 };
  const [checkpoint] = await replica.read(request);
  return checkpoint?.baseOffset;
}
