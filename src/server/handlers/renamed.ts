/**
 * Calls by name on a node that lags: the stream that it knows by this name may have been deleted, and another one may
 * have the name now. A call that fails for this reason is tried once more with the new stream. Elsewhere: calls whose
 * client has seen the old stream, or has waited for it, don't switch to another (`tail.ts`, `read.ts`).
 * @module
 */
import { TailraceError } from "../../base/errors.ts";
import type { Streams } from "../../stream/types.ts";
import type { Call } from "../api/call.ts";
import { type ApiContext, openStreams } from "../api/context.ts";
import type { ServedStream } from "../forward/served-stream.ts";

/**
 * Works on the stream that a call names. If that was deleted, and nothing was done, tries the stream that has the name
 * now.
 */
export async function withStream<T>(
  api: ApiContext,
  { name, streamId }: { readonly name: string; readonly streamId?: number | undefined },
  call: Call,
  work: (stream: ServedStream) => Promise<T>,
): Promise<T> {
  const stream = await call.race(openStreams(api).find(name, streamId, call));
  try {
    return await work(stream);
  } catch (error) {
    if (streamId !== undefined) throw error;
    return await work(await renamed(api, stream, error, call));
  }
}

/**
 * Finds the stream that has the name of a deleted one.
 * @param error The error for the deleted stream. Thrown again if it has another cause, if something may have been done,
 * or if no other stream has the name.
 * @param find Finds the stream by its name.
 */
export async function renamed(
  api: ApiContext,
  gone: Pick<ServedStream, "name" | "id">,
  error: unknown,
  call: Call,
  find: (streams: Streams<ServedStream>, name: string) => Promise<ServedStream> = (streams, name) =>
    streams.find(name, undefined, call),
): Promise<ServedStream> {
  const isGone = error instanceof TailraceError && error.code === "not_found" && error.facts.fate !== "unknown";
  if (!isGone) throw error;
  const streams = openStreams(api);
  await call.race(streams.caughtUp(call, gone.name));
  const other = await call.race(find(streams, gone.name));
  if (other.id === gone.id) throw error;
  return other;
}
