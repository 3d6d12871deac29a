/**
 * Keeps streams with an idle lifetime alive while they are used. Each node sends the ids of such streams to the leader
 * of the catalogue, which records many in one batch. `model/lifetime.ts` says which uses need a renewal.
 * - A read never waits for a renewal. Its report is lost if this node dies first.
 * - An append waits if the last committed renewal doesn't cover it. So no report has to outlive the node that has
 *   acknowledged the append.
 * See also: the deletion of streams that were not renewed (`expiry.ts`).
 * @module
 */

import { Deadlines } from "../base/deadlines.ts";
import { firstOf } from "../base/id-classes.ts";
import { IdRows } from "../base/id-rows.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { renewalDueMicros, renewalNeed } from "../model/lifetime.ts";
import type { AgreedClock } from "./agreed-clock.ts";
import type { MetaLog } from "./meta-log.ts";
import { explainNoSpace, notRenewed, streamExpired } from "./stream-errors.ts";

export interface RenewalsOptions {
  readonly meta: Pick<MetaLog, "catalogue" | "append">;
  readonly clock: Clock;
  readonly time: Pick<AgreedClock, "now">;
  /** Runs `renewHere` on the catalogue's leader. Undefined on a standalone node. */
  readonly renewAtLeader: Renew | undefined;
  readonly failed: (error: unknown) => void;
}

/** Renews streams. Resolves with the ids of those that have expired or were deleted. */
export type Renew = (ids: readonly number[]) => Promise<readonly number[]>;

/** An append that needs a renewal, or follows one that does. */
export interface WaitingAppend {
  readonly stream: string;
  /** Must take the append's place in the log before it returns. */
  proceed(): void;
  fail(error: TailraceError): void;
}

/** Interval at which uses are reported, and a failed report is repeated. */
const reportEveryMs = 100;
/** Maximum number of streams in one renewal or expiry in the catalogue. */
export const changeStreamsMax = 2_000;

export class StreamRenewals {
  /** Renewals that this node has committed as the leader. */
  count = 0;
  readonly #options: RenewalsOptions;
  /** Streams for the next reports, which take them in rotation. */
  readonly #due = new IdRows();
  #nextId = 0;
  /** Streams of the report that is on its way. */
  #sending: ReadonlySet<number> | undefined;
  /** The number of calls that wait for each stream. */
  readonly #held = new Map<number, number>();
  /** The agreed time at which each held stream may need its next renewal. */
  readonly #heldUntil = new Deadlines();
  #checkedMicros = 0;
  /** The holds that end by themselves. */
  readonly #lasting = new Map<number, { readonly release: () => void; readonly endMs: number }>();
  /** In the order of their arrival. The limits on calls and request bodies bound them. */
  readonly #appends = new Map<number, WaitingAppend[]>();
  /** On the leader: the reports that are being committed. */
  readonly #committing = new Set<ReadonlySet<number>>();
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: RenewalsOptions) {
    this.#options = options;
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Notes that a client has read the stream. @param forMs How long the use lasts. */
  use(id: number, forMs?: number): void {
    if (forMs !== undefined && this.#options.meta.catalogue.peek(id)?.lifetime?.idleTtlS) {
      const release = this.#lasting.get(id)?.release ?? this.hold(id);
      this.#lasting.set(id, { release, endMs: this.#options.clock.monotonicMs() + forMs });
    }
    if (this.#needOf(id) === "none") return;
    this.#due.add(id);
    this.#schedule();
  }

  /** Counts the stream as used at each report, until the returned function is called. */
  hold(id: number): () => void {
    if (!this.#options.meta.catalogue.peek(id)?.lifetime?.idleTtlS) return () => {};
    this.#held.set(id, (this.#held.get(id) ?? 0) + 1);
    this.#heldUntil.set(id, 0);
    this.#schedule();
    return () => {
      const left = (this.#held.get(id) ?? 1) - 1;
      if (left === 0) this.#held.delete(id);
      else this.#held.set(id, left);
      if (left === 0) this.#heldUntil.set(id, Number.POSITIVE_INFINITY);
    };
  }

  /** Lets an append proceed once the stream is certain to outlive it by its idle lifetime. Appends keep their order. */
  admit(id: number, append: WaitingAppend): void {
    const waiting = this.#appends.get(id);
    if (waiting !== undefined) {
      waiting.push(append);
      return;
    }
    // rule append-awaits-renewal: otherwise an append could be acknowledged, and deleted a moment later
    const mustWait = this.#needOf(id) === "now";
    if (mustWait) {
      this.#appends.set(id, [append]);
      void this.#report();
    } else {
      this.use(id);
      append.proceed();
    }
  }

  /** Records renewals. @throws {NotLeaderError} This node doesn't lead the catalogue. */
  readonly renewHere: Renew = async (ids) => {
    const { meta, time } = this.#options;
    const report = new Set(ids);
    this.#committing.add(report);
    try {
      // rule renewal-has-agreed-time: this node's own clock may be wrong, and so may the append times of `_meta`
      const nowMicros = time.now()?.latestMicros ?? 0;
      // An older node may report any number.
      for (let at = 0; at === 0 || at < ids.length; at += changeStreamsMax)
        await meta.append({ kind: "renewed", ids: ids.slice(at, at + changeStreamsMax), nowMicros });
      this.count += ids.length;
    } catch (error) {
      // The node that has reported these streams may be gone before the disk has space again.
      if (error instanceof NoSpaceError) for (const id of ids) this.use(id);
      throw explainNoSpace(error, "Cannot renew the lifetime of a stream", {});
    } finally {
      this.#committing.delete(report);
    }
    return ids.filter((id) => meta.catalogue.peek(id)?.isDeleting !== false);
  };

  /** Whether this node knows of a use of the stream that is not recorded yet. */
  isWaiting(id: number): boolean {
    if (this.#due.has(id) || this.#sending?.has(id) || this.#held.has(id)) return true;
    for (const report of this.#committing) if (report.has(id)) return true;
    return false;
  }

  #needOf(id: number): ReturnType<typeof renewalNeed> {
    const { meta, time } = this.#options;
    const { lifetime, isDeleting } = meta.catalogue.peek(id) ?? {};
    return lifetime === undefined || isDeleting ? "none" : renewalNeed(lifetime, time.now()?.latestMicros);
  }

  #schedule(): void {
    if (this.#timer !== undefined || this.#isStopped) return;
    this.#timer = this.#options.clock.after(reportEveryMs, () => {
      this.#timer = undefined;
      for (const [id, { release, endMs }] of this.#lasting) {
        if (endMs > this.#options.clock.monotonicMs()) continue;
        this.#lasting.delete(id);
        release();
      }
      if (this.#held.size > 0) this.#useHeld();
      void this.#report();
      if (this.#held.size > 0) this.#schedule();
    });
  }

  #useHeld(): void {
    const { meta, time } = this.#options;
    const nowMicros = time.now()?.latestMicros ?? 0;
    // After the clocks were set back, the leader replaces the times of renewals with earlier ones.
    const isUnsure = nowMicros === 0 || nowMicros < this.#checkedMicros;
    this.#checkedMicros = nowMicros;
    const due = isUnsure ? [...this.#held.keys()] : [];
    for (let id = this.#heldUntil.takeDue(nowMicros); id !== undefined; id = this.#heldUntil.takeDue(nowMicros))
      due.push(id);
    for (const id of due) {
      this.use(id);
      const lifetime = meta.catalogue.peek(id)?.lifetime;
      if (lifetime) this.#heldUntil.set(id, lifetime.renewedMicros > nowMicros ? 0 : renewalDueMicros(lifetime));
    }
  }

  /** Sends one report at a time. Never rejects. */
  async #report(): Promise<void> {
    if (this.#sending !== undefined || this.#due.size + this.#appends.size === 0) return;
    // Only the appends that wait now are covered by this report.
    const covered = new Map(firstOf(this.#appends, changeStreamsMax).map(([id, waiting]) => [id, waiting.length]));
    const used = this.#takeDue(changeStreamsMax - covered.size);
    this.#sending = new Set([...used, ...covered.keys()]);
    let isRecorded = false;
    try {
      const gone = new Set(await (this.#options.renewAtLeader ?? this.renewHere)([...this.#sending]));
      isRecorded = true;
      for (const [id, count] of covered) {
        if (gone.has(id)) this.#fail(id, streamExpired);
        else this.#proceed(id, count);
      }
    } catch (error) {
      if (!(error instanceof TailraceError)) this.#options.failed(error);
      for (const id of covered.keys()) this.#fail(id, (name) => notRenewed(name, error));
      for (const id of used) this.use(id);
    }
    this.#sending = undefined;
    if (this.#appends.size > 0 || (isRecorded && this.#due.size >= changeStreamsMax)) void this.#report();
    else if (this.#due.size > 0) this.#schedule();
  }

  #takeDue(count: number): number[] {
    const ids: number[] = [];
    while (ids.length < count && this.#due.size > 0) {
      const id = this.#due.next(this.#nextId) ?? this.#due.next(0) ?? 0;
      this.#due.delete(id);
      this.#nextId = id + 1;
      ids.push(id);
    }
    return ids;
  }

  #proceed(id: number, count: number): void {
    const waiting = this.#appends.get(id) ?? [];
    const ready = waiting.splice(0, this.#needOf(id) === "now" ? count : waiting.length);
    if (waiting.length === 0) this.#appends.delete(id);
    for (const append of ready) append.proceed();
  }

  #fail(id: number, errorFor: (name: string) => TailraceError): void {
    const waiting = this.#appends.get(id) ?? [];
    this.#appends.delete(id);
    for (const append of waiting) append.fail(errorFor(append.stream));
  }
}
