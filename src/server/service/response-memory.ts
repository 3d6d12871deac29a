import { present } from "../../base/assert.ts";
import type { Clock } from "../../host/clock.ts";
import type { ClientUsage } from "../../model/client-usage.ts";
import { limitExceeded, type TailraceError } from "../../model/errors.ts";
import type { Call } from "./call/call.ts";
import type { Channel } from "./call/channel.ts";

/** How long a client should wait before it retries a read that was rejected for lack of memory. */
const retryAfterMs = 1000;
/** How long a read waits for memory. Clients that stop reading their responses are disconnected sooner than that. */
export const readWaitMaxMs = 75_000;
/** A client that already holds memory gets more only if its total stays within this multiple of the free memory. */
const heldPerFreeByte = 3;

interface Waiting {
  readonly channel: Channel;
  readonly bytes: number;
  readonly begin: () => void;
}

/**
 * Limits the memory of all responses that clients haven't received yet. A read reserves its bytes before it starts, and
 * releases them when its response is sent or its client is gone.
 * - Slow clients can't starve others: one client can hold at most three quarters of the memory, and a second client
 *   three quarters of the rest.
 * - Reads of one client start in order of arrival. Waiting clients take turns.
 */
export class ResponseMemory {
  readonly #maxBytes: number;
  readonly #clock: Clock;
  readonly #waitMaxMs: number | undefined;
  readonly #held = new WeakMap<Channel, number>();
  /** Waiting reads of each client in order of arrival. The first client has the next turn. */
  readonly #waiting = new Map<ClientUsage | undefined, Set<Waiting>>();
  #bytes = 0;

  /** @param waitMaxMs How long a response waits for memory. If undefined, it waits for as long as its call lasts. */
  constructor(maxBytes: number, clock: Clock, waitMaxMs: number | undefined) {
    this.#maxBytes = maxBytes;
    this.#clock = clock;
    this.#waitMaxMs = waitMaxMs;
  }

  /** Bytes that are reserved now. */
  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Reserves `bytes` for the response to a request, as soon as enough memory is free.
   * @throws {TailraceError} `limit`: no memory became free in time.
   */
  take(channel: Channel, bytes: number, call: Call): Promise<void> | undefined {
    if (call.ended !== undefined) throw call.ended;
    if (this.#waiting.size > 0 || !this.#fits(channel.client, bytes)) return this.#wait(channel, bytes, call);
    this.#hold(channel, bytes);
    return undefined;
  }

  /** Corrects the reservation to the real size of the response. */
  correct(channel: Channel, bytes: number): void {
    this.#hold(channel, bytes);
    this.#wake();
  }

  /** Releases `bytes` of the reservation, after the client has received that much of the response. */
  taken(channel: Channel, bytes: number): void {
    const held = this.#held.get(channel);
    if (held !== undefined && held > 0) this.correct(channel, Math.max(0, held - bytes));
  }

  /** Whether another response is waiting for the memory that this channel holds. */
  isWanted(channel: Channel): boolean {
    if (!this.#held.get(channel)) return false;
    // Ignore other waiting clients that hold memory themselves: they are waiting because of their own responses.
    return [...this.#waiting.keys()].some((client) => client === channel.client || !client?.responseBytes);
  }

  #hold(channel: Channel, wantedBytes: number): void {
    const bytes = channel.isClosed ? 0 : wantedBytes;
    const held = this.#held.get(channel);
    const moreBytes = bytes - (held ?? 0);
    this.#bytes += moreBytes;
    if (channel.client !== undefined) channel.client.responseBytes += moreBytes;
    this.#held.set(channel, bytes);
    // Release the reservation when the response has been sent, or the client is gone.
    if (held === undefined) channel.whenClosed(() => this.correct(channel, 0));
  }

  /** Whether `bytes` can be reserved. A client that holds no memory yet may take all the memory that is left. */
  #fits(client: ClientUsage | undefined, bytes: number): boolean {
    // If no memory is reserved, any response fits, even one that is larger than the limit.
    if (this.#bytes === 0) return true;
    const freeBytes = this.#maxBytes - this.#bytes - bytes;
    const heldBytes = client?.responseBytes ?? 0;
    return freeBytes >= 0 && (heldBytes === 0 || heldBytes + bytes <= heldPerFreeByte * freeBytes);
  }

  #wait(channel: Channel, bytes: number, call: Call): Promise<void> {
    const { client } = channel;
    const reads = this.#waiting.get(client) ?? new Set();
    return new Promise((resolve, reject) => {
      const leave = () => {
        timer?.cancel();
        stop();
        reads.delete(waiting);
        if (reads.size === 0) this.#waiting.delete(client);
      };
      const fail = (reason: Error) => {
        leave();
        reject(reason);
        // This read may have been blocking smaller reads behind it.
        this.#wake();
      };
      const begin = () => {
        leave();
        resolve();
      };
      const waiting: Waiting = { channel, bytes, begin };
      const waitMaxMs = this.#waitMaxMs;
      const timer = waitMaxMs === undefined ? undefined : this.#clock.after(waitMaxMs, () => fail(this.#full()));
      const stop = call.onEnd(fail);
      reads.add(waiting);
      this.#waiting.set(client, reads);
      // This read may fit at once: the other clients may be waiting only because they hold too much.
      this.#wake();
    });
  }

  #wake(): void {
    for (const [client, reads] of this.#waiting) {
      const [first] = reads;
      const { channel, bytes, begin } = present(first, "a waiting client has a read");
      if (this.#fits(client, bytes)) {
        // The client's next read waits until the other clients have had their turns.
        this.#waiting.delete(client);
        this.#waiting.set(client, reads);
        begin();
        this.#hold(channel, bytes);
      } else if (!client?.responseBytes) {
        // This client holds no memory, so the reads behind it must wait. Otherwise, smaller reads could overtake its
        // large read again and again.
        return;
      }
    }
  }

  #full(): TailraceError {
    const limit = { name: "answers_max_bytes", value: this.#maxBytes };
    const hint = "Try again in a moment: the node is sending too many large responses at once";
    return limitExceeded("Cannot read now", limit, hint, { retryAfterMs });
  }
}
