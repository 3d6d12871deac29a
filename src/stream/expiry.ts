/**
 * Deletes the streams whose lifetime is over. The leader of the catalogue tracks the deadlines, and acts on
 * them in two steps. It first records the expiry, which has no effect if a renewal was committed in between. From then on
 * clients don't find the stream, and it is deleted like any other.
 * See also: the deadlines (`model/lifetime.ts`), renewals (`renewals.ts`), outages (`outages.ts`), the time
 * (`agreed-clock.ts`).
 * @module
 */

import { clockToleranceMicros } from "../base/clock-tolerance.ts";
import { every } from "../base/every.ts";
import { firstOf } from "../base/id-classes.ts";
import { IdRows } from "../base/id-rows.ts";
import { PackedDeadlines } from "../base/packed-deadlines.ts";
import { inSlices } from "../base/slices.ts";
import type { CatalogueEvent } from "../catalogue/catalogue.ts";
import type { ExpiredStream } from "../catalogue/change-kinds.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { deadlineOf, isOver, type Lifetime } from "../model/lifetime.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { AgreedClock, AgreedTime } from "./agreed-clock.ts";
import type { LeaderChecks } from "./leader-checks.ts";
import type { MetaLog } from "./meta-log.ts";
import type { Outages } from "./outages.ts";
import { changeStreamsMax, type StreamRenewals } from "./renewals.ts";

export interface ExpiryOptions {
  readonly meta: Pick<MetaLog, "catalogue" | "append" | "replica">;
  readonly clock: Clock;
  readonly time: Pick<AgreedClock, "now">;
  readonly renewals: Pick<StreamRenewals, "use" | "isWaiting">;
  readonly outages: Pick<Outages, "need" | "lostMicrosSince" | "unreportedMicros">;
  /** Undefined on a standalone node. */
  readonly leaderChecks?: Pick<LeaderChecks, "isNeeded" | "confirmQueued"> | undefined;
  /** Deletes a stream that has expired. */
  readonly remove: (id: number) => Promise<unknown>;
  readonly failed: (error: unknown) => void;
}

const checkEveryMs = 100;
/** A longer gap between two checks means that the process was stalled. */
const stallMs = 1_000;
/**
 * After an election or a stall, idle streams are kept for their lifetime, but at most this long. A stream gains no more
 * than that in all, however many elections follow.
 */
const graceMaxMs = 60_000;
/** How soon a stream is checked again if its expiry has to wait, or has failed. */
const retryMicros = 500_000;
/** How soon a stream that has found no leader is asked again. */
const unavailableRetryMicros = 5e6;
const deletionsMax = 64;
/** While this many streams wait for a leader, for their expiry's commit or for their deletion, no others are checked. */
const underWayMax = 10_000;
/** A start reads this many entries. A node reads the others when it begins to lead. */
const startEntriesMax = 10_000;
/** The deadline of a stream whose expiry is recorded. It is due even if the time is unknown. */
const atOnce = 0;
/** The deadline of a stream whose last renewal has no time. */
const onceTimeIsKnown = 1;

export class Expiry {
  /** Streams that this node has deleted as the leader. */
  count = 0;
  readonly #options: ExpiryOptions;
  /** By stream id, in microseconds. */
  readonly #deadlines = new PackedDeadlines();
  /** Expired streams that wait because `deletionsMax` deletions are running, oldest first. */
  readonly #queued = new Set<number>();
  /** Streams that are being asked for a leader, and those that have had one since the last check. */
  readonly #confirming = new Set<number>();
  readonly #confirmed = new Set<number>();
  /** Idle streams that have found no leader. Their lifetime starts again when they find one. */
  readonly #unavailable = new IdRows();
  #running = 0;
  /** The number of streams whose expiry is being committed. */
  #recording = 0;
  /** Whether `#deadlines` may lack streams. */
  #isPartial: boolean;
  /** Counts the passes over the catalogue. Only the latest one continues. */
  #passes = 0;
  #checkedAtMs = Number.NEGATIVE_INFINITY;
  /** The time of the last election or stall. Undefined if this node doesn't lead. */
  #resumedAtMs: number | undefined;
  /** The agreed time at the last check of this term. */
  #lastMicros = Number.POSITIVE_INFINITY;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: ExpiryOptions) {
    this.#options = options;
    const { catalogue } = options.meta;
    this.#isPartial = catalogue.size > startEntriesMax;
    for (const entry of firstOf(catalogue.scan(), startEntriesMax)) this.#track(entry);
    this.#schedule();
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  changed({ kind, stream }: CatalogueEvent): void {
    if (stream.lifetime === undefined) return;
    if (kind !== "deleted") this.#track(stream);
    else {
      this.#deadlines.set(stream.id, Number.POSITIVE_INFINITY);
      this.#queued.delete(stream.id);
      this.#unavailable.delete(stream.id);
    }
  }

  #track({ id, lifetime, isDeleting, isRetentionPaused }: Omit<StoredStream, "creation">): void {
    if (lifetime === undefined) return;
    if (lifetime.idleTtlS > 0) this.#options.outages.need();
    if (lifetime.renewedMicros > 0) this.#unavailable.delete(id);
    // A deletion that a client has begun needs no expiry. A paused stream only needs a time for its last renewal.
    const isKept = isDeleting || (isRetentionPaused && deadlineOf(lifetime) !== undefined);
    const deadline = isKept ? Number.POSITIVE_INFINITY : (deadlineOf(lifetime) ?? onceTimeIsKnown);
    this.#deadlines.set(id, lifetime.hasExpired ? atOnce : deadline);
    this.#schedule();
  }

  get #mayHaveWork(): boolean {
    return this.#isPartial || !this.#deadlines.isEmpty;
  }

  #schedule(): void {
    if (this.#timer !== undefined || this.#isStopped || !this.#mayHaveWork) return;
    this.#timer = every(this.#options.clock, checkEveryMs, () => {
      this.#check();
      this.#confirmed.clear();
      if (this.#mayHaveWork) return;
      this.#timer?.cancel();
      this.#timer = undefined;
    });
  }

  #check(): void {
    const { meta, clock, time } = this.#options;
    const nowMs = clock.monotonicMs();
    const gapMs = nowMs - this.#checkedAtMs;
    this.#checkedAtMs = nowMs;
    if (meta.replica.status.leadership.kind !== "here") {
      this.#resumedAtMs = undefined;
      this.#unavailable.clear();
      this.#lastMicros = Number.POSITIVE_INFINITY;
      // A sole voter campaigns only on request.
      if (meta.replica.status.leadership.kind === "unknown") meta.replica.requestLeader();
      return;
    }
    if (this.#resumedAtMs === undefined || gapMs > stallMs) this.#resumedAtMs = nowMs;
    const now = time.now();
    if (now !== undefined) this.#resetFutureRenewals(now);
    const nowMicros = now?.earliestMicros ?? atOnce;
    const expired: ExpiredStream[] = [];
    for (const id of this.#takeDue(nowMicros)) {
      const { lifetime, nodes = [], isRetentionPaused } = meta.catalogue.peek(id) ?? {};
      if (lifetime === undefined) continue;
      if (lifetime.hasExpired) {
        this.#queued.add(id);
        continue;
      }
      // A quota gives an idle lifetime a fixed end too, which no use defers.
      const end = isOver(lifetime, nowMicros) && !isRetentionPaused ? "fixed" : "idle";
      const waitMicros =
        end === "fixed" ? 0 : this.#waitMicros({ id, nodes, lifetime }, nowMicros, nowMs - this.#resumedAtMs);
      if (waitMicros === 0 && this.#mayExpire(id, end)) expired.push({ id, renewedMicros: lifetime.renewedMicros });
      // A stream that waits for a leader is checked as soon as it has one. Until then, it is checked less often among many.
      const pauseMicros = this.#confirming.has(id) ? Math.max(retryMicros, this.#confirming.size * 1000) : retryMicros;
      this.#deadlines.set(id, nowMicros + (waitMicros || pauseMicros));
    }
    for (let at = 0; at < expired.length; at += changeStreamsMax)
      void this.#record(expired.slice(at, at + changeStreamsMax));
    this.#removeQueued();
  }

  #takeDue(nowMicros: number): number[] {
    // A confirmation counts only in this check.
    const confirmed = [...this.#confirmed].filter((id) => this.#deadlines.get(id) <= nowMicros);
    for (const id of confirmed) this.#deadlines.set(id, Number.POSITIVE_INFINITY);
    // rule expiry-bounds-its-work: after an outage, a million streams may be due at once
    const room = underWayMax - this.#confirming.size - this.#recording - this.#queued.size;
    return [...confirmed, ...this.#deadlines.takeDue(nowMicros, Math.min(room, changeStreamsMax))];
  }

  /**
   * How long a stream whose deadline has passed must still be kept.
   * @param attentiveMs The time since the last election or stall.
   */
  #waitMicros(
    { id, nodes, lifetime }: Pick<StoredStream, "id" | "nodes"> & { readonly lifetime: Lifetime },
    nowMicros: number,
    attentiveMs: number,
  ): number {
    const { renewals, outages } = this.#options;
    const { idleTtlS, renewedMicros, expiresAtMicros } = lifetime;
    if (this.#unavailable.has(id)) {
      this.#askForLeader(id, "idle");
      return unavailableRetryMicros;
    }
    if (renewedMicros === 0) renewals.use(id);
    // rule waiting-renewal-defers-expiry: a full disk rejects renewals, but accepts deletions
    const isUsed = renewals.isWaiting(id);
    if (isUsed || renewedMicros === 0) return retryMicros;
    // rule outage-is-not-idle: nobody could have used the stream
    const leftMicros = (deadlineOf(lifetime, outages.lostMicrosSince(renewedMicros, nodes)) ?? 0) - nowMicros;
    const graceMicros = Math.min(idleTtlS * 1000, graceMaxMs) * 1000;
    // rule grace-after-stall: other nodes have had no chance to report their readers
    const graceLeftMicros = graceMicros + Math.min(leftMicros, -attentiveMs * 1000);
    const waitMicros = Math.ceil(Math.max(leftMicros, graceLeftMicros, 0));
    return expiresAtMicros > 0 ? Math.min(waitMicros, expiresAtMicros - nowMicros) : waitMicros;
  }

  #mayExpire(id: number, end: "idle" | "fixed"): boolean {
    if (!this.#options.leaderChecks?.isNeeded(id, end) || this.#confirmed.has(id)) return true;
    this.#askForLeader(id, end);
    return false;
  }

  #askForLeader(id: number, end: "idle" | "fixed"): void {
    const { leaderChecks, meta, outages, failed } = this.#options;
    const confirming = this.#confirming.has(id) ? undefined : leaderChecks?.confirmQueued(id, end);
    if (confirming === undefined) return;
    this.#confirming.add(id);
    const found = (voters: readonly string[]) => {
      const stream = meta.catalogue.peek(id);
      if (stream === undefined || stream.isDeleting) return;
      this.#unavailable.delete(id);
      // rule expiry-awaits-late-outage: the leader of a moving stream has yet to report the outage of its voters
      if (end === "idle" && outages.unreportedMicros({ voters, placement: stream.nodes }) > 0) return;
      this.#confirmed.add(id);
      this.#track(stream);
    };
    const notFound = async (error: unknown) => {
      failed(error);
      if (end === "fixed" || this.#unavailable.has(id)) return;
      // Nobody knows since when the stream is unusable. A later leader must not trust its last renewal either.
      await meta.append({ kind: "renewed", ids: [id], nowMicros: 0 });
      if (meta.catalogue.peek(id)?.lifetime?.renewedMicros === 0) this.#unavailable.add(id);
    };
    void confirming
      .then(found, notFound)
      .catch(failed)
      .finally(() => this.#confirming.delete(id));
  }

  /**
   * A renewal or a deadline from a time when most clocks were ahead would keep its stream until that time comes. Each term
   * begins with this pass.
   */
  #resetFutureRenewals({ latestMicros }: AgreedTime): void {
    const mayBeEarlier = latestMicros < this.#lastMicros - clockToleranceMicros;
    this.#lastMicros = latestMicros;
    if (mayBeEarlier) this.#trackAll().catch(this.#options.failed);
  }

  async #trackAll(): Promise<void> {
    const { meta, clock } = this.#options;
    const pass = ++this.#passes;
    const isCurrent = () => pass === this.#passes && !this.#isStopped;
    const ahead = new IdRows();
    await inSlices(clock, meta.catalogue.scan(), (entry) => {
      if (!entry.isDeleting || this.#isPartial) this.#track(entry);
      if ((entry.lifetime?.renewedMicros ?? 0) > this.#lastMicros + clockToleranceMicros) ahead.add(entry.id);
      return isCurrent();
    });
    if (isCurrent()) this.#isPartial = false;
    while (ahead.size > 0 && isCurrent()) {
      const ids = firstOf(ahead, changeStreamsMax);
      for (const id of ids) ahead.delete(id);
      await meta.append({ kind: "renewed", ids, nowMicros: 0 });
    }
  }

  async #record(streams: readonly ExpiredStream[]): Promise<void> {
    const { meta, failed } = this.#options;
    this.#recording += streams.length;
    await meta.append({ kind: "expired", streams }).catch(failed);
    this.#recording -= streams.length;
    // Don't wait for the next check.
    for (const { id } of streams) {
      if (meta.catalogue.peek(id)?.lifetime?.hasExpired !== true) continue;
      this.#deadlines.set(id, Number.POSITIVE_INFINITY);
      this.#queued.add(id);
    }
    this.#removeQueued();
  }

  #removeQueued(): void {
    for (const id of this.#queued) {
      if (this.#running >= deletionsMax || this.#isStopped) return;
      this.#queued.delete(id);
      void this.#remove(id);
    }
  }

  async #remove(id: number): Promise<void> {
    const { meta, remove, failed } = this.#options;
    this.#running += 1;
    try {
      await remove(id);
      this.count += 1;
    } catch (error) {
      failed(error);
      const stream = meta.catalogue.peek(id);
      if (stream !== undefined) this.#track(stream);
    }
    this.#running -= 1;
    this.#removeQueued();
  }
}
