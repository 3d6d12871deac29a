/**
 * Rejects new streams under overload, so that those that have begun keep their pace. It runs where streams are created:
 * on the leader of the catalogue.
 * - The signal is a standing delay, as in CoDel: that of the busiest voter's event loop. Disks and links don't add to it.
 * - A stream costs little when it is admitted, and most in the seconds after. A limit on the rate of creations would
 *   therefore oscillate. This limit is on *slots*: a new stream holds one until it is closed or goes quiet.
 * - Only streams with a local replica keep their slots. In a large cluster, they are a sample of all.
 * @module
 */
import { every } from "../base/every.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import { limitName } from "../model/limits.ts";
import type { Notice } from "../model/notice.ts";

/** With fewer live streams, the delay has another cause, and rejecting streams wouldn't help. */
export const slotsMin = 64;
/** With a standing delay, at most this many creations wait for their commit. In a surge, no stream gets to be live. */
export const waitingMax = 128;
const checkIntervalMs = 250;
/** The largest change of the limit in one check. With more, streams that begin after seconds make it oscillate. */
const stepMax = 0.01;
/** A stream is live once this many checks have found it longer. One that is filled at once never is. */
const liveMinGrowths = 3;
/** A live stream that hasn't grown for this long gives up its slot, until it grows again. */
const quietMs = 1_000;
/** The same for a stream that isn't live yet. A model may take seconds for its first word. */
const startMaxMs = 5_000;
/** Both times grow by this multiple of the delay. Otherwise streams that overload slows down would make room for more. */
const delaysPerAppendMax = 40;
const forgetAfterMs = 60_000;
/** From half of this number on, quiet streams are forgotten at once. */
const trackedMax = 20_000;
/** The limit is lifted after this long without a rejection. */
const liftAfterMs = 10_000;
/** After this many checks in a row with hardly any delay, the limit is far too low, and grows by `calmStep`. */
const calmChecksMax = 12;
const calmStep = 0.1;
const calmMinHeadroom = 0.8;
const retryMinMs = 1_000;
const retryMaxMs = 10_000;
/** Clients are asked to wait longer if their retries would exceed this rate, because rejections are work too. */
const retriesMaxPerS = 50;
/** A voter's report counts for this long. */
const reportMaxAgeMs = 3_000;
const warnIntervalMs = 60_000;

const overloadNotice: Notice = {
  kind: "overload",
  severity: "warning",
  what: "some new streams are rejected, because more are being written than the CPU can carry",
  todo: "Send fewer, larger appends, or add CPU or nodes. tailrace_event_loop_delay_seconds shows which node is busy",
};

export interface AdmissionOptions {
  /** 0 admits all streams. */
  readonly delayMaxMs: number;
  /** This node's standing delay. */
  readonly delayMs: () => number;
  readonly clock: Clock;
  readonly random: () => number;
  readonly warn: (text: string) => void;
}

export interface OtherVoters {
  ids(): readonly string[];
  /** Resolves with a node's standing delay, or undefined if it doesn't respond. */
  askDelayMs(node: string): Promise<number | undefined>;
}

/** Returns a stream's end offset. Undefined if the stream is closed, deleted or only on other nodes. */
export type OpenEnd = () => number | undefined;

interface Tracked {
  readonly client: string;
  readonly openEnd: OpenEnd;
  end: number;
  growths: number;
  grewAtMs: number;
}

export class Admission {
  /** Streams that were rejected since the start. */
  rejectedCount = 0;
  readonly #options: AdmissionOptions;
  readonly #timer: Timer;
  readonly #tracked = new Set<Tracked>();
  /** The slots in use, by client. */
  readonly #slots = new Map<string, number>();
  /** Undefined unless there is overload. */
  #limit: { slots: number; neededAtMs: number; hasAdmitted: boolean; hasRejected: boolean } | undefined;
  #calmChecks = 0;
  #voters: OtherVoters | undefined;
  readonly #asked = new Set<string>();
  readonly #reports = new Map<string, { readonly delayMs: number; readonly atMs: number }>();
  /** When the clients that were rejected so far will all have retried. */
  #retriedAtMs = 0;
  #rejectedAtMs = Number.NEGATIVE_INFINITY;
  #warnedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: AdmissionOptions) {
    this.#options = options;
    this.#timer = every(options.clock, checkIntervalMs, () => this.#adjust());
  }

  /** From now on, the delays of the other voters count too. */
  follow(voters: OtherVoters): void {
    this.#voters = voters;
  }

  /**
   * Checks that a slot is free for a new stream.
   * @param waiting The number of creations that are not committed yet.
   * @throws {TailraceError} `limit`, with a time to retry.
   */
  check(client: string, stream: string, waiting = 0): void {
    const { delayMaxMs, clock } = this.#options;
    const nowMs = clock.monotonicMs();
    if (waiting >= waitingMax && delayMaxMs > 0 && this.#highestDelayMs(nowMs) > delayMaxMs)
      throw this.#reject(stream, nowMs);
    const limit = this.#limit;
    if (limit && this.#slotsSeenBy(client) >= limit.slots) {
      limit.hasRejected = true;
      throw this.#reject(stream, nowMs);
    }
  }

  /** Gives a slot to a stream that has passed all checks. */
  admit(client: string, openEnd: OpenEnd): void {
    if (this.#options.delayMaxMs === 0) return;
    const nowMs = this.#options.clock.monotonicMs();
    if (this.#limit) this.#limit.hasAdmitted = true;
    this.#takeSlot(client);
    if (this.#tracked.size < trackedMax) this.#tracked.add({ client, openEnd, end: 0, growths: 0, grewAtMs: nowMs });
  }

  notices(): Notice[] {
    return this.#options.clock.monotonicMs() < this.#rejectedAtMs + liftAfterMs ? [overloadNotice] : [];
  }

  stop(): void {
    this.#timer.cancel();
  }

  /** Max-min fairness: the slots that others hold beyond the number that this client asks for don't count against it. */
  #slotsSeenBy(client: string): number {
    const wanted = (this.#slots.get(client) ?? 0) + 1;
    let seen = 0;
    for (const held of this.#slots.values()) seen += Math.min(held, wanted);
    return seen;
  }

  #takeSlot(client: string): void {
    this.#slots.set(client, (this.#slots.get(client) ?? 0) + 1);
  }

  #reject(stream: string, nowMs: number): TailraceError {
    const { delayMaxMs, random, warn } = this.#options;
    this.rejectedCount += 1;
    this.#rejectedAtMs = nowMs;
    if (nowMs >= this.#warnedAtMs + warnIntervalMs) {
      this.#warnedAtMs = nowMs;
      warn(`Overloaded: ${overloadNotice.what}. ${overloadNotice.todo}`);
    }
    const queuedMs = Math.min(Math.max(this.#retriedAtMs - nowMs, 0), retryMaxMs - 2 * retryMinMs);
    this.#retriedAtMs = nowMs + queuedMs + 1000 / retriesMaxPerS;
    const retryAfterMs = Math.round(queuedMs + retryMinMs * (1 + random()));
    const limit = { name: limitName("overloadDelayMs"), value: delayMaxMs };
    const words = {
      what: `Cannot create stream "${stream}"`,
      why: `the server is overloaded, and finishes the streams that have begun (${limit.name} is ${delayMaxMs})`,
      todo: `Try again in ${retryAfterMs} ms. Existing streams still accept appends`,
    };
    return new TailraceError("limit", words, { stream, limit, retryAfterMs, fate: "nothing_written" });
  }

  #adjust(): void {
    const nowMs = this.#options.clock.monotonicMs();
    const delayMs = this.#highestDelayMs(nowMs);
    const live = this.#recount(nowMs, delaysPerAppendMax * Math.max(delayMs - this.#options.delayMaxMs, 0));
    const limit = this.#limit;
    if (!limit && [...this.#slots.values()].reduce((sum, held) => sum + held, 0) < slotsMin) return;
    for (const node of this.#voters?.ids() ?? []) if (!this.#asked.has(node)) void this.#ask(node);
    const headroom = Math.max(1 - delayMs / this.#options.delayMaxMs, -1);
    this.#calmChecks = headroom > calmMinHeadroom ? this.#calmChecks + 1 : 0;
    if (!limit) {
      // The streams that aren't live yet arrived while the delay was building up, so they are already too many.
      if (headroom < 0 && live >= slotsMin)
        this.#limit = { slots: live, neededAtMs: nowMs, hasAdmitted: false, hasRejected: false };
      return;
    }
    // The limit moves only while it has an effect. Otherwise it would keep falling while long streams finish.
    if (headroom < 0 ? limit.hasAdmitted : limit.hasRejected) {
      const step = this.#calmChecks >= calmChecksMax ? calmStep : stepMax * headroom;
      limit.slots = Math.max(limit.slots * (1 + step), slotsMin);
    }
    if (limit.hasRejected) limit.neededAtMs = nowMs;
    limit.hasAdmitted = false;
    limit.hasRejected = false;
    if (nowMs >= limit.neededAtMs + liftAfterMs || live < slotsMin / 8) this.#limit = undefined;
  }

  /** Frees the slots of streams that have ended or are quiet. Returns the number of live streams. */
  #recount(nowMs: number, slackMs: number): number {
    const keptMs = this.#tracked.size < trackedMax / 2 ? forgetAfterMs : startMaxMs;
    let live = 0;
    this.#slots.clear();
    for (const stream of this.#tracked) {
      const end = stream.openEnd();
      if (end !== undefined && end > stream.end) {
        stream.end = end;
        stream.growths += 1;
        stream.grewAtMs = nowMs;
      }
      const isLive = stream.growths >= liveMinGrowths;
      if (end === undefined || nowMs >= stream.grewAtMs + keptMs) this.#tracked.delete(stream);
      else if (nowMs < stream.grewAtMs + (isLive ? quietMs : startMaxMs) + slackMs) {
        this.#takeSlot(stream.client);
        if (isLive) live += 1;
      }
    }
    return live;
  }

  #highestDelayMs(nowMs: number): number {
    for (const [node, { atMs }] of this.#reports) if (nowMs >= atMs + reportMaxAgeMs) this.#reports.delete(node);
    return Math.max(this.#options.delayMs(), ...Array.from(this.#reports.values(), ({ delayMs }) => delayMs));
  }

  async #ask(node: string): Promise<void> {
    this.#asked.add(node);
    const delayMs = await this.#voters?.askDelayMs(node);
    this.#asked.delete(node);
    if (delayMs !== undefined) this.#reports.set(node, { delayMs, atMs: this.#options.clock.monotonicMs() });
  }
}
