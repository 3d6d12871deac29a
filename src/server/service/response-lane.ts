import { present } from "../../base/assert.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { isWithinShare, stalledAfterMs } from "../../model/client-share.ts";
import type { Call } from "./call/call.ts";

/** A client's stalled responses give way to its own reads only after this time: it may be reading them one by one. */
const ownStallMaxMs = 10_000;
/** How often stalled responses are searched for while reads wait. */
const stallCheckMs = 250;

interface Waiting {
  readonly call: Call;
  readonly bytes: number;
  readonly begin: () => void;
}

/**
 * One budget for responses, and the reads that wait for it.
 * - Each client gets its share. Its reads start in order of arrival, and waiting clients are served round robin.
 * - While reads wait, responses that their clients have stopped reading are broken off. Every second time, the newest
 *   client is served next: the queue before it may be a burst of clients that will all stall.
 */
export class ResponseLane {
  #maxBytes: number;
  readonly #clock: Clock;
  readonly #held = new Map<Call, number>();
  readonly #clientBytes = new Map<string, number>();
  /** Waiting reads of each client in order of arrival. The first client is served next. */
  #waiting = new Map<string, Set<Waiting>>();
  #bytes = 0;
  #brokenOff = 0;
  #stallCheck: Timer | undefined;

  constructor(maxBytes: number, clock: Clock) {
    this.#maxBytes = maxBytes;
    this.#clock = clock;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** The size of the read that starts next. 0 if none waits. */
  get nextBytes(): number {
    if (this.#waiting.size === 0) return 0;
    const [[first] = []] = this.#waiting.values();
    return first?.bytes ?? 0;
  }

  shrink(maxBytes: number): void {
    this.#maxBytes = maxBytes;
  }

  heldBy(call: Call): number {
    return this.#held.get(call) ?? 0;
  }

  /** Changes a call's reservation to `bytes`, if that needs no wait. */
  tryHold(call: Call, bytes: number): boolean {
    const heldBytes = this.heldBy(call);
    if (bytes > heldBytes && !(this.#fits(call, bytes) && (heldBytes > 0 || this.#isNext(call.clientName))))
      return false;
    this.hold(call, bytes);
    return true;
  }

  /** Changes a call's reservation to `bytes`, even if they don't fit. */
  hold(call: Call, bytes: number): void {
    if (this.#count(call, bytes) < 0) this.#wake();
  }

  /** Reserves `bytes` when the call is next in line, and calls `begin`. Returns a function that gives up the wait. */
  wait(call: Call, bytes: number, begin: () => void): () => void {
    const name = call.clientName;
    const waiting = { call, bytes, begin };
    const reads = this.#waiting.get(name) ?? new Set();
    this.#waiting.set(name, reads.add(waiting));
    this.#watchStalls();
    return () => {
      if (reads.delete(waiting) && reads.size === 0) this.#waiting.delete(name);
      // This read may have been blocking smaller reads behind it.
      this.#wake();
    };
  }

  /** Returns the change. */
  #count(call: Call, wantedBytes: number): number {
    const bytes = call.channel.isClosed ? 0 : wantedBytes;
    const moreBytes = bytes - this.heldBy(call);
    if (moreBytes === 0) return 0;
    const name = call.clientName;
    this.#bytes += moreBytes;
    setUnlessZero(this.#held, call, bytes);
    setUnlessZero(this.#clientBytes, name, this.#heldByClient(name) + moreBytes);
    return moreBytes;
  }

  #heldByClient(name: string): number {
    return this.#clientBytes.get(name) ?? 0;
  }

  /** A client that holds nothing else may take all that is left. In an empty lane, any response fits. */
  #fits(call: Call, bytes: number): boolean {
    const ownBytes = this.heldBy(call);
    if (this.#bytes === ownBytes) return true;
    const freeBytes = this.#maxBytes - this.#bytes + ownBytes - bytes;
    const otherBytes = this.#heldByClient(call.clientName) - ownBytes;
    return freeBytes >= 0 && (otherBytes === 0 || isWithinShare(otherBytes + bytes, freeBytes));
  }

  /** Clients that wait only because they hold too much themselves can be overtaken. */
  #isNext(name: string): boolean {
    for (const other of this.#waiting.keys()) if (other === name || !this.#clientBytes.has(other)) return false;
    return true;
  }

  #wake(): void {
    for (const [name, reads] of this.#waiting) {
      const first = present(reads.values().next().value, "a waiting client has a read");
      if (this.#fits(first.call, first.bytes)) {
        // The client's next read waits until the other clients have been served.
        reads.delete(first);
        this.#waiting.delete(name);
        if (reads.size > 0) this.#waiting.set(name, reads);
        this.#count(first.call, first.bytes);
        first.begin();
      } else if (!this.#clientBytes.has(name)) {
        // This client holds no memory, so the reads behind it must wait. Otherwise, smaller reads could overtake its
        // large read again and again.
        return;
      }
    }
  }

  #watchStalls(): void {
    // If this process stalls, the timer fires before the sockets report progress. So the check looks back to now.
    const nowMs = this.#clock.monotonicMs();
    this.#stallCheck ??= this.#clock.after(stallCheckMs, () => {
      this.#stallCheck = undefined;
      const blockedMs = ({ channel }: Call) => nowMs - (channel.blockedSinceMs ?? nowMs);
      const stalled = [...this.#held.keys()].filter((call) => blockedMs(call) >= stalledAfterMs);
      stalled.sort((a, b) => this.heldBy(b) * blockedMs(b) - this.heldBy(a) * blockedMs(a));
      for (const call of stalled) if (this.#isWanted(call.clientName, blockedMs(call))) this.#breakOff(call);
      if (this.#waiting.size > 0) this.#watchStalls();
    });
  }

  #breakOff({ channel }: Call): void {
    if (this.#brokenOff++ % 2 === 1) {
      const newest = [...this.#waiting].findLast(([name]) => !this.#clientBytes.has(name));
      if (newest !== undefined) this.#waiting = new Map([newest, ...this.#waiting]);
    }
    channel.breakOff();
  }

  /** A client that holds more than this one is waiting because of its own responses. */
  #isWanted(name: string, blockedMs: number): boolean {
    const heldBytes = this.#heldByClient(name);
    for (const other of this.#waiting.keys()) {
      if (other === name ? blockedMs >= ownStallMaxMs : this.#heldByClient(other) < heldBytes) return true;
    }
    return false;
  }
}

function setUnlessZero<Key>(map: Map<Key, number>, key: Key, value: number): void {
  if (value === 0) map.delete(key);
  else map.set(key, value);
}
