/**
 * Derives the state of a client's connection from the outcomes of its calls.
 * @module
 */
import type { Transport } from "@connectrpc/connect";
import { type RequestError, stalenessOf, toRequestError } from "../common/errors.ts";

/**
 * Whether the client's calls get through.
 * - `connecting`: no call has had an outcome yet.
 * - `online`: a node has answered the latest call.
 * - `offline`: the latest call reached no node, or only one that is stale or not ready. Calls keep retrying.
 */
export type Connection =
  | { readonly state: "connecting" | "online"; readonly error?: undefined }
  | { readonly state: "offline"; readonly error: RequestError };

const online: Connection = { state: "online" };

/** Returns a transport that reports the outcome of each call, and each message of a streaming call. */
export function observed(transport: Transport, report: (connection: Connection) => void): Transport {
  const failed = (cause: unknown, signal: AbortSignal | undefined): never => {
    const error = toRequestError(cause, signal);
    if (error.kind !== "aborted") report(error.detail && !error.isPassing ? online : { state: "offline", error });
    throw cause;
  };
  const answered = (message: object) => {
    const error = stalenessOf(message);
    report(error ? { state: "offline", error } : online);
  };
  async function* reported<T extends object>(
    messages: AsyncIterable<T>,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<T, void> {
    try {
      for await (const message of messages) {
        answered(message);
        yield message;
      }
    } catch (error) {
      failed(error, signal);
    }
  }
  return {
    async unary(method, signal, ...call) {
      const response = await transport.unary(method, signal, ...call).catch((error) => failed(error, signal));
      answered(response.message);
      return response;
    },
    async stream(method, signal, ...call) {
      const response = await transport.stream(method, signal, ...call).catch((error) => failed(error, signal));
      return { ...response, message: reported(response.message, signal) };
    },
  };
}
