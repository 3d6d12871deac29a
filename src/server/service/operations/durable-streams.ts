/**
 * The operations of the Durable Streams protocol that no RPC has. In that protocol, a deleted stream keeps its name while
 * it has forks.
 * @module
 */

import type { CloseReason } from "../../../model/close-reason.ts";
import { mediaTypeOf } from "../../../model/content-type.ts";
import { TailraceError } from "../../../model/errors.ts";
import { type StreamSettings, settingsInUse } from "../../../model/stream-settings.ts";
import { withDefaults } from "../../../model/with-defaults.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import { nameHasForks } from "../../../stream/stream-errors.ts";
import { featuresOf } from "../../../wire/features.ts";
import type { ForkStreamRequest } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { type Needs, operation } from "../operation.ts";
import { withStream } from "../stream-by-name.ts";
import { asUse } from "./as-use.ts";
import { forkStream } from "./fork.ts";
import { logService } from "./log-service.ts";
import { type ReadOutput, read } from "./read.ts";
import type { ReadQuery } from "./requests.ts";
import { streamStale } from "./staleness.ts";
import { streamService } from "./streams.ts";

/** The settings that the protocol knows. None of them can change. */
export type FixedSettings = Pick<StreamSettings, "contentType" | "idleTtlS" | "expiresAt">;

export interface Creation {
  readonly name: string;
  readonly settings: Partial<FixedSettings>;
}

export interface CreatedStream {
  readonly streamId: number;
  readonly created: boolean;
  readonly contentType: string;
  /** The offset of the stream's own first record: above 0 in a fork. */
  readonly firstOffset: number;
}

export interface Poll extends ReadQuery {
  /** Whether the reader's position belongs to this stream. Undefined for its first request, which is linearizable. */
  readonly continues: ((streamId: number) => boolean) | undefined;
}

export interface HeadRequest {
  readonly name: string;
  /** Whether the request counts as a read, and so renews an idle lifetime. */
  readonly isUse?: true;
}

/** A stream's state, including everything that any node acknowledged before the call. */
export interface StreamHead {
  readonly streamId: number;
  readonly settings: FixedSettings;
  readonly logStart: number;
  readonly nextOffset: number;
  readonly closeReason: CloseReason | undefined;
}

export const durableStreams = {
  create: operation<Creation, CreatedStream>(streamService.createStream.method, {
    needs: {
      of: "request",
      operation: "create",
      field: "name",
      settings: ({ settings }) => settings,
      features: ({ settings }) => featuresOf(settingsInUse(settings)),
    },
    run: createStream,
  }),
  fork: operation<ForkStreamRequest, CreatedStream>(streamService.forkStream.method, {
    needs: streamService.forkStream.needs as Needs<ForkStreamRequest, CreatedStream>,
    run: createFork,
  }),
  poll: operation<Poll, ReadOutput>(logService.read.method, {
    needs: { of: "request", operation: "view", field: "stream", waits: () => true },
    async run(api, query, call) {
      const answer = await poll(api, query, call);
      // In this protocol, an empty response says that the reader is up to date.
      if (answer.isStale && answer.batches.length === 0) throw streamStale(query.stream);
      return answer;
    },
  }),
  head: operation<HeadRequest, StreamHead>(streamService.getStream.method, {
    needs: { of: "request", operation: "view", field: "name" },
    run: head,
  }),
};

/** Unlike CreateStream, it accepts an existing stream whatever its other settings are. */
async function createStream(api: ApiContext, { name, settings }: Creation, call: Call): Promise<CreatedStream> {
  const streams = openStreams(api);
  const wishes = { isForWriter: true, unlessForks: true };
  try {
    const { stream, created } = await call.race(streams.create(name, settings, call, wishes));
    if (!created) api.audit.duplicate(call);
    return { streamId: stream.id, created, contentType: stream.settings.contentType, firstOffset: 0 };
  } catch (error) {
    if (!(error instanceof TailraceError && error.reason === "stream_exists")) throw error;
    await checkNotReserved(api, name, call);
    const stream = await call.race(streams.find(name, undefined, call));
    if (!hasSettings(stream, withDefaults(streams.defaults, name, settings))) throw error;
    api.audit.duplicate(call);
    return { streamId: stream.id, created: false, contentType: stream.settings.contentType, firstOffset: 0 };
  }
}

async function createFork(api: ApiContext, request: ForkStreamRequest, call: Call): Promise<CreatedStream> {
  await checkNotReserved(api, request.name, call);
  const { stream, created, endOffset } = await forkStream(api, request, call);
  const { id: streamId, settings } = openStreams(api).get(request.name, Number(stream?.id), call);
  return { streamId, created, contentType: settings.contentType, firstOffset: Number(endOffset) };
}

async function checkNotReserved(api: ApiContext, name: string, call: Call): Promise<void> {
  const streams = openStreams(api);
  await call.race(streams.caughtUp(call, name));
  if (streams.hasForks(name)) throw nameHasForks(name);
}

function hasSettings({ settings }: ServedStream, asked: Partial<FixedSettings>): boolean {
  const { contentType = "", idleTtlS = 0, expiresAt = 0 } = asked;
  const isSameType = mediaTypeOf(contentType) === mediaTypeOf(settings.contentType);
  return isSameType && idleTtlS === settings.idleTtlS && expiresAt === settings.expiresAt;
}

async function poll(api: ApiContext, query: Poll, call: Call): Promise<ReadOutput> {
  const { stream: name, continues } = query;
  if (continues === undefined) return read(api, { ...query, isLinearizable: true }, call);
  const streams = openStreams(api);
  let found = await call.race(streams.find(name, undefined, call));
  if (!continues(found.id)) {
    // Either the reader's stream was deleted, or this node doesn't know it yet.
    await call.race(streams.caughtUp(call, name));
    found = await call.race(streams.find(name, undefined, call));
    if (!continues(found.id)) throw readerOutdated(name);
  }
  return read(api, { ...query, found, streamId: found.id }, call);
}

/** The error for a live reader whose stream was deleted and created again. */
export function readerOutdated(name: string): TailraceError {
  const words = {
    what: `Cannot continue to read stream "${name}"`,
    why: "the cursor belongs to a deleted stream of this name",
    todo: "Read the new stream from the offset -1",
  };
  return new TailraceError("stream_replaced", words, { stream: name });
}

function head(api: ApiContext, { name, isUse }: HeadRequest, call: Call): Promise<StreamHead> {
  return withStream(api, { name }, call, async (stream) => {
    const confirming = call.race(stream.confirm());
    await (isUse ? asUse(stream, confirming) : confirming);
    const { id: streamId, settings, logStart, highWatermark: nextOffset, closeReason } = stream;
    return { streamId, settings, logStart, nextOffset, closeReason };
  });
}
