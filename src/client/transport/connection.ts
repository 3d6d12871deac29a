/**
 * Derives the state of a client's connection from the outcomes of its calls.
 * @module
 */
import type { ContextValues, Transport } from "@connectrpc/connect";
import { once } from "../common/client.ts";
import { isTokenFailure, type RequestError, StaleError, stalenessOf, toRequestError } from "../common/errors.ts";
import type { Tokens } from "./tokens.ts";

/**
 * Whether the client's calls get through.
 * - `connecting`: no call has had an outcome yet.
 * - `online`: a node has answered the latest call.
 * - `offline`: the latest call reached no node, or only one that is stale or not ready. Calls keep retrying.
 *
 * A stale or unavailable stream leaves the client `online` while its other streams are served.
 */
export type Connection =
  | { readonly state: "connecting" | "online"; readonly error?: undefined }
  | { readonly state: "offline"; readonly error: RequestError };

const online: Connection = { state: "online" };
/** A stream counts as served for this long after a response: more than the interval of heartbeats. */
const servedMs = 8_000;
const servedStreamsMax = 100;

/** The fields by which requests name their streams. */
interface Request {
  readonly stream?: unknown;
  readonly streams?: ArrayLike<Request>;
}

/** Returns a transport that reports the outcome of each call, and each message of a streaming call. */
export function observed(transport: Transport, report: (connection: Connection) => void, tokens?: Tokens): Transport {
  /** By stream. Requests without one share an entry. */
  const servedAtMs = new Map<unknown, number>();
  const unserved = (stream: unknown, error: RequestError) => {
    servedAtMs.delete(stream);
    if (Date.now() > Math.max(...servedAtMs.values()) + servedMs) report({ state: "offline", error });
  };
  const failed = (
    request: Request,
    cause: unknown,
    signal: AbortSignal | undefined,
    context?: ContextValues,
  ): never => {
    const error = toRequestError(cause, signal);
    // The backend may have refused just this stream.
    if (isTokenFailure(error) && tokens?.isOwn(context)) throw cause;
    if (error.detail && !error.isPassing) report(online);
    else if (error.kind !== "aborted") {
      const stream = error.detail?.stream;
      if (!stream && !(error instanceof StaleError)) servedAtMs.clear();
      unserved(stream ?? streamOf(request), error);
    }
    throw cause;
  };
  const answered = (request: Request, message: object) => {
    const stream = streamOf(request, message);
    const error = stalenessOf(message);
    if (error) return unserved(stream, error);
    if (servedAtMs.size > servedStreamsMax) servedAtMs.clear();
    servedAtMs.set(stream, Date.now());
    report(online);
  };
  async function* reported<T extends object>(
    request: Request,
    messages: AsyncIterable<T>,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<T, void> {
    try {
      for await (const message of messages) {
        answered(request, message);
        yield message;
      }
    } catch (error) {
      failed(request, error, signal);
    }
  }
  return {
    async unary(method, signal, ...call) {
      const request: object = call[2];
      const response = await transport
        .unary(method, signal, ...call)
        .catch((error) => failed(request, error, signal, call[3]));
      answered(request, response.message);
      return response;
    },
    async stream(method, signal, ...call) {
      let request: object = {};
      if (method.name === "Tail") {
        for await (const only of call[2]) [request, call[2]] = [only, once(only)];
      }
      const response = await transport
        .stream(method, signal, ...call)
        .catch((error) => failed(request, error, signal, call[3]));
      return { ...response, message: reported(request, response.message, signal) };
    },
  };
}

/** The frames of a tail name their stream by its index in the request. */
function streamOf(request: Request, { stream = 0 }: { readonly stream?: number } = {}): unknown {
  return (request.streams?.[stream] ?? request).stream;
}
