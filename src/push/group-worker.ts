/**
 * The node as the worker of one group: one subscription's progress in one stream. It works in rounds, one at a time. A
 * round stores the outcomes of finished deliveries and leases the next records, usually in the same commit.
 *
 * A round holds one of the subscription's requests, so it doesn't wait for the archive. It ends early, its read
 * continues and fills the archive's cache, and the next round repeats the read.
 * @module
 */
import { none } from "../base/lists.ts";
import { settlesWithin } from "../base/sleep.ts";
import { errorMessageOf } from "../base/thrown.ts";
import { groupOpenMax, hasFailed, rescanOffset, skippedOf } from "../consumer/backlogs.ts";
import { leasedPatienceMs, readLeased, readWindow, type StoredRecord, type Window } from "../consumer/group-reads.ts";
import type { ConsumerGroupName, Granted } from "../consumer/groups.ts";
import { needsOwnLease } from "../consumer/leases.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { TailraceError } from "../model/errors.ts";
import { holderOf } from "../model/holder.ts";
import type { OpenRecord, StoredConsumerGroup } from "../wire/consumer-group.ts";
import { Batches, type BatchRules, busyUntilMs } from "./batches.ts";
import { type Close, closeRecord, closeTimeMicros, closeWindow } from "./closes.ts";
import type { Rest, RestingGroup, RouteSettings } from "./resting.ts";
import type { Scheduled } from "./schedule.ts";
import type { Subscription } from "./subscriptions.ts";
import type { Throttle } from "./throttle.ts";
import type { Obstacle, PushedStream, SenderContext } from "./types.ts";

/** A lease outlasts the timeout of its requests by this much, so that their outcomes can be stored. */
const leaseMarginMs = 5_000;
/** A window has more records than the round can send, because those of busy keys are passed over. */
const windowSpareRecords = 16;
/**
 * The delay after a round that has failed, or has found no room for its records. It doubles up to `roundRetryMaxMs`.
 * Room can appear without an event: a full group skips the keys whose requests take long.
 */
const roundRetryMinMs = 1_000;
const roundRetryMaxMs = 30_000;
/** A stream shows in the status once this many rounds have failed in a row. Elections cause fewer. */
const reportedFailures = 3;
/** After this many, the delay has reached its maximum, and the stream gives its place to one that waits. */
const leavingFailures = 6;
/** A stream that can't lease stores a new end, or counts a trim, after this delay. */
const noteChangeMs = 1_000;
/** After this many failures a record is sent alone, so that one bad record doesn't take its batch with it. */
const sharedFailuresMax = 2;
const never = Number.POSITIVE_INFINITY;

/** The records of one request, or those to move to the dead-letter stream. */
export interface Delivery {
  readonly leaseId: number;
  /** When the lease ends, on this node's monotonic clock. */
  readonly leaseEndMs: number;
  readonly records: readonly {
    readonly offset: number;
    readonly deliveries: number;
    readonly stored: StoredRecord;
    readonly error: string | undefined;
  }[];
  readonly isDead: boolean;
  /** The only record may have crashed a worker. Valid only for a round with `pull`. */
  readonly isAlone: boolean;
  /** Set if the only record stands for the close of the stream. */
  readonly close: Close | undefined;
}

/** The outcome of a delivery. `undone` doesn't count as a delivery. */
export type Settlement =
  | { readonly kind: "done" }
  | { readonly kind: "undone"; readonly delayMs?: number }
  | { readonly kind: "failed"; readonly delayMs: number; readonly error: string };

/** The limits of one lease. */
export interface Allowance {
  readonly requests: number;
  /** Limit on the group's open records. */
  readonly openMax: number;
}

/** The limits of a ReceiveRecords call. */
export interface PullRequest {
  readonly maxRecords: number;
  readonly maxBytes: number;
  readonly leaseMs: number;
}

export interface Round {
  readonly subscription: Subscription;
  /** The call that the round leases for. Undefined for a webhook. */
  readonly pull: PullRequest | undefined;
  /** How many records the round may get to send. With 0, it only stores outcomes and learns the group's state. */
  readonly wantedRecords: number;
  /** Limit on the stored bytes that the round reads, and on those that it leases. */
  readonly maxBytes: number;
  readonly isProbe: boolean;
  /** The probe must be a record that the endpoint has not rejected. */
  readonly skipsSuspects: boolean;
  readonly throttle: Pick<Throttle, "outage" | "suspect">;
  /** A new group begins no later than this. See `Progress.pendingOffset`. */
  readonly pendingOffset: number | undefined;
  /** Called once the records are read, so that a slow stream holds up no other. */
  readonly allow: (newRecords: number) => Allowance;
  /** Raises the memory of the round, for records of this stored size. Returns false if there is no room. */
  readonly reserve: (bytes: number, requests: number) => boolean;
  /** Precedes the read. @throws {TailraceError} The owner may not have the records delivered. */
  readonly authorize: () => Promise<void>;
  /** Called when a read that has outlasted the round ends. */
  readonly wake: () => void;
  /** Called if a trim may have removed records of the subscription before its group began. */
  readonly noteUncounted: () => void;
}

type ReadKind = "start" | "window" | "leased";

/** Ends a round whose read is waiting for the archive. */
class LateReadError extends Error {}

interface Lease {
  readonly granted: Granted;
  /** The offsets of each request. */
  readonly batches: readonly (readonly number[])[];
  /** The records that were read so far. */
  readonly records: Window["records"];
}

interface Outcome {
  readonly leaseId: number;
  readonly offsets: number[];
  readonly settlement: Settlement;
}

/** The parts of a group that the sender keeps in memory. */
export interface Progress
  extends Pick<StoredConsumerGroup, "nextOffset" | "endOffset" | "delayed" | "isDelayedMaxReached" | "deleted"> {
  /** Where the group needs to read next. */
  readonly windowOffset: number;
  /** No record below this offset is unacknowledged, or was set aside. A replay searches for due times from here on. */
  readonly pendingOffset: number;
  readonly open: number;
  readonly skipped: number;
  readonly retrying: number;
}

export function restingGroupOf(group: StoredConsumerGroup): RestingGroup {
  const { nextOffset, endOffset, deleted } = group;
  return { nextOffset, endOffset, deleted, pendingOffset: pendingOffsetOf(group), settings: group };
}

function pendingOffsetOf({ nextOffset, open, backlogs, pages }: StoredConsumerGroup): number {
  const offsets = [...open, ...backlogs].map(({ offset }) => offset);
  return Math.min(nextOffset, pages?.timedOffset ?? never, ...offsets);
}

export class GroupWorker implements Scheduled {
  readonly name: ConsumerGroupName;
  /** Whether the stream is the subscription's dead-letter stream. */
  readonly isReplay: boolean;
  /** False for a subscription to closes, whose group meets records only if its stream has lost its close. */
  wantsRecords = true;
  /** The highest log start that a read has reported. */
  logStart = 0;
  /** Undefined until the group exists. */
  progress: Progress | undefined;
  /** When the next failed record is sent again. */
  retryAtMs = never;
  isInRound = false;
  /** The last round found only suspects, and skipped them. The stream waits for a new record, or until they are due. */
  hasOnlySuspects = false;
  /** The size of a record for which the last lease had no memory. The next one waits until it has that much. */
  lackedBytes = 0;
  /** The subscription may have missed the records from here on that were trimmed before the group began. */
  unseenOffset = never;
  /** The stream has had its turn, and others wait for a place. It finishes its open records, and opens no new ones. */
  hasHadTurn = false;
  readonly #context: SenderContext;
  /** The records below this offset are to be delivered. */
  #endOffset = 0;
  /** Undefined unless the stream is known to be closed, and the subscription sends closes. */
  #close: Close | undefined;
  #sendsCloses = false;
  /** Below this offset, only records with a due time are delivered. 0 unless this worker has created the group. */
  #fromOffset = 0;
  /** When the next open or delayed record can be leased. */
  #dueAtMs = never;
  /** When to store that the stream has changed, unless a round does so earlier. */
  #noteAtMs = never;
  /** With order by stream, only an outcome allows a lease before this time. */
  #busyUntilMs = 0;
  /** The last rounds have failed, or have not moved although there are records. */
  #setback: { readonly count: number; readonly untilMs: number; readonly error?: unknown } | undefined;
  #settings: RouteSettings | undefined;
  #outcomes: Outcome[] | undefined;
  #endsDelays = false;
  /** The due times are unknown, because another sender or a failed round has left the group. */
  #isStale = true;
  /** Probes rotate through the records, so that a record that always causes a 503 doesn't stop the others. */
  #probeOffset = 0;
  /** The last round has used up its window, and leased less than half of it. */
  #wasPassedOver = false;
  /** A read that has outlasted its round is still running. */
  #isReadLate = false;
  /** The late reads that have succeeded since the last lease. A round waits for their repetition, however slow. */
  #arrived: readonly ReadKind[] = none;
  #isStopped = false;

  /** @param group The stored state, if the group exists. */
  constructor(context: SenderContext, name: ConsumerGroupName, isReplay: boolean, group?: StoredConsumerGroup) {
    this.#context = context;
    this.name = name;
    this.isReplay = isReplay;
    if (group === undefined) return;
    this.#learn(group);
    this.#isStale = group.open.length + group.delayed > 0;
  }

  /** Continues where an earlier worker has stopped. */
  resume({ group, work }: Rest): void {
    if (group !== undefined) {
      const { nextOffset, endOffset, pendingOffset, deleted } = group;
      const idle = { open: 0, skipped: 0, retrying: 0, delayed: 0, isDelayedMaxReached: false };
      this.progress = { nextOffset, endOffset, windowOffset: nextOffset, pendingOffset, deleted, ...idle };
      this.#settings = group.settings;
      this.#isStale = false;
    }
    if (work === undefined) return;
    this.#fromOffset = work.fromOffset;
    this.logStart = work.logStart;
    this.unseenOffset = work.unseenOffset;
    this.extend(work.endOffset, work.closeReason);
  }

  /** What a later worker needs. @param firstOffset Where the group will begin, if that is known. */
  rest(firstOffset = this.unseenOffset): Rest {
    const { progress, logStart, unseenOffset } = this;
    const settings = this.#settings;
    const group = progress && settings && { ...progress, settings };
    if (this.#isCaughtUp) return { group, work: undefined };
    const lag = Math.max(progress ? this.lag : this.#endWithClose - firstOffset, 1);
    const [endOffset, closeReason, fromOffset] = [this.#endOffset, this.#close?.reason, this.#fromOffset];
    return { group, work: { endOffset, closeReason, fromOffset, logStart, unseenOffset, lag } };
  }

  /** Whether the worker has nothing left to do in its place, and `rest` loses nothing. */
  get mayRest(): boolean {
    const { open = 0, skipped = 0, delayed = 0 } = this.progress ?? {};
    // rule resting-stream-has-no-records: only a worker knows when an open, skipped or delayed record is due
    if (open + skipped + delayed > 0 || (this.#isStale && this.progress !== undefined)) return false;
    if (this.isReplay || this.isInRound || this.#isReadLate || this.#outcomes !== undefined) return false;
    return this.hasHadTurn || (this.#isCaughtUp && this.leaseAtMs === never && this.storeAtMs === never);
  }

  /** Whether its rounds have failed, or have not moved, for about half a minute. */
  get isStuck(): boolean {
    return (this.#setback?.count ?? 0) >= leavingFailures;
  }

  get #isCaughtUp(): boolean {
    return this.progress !== undefined && this.progress.nextOffset >= this.#endWithClose;
  }

  /** Failed and delayed records may stay for days, so their stream keeps its place and goes on. */
  get #isLeaving(): boolean {
    const { retrying = 0, delayed = 0 } = this.progress ?? {};
    return this.hasHadTurn && retrying + delayed === 0;
  }

  get streamId(): number {
    return this.name.streamId;
  }

  get hasOpenRecords(): boolean {
    return (this.progress?.open ?? 0) > 0;
  }

  get closeOffset(): number | undefined {
    return this.#close?.endOffset;
  }

  get #endWithClose(): number {
    return this.#endOffset + Number(this.#close !== undefined);
  }

  /** The close waits until all records are acknowledged or dead letters. */
  get #leasableEnd(): number {
    const { open = 0, skipped = 0, delayed = 0, nextOffset = 0 } = this.progress ?? {};
    if (this.#isLeaving) return Math.min(this.#endOffset, nextOffset);
    return open + skipped + delayed === 0 ? this.#endWithClose : this.#endOffset;
  }

  /** The last sender has leased beyond the reported end. That may be the close, which only a report can supply. */
  get #awaitsReport(): boolean {
    const isAhead = this.hasOpenRecords && (this.progress?.nextOffset ?? 0) > this.#endOffset;
    return this.#sendsCloses && this.#close === undefined && isAhead;
  }

  get leaseAtMs(): number {
    const setback = this.#setback;
    if (this.#isReadLate || this.#awaitsReport) return never;
    if (setback?.error !== undefined) return setback.untilMs;
    // An outcome may free the next record of a key.
    if (this.#outcomes !== undefined) return 0;
    if (this.hasOnlySuspects) return never;
    const newAtMs = (this.progress?.windowOffset ?? 0) < this.#leasableEnd ? (setback?.untilMs ?? 0) : never;
    return Math.max(Math.min(newAtMs, this.#dueAtMs), this.#busyUntilMs);
  }

  get storeAtMs(): number {
    if (this.#outcomes !== undefined || this.#endsDelays) return 0;
    if (this.#isReadLate) return never;
    return Math.min(this.#isStale ? (this.#setback?.untilMs ?? 0) : never, this.#noteAtMs);
  }

  /** Why the stream can't be served, if that is worth reporting. */
  get failure(): Obstacle | undefined {
    const { error, count = 0, untilMs = never } = this.#setback ?? {};
    const isDenied = error instanceof TailraceError && error.reason === "denied";
    const isReported = isDenied || (error !== undefined && count >= reportedFailures);
    return isReported ? { reason: errorMessageOf(error), retryAtMs: untilMs } : undefined;
  }

  /** The records that trims have removed before they were acknowledged. No trim removes a close. */
  get trimmed(): number {
    return this.wantsRecords ? (this.progress?.deleted ?? 0) : 0;
  }

  /** The unacknowledged records, without the delayed ones. */
  get lag(): number {
    return this.#unacknowledged(Math.max(this.logStart, this.#fromOffset), this.#endWithClose);
  }

  /**
   * All records that the subscription has missed in the stream, which was deleted.
   * @param firstOffset Where the group would have begun, if that is known.
   * @param finalEnd The end that the deletion has recorded.
   */
  missed({
    firstOffset = never,
    finalEnd = 0,
  }: {
    firstOffset: number | undefined;
    finalEnd: number | undefined;
  }): number {
    const { endOffset: storedEnd = 0, delayed = 0 } = this.progress ?? {};
    const endOffset = Math.max(this.#endWithClose, storedEnd, this.isReplay ? 0 : finalEnd);
    if (this.progress === undefined) return Math.max(endOffset - firstOffset, 0);
    return this.#unacknowledged(this.#fromOffset, endOffset) + delayed + this.trimmed;
  }

  #unacknowledged(startOffset: number, endOffset: number): number {
    if (this.progress === undefined) return 0;
    const { nextOffset, open, skipped } = this.progress;
    return open + skipped + Math.max(endOffset - Math.max(nextOffset, startOffset), 0);
  }

  /** Notes that the stream has records below `endOffset`. A trim repeats the last end. */
  extend(endOffset: number, closeReason?: CloseReason): void {
    const before = this.#endWithClose;
    if (endOffset > this.#endOffset) [this.#endOffset, this.#close] = [endOffset, undefined];
    if (closeReason !== undefined && endOffset === this.#endOffset) this.#close = { reason: closeReason, endOffset };
    if (this.#endWithClose > (this.progress?.nextOffset ?? 0) || this.hasOpenRecords) {
      this.#noteAtMs = Math.min(this.#noteAtMs, this.#context.clock.monotonicMs() + noteChangeMs);
    }
    if (this.#endWithClose > before) this.hasOnlySuspects = false;
    if (this.#endWithClose > before && this.#setback?.error === undefined) this.#setback = undefined;
  }

  /** Notes an outcome for the next round. */
  settle(
    { leaseId, records }: Pick<Delivery, "leaseId"> & { records: readonly { offset: number }[] },
    settlement: Settlement,
  ): void {
    this.#outcomes ??= [];
    const offsets = records.map(({ offset }) => offset);
    const canJoin = (other: Outcome) =>
      other.leaseId === leaseId && other.settlement.kind === settlement.kind && !("delayMs" in other.settlement);
    const same = "delayMs" in settlement ? undefined : this.#outcomes.find(canJoin);
    if (same === undefined) this.#outcomes.push({ leaseId, offsets, settlement });
    else same.offsets.push(...offsets);
  }

  /** Follows a change that a worker's call has stored. @param group Undefined if the outcome is unknown. */
  follow(group: StoredConsumerGroup | undefined, subscription: Subscription): void {
    // A running round may yet learn an earlier state. An empty list of outcomes causes another one.
    if (group === undefined || this.isInRound) {
      this.#outcomes ??= [];
      return;
    }
    this.#learnOpen(group, subscription);
    // Only a lease can tell which of the records that were set aside are free now.
    const hasOthers = group.delayed + group.backlogs.length > 0;
    this.#dueAtMs = hasOthers ? 0 : Math.min(...group.open.map(({ dueMs }) => dueMs));
    if (this.#setback?.error === undefined) this.#setback = undefined;
  }

  /** Ends the backoff of all failed records. */
  retryRecords(): void {
    this.#endsDelays = this.hasOpenRecords;
  }

  /** Ends the delay after a failed round. Returns false if there is none. */
  retryRound(): boolean {
    if (this.#setback === undefined) return false;
    this.#setback = { ...this.#setback, untilMs: 0 };
    return true;
  }

  /** From now on the worker starts no write, so its group can be deleted. */
  stop(): void {
    this.#isStopped = true;
  }

  /** Runs one round, and resolves with the records that it has leased. Never rejects. */
  async round(round: Round): Promise<readonly Delivery[]> {
    this.isInRound = true;
    this.#sendsCloses = round.subscription.events !== "records" && !this.isReplay;
    const hasNote = this.#noteAtMs !== never;
    this.#noteAtMs = never;
    try {
      return await this.#round(round);
    } catch (error) {
      if (!(error instanceof LateReadError)) this.#fail(error);
      // A round without a lease needs neither the owner's permission nor the records.
      if (hasNote && round.wantedRecords > 0) this.extend(this.#endOffset);
      return [];
    } finally {
      this.isInRound = false;
    }
  }

  /**
   * Outcomes are stored even if the stream can't be read. An outcome that can't be stored is dropped: its lease
   * expires, and the records are delivered again.
   */
  async #round(round: Round): Promise<readonly Delivery[]> {
    const isLeasing = round.wantedRecords > 0;
    if (isLeasing) this.lackedBytes = 0;
    this.hasOnlySuspects = false;
    const before = { endOffset: this.#leasableEnd, windowOffset: this.progress?.windowOffset };
    let stream: PushedStream;
    let window: Window;
    try {
      stream = await this.#open(round);
      if (isLeasing) await round.authorize();
      window = await this.#window(stream, round);
    } catch (error) {
      this.#isStale ||= this.#outcomes !== undefined || this.#endsDelays;
      await this.#storeOutcomes();
      throw error;
    }
    if (this.#isStopped) return [];
    const allowance = round.allow(window.records.size);
    this.#isStale = true;
    const [, { granted, offsets }] = await Promise.all([this.#storeOutcomes(), this.#lease(round, window, allowance)]);
    this.#isStale = false;
    this.#learnLease(granted, round.subscription);

    // A round that lacks memory says nothing about the stream.
    if (isLeasing && offsets.length === 0 && this.lackedBytes > 0) return [];
    const hasWrapped = round.isProbe && !round.skipsSuspects && this.#probeOffset > 0 && offsets.length === 0;
    if (isLeasing && !round.skipsSuspects) this.#probeOffset = round.isProbe ? (offsets[0]?.[0] ?? -1) + 1 : 0;
    const hasNews = this.#leasableEnd > before.endOffset || this.progress?.windowOffset !== before.windowOffset;
    const deliveries = await this.#load(stream, round, { granted, batches: offsets, records: window.records });
    if (isLeasing) this.#arrived = none;
    if (isLeasing && offsets.length === 0 && !hasWrapped && !hasNews) this.#stall(round);
    // Only a lease shows that the cause of a failure is gone.
    else if (isLeasing || this.#setback?.error === undefined) this.#setback = undefined;
    return deliveries;
  }

  /** @param patienceMs See `Stream.readPatienceMs`. @throws {LateReadError} */
  async #unlessLate<T>({ wake }: Round, kind: ReadKind, patienceMs: number | undefined, read: Promise<T>): Promise<T> {
    if (patienceMs === undefined || this.#arrived.includes(kind)) return await read;
    if (await settlesWithin(this.#context.clock, read, patienceMs)) return await read;
    this.#isReadLate = true;
    const finish = async () => {
      try {
        await read;
        this.#arrived = [...this.#arrived, kind];
      } catch (error) {
        this.#fail(error);
      }
      this.#isReadLate = false;
      wake();
    };
    void finish();
    throw new LateReadError();
  }

  #reserve({ reserve }: Round, bytes: number, requests: number, isFirst: boolean): boolean {
    const hasRoom = reserve(bytes, requests);
    if (!hasRoom && isFirst) this.lackedBytes = Math.max(this.lackedBytes, bytes);
    return hasRoom;
  }

  #fail(error: unknown): void {
    this.#arrived = none;
    this.#context.failed(error);
    this.#setBack(error);
  }

  #stall({ skipsSuspects, subscription }: Round): void {
    const hasUnread = (this.progress?.windowOffset ?? 0) < this.#leasableEnd;
    // A full group may make room by the next try. A record that becomes due waits until the suspects are due.
    const mayFindOthers = !subscription.ordersStream && hasUnread && this.#setback === undefined;
    this.hasOnlySuspects = skipsSuspects && this.hasOpenRecords && !mayFindOthers;
    if (this.hasOnlySuspects) {
      this.#setback = undefined;
      return;
    }
    const nowMs = this.#context.clock.monotonicMs();
    const isDue = this.#dueAtMs <= nowMs;
    const hasRecords = isDue || hasUnread;
    if (!hasRecords || this.#setback?.error !== undefined) this.#setback = undefined;
    if (hasRecords) this.#setBack(undefined);
    if (isDue) this.#dueAtMs = nowMs + roundRetryMinMs;
  }

  #setBack(error: unknown): void {
    const count = (this.#setback?.count ?? 0) + 1;
    const delayMs = Math.min(roundRetryMinMs * 2 ** (count - 1), roundRetryMaxMs);
    this.#setback = { count, untilMs: this.#context.clock.monotonicMs() + delayMs, error };
  }

  /** Finds the stream, and brings the group's settings up to date. */
  async #open(round: Round): Promise<PushedStream> {
    const { subscription, wantedRecords, pendingOffset } = round;
    const { streams, groups, log, memory } = this.#context;
    const stream = await streams.find(this.name.stream, this.name.streamId);
    // Another node may have reported the end before this one has it.
    const needsEnd = this.progress === undefined || wantedRecords > 0;
    if (needsEnd && stream.highWatermark < this.#endOffset) await stream.confirm();
    const { deadLetterStream, deliveriesMax, fromMicros: micros } = subscription;
    if (this.#settings?.deadLetterStream === deadLetterStream && this.#settings.deliveriesMax === deliveriesMax) {
      return stream;
    }
    const closeOffset = subscription.events === "closes" ? this.closeOffset : undefined;
    let startOffset = this.progress?.nextOffset ?? closeOffset ?? this.#createdOffset(round);
    let mayHaveMissed = false;
    if (startOffset === undefined) {
      const patienceMs = stream.readPatienceMs(stream.logStart);
      const from = memory.inSlot(holderOf(subscription.owner), patienceMs, () =>
        stream.resolve(this.isReplay ? { at: "earliest" } : { at: "time", micros }),
      );
      this.#fromOffset = await this.#unlessLate(round, "start", patienceMs, from);
      const searchOffset =
        pendingOffset === undefined ? never : Math.max(pendingOffset, await stream.resolve({ at: "earliest" }));
      startOffset = Math.min(this.#fromOffset, searchOffset);
      mayHaveMissed = startOffset > this.unseenOffset && startOffset <= (await stream.resolve({ at: "earliest" }));
    }
    if (this.#isStopped) return stream;
    const change = { startOffset, deadLetterStream, deliveriesMax };
    this.#learn(await groups.set(log, this.name, change, async () => startOffset));
    if (mayHaveMissed) round.noteUncounted();
    return stream;
  }

  /** The first offset of a stream that is newer than the subscription. A group that begins there counts earlier trims. */
  #createdOffset({ subscription: { id, fromMicros }, pendingOffset }: Round): number | undefined {
    const entry = this.#context.local.catalogue.stream(this.streamId);
    if (entry === undefined || entry.fork !== undefined || this.isReplay || pendingOffset !== undefined)
      return undefined;
    return entry.createdMicros >= Math.max(id, fromMicros) ? entry.creation.startOffset : undefined;
  }

  async #window(stream: PushedStream, round: Round): Promise<Window> {
    const { subscription, wantedRecords, maxBytes } = round;
    const { windowOffset: startOffset = 0, nextOffset = 0 } = this.progress ?? {};
    // Each window costs a write, so a search through many records uses large ones.
    const isSearch = startOffset < nextOffset || this.#wasPassedOver;
    const maxRecords = isSearch ? groupOpenMax : Math.min(wantedRecords + windowSpareRecords, groupOpenMax);
    this.logStart = Math.max(this.logStart, stream.logStart);
    if (wantedRecords > 0 && this.#close?.endOffset === nextOffset && nextOffset < this.#leasableEnd) {
      return await this.#closeWindow(stream, round, this.#close);
    }
    const endOffset = wantedRecords === 0 ? 0 : Math.min(this.#endOffset, this.#leasableEnd);
    const reader = this.#context.memory.reader(holderOf(subscription.owner), stream);
    const fits = (bytes: number, isFirst: boolean) =>
      (isFirst || bytes <= maxBytes) && this.#reserve(round, bytes, 1, isFirst);
    const reading = readWindow(reader, this, { startOffset, endOffset, maxRecords, maxBytes }, fits);
    const patienceMs = stream.readPatienceMs(Math.max(startOffset, this.logStart));
    const window = await this.#unlessLate(round, "window", patienceMs, reading);
    const { facts, records } = window;
    // A subscription to closes meets records only if a recovery has opened their stream again.
    const wantedFromMicros = subscription.events === "closes" ? never : subscription.fromMicros;
    const fromMicros = this.isReplay ? 0 : wantedFromMicros;
    const excluded = new Set<number>();
    for (const [offset, { appendTimeMicros }] of records) {
      const dueMicros = (facts.dues?.[offset - facts.startOffset] ?? 0) * 1000;
      if (Math.max(appendTimeMicros, dueMicros) < fromMicros) excluded.add(offset);
    }
    // A batch in stream order may have several records of one key.
    const keys = facts.keys.map((key, at) =>
      subscription.ordersStream || excluded.has(facts.startOffset + at) ? 0n : key,
    );
    return { records, facts: { ...facts, keys, excluded } };
  }

  async #closeWindow(stream: PushedStream, round: Round, close: Close): Promise<Window> {
    const { fromMicros, owner } = round.subscription;
    const { local, memory } = this.#context;
    const createdMicros = local.catalogue.stream(this.streamId)?.createdMicros ?? 0;
    if (createdMicros >= fromMicros) return closeWindow(close, this.logStart, false);
    // The time in the report of an old close may be that of a later election.
    const logStart = await stream.resolve({ at: "earliest" });
    const reading = closeTimeMicros(memory.reader(holderOf(owner), stream), close, logStart);
    const patienceMs = stream.readPatienceMs(Math.max(close.endOffset - 1, logStart));
    const micros = await this.#unlessLate(round, "window", patienceMs, reading);
    return closeWindow(close, logStart, micros !== undefined && micros < fromMicros);
  }

  async #lease(
    round: Round,
    { facts }: Window,
    { requests, openMax }: Allowance,
  ): Promise<{ readonly granted: Granted; readonly offsets: readonly (readonly number[])[] }> {
    const { subscription, pull, maxBytes, isProbe, skipsSuspects, throttle } = round;
    const { groups, log, owners, useFeature } = this.#context;
    const startOffset = isProbe && !subscription.ordersStream ? this.#probeOffset : 0;
    const lastDelivery = subscription.deadLetterStream === "" ? never : subscription.deliveriesMax;
    // An endpoint fails a whole request, whereas a worker reports on each record.
    const needsOwnRequest = ({ offset, deliveries: failures }: OpenRecord) =>
      failures >= sharedFailuresMax ||
      failures + 1 >= lastDelivery ||
      throttle.suspect(this.streamId, offset)?.isAlone === true;
    const rules: Omit<BatchRules, "isAlone"> = {
      reserve: (bytes, batches, isFirst) => this.#reserve(round, bytes, batches, isFirst),
      requests,
      maxBytes,
      batchMaxRecords: pull?.maxRecords ?? (throttle.outage?.splitsBatches ? 1 : subscription.batch),
      isInOrder: subscription.ordersStream,
      isPassedOver: (offset) =>
        skipsSuspects ? throttle.suspect(this.streamId, offset) !== undefined : offset < startOffset,
    };
    let offsets: readonly (readonly number[])[] = [];
    const name = { ...this.name, owner: owners.clientOf(subscription.owner) };
    const granted = await groups.lease(log, name, facts, {
      maxRecords: groupOpenMax,
      maxBytes: Number.POSITIVE_INFINITY,
      openMax,
      leaseMs: pull?.leaseMs ?? subscription.timeoutMs + leaseMarginMs,
      mustExist: true,
      endOffset: this.#endWithClose,
      useFeature,
      select: (group) => {
        // rule pulled-suspect-is-alone
        const isAlone = pull ? (record: OpenRecord) => needsOwnLease(group, record) : needsOwnRequest;
        const batches = new Batches({ ...rules, isAlone }, group);
        offsets = batches.offsets;
        return batches;
      },
    });
    if (typeof granted === "string") {
      this.progress = undefined;
      this.#settings = undefined;
      throw this.#notReady("its progress was deleted");
    }
    const isUsedUp = facts.keys.length > 0 && granted.group.nextOffset === facts.startOffset + facts.keys.length;
    this.#wasPassedOver = isUsedUp && granted.records.length < facts.keys.length / 2;
    return { granted, offsets };
  }

  #learn(group: StoredConsumerGroup): void {
    const { nextOffset, open, delayed, isDelayedMaxReached, deleted, deadLetterStream, deliveriesMax } = group;
    this.#settings = { deadLetterStream, deliveriesMax };
    this.progress = {
      nextOffset,
      endOffset: group.endOffset,
      windowOffset: rescanOffset(group) ?? nextOffset,
      pendingOffset: pendingOffsetOf(group),
      open: open.length,
      skipped: skippedOf(group),
      retrying: open.filter(hasFailed).length,
      delayed,
      isDelayedMaxReached,
      deleted,
    };
  }

  #learnLease({ group, records, dueMs }: Granted, subscription: Subscription): void {
    this.#learnOpen(group, subscription);
    // A record of this lease may never get an outcome.
    this.#dueAtMs = Math.min(group.written.ms + (dueMs ?? never), ...records.map((record) => record.dueMs));
  }

  #learnOpen(group: StoredConsumerGroup, { ordersStream }: Subscription): void {
    this.#learn(group);
    this.#busyUntilMs = ordersStream ? busyUntilMs(group) : 0;
    const released = group.open.filter(({ deliveries, unreleased }) => deliveries > 0 && unreleased === 0);
    this.retryAtMs = Math.min(...released.map((record) => record.dueMs));
  }

  /** Reads the leased records. The delivery of those that can't be read is undone. */
  async #load(stream: PushedStream, round: Round, { granted, batches, records }: Lease): Promise<Delivery[]> {
    const { group, records: leased, dead, isAlone } = granted;
    const leaseId = group.lastLeaseId;
    const close = leased[0]?.offset === this.closeOffset ? this.#close : undefined;
    if (close !== undefined) records.set(close.endOffset, closeRecord(close));
    // A lease of a dead record counts no delivery, so there is none to undo.
    const undo = (unread: typeof leased) => {
      const living = unread.filter(({ offset }) => !dead.has(offset));
      if (living.length > 0) this.settle({ leaseId, records: living }, { kind: "undone" });
    };
    try {
      const offsets = leased.map(({ offset }) => offset);
      // The lease of a dead record can't be undone, so the next round would not get it.
      const patienceMs = dead.size > 0 ? undefined : leasedPatienceMs(stream, offsets, records);
      const reader = this.#context.memory.reader(holderOf(round.subscription.owner), stream);
      const lacked = await this.#unlessLate(round, "leased", patienceMs, readLeased(reader, this, offsets, records));
      if (lacked !== undefined) throw this.#notReady("this node lags");
    } catch (error) {
      undo(leased);
      // A late read would keep them beyond the round.
      records.clear();
      throw error;
    }
    // The next lease drops the records that were trimmed.
    undo(leased.filter(({ offset }) => !records.has(offset)));
    const byOffset = new Map(leased.map((record) => [record.offset, record]));
    return batches.flatMap((offsets) =>
      [false, true].flatMap((isDead) => {
        let leaseEndMs = 0;
        const found = offsets.flatMap((offset) => {
          const [record, stored] = [byOffset.get(offset), records.get(offset)];
          if (record === undefined || stored === undefined || dead.has(offset) !== isDead) return [];
          leaseEndMs = record.dueMs;
          return { offset, deliveries: record.deliveries, stored, error: record.error };
        });
        return found.length === 0 ? [] : { leaseId, leaseEndMs, records: found, isDead, isAlone, close };
      }),
    );
  }

  #storeOutcomes(): Promise<unknown> {
    const { groups, log } = this.#context;
    const [outcomes = [], endsDelays] = [this.#outcomes, this.#endsDelays];
    this.#outcomes = undefined;
    this.#endsDelays = false;
    const writes: Promise<unknown>[] = outcomes.map(({ leaseId, offsets, settlement }) => {
      const leased = { name: this.name, leaseId, offsets };
      if (settlement.kind === "failed") {
        return groups.release(log, leased, { ...settlement, dead: false }, () => false);
      }
      return settlement.kind === "done"
        ? groups.acknowledge(log, leased)
        : groups.undoDelivery(log, leased, settlement.delayMs);
    });
    if (endsDelays) writes.push(groups.endDelays(log, this.name));
    return Promise.all(writes);
  }

  #notReady(why: string): TailraceError {
    const what = `Cannot send the records of "${this.name.stream}"`;
    return new TailraceError("not_ready", { what, why, todo: "The node tries again" });
  }
}
