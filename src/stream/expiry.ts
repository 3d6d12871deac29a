/**
 * Deletes the streams whose lifetime is over. Every node tracks the deadlines, and the leader of the catalogue acts on
 * them in two steps. It first records the expiry, which has no effect if a renewal was committed in between. From then on
 * clients don't find the stream, and it is deleted like any other.
 * See also: the deadlines (`model/lifetime.ts`), renewals (`renewals.ts`), outages (`outages.ts`), the time
 * (`agreed-clock.ts`).
 * @module
 */

import { clockToleranceMicros } from "../base/clock-tolerance.ts";
import { Deadlines } from "../base/deadlines.ts";
import { every } from "../base/every.ts";
import type { CatalogueEvent } from "../catalogue/catalogue.ts";
import type { ExpiredStream } from "../catalogue/change-kinds.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { deadlineOf, isOver, type Lifetime } from "../model/lifetime.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { AgreedClock, AgreedTime } from "./agreed-clock.ts";
import type { LeaderChecks } from "./leader-checks.ts";
import type { MetaLog } from "./meta-log.ts";
import type { Outages } from "./outages.ts";
import type { StreamRenewals } from "./renewals.ts";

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
/** The deadline of a stream whose expiry is recorded. It is due even if the time is unknown. */
const atOnce = 0;
/** The deadline of a stream whose last renewal has no time. */
const onceTimeIsKnown = 1;

export class Expiry {
  /** Streams that this node has deleted as the leader. */
  count = 0;
  readonly #options: ExpiryOptions;
  /** By stream id, in microseconds. */
  readonly #deadlines = new Deadlines();
  /** Expired streams that wait because `deletionsMax` deletions are running, oldest first. */
  readonly #queued = new Set<number>();
  /** Streams that are being asked for a leader, and those that have had one since the last check. */
  readonly #confirming = new Set<number>();
  readonly #confirmed = new Set<number>();
  /** Idle streams that have found no leader. Their lifetime starts again when they find one. */
  readonly #unavailable = new Set<number>();
  #running = 0;
  #checkedAtMs = Number.NEGATIVE_INFINITY;
  /** The time of the last election or stall. Undefined if this node doesn't lead. */
  #resumedAtMs: number | undefined;
  /** The agreed time at the last check of this term. */
  #lastMicros = Number.POSITIVE_INFINITY;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: ExpiryOptions) {
    this.#options = options;
    for (const stream of options.meta.catalogue.streams()) this.#track(stream);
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

  #track({ id, lifetime, isDeleting, isRetentionPaused }: StoredStream): void {
    if (lifetime === undefined) return;
    if (lifetime.idleTtlS > 0) this.#options.outages.need();
    if (lifetime.renewedMicros > 0) this.#unavailable.delete(id);
    // A deletion that a client has begun needs no expiry. A paused stream only needs a time for its last renewal.
    const isKept = isDeleting || (isRetentionPaused && deadlineOf(lifetime) !== undefined);
    const deadline = isKept ? Number.POSITIVE_INFINITY : (deadlineOf(lifetime) ?? onceTimeIsKnown);
    this.#deadlines.set(id, lifetime.hasExpired ? atOnce : deadline);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#timer !== undefined || this.#isStopped || this.#deadlines.size === 0) return;
    this.#timer = every(this.#options.clock, checkEveryMs, () => {
      this.#check();
      this.#confirmed.clear();
      if (this.#deadlines.size > 0) return;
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
    for (let id = this.#deadlines.takeDue(nowMicros); id !== undefined; id = this.#deadlines.takeDue(nowMicros)) {
      const { lifetime, nodes = [], isRetentionPaused } = meta.catalogue.stream(id) ?? {};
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
      this.#deadlines.set(id, nowMicros + (waitMicros || retryMicros));
    }
    if (expired.length > 0) void this.#record(expired);
    this.#removeQueued();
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
    if (leaderChecks === undefined || this.#confirming.has(id)) return;
    this.#confirming.add(id);
    const found = (voters: readonly string[]) => {
      const stream = meta.catalogue.stream(id);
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
      if (meta.catalogue.stream(id)?.lifetime?.renewedMicros === 0) this.#unavailable.add(id);
    };
    void leaderChecks
      .confirmQueued(id, end)
      .then(found, notFound)
      .catch(failed)
      .finally(() => this.#confirming.delete(id));
  }

  /** A renewal or a deadline from a time when most clocks were ahead would keep its stream until that time comes. */
  #resetFutureRenewals({ latestMicros }: AgreedTime): void {
    const { meta, failed } = this.#options;
    const mayBeEarlier = latestMicros < this.#lastMicros - clockToleranceMicros;
    this.#lastMicros = latestMicros;
    if (!mayBeEarlier) return;
    const isAhead = ({ lifetime }: StoredStream) =>
      (lifetime?.renewedMicros ?? 0) > latestMicros + clockToleranceMicros;
    const streams = [...meta.catalogue.streams()];
    for (const stream of streams) if (!stream.isDeleting) this.#track(stream);
    const ids = streams.filter(isAhead).map(({ id }) => id);
    if (ids.length > 0) meta.append({ kind: "renewed", ids, nowMicros: 0 }).catch(failed);
  }

  async #record(streams: readonly ExpiredStream[]): Promise<void> {
    const { meta, failed } = this.#options;
    await meta.append({ kind: "expired", streams }).catch(failed);
    // Don't wait for the next check.
    for (const { id } of streams) {
      if (meta.catalogue.stream(id)?.lifetime?.hasExpired !== true) continue;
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
      const stream = meta.catalogue.stream(id);
      if (stream !== undefined) this.#track(stream);
    }
    this.#running -= 1;
    this.#removeQueued();
  }
}
