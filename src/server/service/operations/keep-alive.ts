/**
 * KeepAlive. The stream's leader notes the sign of the writer. The node that the client called does the waiting, as for
 * a read, so the wait outlasts a change of leader.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { sleepAtMost } from "../../../base/sleep.ts";
import { Waker } from "../../../base/waker.ts";
import { invalidField, limitExceeded, TailraceError } from "../../../model/errors.ts";
import { isSystemName } from "../../../model/stream-name.ts";
import { withDefaults } from "../../../model/with-defaults.ts";
import { checkNotDeleting, forwarded, type ServedStream } from "../../../routing/served-stream.ts";
import { streamClosed, streamNotFound, systemStream } from "../../../stream/stream-errors.ts";
import type { Stream } from "../../../stream/types.ts";
import {
  type KeepAliveRequest,
  type KeepAliveResponse,
  KeepAliveResponseSchema,
  StreamService,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import type { Parts } from "../operation.ts";
import { shownError } from "../shown-error.ts";
import { withStream } from "../stream-by-name.ts";
import { beginParts } from "./append-many.ts";
import { waitUntil } from "./read.ts";
import { requestedStreamId, waitMsOf } from "./requests.ts";
import { streamStale } from "./staleness.ts";

export const requestMaxKeepAlives = 500;

/** Each keep-alive is a call of its own (`Pipeline.runPart`), so this operation reaches no data itself. */
export async function keepAliveMany(_: ApiContext, parts: Parts, call: Call): Promise<void> {
  if (parts.length === 0) throw invalidField("keep_alives", "it is empty", "Send at least one keep-alive");
  if (parts.length > requestMaxKeepAlives) {
    const limit = { name: "request_max_keep_alives", value: requestMaxKeepAlives };
    throw limitExceeded("Cannot keep the streams alive", limit, "Split the request into smaller ones");
  }
  await beginParts(parts, call);
}

export async function keepAlive(api: ApiContext, request: KeepAliveRequest, call: Call): Promise<KeepAliveResponse> {
  const { name, allowMissing } = request;
  if (isSystemName(name)) throw systemStream(name, "name", "appended to");
  const waitMs = waitMsOf(request.waitMs, api.limits);
  const streamId = requestedStreamId(request);
  const beganMs = api.clock.monotonicMs();
  let stream: ServedStream | undefined;
  try {
    stream = await withStream(api, { name, streamId }, call, (found) => call.race(signAtLeader(found, request)));
    await waitForEnd(api, stream, beganMs + Math.min(waitMs, stream.settings.writerTimeoutS * 500 || waitMs), call);
    return responseFor(stream);
  } catch (error) {
    const isMissing = stream === undefined && error instanceof TailraceError && error.reason === "stream_not_found";
    if (isMissing && allowMissing && streamId === undefined) return await waitForCreation(api, request, call);
    throw shownError(api, call, error);
  }
}

async function signAtLeader(stream: ServedStream, request: KeepAliveRequest): Promise<ServedStream> {
  checkNotDeleting(stream);
  // Without a timeout there is nothing to note, and the leader may be of an older version.
  if (stream.settings.writerTimeoutS === 0 || stream.closed) await stream.resolve({ at: "latest" });
  else {
    const here = async (local: Stream) => {
      await local.keepAlive(request.fence);
      checkOpen(local);
      return responseFor(local);
    };
    const there = forwarded(StreamService.method.keepAlive, { ...request, waitMs: 0 });
    await stream.atLeader({ verb: "keep alive stream", here, there, repeats: true, isRead: true });
    stream.use();
  }
  return stream;
}

async function waitForEnd(api: ApiContext, stream: ServedStream, endMs: number, call: Call): Promise<void> {
  // With a timeout, each call asks the leader.
  const endsIfStale = stream.settings.writerTimeoutS === 0;
  await waitUntil(api, stream, () => stream.deleted || stream.closed, { endMs, endsIfStale }, call);
  checkOpen(stream);
  if (endsIfStale && stream.isStale?.()) throw streamStale(stream.name);
}

function checkOpen(stream: ServedStream): void {
  if (stream.deleted) throw streamNotFound(stream.name, "it was deleted");
  checkNotDeleting(stream);
  if (stream.closeReason) throw streamClosed(stream.name, stream.highWatermark, stream.closeReason, undefined);
}

function responseFor({ id, settings }: ServedStream): KeepAliveResponse {
  return create(KeepAliveResponseSchema, { streamId: fromPosition(id), writerTimeoutS: settings.writerTimeoutS });
}

async function waitForCreation(
  api: ApiContext,
  { name, waitMs }: KeepAliveRequest,
  call: Call,
): Promise<KeepAliveResponse> {
  const streams = openStreams(api);
  if (waitMs > 0 && !api.drain.isDraining) {
    const waker = new Waker();
    const stops = [streams.onChange(waker.wake, [name]), api.drain.onDrain(waker.wake), call.onEnd(waker.wake)];
    await sleepAtMost(api.clock, waker, waitMs);
    for (const stop of stops) stop();
    if (call.ended !== undefined) throw call.ended;
  }
  const { writerTimeoutS = 0 } = withDefaults(streams.defaults, name, {});
  return create(KeepAliveResponseSchema, { writerTimeoutS });
}
