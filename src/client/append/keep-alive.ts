/**
 * Tells the cluster that a stream's writer is alive, and learns when the stream ends.
 * @module
 */
import { type CallOptions, Code, type ContextValues } from "@connectrpc/connect";
import type { TailraceClient } from "../common/client.ts";
import { isDeletion, type RequestError, toRequestError } from "../common/errors.ts";
import { backoffMs, pause, responseMaxMs, whenAdmitted } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import type { NewStreamSettings } from "./append.ts";

/** State that a writer shares with `keepAlive`. */
export interface KeptStream {
  readonly name: string;
  readonly settings: NewStreamSettings | undefined;
  readonly fence: Uint8Array | undefined;
  /** Whether to create a missing stream that would have a timeout, so that it ends if the writer never writes. */
  mayCreate: boolean;
  streamId?: bigint | undefined;
  /** 0 if the stream has no writer timeout. Undefined until a node has reported it. */
  timeoutMs?: number;
  /** Whether the writer must learn of the stream's end at once. */
  isWatched?: boolean;
  /** When the latest append was acknowledged, by `performance.now()`. An append is a sign of life too. */
  storedAtMs?: number;
  /** When the append in flight was sent. Its rejection would report the stream's end. */
  sentAtMs?: number | undefined;
  /** Passed to the transport with each keep-alive. */
  readonly contextValues?: ContextValues | undefined;
}

/** A writer that appends or ends within this time needs no keep-alive. It still learns of a stop within 250 ms. */
export const keepAliveAfterMs = 150;
/** An append that takes longer than this part of the timeout may not be reaching the leader. */
const sendingPerTimeout = 1 / 10;
/** An open call keeps a finished process alive, so it is short. In Cloudflare Workers, calls are scarce. */
const intervalMaxMs = isWorkerd ? 15_000 : 5_000;
const callsPerTimeout = isWorkerd ? 2 : 3;
/** Between two calls, a process with no other work can exit. */
const gapMs = 50;
/** A response may be late by a sixth of the timeout. That leaves a third or more for another node or connection. */
const latePerInterval = callsPerTimeout / 6;
const lateMinMs = 300;
/** Applies until the interval is known. */
const firstLateMs = 2_000;

/**
 * Resolves with the error that says how the stream has ended, or why a watching writer may no longer write to it.
 * Resolves with undefined if the signal aborts, if there is nothing to keep alive or to watch, or if the node can't
 * serve the call.
 */
export async function keepAlive(
  { streams }: TailraceClient,
  kept: KeptStream,
  signal: AbortSignal,
): Promise<RequestError | undefined> {
  const { name, settings, contextValues, fence = new Uint8Array(0) } = kept;
  for (let intervalMs = 0, failedTries = 0, wasLate = false; !signal.aborted;) {
    let pauseMs = gapMs;
    const hasTimeout = kept.timeoutMs ?? settings?.writerTimeoutS;
    const quietMs = (!kept.isWatched && intervalMs) || keepAliveAfterMs;
    const busyMs = Math.min(dueMs(kept, quietMs) - performance.now(), quietMs);
    if (busyMs > 0) {
      await pause(Math.ceil(busyMs), signal, true);
      continue;
    }
    try {
      const waitMs = kept.isWatched && !failedTries ? intervalMs : 0;
      const request = { name, streamId: kept.streamId, waitMs, fence, allowMissing: true };
      const lateMs = Math.max(Math.ceil(intervalMs * latePerInterval) || firstLateMs, lateMinMs);
      const timeoutMs = waitMs + (hasTimeout ? Math.min(lateMs * (failedTries + 1), 3 * firstLateMs) : responseMaxMs);
      const send = () => streams.keepAlive(request, { signal, timeoutMs, contextValues } as CallOptions);
      // A short timeout leaves time for only one retry. Behind a proxy, one of a pair gets past a frozen node.
      const isPair = wasLate && failedTries === 1 && kept.isWatched && intervalMs < intervalMaxMs;
      const { streamId, writerTimeoutS } = await (isPair ? Promise.race([send(), send()]) : send());
      const timeoutS = streamId ? writerTimeoutS : Number(settings?.writerTimeoutS ?? writerTimeoutS);
      if (!streamId && timeoutS && kept.mayCreate) {
        // The first append reports why the stream can't be created.
        await whenAdmitted(() => streams.createStream({ name, settings }, { signal, timeoutMs }), signal).catch(
          () => {},
        );
        kept.mayCreate = false;
        continue;
      }
      if (streamId) kept.timeoutMs = timeoutS * 1000;
      if (!timeoutS && !kept.isWatched) break;
      if (streamId) kept.streamId ??= streamId;
      failedTries = 0;
      intervalMs = Math.min(Math.ceil((timeoutS * 1000) / callsPerTimeout) || intervalMaxMs, intervalMaxMs);
      if (!kept.isWatched) pauseMs = intervalMs;
    } catch (error) {
      const failure = toRequestError(error, signal);
      if (failure.reason === "STREAM_CLOSED" || isDeletion(failure)) return failure;
      wasLate = failure.code === Code.DeadlineExceeded;
      const isPermanent = !failure.isPassing && !failure.retryAfterMs;
      if (isPermanent && kept.isWatched && (failure.reason === "DENIED" || failure.reason === "UNAUTHENTICATED")) {
        // A token may have expired during the wait. The retry doesn't wait, so it fails only if a write would.
        if (failedTries) return failure;
      } else if (isPermanent && !hasTimeout) break;
      pauseMs = Math.min(backoffMs(failedTries++), intervalMs || firstLateMs);
    }
    await pause(pauseMs, signal, true);
  }
  return undefined;
}

/** Until this time, the writer's appends do the job of a keep-alive. */
function dueMs(
  { storedAtMs = -Infinity, sentAtMs = -Infinity, timeoutMs, settings }: KeptStream,
  quietMs: number,
): number {
  const sendingMs = (timeoutMs ?? Number(settings?.writerTimeoutS ?? 0) * 1000) * sendingPerTimeout;
  return Math.max(storedAtMs + quietMs, sentAtMs + Math.max(sendingMs, keepAliveAfterMs));
}
