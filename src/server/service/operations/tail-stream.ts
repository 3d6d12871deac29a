/**
 * The interface between a tail and each of its streams. A stream is in one of three states, with a class for each:
 * opening, missing or followed.
 * @module
 */

import { TailraceError } from "../../../model/errors.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import type { TailCommand, TailFrame } from "./tail-frames.ts";
import type { TailMemory } from "./tail-memory.ts";

/** One stream of a tail. */
export interface TailStream {
  /** When the last frame was sent. The next heartbeat is due an interval later. */
  readonly lastFrameMs: number;
  readonly isStale: boolean;
  /** The last frame was a stale heartbeat, and this node has no further records to send. */
  readonly isStuck: boolean;
  /** The state that gets the next visit: this object or its replacement. Undefined after the last frame. */
  readonly successor: TailStream | undefined;
  /** Returns the stream's first frame. */
  heartbeat(): TailFrame;
  /** Sends the frames that are due now: none if nothing has changed. */
  visit(): Promise<void>;
  /** Stops the stream, and returns its last frame. */
  end(reason: "reconnect"): TailFrame;
  /** Releases the stream's timers, listeners and memory. */
  stop(): void;
}

/** The dependencies that a tail gives to each of its streams. */
export interface TailContext {
  readonly api: ApiContext;
  readonly query: TailCommand;
  readonly call: Call;
  readonly memory: TailMemory;
  /** No visit is running, and the client has taken all frames. */
  readonly isIdle: boolean;
  readonly hasSeveralStreams: boolean;
  /** Number of streams that keep the result of a late read. */
  lateReads: number;
  /** From this time on, `endsIfStale` applies. A heartbeat that is not stale resets it to 0. */
  staysUntilMs: number;
  /** Makes the tail visit each stream, because something may have changed. */
  readonly wake: () => void;
  /** Sends a frame during a visit. */
  send(frame: TailFrame): Promise<void> | undefined;
  /** Sends a frame of `bytes` while the tail is idle. Under backpressure, the tail is busy until the client reads. */
  sendAtOnce(frame: TailFrame, bytes: number): void;
}

/** The pause before a client reconnects, and before a tail retries an unavailable stream. */
export const retryAfterMs = 1000;

export function isNotReady(error: unknown): boolean {
  return error instanceof TailraceError && error.reason === "not_ready";
}
