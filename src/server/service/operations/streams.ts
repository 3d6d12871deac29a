/**
 * The operations of StreamService.
 * @module
 */

import { create, fromBinary } from "@bufbuild/protobuf";
import { settlesWithin } from "../../../base/sleep.ts";
import { checkedPrefix } from "../../../catalogue/prefix-defaults.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { unknownStreamId } from "../../../model/stamp.ts";
import { isSystemName } from "../../../model/stream-name.ts";
import { builtInSettings, settingsInUse } from "../../../model/stream-settings.ts";
import { describe, describeWithStaleness, type Preview, streamMessage } from "../../../routing/describe.ts";
import { itself } from "../../../routing/peers.ts";
import { createdButUndescribed } from "../../../routing/rejections.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import { warningOfDefaults } from "../../../stream/quotas/archived-bytes.ts";
import { fillSettings } from "../../../stream/settings.ts";
import { systemStream } from "../../../stream/stream-errors.ts";
import type { NamedStream, Requester } from "../../../stream/types.ts";
import { featuresOf, type GatedFeature, snapshotsFeature } from "../../../wire/features.ts";
import { AppendRequestSchema, AppendResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import {
  type CloseStreamRequest,
  type CloseStreamResponse,
  CloseStreamResponseSchema,
  type CreateStreamRequest,
  type CreateStreamResponse,
  CreateStreamResponseSchema,
  type DeleteStreamRequest,
  type DeleteStreamResponse,
  DeleteStreamResponseSchema,
  type GetStreamRequest,
  type GetStreamResponse,
  GetStreamResponseSchema,
  type ListDefaultsRequest,
  type ListDefaultsResponse,
  ListDefaultsResponseSchema,
  type ListStreamsRequest,
  type ListStreamsResponse,
  ListStreamsResponseSchema,
  type SetDefaultsRequest,
  type SetDefaultsResponse,
  SetDefaultsResponseSchema,
  type Stream as StreamMessage,
  StreamReplicasSchema,
  StreamSchema,
  StreamService,
  StreamState,
  TrimStreamResponseSchema,
  type UpdateStreamRequest,
  UpdateStreamResponseSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, optionalPosition, toPosition } from "../../../wire/position.ts";
import { givenSettings, settingsMessage } from "../../../wire/settings.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams, servingState } from "../context.ts";
import { operationsOf, type RestRoute } from "../operation.ts";
import { withStream } from "../stream-by-name.ts";
import { append } from "./append.ts";
import { forkStream, withOrigin } from "./fork.ts";
import { keepAlive, keepAliveMany } from "./keep-alive.ts";
import { previewMaxBytes, requestedPreview } from "./previews.ts";
import { getQuotaUsage, listQuotas, listQuotaUsage, setQuota } from "./quotas.ts";
import { listIdleLogs, readLog } from "./read-log.ts";
import { conditionsOf, requestedStreamId } from "./requests.ts";
import { resumeRetention } from "./resume-retention.ts";
import { getSnapshot, setSnapshot } from "./snapshots.ts";
import { viewablePage } from "./stream-page.ts";
import { watch } from "./watch.ts";

/** Leaves room for more records than a stream can get, because offsets must stay below 2^53. */
const startOffsetMax = 2 ** 48;
const pageSizeMax = 1000;
const pageSizeDefault = 100;
/** Limit on the forks that the response to a deletion names. */
const namedForksMax = 100;
/** How many streams of a page are described concurrently. Each stream on another node takes a round trip. */
const describedAtOnce = 16;
/** Time limit for describing each remaining stream, once a page has used up its time budget (see `pageRequester`). */
const lateStreamMs = 100;
/** The part of a page's remaining time that it may spend waiting for the catalogue's leader, or for the ends of idle logs. */
const waitShare = 0.5;

const streamIdParameter = { field: "streamId", description: "Fail unless the stream still has this id" } as const;
const prefixParameter = {
  field: "prefix",
  description: "Only names with this prefix",
  ifMissing: "Add ?prefix=answers/, or ?prefix=* for all streams",
  // An empty prefix is more likely an unset variable than a wish to change all streams.
  rejectsEmpty: true,
} as const;

/** The route, and the same route below `/settings`. */
function alsoAtSettings<I>(operationId: string, route: RestRoute<I>): RestRoute<I>[] {
  return [route, { ...route, path: "/v1/streams/{name}/settings", operationId }];
}

export const streamService = operationsOf(StreamService, {
  createStream: {
    needs: {
      of: "request",
      operation: "create",
      field: "name",
      settings: ({ settings }) => givenSettings(settings),
      features: (request) => [
        ...settingFeatures(request),
        ...(startOffsetOf(request) > 0 ? (["start_offsets"] as const) : []),
      ],
    },
    rest: {
      method: "PUT",
      path: "/v1/streams/{name}",
      summary: "Create a stream",
      result: "The stream already exists with the same settings",
      created: "The new stream",
      query: {},
      body: "optional settings",
      response: "stream",
    },
    run: createStream,
  },
  forkStream: {
    needs: {
      of: "request",
      operation: "create",
      field: "name",
      // Without `append`, a caller could put any records that it has written elsewhere into a new stream.
      also: [
        { operation: "append", field: "name" },
        { operation: "read", field: "source" },
      ],
      features: (request) => ["forks", ...settingFeatures(request)],
    },
    rest: {
      method: "POST",
      path: "/v1/forks",
      summary: "Create a stream that begins with a copy of another stream's records",
      result: "The fork is complete and durable",
      query: {
        source: { field: "source", description: "The stream to copy", ifMissing: "Add ?source=STREAM&name=NEW_STREAM" },
        name: { field: "name", description: "Name of the new stream", ifMissing: "Add &name=NEW_STREAM" },
        end_offset: { field: "endOffset", description: "Copy the records below this offset. Default: all" },
        partial_bytes: { field: "partialBytes", description: "Also copy this many bytes of the record at end_offset" },
        source_id: { field: "sourceId", description: "Fail unless the source still has this id" },
      },
    },
    run: forkStream,
  },
  updateStream: {
    needs: { of: "request", operation: "configure", field: "name", features: settingFeatures },
    rest: alsoAtSettings<UpdateStreamRequest>("updateSettings", {
      method: "PATCH",
      path: "/v1/streams/{name}",
      summary: "Change the settings that are in the body",
      result: "The changed stream",
      query: {
        expected_version: {
          field: "expectedSettingsVersion",
          description: "Fail unless the settings have this version",
        },
        stream_id: streamIdParameter,
      },
      body: "settings",
      response: "stream",
    }),
    at: "leader",
    verb: "change the settings of stream",
    // A retry could undo a change that another client made in between.
    repeats: false,
    confirms: true,
    check: settingsChange,
    async run(stream, request) {
      const { settings, version } = settingsChange(request);
      await stream.update(settings, version);
      return create(UpdateStreamResponseSchema, { stream: streamMessage(await stream.describe()) });
    },
    withoutView: ({ stream }, request) =>
      create(UpdateStreamResponseSchema, { stream: givenStream(request, stream?.id ?? 0n) }),
  },
  getStream: {
    needs: { of: "request", operation: "view", field: "name" },
    rest: alsoAtSettings<GetStreamRequest>("getSettings", {
      method: "GET",
      path: "/v1/streams/{name}",
      summary: "Describe a stream",
      result: "The stream",
      query: {},
      response: "stream",
    }),
    run: getStream,
  },
  // Previews show records, so this must stay the permission that Read needs. The same holds for GetStream.
  listStreams: {
    needs: { of: "response", operation: "view", field: "streams.name" },
    rest: {
      method: "GET",
      path: "/v1/streams",
      summary: "List streams by name, or newest first",
      result: "A page of streams",
      query: {
        prefix: { field: "prefix", description: "Only names with this prefix" },
        order: { field: "order", description: "By name (the default), or the newest stream first" },
        page_size: {
          field: "pageSize",
          description: `Maximum number of streams in the page: ${pageSizeDefault} by default, at most ${pageSizeMax}`,
        },
        page_token: { field: "pageToken", description: "nextPageToken of the previous page" },
        preview_bytes: {
          field: "previewBytes",
          description: `Include up to this many bytes of each stream's last record, at most ${previewMaxBytes}`,
        },
      },
      response: "page of streams",
    },
    run: listStreams,
  },
  watch: { needs: { of: "response", operation: "view", field: "changes.name" }, run: watch },
  deleteStream: {
    needs: { of: "request", operation: "delete", field: "name" },
    rest: {
      method: "DELETE",
      path: "/v1/streams/{name}",
      summary: "Delete a stream and its records",
      result: "The stream is deleted",
      query: { stream_id: streamIdParameter },
    },
    run: deleteStream,
  },
  trimStream: {
    needs: { of: "request", operation: "delete", field: "name", verb: "trim" },
    rest: {
      method: "DELETE",
      path: "/v1/streams/{name}/records",
      summary: "Delete the records below an offset",
      result: "The trim is durable",
      query: {
        before: {
          field: "logStart",
          description: "The first offset to keep",
          ifMissing: "Add ?before=OFFSET to delete the records below that offset. To delete the stream, omit /records",
        },
        drop_snapshot: {
          field: "dropSnapshot",
          description: "Delete the snapshot too, if the trim reaches its offset",
        },
        stream_id: streamIdParameter,
      },
    },
    at: "leader",
    verb: "trim stream",
    repeats: true,
    attempts: "trim",
    check: ({ logStart }) => toPosition(logStart, "log_start"),
    async run(stream, request) {
      const logStart = await stream.trim(Number(request.logStart), { dropSnapshot: request.dropSnapshot });
      return create(TrimStreamResponseSchema, { streamId: fromPosition(stream.id), logStart: fromPosition(logStart) });
    },
    withoutView: ({ streamId }, { logStart }) => create(TrimStreamResponseSchema, { streamId, logStart }),
  },
  // With `append` alone, one member of a chat could rewrite the history that newcomers see.
  setSnapshot: {
    needs: {
      of: "request",
      operation: "configure",
      field: "name",
      verb: "save a snapshot of",
      features: () => [snapshotsFeature],
    },
    run: setSnapshot,
  },
  getSnapshot: { needs: { of: "request", operation: "view", field: "name" }, run: getSnapshot },
  closeStream: {
    needs: { of: "request", operation: "append", field: "name", verb: "close" },
    run: closeStream,
  },
  keepAlive: {
    needs: { of: "request", operation: "contribute", field: "name", waits: ({ waitMs }) => waitMs > 0 },
    rest: {
      method: "POST",
      path: "/v1/keep-alive",
      summary: "Tell the cluster that a stream's writer is alive",
      result: "The stream is still open",
      query: {
        stream: { field: "name", description: "Name of the stream", ifMissing: "Add ?stream=NAME" },
        wait_ms: {
          field: "waitMs",
          description: "Wait this long for the stream's end, at most half its writer timeout",
        },
        stream_id: streamIdParameter,
      },
    },
    run: keepAlive,
  },
  keepAliveMany: { needs: { of: "parts", operation: "contribute" }, run: keepAliveMany },
  // A default can make the streams of other callers expire.
  setDefaults: {
    needs: { of: "cluster", operation: "administer" },
    rest: [
      {
        method: "PUT",
        path: "/v1/defaults",
        summary: "Replace the default settings of new streams whose names have a prefix",
        result: "The new defaults",
        query: { prefix: prefixParameter },
        body: "settings",
      },
      {
        method: "DELETE",
        path: "/v1/defaults",
        operationId: "removeDefaults",
        summary: "Remove the defaults of a prefix",
        result: "The prefix has no defaults",
        query: { prefix: prefixParameter },
      },
    ],
    run: setDefaults,
  },
  listDefaults: {
    needs: { of: "cluster", operation: "observe" },
    rest: {
      method: "GET",
      path: "/v1/defaults",
      summary: "List the default settings of new streams, by prefix",
      result: "The prefixes and their settings",
      query: {},
    },
    run: listDefaults,
  },
  resumeRetention: { needs: { of: "cluster", operation: "administer" }, run: resumeRetention },
  setQuota: { needs: { of: "cluster", operation: "administer" }, run: setQuota },
  listQuotas: { needs: { of: "cluster", operation: "observe" }, run: listQuotas },
  listQuotaUsage: { needs: { of: "cluster", operation: "observe" }, run: listQuotaUsage },
  // A shared prefix ends with `*`, so only a pattern that covers all its streams matches it.
  getQuotaUsage: { needs: { of: "response", operation: "view", field: "usage.prefix" }, run: getQuotaUsage },
  // The response includes records that a trim has hidden from readers.
  readLog: { needs: { of: "cluster", operation: "administer" }, run: readLog },
  listIdleLogs: { needs: { of: "cluster", operation: "administer" }, run: listIdleLogs },
});

async function createStream(api: ApiContext, request: CreateStreamRequest, call: Call): Promise<CreateStreamResponse> {
  const settings = givenSettings(request.settings);
  const wishes = { ...call.forwardedWishes, startOffset: startOffsetOf(request) };
  const { stream, created } = await call.race(openStreams(api).create(request.name, settings, call, wishes));
  if (!created) api.audit.duplicate(call);
  // The forwarding node describes the stream itself, if its client needs that.
  if (call.routing === "forwarded")
    return create(CreateStreamResponseSchema, { stream: { id: fromPosition(stream.id) }, created });
  const mayView = api.permissions.allows(call, "view", request.name);
  const undescribed = (error: unknown) => Promise.reject(createdButUndescribed(request.name, error));
  const described = mayView
    ? await call.race(describe(stream)).catch(undescribed)
    : givenStream(request, fromPosition(stream.id));
  return create(CreateStreamResponseSchema, { stream: described, created });
}

function startOffsetOf({ startOffset }: CreateStreamRequest): number {
  if (startOffset <= startOffsetMax) return Number(startOffset);
  throw invalidField("start_offset", `${startOffset} is more than ${startOffsetMax}`, "Use a lower offset");
}

function settingFeatures({ settings }: Pick<CreateStreamRequest, "settings">): GatedFeature[] {
  return featuresOf(settingsInUse(givenSettings(settings)));
}

function settingsChange(request: UpdateStreamRequest) {
  const settings = givenSettings(request.settings);
  if (Object.keys(settings).length === 0) {
    throw invalidField("settings", "it is empty", "Include at least one setting to change");
  }
  return { settings, version: optionalPosition(request.expectedSettingsVersion, "expected_settings_version") };
}

/** The stream description for a caller without read permission: only its id and the fields of the request. */
function givenStream({ name, settings }: CreateStreamRequest | UpdateStreamRequest, id: bigint): StreamMessage {
  return create(StreamSchema, { name, id, settings });
}

async function getStream(api: ApiContext, request: GetStreamRequest, call: Call): Promise<GetStreamResponse> {
  const preview = requestedPreview(api, request.previewBytes, call);
  const describing = (found: ServedStream) => call.race(describeWithStaleness(found, preview));
  const { described, isStale } = await withStream(api, { name: request.name }, call, describing);
  return create(GetStreamResponseSchema, { stream: withDetails(api, described, call), stale: isStale || undefined });
}

async function listStreams(api: ApiContext, request: ListStreamsRequest, call: Call): Promise<ListStreamsResponse> {
  const limit = pageSizeOf(request);
  const preview = requestedPreview(api, request.previewBytes, call);
  const requester = pageRequester(api, call);
  await call.race(openStreams(api).listable(requester));
  const stale = !(await catchesUp(api, call)) || undefined;
  const policyChanges = api.permissions.changes;
  const { streams: listed, prefixes, nextPageToken } = await viewablePage(api, request, limit, call);
  const described = new Map(request.brief && !stale ? await call.race(describeIdle(api, listed, requester)) : []);
  const others = listed.flatMap((named) => (described.has(named.id) ? [] : (servedOf(api, named, requester) ?? [])));
  for (const stream of await describeAll(others, call, preview))
    described.set(Number(stream.id), withDetails(api, stream, call));
  const streams = listed.flatMap(({ id }) => described.get(id) ?? []);
  // The pipeline filters the streams again after all waits, but it can't correct the counts.
  if (prefixes.length > 0 && api.permissions.changes !== policyChanges) {
    const why = "the access policy changed while they were counted";
    throw new TailraceError("not_ready", { what: "Cannot list the streams", why, todo: "Try again" });
  }
  return create(ListStreamsResponseSchema, { streams, prefixes, nextPageToken, stale, order: request.order });
}

/** Waits for the creations and deletions that other nodes have acknowledged. False if no leader confirms them in time. */
async function catchesUp(api: ApiContext, call: Call): Promise<boolean> {
  if (openStreams(api).isStale?.()) return false;
  const waitMs = Math.min(api.limits.leaderMaxWaitMs, call.remainingMs ?? Number.POSITIVE_INFINITY) * waitShare;
  const caughtUp = openStreams(api).caughtUp(pageRequester(api, call));
  if (!(await call.race(settlesWithin(api.clock, caughtUp, waitMs)))) return false;
  return await caughtUp.then(
    () => true,
    (error) => (error instanceof TailraceError ? false : Promise.reject(error)),
  );
}

/** The brief descriptions of those streams that are idle, by id. The catalogue must be current. */
async function describeIdle(
  api: ApiContext,
  listed: readonly NamedStream[],
  page: Requester,
): Promise<[number, StreamMessage][]> {
  const names = new Map(listed.map(({ id, name }) => [id, name]));
  // The caller may lack the permission to ask the other nodes.
  const requester = { ...itself, remainingMs: Math.ceil((page.remainingMs ?? 0) * waitShare) };
  const logs = await servingState(api.state()).idleLogs?.agreed([...names.keys()], requester, "majority");
  return (logs ?? []).map(({ streamId, nextOffset, digest }) => {
    const keptUntilMicros = openStreams(api).keptUntilMicrosOf(streamId);
    const stream = create(StreamSchema, {
      name: names.get(streamId) ?? "",
      id: fromPosition(streamId),
      highWatermark: fromPosition(nextOffset),
      digest,
      keptUntil: keptUntilMicros === undefined ? undefined : fromMicros(keptUntilMicros),
    });
    return [streamId, stream];
  });
}

/** Undefined if the stream has been deleted meanwhile. */
function servedOf(api: ApiContext, { name, id }: NamedStream, requester: Requester): ServedStream | undefined {
  const [stream] = openStreams(api).list({ prefix: name, limit: 1 }, requester).streams;
  return stream?.id === id ? stream : undefined;
}

/** Sets the fields that need more than the permission to view the stream. */
function withDetails(api: ApiContext, described: StreamMessage, call: Call): StreamMessage {
  const stream = withOrigin(api, described, call);
  if (!api.permissions.allows(call, "observe")) return { ...stream, replicas: undefined };
  // Another node has described the stream, and knows its leader.
  if (stream.replicas !== undefined) return stream;
  const { voters, leader = "" } = openCluster(api).replicasOf(Number(stream.id));
  return { ...stream, replicas: create(StreamReplicasSchema, { voters: [...voters], leader }) };
}

/** How many items a page may have. @throws {TailraceError} `invalid_field` */
export function pageSizeOf({ pageSize }: { readonly pageSize: number }): number {
  if (pageSize > pageSizeMax) {
    const hint = "Use a smaller page size, and next_page_token to get the next page";
    throw invalidField("page_size", `${pageSize} is more than ${pageSizeMax}`, hint);
  }
  return pageSize === 0 ? pageSizeDefault : pageSize;
}

/**
 * Describes the streams of a page. They must have been looked up with a client from `pageRequester`. Omits streams that
 * were deleted meanwhile.
 */
export async function describeAll(
  page: readonly ServedStream[],
  call: Call,
  preview?: Preview,
): Promise<StreamMessage[]> {
  const streams: StreamMessage[] = [];
  for (let at = 0; at < page.length; at += describedAtOnce) {
    await call.turn();
    const some = page.slice(at, at + describedAtOnce);
    const described = await Promise.all(some.map((stream) => describeInList(stream, call, preview)));
    streams.push(...described.filter((description) => description !== undefined));
  }
  return streams;
}

async function deleteStream(api: ApiContext, request: DeleteStreamRequest, call: Call): Promise<DeleteStreamResponse> {
  const streamId = requestedStreamId(request);
  const streams = openStreams(api);
  call.asksForId = streamId === unknownStreamId;
  const deletedId = await call.race(streams.delete(request.name, streamId, call));
  const mayView = (name: string) => api.permissions.allows(call, "view", name);
  const forks = streams.forks
    .descendantsOf(request.name, namedForksMax)
    .filter((fork) => mayView(request.name) && mayView(fork));
  return create(DeleteStreamResponseSchema, { streamId: fromPosition(deletedId), forks });
}

/** An append without records, except that it never creates the stream. */
async function closeStream(api: ApiContext, request: CloseStreamRequest, call: Call): Promise<CloseStreamResponse> {
  const { name, expectedOffset, fence } = request;
  if (isSystemName(name)) throw systemStream(name, "name", "closed");
  const options = conditionsOf(
    create(AppendRequestSchema, { expectedOffset, fence, close: true, closeReason: request.closeReason }),
  );
  const payload = new Uint8Array(0);
  return await withStream(api, { name, streamId: requestedStreamId(request) }, call, async ({ id: streamId }) => {
    const command = { stream: name, streamId, payload, options, isRefusedElsewhere: false };
    const {
      nextOffset = 0n,
      duplicate,
      closeReason,
    } = fromBinary(AppendResponseSchema, await append(api, command, call));
    return create(CloseStreamResponseSchema, { streamId: fromPosition(streamId), nextOffset, duplicate, closeReason });
  });
}

async function setDefaults(api: ApiContext, request: SetDefaultsRequest, call: Call): Promise<SetDefaultsResponse> {
  const prefix = checkedPrefix(request.prefix);
  const settings = givenSettings(request.settings);
  fillSettings(settings, builtInSettings, api.limits);
  // Removing nothing must not rule out a downgrade.
  const isRemoval = Object.keys(settings).length === 0;
  if (isRemoval) await call.race(openStreams(api).caughtUp(call));
  const { quotas, defaults } = openStreams(api);
  const changed = new Map(defaults).set(prefix, settings);
  if (!isRemoval || defaults.has(prefix)) {
    await call.race(openCluster(api).propose({ kind: "defaultsSet", prefix, settings }, call));
  }
  const [warning] = quotas.all.flatMap((quota) => warningOfDefaults(quota, prefix, changed) ?? []);
  return create(SetDefaultsResponseSchema, { defaults: { prefix, settings: settingsMessage(settings) }, warning });
}

async function listDefaults(api: ApiContext, _: ListDefaultsRequest, call: Call): Promise<ListDefaultsResponse> {
  await call.race(openStreams(api).caughtUp(call));
  const sorted = [...openStreams(api).defaults].sort(([a], [b]) => (a < b ? -1 : 1));
  const defaults = sorted.map(([prefix, settings]) => ({ prefix, settings: settingsMessage(settings) }));
  return create(ListDefaultsResponseSchema, { defaults });
}

/** The `Requester` for one page of a list. All streams of the page share a time budget of `leaderMaxWaitMs`. */
export function pageRequester({ clock, limits }: ApiContext, call: Call): Requester {
  const endMs = clock.monotonicMs() + limits.leaderMaxWaitMs;
  return {
    address: call.address,
    identity: call.identity,
    trace: call.trace,
    requestId: call.id,
    span: call.span,
    routing: call.routing,
    get remainingMs() {
      const leftMs = Math.max(endMs - clock.monotonicMs(), lateStreamMs);
      return Math.min(leftMs, call.remainingMs ?? leftMs);
    },
  };
}

/**
 * Describes one stream of a page. Undefined if the stream was deleted meanwhile, or if access to it is denied. If no
 * node responds, or its copy is corrupt, returns what this node knows.
 */
async function describeInList(stream: ServedStream, call: Call, preview?: Preview): Promise<StreamMessage | undefined> {
  try {
    return await call.race(describe(stream, preview));
  } catch (error) {
    if (error instanceof TailraceError && (error.code === "not_found" || error.reason === "denied")) return undefined;
    const { name, id, settings, createdMicros } = stream;
    if (!(error instanceof TailraceError && (error.reason === "not_ready" || error.reason === "damaged"))) throw error;
    const known = { settings: settingsMessage(settings), settingsVersion: fromPosition(settings.version) };
    const created = createdMicros === undefined ? undefined : fromMicros(createdMicros);
    return create(StreamSchema, { name, id: fromPosition(id), created, ...known, state: StreamState.UNAVAILABLE });
  }
}
