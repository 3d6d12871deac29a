/**
 * Closes the connections of a port that has stopped listening, each at a moment when no request is expected on it.
 * @module
 */
import type * as net from "node:net";
import { settlesWithin } from "../base/sleep.ts";
import type { EventLoop } from "../host/clock.ts";
import type { Http2ServerSocket } from "./http2-server-socket.ts";
import type { RequestPace } from "./request-pace.ts";

interface Connection {
  readonly http1?: net.Socket | undefined;
  readonly http2?: Http2ServerSocket | undefined;
  /** The open HTTP/1.1 calls. */
  readonly calls: number;
  /** `bytesRead` of the socket when the last of them ended. */
  readonly bytesRead: number;
  readonly pace: RequestPace;
  readonly destroy: () => void;
}

export interface DismissalOptions {
  readonly clock: EventLoop;
  /** Resolves when the last connection has closed. */
  readonly closed: Promise<unknown>;
  /** Only connections with open calls or unread responses outlast this. */
  readonly maxMs: number;
  /** See `RequestPace.expectsRequest`. */
  readonly patienceMs: number;
  readonly checkIntervalMs: number;
}

/** @param connections The port removes each one when it closes. */
export async function dismiss(connections: ReadonlySet<Connection>, options: DismissalOptions): Promise<void> {
  const { clock, closed, maxMs, patienceMs, checkIntervalMs } = options;
  const endMs = clock.monotonicMs() + maxMs;
  const pooled = [...connections].flatMap(({ http1, pace }) => (http1 ? [{ from: http1.remoteAddress, pace }] : []));
  while (!(await settlesWithin(clock, closed, checkIntervalMs))) {
    // After a stall, timers run before the requests that arrived meanwhile are read.
    const nowMs = clock.monotonicMs();
    await new Promise<void>((resolve) => clock.nextIteration(resolve));
    const isOver = nowMs >= endMs;
    // A pool turns to its idle connections once its busy ones have been closed.
    const busyPools = new Set(
      pooled.filter(({ pace }) => pace.expectsRequest(nowMs, patienceMs)).map(({ from }) => from),
    );
    for (const { calls, http1, http2, pace, bytesRead, destroy } of connections) {
      if (calls > 0 || http2?.hasCalls || http1?.writableLength) continue;
      const hasPartialHead = http1?.writable && http1.bytesRead > bytesRead;
      const isSpare = http1?.writable && busyPools.has(http1.remoteAddress);
      if (!isOver && (hasPartialHead || isSpare || pace.expectsRequest(nowMs, patienceMs))) continue;
      // Many pools don't watch their idle connections, so they would never answer a FIN or a GOAWAY.
      if (http2 === undefined || (isOver && http2.isAbandoned)) destroy();
      else http2.close();
    }
    if (isOver) return;
  }
}
