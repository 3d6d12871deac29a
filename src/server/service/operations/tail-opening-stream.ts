/**
 * A tail's stream that opens in the background, and retries for as long as it is unavailable.
 * @module
 */

import type { Timer } from "../../../host/clock.ts";
import type { TailedStream } from "./requests.ts";
import type { TailFrame } from "./tail-frames.ts";
import { openStream } from "./tail-missing-stream.ts";
import { isNotReady, retryAfterMs, type TailContext, type TailStream } from "./tail-stream.ts";

/**
 * Whether the request alone says where the reader would resume. Only readers that can wait for a missing stream accept a
 * heartbeat without an id. A reader that has given an end expects the tail to finish.
 */
export function mayOpenLate({ start, streamId, endOffset, ifMissing }: TailedStream): boolean {
  if (endOffset !== undefined) return false;
  if (ifMissing === undefined) return start.at === "offset" && streamId !== undefined;
  return start.at === "offset" || start.at === "earliest";
}

export class OpeningStream implements TailStream {
  lastFrameMs = 0;
  readonly isStale = true;
  readonly isStuck = true;
  successor: TailStream | undefined = this;
  /** The first attempt. Never rejects. */
  readonly attempt: Promise<void>;
  opened: TailStream | undefined;
  /** Why the latest attempt has failed. */
  error: unknown;
  readonly #tail: TailContext;
  readonly #number: number;
  readonly #request: TailedStream;
  readonly #nextOffset: number;
  #retry: Timer | undefined;
  #isStopped = false;

  constructor(tail: TailContext, number: number, request: TailedStream) {
    this.#tail = tail;
    this.#number = number;
    this.#request = request;
    this.#nextOffset = request.start.at === "offset" ? request.start.offset : 0;
    this.attempt = this.#open();
  }

  async #open(): Promise<void> {
    const tail = this.#tail;
    try {
      this.opened = await openStream(tail, this.#number, this.#request);
    } catch (error) {
      this.error = error;
      if (isNotReady(error)) this.#retry = tail.api.clock.after(retryAfterMs, () => void this.#open());
    }
    if (this.#isStopped) this.stop();
    else tail.wake();
  }

  /** Throws an error that no retry can fix. */
  check(): void {
    if (this.error !== undefined && !isNotReady(this.error)) throw this.error;
  }

  heartbeat(): TailFrame {
    this.lastFrameMs = this.#tail.api.clock.monotonicMs();
    return {
      kind: "unavailable",
      stream: this.#number,
      streamId: this.#request.streamId,
      nextOffset: this.#nextOffset,
    };
  }

  end(reason: "reconnect"): TailFrame {
    this.stop();
    this.successor = undefined;
    return { kind: "end", stream: this.#number, reason, nextOffset: this.#nextOffset };
  }

  async visit(): Promise<void> {
    const { api, query } = this.#tail;
    this.check();
    this.successor = this.opened ?? this;
    if (this.opened !== undefined || api.clock.monotonicMs() - this.lastFrameMs >= query.heartbeatMs)
      await this.#tail.send(this.successor.heartbeat());
  }

  stop(): void {
    this.#isStopped = true;
    this.#retry?.cancel();
    this.opened?.stop();
  }
}
