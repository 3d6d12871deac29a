/**
 * Sends the appends that leave for a node at the same moment in one AppendMany. They have been routed one by one, and
 * each gets its own outcome, so retries and failover work as for any append. Each must have a producer.
 * @module
 */

import { Code, ConnectError, type ContextValues, createContextValues, type Transport } from "@connectrpc/connect";
import { ErrorDetailSchema } from "../../wire/gen/tailrace/v1/error_pb.ts";
import {
  type AppendRequest,
  type AppendResponse,
  type AppendResult,
  LogService,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import { once } from "../common/client.ts";
import { marked, toRequestError } from "../common/errors.ts";
import type { Token } from "../common/token.ts";
import { type Detour, detourKey, type RoutedCall } from "../transport/detour.ts";
import { failureOf, isRenewable } from "../transport/fetch-transport.ts";
import { ticks } from "./ticks.ts";

/** With the longest names, a request stays below the node's limit. */
const requestMaxAppends = 150;
const requestMaxBytes = 48 << 10;
/** After this time without any result, the appends are retried by themselves, which gets past a dead connection. */
const overdueMs = 6_000;
/** The first result gets longer by the time of an upload at 32 kbit/s. */
const slowBytesPerMs = 4;
/** An older node lacks the RPC, and a proxy may not forward it. For this long, their requests travel one by one. */
export const separateMs = 10_000;

interface Waiting {
  readonly call: RoutedCall;
  /** With undefined, the append is sent by itself. */
  readonly resolve: (response: AppendResponse | undefined) => void;
  readonly reject: (error: unknown) => void;
}

interface Destination {
  /** The requests that are being filled. */
  readonly open: Map<Token | undefined, { readonly appends: Waiting[]; bytes: number }>;
  separateUntilMs: number;
}

const destinations = new WeakMap<Transport, Destination>();

/** The context for a call of Append that may be joined with others. */
export function joinable(): ContextValues {
  return createContextValues().set(detourKey, timed);
}

const timed: Detour = async (call, finish) => {
  const startMs = performance.now();
  const response = await finish(await join(call));
  ticks.noteRoundTrip(performance.now() - startMs);
  return response;
};

function join(call: RoutedCall): Promise<AppendResponse | undefined> {
  const { node, token } = call;
  const destination: Destination = destinations.get(node) ?? { open: new Map(), separateUntilMs: 0 };
  destinations.set(node, destination);
  if (Date.now() < destination.separateUntilMs) return Promise.resolve(undefined);
  const { open } = destination;
  const { length } = (call.input as AppendRequest).batch;
  let request = open.get(token);
  if (!request || request.appends.length === requestMaxAppends || request.bytes + length > requestMaxBytes) {
    const appends: Waiting[] = [];
    request = { appends, bytes: 0 };
    open.set(token, request);
    // A timer would add a millisecond to each token's delay.
    (globalThis.setImmediate ?? setTimeout)(() => {
      open.delete(token);
      void send(destination, call, appends);
    });
  }
  request.bytes += length;
  return new Promise((resolve, reject) => request.appends.push({ call, resolve, reject }));
}

async function send(destination: Destination, { node, context }: RoutedCall, all: readonly Waiting[]): Promise<void> {
  const appends = all.filter(({ call, resolve }) => (all.length > 1 && !call.signal?.aborted) || resolve(undefined));
  if (appends.length === 0) return;
  const unanswered = new Set(appends);
  const ended = new AbortController();
  const stops = appends.map((append) => {
    const { signal } = append.call;
    const leave = () => {
      append.reject(failureOf(signal?.reason, signal ?? ended.signal));
      if (unanswered.delete(append) && unanswered.size === 0) ended.abort();
    };
    signal?.addEventListener("abort", leave);
    return () => signal?.removeEventListener("abort", leave);
  });
  const missing = () => marked(new ConnectError("the append got no result", Code.Unavailable), { isNodeUp: true });
  const giveUpAfter = (ms: number) => setTimeout(() => ended.abort(missing()), ms);
  const bytes = appends.reduce((sum, { call }) => sum + (call.input as AppendRequest).batch.length, 0);
  let timer = giveUpAfter(overdueMs + bytes / slowBytesPerMs);
  try {
    const request = once({ appends: appends.map(({ call }) => call.input) });
    const response = await node.stream(
      LogService.method.appendMany,
      ended.signal,
      undefined,
      undefined,
      request,
      context,
    );
    for await (const { results } of response.message) {
      clearTimeout(timer);
      timer = giveUpAfter(overdueMs);
      for (const result of results) {
        const append = appends[result.append];
        if (append === undefined || !unanswered.delete(append)) continue;
        if (result.appended) append.resolve(result.appended);
        else fail(append, errorOf(result));
      }
    }
    if (unanswered.size > 0) throw missing();
  } catch (error) {
    const { isThrottled, isPassing, detail } = toRequestError(error);
    const isAboutNode = ended.signal.aborted || isThrottled || (isPassing && detail !== undefined);
    if (!isAboutNode && ConnectError.from(error).code !== Code.Unauthenticated) {
      destination.separateUntilMs = Date.now() + separateMs;
    }
    for (const append of unanswered) {
      if (isAboutNode || isPassing) append.reject(error);
      else append.resolve(undefined);
    }
  } finally {
    clearTimeout(timer);
    for (const stop of stops) stop();
  }
}

/** Only a call of its own renews a token that has expired on the way. */
function fail({ call, resolve, reject }: Waiting, error: ConnectError): void {
  if (isRenewable(error, call.token)) resolve(undefined);
  else reject(error);
}

export function errorOf({ code, message, detail }: Pick<AppendResult, "code" | "message" | "detail">): ConnectError {
  const error = new ConnectError(message, code);
  error.details.push({ type: ErrorDetailSchema.typeName, value: detail });
  return error;
}
