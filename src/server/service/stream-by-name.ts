/**
 * Handles calls that refer to a stream by name. If the stream was deleted and recreated, a lagging node may still map
 * the name to the old stream. A call that fails for this reason is retried once with the new stream. A call doesn't
 * switch to the new stream if it has already returned data from the old stream, or has waited for its records
 * (`tail.ts`, `read.ts`).
 * @module
 */
import { settlesWithin } from "../../base/sleep.ts";
import { TailraceError } from "../../model/errors.ts";
import { unknownStreamId } from "../../model/stamp.ts";
import type { ServedStream } from "../../routing/served-stream.ts";
import type { Streams } from "../../stream/types.ts";
import type { Call } from "./call/call.ts";
import { type ApiContext, openStreams } from "./context.ts";

/** After this wait for the catalogue's leader, a call that asks for an id gets the one that this node knows. */
const catchUpMaxMs = 500;

/**
 * Runs `work` on the named stream. If that stream was deleted and the work had no effect, retries with the new stream
 * of the same name, unless `streamId` is given.
 */
export async function withStream<T>(
  api: ApiContext,
  { name, streamId }: { readonly name: string; readonly streamId?: number | undefined },
  call: Call,
  work: (stream: ServedStream) => Promise<T>,
): Promise<T> {
  const stream = await call.race(findStream(api, name, streamId, call));
  try {
    return await work(stream);
  } catch (error) {
    if (streamId !== undefined) throw error;
    return await work(await findSuccessor(api, stream, error, call));
  }
}

/** Like `Streams.find`. A call that asks for the id of a known stream is answered without the catalogue's leader too. */
export function findStream(
  api: ApiContext,
  name: string,
  streamId: number | undefined,
  call: Call,
): Promise<ServedStream> {
  const streams = openStreams(api);
  call.asksForId = streamId === unknownStreamId;
  if (!call.asksForId || !streams.has(name)) return streams.find(name, streamId, call);
  const caughtUp = streams.caughtUp(call, name).catch(() => {});
  const waitMs = streams.isStale?.() ? 0 : catchUpMaxMs;
  return settlesWithin(api.clock, caughtUp, waitMs).then(() => streams.get(name, streamId, call));
}

/**
 * Finds the stream that now has the name of a deleted stream.
 * @param error The error from the deleted stream. Rethrown if its cause is not the deletion, if the request may have
 *   had an effect, or if the name still maps to the same stream.
 * @param find Finds the stream by its name.
 */
export async function findSuccessor(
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
