/**
 * Defaults and helpers of the adapters for other libraries.
 * @module
 */

import { toRequestError } from "./errors.ts";
import { isWorkerd } from "./sharing.ts";

/** In a Worker, each keep-alive takes one of few subrequests. */
export const defaultWriterTimeoutMs = isWorkerd ? 30_000 : 15_000;
export const defaultIdleTtlMs: number = 24 * 60 * 60 * 1_000;

/** A node may learn of a new stream a moment after its creator. */
export const newStreamWaitMs = 5_000;

/** Creates a stream. The default idle lifetime gives way to a quota's shorter lifetime. */
export async function createWithinQuota<Result>(
  stream: { create(options?: { idleTtlMs: number }): Promise<Result> },
  idleTtlMs: number,
): Promise<Result> {
  return await stream.create().catch((error: unknown) => {
    if (idleTtlMs !== defaultIdleTtlMs || toRequestError(error).detail?.field !== "settings.idle_ttl_s") throw error;
    return stream.create({ idleTtlMs: 0 });
  });
}

/** The SHA-256 of a text, in hexadecimal. */
export async function hashOf(text: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(text));
  return Array.from(new Uint8Array(digest), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** A generator as a web stream. It doesn't read ahead, because an error discards the values that are queued. */
export function readableOf<Value>(
  generate: (canceled: AbortSignal) => AsyncGenerator<Value, void>,
): ReadableStream<Value> {
  const canceled = new AbortController();
  const values = generate(canceled.signal);
  const source: UnderlyingDefaultSource<Value> = {
    async pull(controller) {
      const next = await values.next();
      if (canceled.signal.aborted) return;
      if (next.done) controller.close();
      else controller.enqueue(next.value);
    },
    async cancel() {
      canceled.abort();
      await values.return();
    },
  };
  return new ReadableStream(source, { highWaterMark: 0 });
}
