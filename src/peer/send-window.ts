/**
 * Limits the bytes of a session that are on their way, to what the link carries in a little more than a round trip.
 * TCP alone would accept megabytes into its buffers, and on a slow link every later message would wait minutes behind
 * them. As in TCP Vegas, the signal is delay: the follower answers with *receipts*, which measure rate and round trip.
 * @module
 */
import { roundTripMaxMs } from "../model/round-trip.ts";

const windowMinBytes = 4 << 10;
const pieceMinBytes = 2 << 10;
/** A piece occupies the link for about this long, or for a quarter of a longer round trip. */
const pieceMs = 100;
/** The session may add this much, and a quarter of the link's own round trip, to the delay of other traffic. */
const queueMaxMs = 300;
/**
 * The window shrinks only after a queue has lasted for this many round trips. TCP stalls for one or two after a lost
 * packet, and with BBR every ten seconds. A window that followed each stall would leave a far link half empty.
 */
const queuedRoundTripsMax = 4;
/** The link's round trip is the shortest of this many, so that a pause or another session's burst doesn't count. */
const unloadedKept = 16;
/** A round trip below this multiple of the link's own shows that the link has room for more. */
const unloadedFactor = 1.1;

/** A receipt that the follower was asked for. */
interface Asked {
  /** The number of bytes that had been sent, including the message that asked. */
  readonly position: number;
  readonly atMs: number;
  /** The number of bytes that had been received by then. */
  readonly received: number;
}

export class SendWindow {
  #windowBytes = 2 * windowMinBytes;
  #bytesPerMs = 0;
  /** The round-trip time without this session's own queue. */
  #baseMs = roundTripMaxMs;
  /** The latest round trips of messages that had little ahead of them. */
  #unloadedMs: readonly number[] = [];
  #sent = 0;
  #received = 0;
  #lastAsked = 0;
  readonly #asked: Asked[] = [];
  /** Set while receipts are late: since when, and the highest rate that they have shown. */
  #queued: { readonly sinceMs: number; bytesPerMs: number } | undefined;

  get isOpen(): boolean {
    return this.#sent - this.#received < this.#windowBytes;
  }

  /** Larger messages are sent in pieces of this size. */
  get pieceBytes(): number {
    const bytes = this.#bytesPerMs * Math.max(pieceMs, this.#baseMs / 4);
    return Math.floor(Math.min(Math.max(bytes, pieceMinBytes), this.#windowBytes));
  }

  /**
   * Counts a message. Returns the receipt that the message must ask for, or 0.
   * @param isAnswered The follower responds to the message anyway, so a receipt costs nothing.
   */
  send(bytes: number, isAnswered: boolean, nowMs: number): number {
    this.#sent += bytes;
    const isDue = this.#sent - this.#lastAsked >= Math.min(this.pieceBytes, this.#windowBytes / 2);
    if (!isAnswered && !isDue && this.isOpen) return 0;
    this.#lastAsked = this.#sent;
    this.#asked.push({ position: this.#sent, atMs: nowMs, received: this.#received });
    return this.#sent;
  }

  /** Handles a receipt. It covers all earlier ones. */
  receipt(position: number, nowMs: number): void {
    let asked: Asked | undefined;
    while (this.#asked[0] && this.#asked[0].position <= position) asked = this.#asked.shift();
    if (!asked) return;
    this.#received = asked.position;
    const bytes = asked.position - asked.received;
    const roundTripMs = Math.max(nowMs - asked.atMs, 0.01);
    // Little was ahead of this message, so its delay is the link's own. That is how a longer path is noticed.
    if (bytes <= windowMinBytes + pieceMinBytes) {
      this.#unloadedMs = [...this.#unloadedMs.slice(1 - unloadedKept), roundTripMs];
      this.#baseMs = Math.min(...this.#unloadedMs, roundTripMaxMs);
    }
    this.#baseMs = Math.min(this.#baseMs, roundTripMs);
    const allowedMs = 1.25 * this.#baseMs + queueMaxMs;
    const bytesPerMs = bytes / roundTripMs;
    if (roundTripMs <= allowedMs) {
      // Without a queue, a low rate only means that there was little to send. The window at most doubles in a round
      // trip, because a link that limits its rate may let a short burst pass at once.
      this.#queued = undefined;
      const carriesBytes = roundTripMs < unloadedFactor * this.#baseMs ? 2 * bytes : bytesPerMs * allowedMs;
      this.#windowBytes = Math.max(this.#windowBytes, Math.min(carriesBytes, 2 * bytes));
      this.#bytesPerMs = Math.max(this.#bytesPerMs, bytesPerMs);
      return;
    }
    this.#queued ??= { sinceMs: nowMs, bytesPerMs };
    this.#queued.bytesPerMs = Math.max(this.#queued.bytesPerMs, bytesPerMs);
    if (nowMs < this.#queued.sinceMs + queuedRoundTripsMax * allowedMs) return;
    this.#bytesPerMs = this.#queued.bytesPerMs;
    this.#windowBytes = Math.max(this.#bytesPerMs * allowedMs, windowMinBytes);
    this.#queued = undefined;
  }
}
