/**
 * Gets a call of `fetch` past connections that have died silently. `fetch` has no pings, shows no progress of an upload,
 * and has no option to ask for a new connection. So a call whose response is overdue stays open, and probes are sent.
 * - Each probe uses up a dead connection of the pool, until one is alive or new.
 * - Once a probe is answered, a copy of the call races the original, which may just be slow.
 * - A call that can't be copied waits for its deadline, except for a long poll, whose duration is known.
 * - If no probe is answered, the call fails.
 * @module
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import type { AppendRequest } from "../../wire/gen/tailrace/v1/log_pb.ts";
import {
  hasTooManyOpen,
  isAboutRecords,
  marked,
  type RequestError,
  SilenceError,
  toRequestError,
} from "../common/errors.ts";
import { silenceMaxMs, stallMinMs } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import { may, type Try, Way } from "./repeats.ts";
import { isPage } from "./resolver.ts";
import { countFreezes } from "./thaw.ts";

/** A response is overdue after this time. A copy gets no longer, because it takes bandwidth from a slow upload. */
const overdueMs = 6_000;
/** The same after a freeze or a silent call. A millisecond is added for each `fastBytesPerMs` of the request. */
const suspectOverdueMs = 500;
const fastBytesPerMs = 1_000;
/** A long poll is overdue this long after its `waitMs`. */
const pollMarginMs = 2_000;
/** Probes get at least this long. */
const probingMinMs = 5_000;
/** For all calls to an address together. A Cloudflare Worker has few subrequests. */
const probeIntervalMs = isWorkerd ? 1_000 : 200;
/** Most probes end early, to free a browser's six connections. One in `patientProbeEvery` waits for a slow link. */
const probeMaxMs = 1_000;
const patientProbeEvery = 8;
const addressesMax = 100;

/** The connections to an address. It has no promises or timers, which the requests of a Worker can't share. */
interface Pool {
  /** The count of freezes when the last answered call began, or -1 after a silent call. */
  freezes: number;
  probedAtMs: number;
  answeredProbes: number;
}

/** All clients of a process share these, as they share the connections. */
const pools = new RecentValues<Pool>(addressesMax);

export interface WatchedCall<T> extends Try {
  readonly address: string;
  readonly input: { readonly producer?: object; readonly waitMs?: number };
  readonly bytes: number;
  readonly signal: AbortSignal;
  /** Resolves when the response begins. @param ageMs For a copy, the time since the original was sent. Otherwise 0. */
  readonly send: (signal: AbortSignal, ageMs: number) => Promise<T>;
  readonly probe: (signal: AbortSignal) => Promise<object>;
  /** Aborts `signal` with a `SilenceError`. */
  readonly onSilence: () => void;
}

/** Resolves with the first response. */
export function pastStaleConnections<T>(call: WatchedCall<T>): Promise<T> {
  const { address, method, input, bytes, signal } = call;
  const { producer, waitMs = 0 } = input;
  signal.throwIfAborted();
  // Browsers and workerd look after their connections while a script is idle.
  const freezes = isPage() || isWorkerd ? 0 : countFreezes();
  const pool = pools.get(address) ?? { freezes, probedAtMs: 0, answeredProbes: 0 };
  pools.set(address, pool);
  const isRepeatable = may(Way.race, call);
  const sentAtMs = Date.now();
  const isSuspect = pool.freezes < freezes;
  const usualMs = Math.max(overdueMs, waitMs + pollMarginMs);
  const silentMs = Math.max(silenceMaxMs, usualMs + probingMinMs);

  // These times count from the start of the call, without the stalls of this process.
  let elapsedMs = 0;
  let probeFromMs = isSuspect ? suspectOverdueMs + bytes / fastBytesPerMs : usualMs;
  let failAtMs = silentMs;
  let tickAtMs = sentAtMs;
  let { answeredProbes } = pool;
  let probes = 0;
  let isCopied = false;
  /** The open requests, each with the time at which it is given up. */
  const requests = new Map<AbortController, number>();
  const begin = (maxMs: number) => {
    const request = new AbortController();
    requests.set(request, elapsedMs + maxMs);
    return request;
  };

  let timer: ReturnType<typeof setInterval>;
  let winner: AbortController | undefined;
  return new Promise<T>((resolve, reject) => {
    const send = async (request: AbortController) => {
      const isCopy = isCopied;
      try {
        resolve(await call.send(request.signal, isCopy ? Math.max(Date.now() - sentAtMs, elapsedMs) : 0));
        winner ??= request;
        pool.freezes = Math.max(freezes, pool.freezes);
      } catch (error) {
        if (request.signal.aborted || (isCopy && isWorthIgnoring(toRequestError(error)))) return;
        reject(isCopied && producer ? afterCopy(error) : error);
      }
    };
    const probe = async ({ signal }: AbortController) => {
      pool.probedAtMs = tickAtMs;
      // A rejection is an answer too, unlike a failed connection.
      if (await call.probe(signal).catch((error) => error instanceof ConnectError)) pool.answeredProbes += 1;
    };
    const tick = () => {
      const wasProbing = elapsedMs >= probeFromMs;
      elapsedMs += Math.min(Math.abs(Date.now() - tickAtMs), stallMinMs);
      tickAtMs = Date.now();
      for (const [request, endMs] of requests) if (elapsedMs >= endMs && requests.delete(request)) request.abort();
      if (wasProbing && pool.answeredProbes > answeredProbes) {
        probeFromMs = 2 * elapsedMs + usualMs;
        probes = 0;
        failAtMs = silentMs + probeFromMs;
        isCopied = isRepeatable;
        if (isRepeatable) void send(begin(usualMs));
      } else if (elapsedMs >= failAtMs) call.onSilence();
      else if (elapsedMs >= silentMs && !isRepeatable && "waitMs" in input) {
        reject(marked(new ConnectError(`no response from ${address}`, Code.Unavailable), { isNodeUp: true }));
      } else if (elapsedMs >= probeFromMs && Math.abs(tickAtMs - pool.probedAtMs) >= probeIntervalMs) {
        void probe(begin(probes++ % patientProbeEvery ? probeMaxMs : silenceMaxMs));
      }
      answeredProbes = pool.answeredProbes;
    };
    timer = setInterval(tick, probeIntervalMs / 2);
    // This listener stays while the response is read.
    signal.addEventListener("abort", () => {
      // A keep-alive has no time to wait for a `SilenceError`.
      const isLate = method === "KeepAlive" && signal.reason?.name === "TimeoutError";
      if (isLate || signal.reason instanceof SilenceError) pool.freezes = -1;
      winner?.abort();
      reject(signal.reason);
    });
    void send(begin(Number.POSITIVE_INFINITY));
  }).finally(() => {
    clearInterval(timer);
    for (const request of requests.keys()) if (request !== winner) request.abort();
  });
}

/** The copy of a producer's first batch is a retry: a stream that has forgotten the producer must not store it again. */
export function aged<Input extends object>(input: Input, ageMs: number): Input {
  const { producer }: Partial<AppendRequest> = input;
  if (ageMs === 0 || !producer || producer.sequence) return input;
  const retryAgeMs = Math.min((producer.retryAgeMs ?? 0) + Math.abs(ageMs), 2 ** 32 - 1);
  return { ...input, producer: { ...producer, retryAgeMs } };
}

/** Whether the original may still succeed after its copy has failed in this way. */
export function isWorthIgnoring(failure: RequestError): boolean {
  return !failure.detail || failure.isPassing || failure.isThrottled || hasTooManyOpen(failure);
}

/** The error of an append that was copied. The failure of one try doesn't show that no other was stored. */
export function afterCopy(error: unknown): unknown {
  const failure = toRequestError(error);
  if (isAboutRecords(failure)) return error;
  return new ConnectError(`the outcome is unknown: ${failure.message}`, Code.Unavailable);
}

/** Reads a body for as long as its bytes keep arriving. */
export async function readWhileAlive(
  body: ReadableStream<Uint8Array>,
  onSilence: () => void,
  maxBytes: number,
): Promise<Uint8Array[]> {
  const reader = body.getReader();
  const parts: Uint8Array[] = [];
  // A stall of this process counts as one tick.
  let silentTicks = 0;
  const timer = setInterval(() => {
    if (++silentTicks * stallMinMs < silenceMaxMs) return;
    onSilence();
    reader.cancel().catch(() => {});
  }, stallMinMs);
  try {
    for (let bytes = 0; ; silentTicks = 0) {
      const { done, value } = await reader.read();
      if (done) return parts;
      parts.push(value);
      bytes += value.length;
      if (bytes <= maxBytes) continue;
      reader.cancel().catch(() => {});
      throw new ConnectError(`the response is larger than ${maxBytes} bytes`, Code.ResourceExhausted);
    }
  } finally {
    clearInterval(timer);
  }
}
