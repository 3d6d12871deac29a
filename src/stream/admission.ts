/**
 * Rejects new streams under overload, so that those that have begun keep their pace. It runs where streams are created:
 * on the leader of the catalogue.
 * - The signal is a standing delay, as in CoDel: that of the busiest voter's event loop. Disks and links don't add to it.
 * - A new stream holds a *slot* until it is closed or goes quiet. Under overload, each check allows a few more or fewer
 *   slots than were just in use. So new streams take the places of those that end, and no estimate can go stale.
 * - Streams with a writer timeout and the others have separate slots. A question that has got the stream for its answer
 *   is then not refused at the stream for its chat.
 * - Only streams with a local replica keep their slots. In a large cluster, they are a sample of all.
 * @module
 */
import { every } from "../base/every.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import { limitName } from "../model/limits.ts";
import type { Notice } from "../model/notice.ts";

/** With fewer live streams, the delay has another cause. A stream is live if it has a writer timeout, or has started. */
export const slotsMin = 64;
/** With a standing delay, at most this many creations wait for their commit. In a surge, no stream gets to be live. */
export const waitingMax = 128;
const checkIntervalMs = 250;
/**
 * At half or twice the allowed delay, the slots change by this share in the time that a stream takes to start. A change
 * shows only after that time, so a larger one would oscillate.
 */
const changePerStart = 0.08;
/** Limit on the growth in one check. */
const stepMax = 0.2;
/** The weight of one stream in the mean time to start. */
const startWeight = 0.02;
/** A stream has started once this many checks have found it longer. One that is filled at once never starts. */
const startGrowths = 3;
/** A stream that hasn't grown for this long gives up its slot. A model may take seconds for its first word. */
const quietMs = 5_000;
/** That time grows by this multiple of the delay. Otherwise streams that overload slows down would make room for more. */
const delaysPerAppendMax = 20;
const trackedMax = 20_000;
const retryMinMs = 500;
export const retryMaxMs = 3_000;
/** Clients are asked to wait longer if their retries would exceed this rate, because rejections are work too. */
const retriesMaxPerS = 100;
/** A voter's report counts for this long. */
const reportMaxAgeMs = 3_000;
const noticeMs = 10_000;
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

export interface NewStream {
  readonly name: string;
  readonly client: string;
  readonly hasWriterTimeout: boolean;
  /** Returns the stream's end offset. Undefined if the stream is closed, deleted or only on other nodes. */
  readonly openEnd: () => number | undefined;
}

export class Admission {
  /** Streams that were rejected since the start. */
  rejectedCount = 0;
  readonly #options: AdmissionOptions;
  readonly #timer: Timer;
  readonly #timed = new Slots();
  readonly #untimed = new Slots();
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
  check(stream: NewStream, waiting = 0): void {
    const { delayMaxMs, clock } = this.#options;
    if (delayMaxMs === 0) return;
    const nowMs = clock.monotonicMs();
    const isSurge = waiting >= waitingMax && this.#highestDelayMs(nowMs) > delayMaxMs;
    if (isSurge || this.#slotsFor(stream).isFullFor(stream.client)) throw this.#reject(stream.name, nowMs);
  }

  /** Gives a slot to a stream that has passed all checks. */
  admit(stream: NewStream): void {
    const { delayMaxMs, clock } = this.#options;
    if (delayMaxMs > 0) this.#slotsFor(stream).take(stream, clock.monotonicMs());
  }

  notices(): Notice[] {
    return this.#options.clock.monotonicMs() < this.#rejectedAtMs + noticeMs ? [overloadNotice] : [];
  }

  stop(): void {
    this.#timer.cancel();
  }

  #slotsFor({ hasWriterTimeout }: NewStream): Slots {
    return hasWriterTimeout ? this.#timed : this.#untimed;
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
    const { clock, delayMaxMs } = this.#options;
    const nowMs = clock.monotonicMs();
    const delayMs = this.#highestDelayMs(nowMs);
    const isOverloaded = delayMs > delayMaxMs;
    const ratio = isOverloaded ? 1 - delayMs / delayMaxMs : delayMaxMs / delayMs - 1;
    // The limit stays while rejected clients may still return. Otherwise they would all be admitted at once.
    const headroom = isOverloaded || nowMs < this.#rejectedAtMs + retryMaxMs ? ratio : undefined;
    const quietSinceMs = nowMs - quietMs - delaysPerAppendMax * delayMs;
    for (const slots of [this.#timed, this.#untimed]) slots.adjust({ headroom, nowMs, quietSinceMs });
    if (this.#timed.size + this.#untimed.size < slotsMin) return;
    for (const node of this.#voters?.ids() ?? []) if (!this.#asked.has(node)) void this.#ask(node);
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

interface Holder {
  readonly stream: NewStream;
  readonly sinceMs: number;
  end: number;
  growths: number;
  grewAtMs: number;
}

interface Check {
  /** 1 at half the allowed delay, and -1 at twice that delay. Undefined if no limit is needed. */
  readonly headroom: number | undefined;
  readonly nowMs: number;
  readonly quietSinceMs: number;
}

class Slots {
  readonly #holders = new Set<Holder>();
  readonly #byClient = new Map<string, number>();
  #limit = Number.POSITIVE_INFINITY;
  #meanStartMs = startGrowths * checkIntervalMs;

  get size(): number {
    return this.#holders.size;
  }

  /** Max-min fairness: the slots that others hold beyond the number that this client asks for don't count against it. */
  isFullFor(client: string): boolean {
    if (this.size < this.#limit) return false;
    const wanted = (this.#byClient.get(client) ?? 0) + 1;
    let seen = 0;
    for (const held of this.#byClient.values()) seen += Math.min(held, wanted);
    return seen >= this.#limit;
  }

  take(stream: NewStream, nowMs: number): void {
    if (this.size >= trackedMax) return;
    this.#holders.add({ stream, sinceMs: nowMs, end: 0, growths: 0, grewAtMs: nowMs });
    this.#byClient.set(stream.client, (this.#byClient.get(stream.client) ?? 0) + 1);
  }

  /** Sets the limit to a multiple of the slots in use, then frees those of streams that have ended or are quiet. */
  adjust({ headroom, nowMs, quietSinceMs }: Check): void {
    const used = this.size;
    let live = 0;
    for (const holder of this.#holders) {
      const end = holder.stream.openEnd();
      if (end !== undefined && end > holder.end) {
        holder.end = end;
        holder.growths += 1;
        holder.grewAtMs = nowMs;
        if (holder.growths === startGrowths)
          this.#meanStartMs += startWeight * (Math.min(nowMs - holder.sinceMs, quietMs) - this.#meanStartMs);
      }
      if (holder.stream.hasWriterTimeout || holder.growths >= startGrowths) live += 1;
      if (end === undefined || holder.grewAtMs <= quietSinceMs) this.#free(holder);
    }
    if (headroom === undefined || live < slotsMin) this.#limit = Number.POSITIVE_INFINITY;
    else {
      const step = (headroom * changePerStart * checkIntervalMs) / this.#meanStartMs;
      this.#limit = Math.max(used * (1 + Math.min(step, stepMax)), slotsMin);
    }
  }

  #free(holder: Holder): void {
    const { client } = holder.stream;
    const held = (this.#byClient.get(client) ?? 1) - 1;
    this.#holders.delete(holder);
    if (held > 0) this.#byClient.set(client, held);
    else this.#byClient.delete(client);
  }
}
