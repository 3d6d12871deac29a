/**
 * Closes the streams whose writers have gone silent.
 * - Only a stream's leader counts silence, in memory and by the monotonic clock. Each term starts afresh.
 * - Time counts only while a writer could have been heard: this node runs and accepts calls, a majority confirms the
 *   leader, no append is pending, and neither this node nor one that may forward to it is behind.
 * - Every replica of an open stream asks for a leader, so the stream ends even if no client calls.
 * - One timer serves all streams, and runs only while one is open.
 * @module
 */
import type { Clock, Timer } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import { closeAbandoned } from "./append-records.ts";
import { mayHaveWriter } from "./hints.ts";
import type { StreamLog } from "./stream-log.ts";

const tickMs = 200;
/** A tick after this long shows that the process has stalled. */
const stallMinMs = 1_500;
/** No stream is closed this soon after an outage or an election. Clients back off for up to 5 s. */
export const writerGraceMs = 10_000;
/** The first election of a new stream is no outage, unless it takes longer than this. */
const firstElectionMaxMs = 2_000;
/** Longest silence between two confirmations of the leader. They keep the group awake, so it is below `quietMs`. */
const confirmMaxMs = 4_000;
/** The part of each tick that may go into finding out which streams are open. */
const loadingMaxMs = 40;

/** A node is behind if its calls wait this long. A call takes many such waits. */
export const behindMinMs = 100;
/** Limit on the part of one silence that is put down to a backlog. A link between two nodes may stay broken. */
export const excusedMaxMs = 120_000;

/** Where a writer's calls may be waiting. */
export interface Backlog {
  /** How long calls wait for this node's thread. */
  ownMs(): number;
  /** Whether another node is behind or silent. Asking costs pings. */
  isAtPeer(): boolean;
}

interface Watch {
  /** The term in which this node counts. */
  term: number | undefined;
  silentMs: number;
  /** The time since the last sign that a backlog has kept from counting. */
  excusedMs: number;
  /** The part of it since the last tick that has counted. */
  backlogMs: number;
  /** The value of `silentMs` at the last confirmation of the leader. */
  confirmedMs: number;
  /** The writer was heard since the last tick. */
  hasSign: boolean;
  /** Unanswered appends and confirmations. */
  pending: number;
  graceUntilMs: number;
  /** Undefined unless this node has just seen the stream's creation. */
  readonly createdAtMs: number | undefined;
}

export interface WriterTimeoutsOptions {
  readonly clock: Clock;
  /** Makes a stream resident, unless it is known to have no writer to time. */
  readonly logOf: (id: number) => StreamLog | undefined;
  /** Receives the errors of work that no caller awaits. */
  readonly failed: (error: unknown) => void;
  readonly acceptsCalls: () => boolean;
  readonly backlog: Backlog | undefined;
}

export class WriterTimeouts {
  readonly #clock: Clock;
  readonly #logOf: WriterTimeoutsOptions["logOf"];
  readonly #failed: (error: unknown) => void;
  readonly #acceptsCalls: () => boolean;
  readonly #backlog: Backlog | undefined;
  /** Found out at most once in a tick. */
  #behind: { here?: boolean; atPeer?: boolean } = {};
  /** Each pins its stream. */
  readonly #watches = new Map<StreamLog, Watch>();
  /** The ids of streams that may be open. After a start these are many, and the last ones are the most likely. */
  readonly #unloaded: number[] = [];
  #loadingId: number | undefined;
  #isLoading = false;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor({ clock, logOf, failed, acceptsCalls, backlog }: WriterTimeoutsOptions) {
    this.#logOf = logOf;
    this.#backlog = backlog;
    this.#acceptsCalls = acceptsCalls;
    this.#clock = clock;
    this.#failed = failed;
  }

  /** Must be called when a stream is added, when it gets a replica, and when its draft is completed. */
  add(log: StreamLog): void {
    if (!isHere(log)) return;
    if (log.replica?.isLoaded !== false) this.#watch(log, this.#clock.monotonicMs());
    else if (mayHaveWriter(log.replica.storage.hints)) this.addIdle(log.stored.id);
  }

  /** Like `add`, for a stream that is not resident. */
  addIdle(id: number): void {
    if (id !== this.#loadingId) this.#unloaded.push(id);
    this.#schedule();
  }

  /** Notes a sign of the stream's writer. */
  heard(log: StreamLog): void {
    const watch = this.#watch(log);
    if (watch) watch.hasSign = true;
  }

  /** Counts an append as a sign of the writer until it is answered. */
  appending(log: StreamLog, append: Promise<unknown>): void {
    const watch = this.#watch(log);
    if (watch === undefined) return;
    watch.hasSign = true;
    // rule pending-append-is-no-silence: the writer may be waiting for a stalled disk
    watch.pending += 1;
    const answered = () => {
      watch.pending -= 1;
      watch.hasSign = true;
    };
    append.then(answered, (error: unknown) => {
      answered();
      if (!isWritersFault(error)) this.#afterOutage(watch);
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Undefined if the stream has no writer to time. */
  #watch(log: StreamLog, createdAtMs?: number): Watch | undefined {
    if (log.settings.writerTimeoutS === 0 || log.isDraft || log.isClosed) return undefined;
    let watch = this.#watches.get(log);
    if (watch === undefined) {
      watch = {
        term: undefined,
        silentMs: 0,
        excusedMs: 0,
        backlogMs: 0,
        confirmedMs: 0,
        hasSign: true,
        pending: 0,
        graceUntilMs: 0,
        createdAtMs,
      };
      this.#watches.set(log, watch);
      // rule open-stream-stays-resident: otherwise nobody would time its writer
      log.pin();
      this.#schedule();
    }
    return watch;
  }

  #schedule(): void {
    if (this.#timer || this.#isStopped || this.#watches.size + this.#unloaded.length === 0) return;
    const sinceMs = this.#clock.monotonicMs();
    this.#timer = this.#clock.after(tickMs, () => {
      const elapsedMs = this.#clock.monotonicMs() - sinceMs;
      this.#behind = {};
      for (const [log, watch] of this.#watches) this.#tick(log, watch, elapsedMs);
      if (!this.#isLoading) void this.#loadSome();
      this.#timer = undefined;
      this.#schedule();
    });
  }

  async #loadSome(): Promise<void> {
    this.#isLoading = true;
    const endMs = this.#clock.monotonicMs() + loadingMaxMs;
    while (this.#clock.monotonicMs() < endMs && !this.#isStopped) {
      this.#loadingId = this.#unloaded.pop();
      if (this.#loadingId === undefined) break;
      const log = this.#logOf(this.#loadingId);
      if (log === undefined) continue;
      await log.ready().catch(this.#failed);
      this.#watch(log);
    }
    this.#loadingId = undefined;
    this.#isLoading = false;
  }

  #tick(log: StreamLog, watch: Watch, elapsedMs: number): void {
    if (log.isDeleted || log.isClosed || !isHere(log)) {
      this.#watches.delete(log);
      log.unpin();
      return;
    }
    const { replica } = log;
    const term = replica === undefined ? 1 : replica.status.leadingTerm;
    // rule open-stream-seeks-leader: after a restart or the leader's death, nobody would time the writer
    if (replica?.status.leadership.kind === "unknown") replica.requestLeader();
    if (term === undefined) {
      // A checkpoint has replaced the log, and may have closed the stream.
      if (replica?.isLoaded === false && !replica.isCorrupt) void replica.ready();
      return;
    }
    // rule new-term-times-afresh: the writer may have been calling another leader, and must first find this one
    if (term !== watch.term) this.#beginTerm(watch, term);
    // rule stall-is-no-silence: the writer's calls may be waiting unread
    if (elapsedMs >= stallMinMs) this.#afterOutage(watch);
    if (!this.#acceptsCalls()) this.#afterOutage(watch);
    else if (watch.hasSign) {
      watch.hasSign = false;
      watch.silentMs = watch.confirmedMs = watch.excusedMs = watch.backlogMs = 0;
    } else if (this.#isExcused(log, watch)) {
      watch.excusedMs += elapsedMs;
      watch.backlogMs += elapsedMs;
      // Keep-alives that have timed out in a long backlog are repeated only after a pause.
      if (watch.backlogMs >= stallMinMs) this.#afterOutage(watch);
    } else if (watch.pending === 0) {
      watch.backlogMs = 0;
      watch.silentMs += Math.min(elapsedMs, 2 * tickMs);
      const confirmMs = Math.min(timeoutMsOf(log) / 2, confirmMaxMs);
      if (this.#isDue(log, watch) || watch.silentMs >= watch.confirmedMs + confirmMs) void this.#check(log, watch);
    }
  }

  #isExcused(log: StreamLog, { silentMs, excusedMs }: Watch): boolean {
    if (this.#backlog === undefined || excusedMs >= excusedMaxMs) return false;
    this.#behind.here ??= this.#backlog.ownMs() >= behindMinMs;
    // rule backlog-is-no-silence: the writer's calls may be waiting for their turn
    if (this.#behind.here) return true;
    // Keep-alives come sooner, so a healthy writer causes no pings.
    if (silentMs <= timeoutMsOf(log) / 2) return false;
    this.#behind.atPeer ??= this.#backlog.isAtPeer();
    return this.#behind.atPeer;
  }

  #beginTerm(watch: Watch, term: number): void {
    const { createdAtMs = Number.NEGATIVE_INFINITY } = watch;
    watch.term = term;
    watch.hasSign = true;
    if (term > 1 || this.#clock.monotonicMs() > createdAtMs + firstElectionMaxMs) this.#afterOutage(watch);
  }

  /** Gives the writer time to retry. The silence so far still counts, or a long timeout might never pass. */
  #afterOutage(watch: Watch): void {
    watch.graceUntilMs = this.#clock.monotonicMs() + writerGraceMs;
  }

  #isDue(log: StreamLog, { hasSign, silentMs, graceUntilMs }: Watch): boolean {
    return !hasSign && silentMs >= timeoutMsOf(log) && this.#clock.monotonicMs() >= graceUntilMs;
  }

  /** Confirms that this node still leads, and closes the stream if its time is up. */
  async #check(log: StreamLog, watch: Watch): Promise<void> {
    const beganMs = this.#clock.monotonicMs();
    watch.pending += 1;
    watch.confirmedMs = watch.silentMs;
    try {
      await log.ready();
      // rule confirm-before-abandoning: the close of a leader that is cut off from the writer could be committed later
      await log.replica?.confirm();
      if (this.#clock.monotonicMs() - beganMs >= stallMinMs || !this.#acceptsCalls()) this.#afterOutage(watch);
      const isSameTerm = isHere(log) && (log.replica === undefined || log.replica.status.leadingTerm === watch.term);
      if (isSameTerm && this.#isDue(log, watch)) await closeAbandoned(log);
    } catch (error) {
      this.#afterOutage(watch);
      this.#failed(error);
    } finally {
      watch.pending -= 1;
    }
  }
}

/** On a standalone node, a stream may have no log until its first batch. */
function isHere({ replica, context }: StreamLog): boolean {
  return replica !== undefined || context.logs.isStandalone;
}

function timeoutMsOf({ settings }: StreamLog): number {
  return settings.writerTimeoutS * 1000;
}

/** After any other rejection, the writer may back off and try again. */
function isWritersFault(error: unknown): boolean {
  return error instanceof TailraceError && (error.code === "failed_precondition" || error.code === "invalid_argument");
}
