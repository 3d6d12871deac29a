/**
 * The RPCs for connect's router: each parses the request, calls one handler, and converts the result.
 * @module
 */
import { create, fromBinary, isMessage, type Message, toBinary } from "@bufbuild/protobuf";
import { type ConnectRouter, createContextKey, type HandlerContext } from "@connectrpc/connect";
import { present } from "../../base/assert.ts";
import { ServerReflection } from "../../wire/gen/grpc/reflection/v1/reflection_pb.ts";
import { ServerReflection as AlphaReflection } from "../../wire/gen/grpc/reflection/v1alpha/reflection_pb.ts";
import { Health } from "../../wire/gen/health/v1/health_pb.ts";
import { LeaseService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { AccessService } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { ConsumerService } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { DebugService } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import {
  AppendRequestSchema,
  AppendResponseSchema,
  AppendStreamRequestSchema,
  type AppendStreamResponse,
  AppendStreamResponseSchema,
  LogService,
  type ReadRequest,
  type ReadResponse,
  type TailRequest,
  type TailResponse,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import { type Record, RecordsSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { appendMethod, appendStreamMethod, recordsAside } from "../../wire/records-aside.ts";
import { cacheControl } from "../api/caching.ts";
import type { Call } from "../api/call.ts";
import type { ApiContext } from "../api/context.ts";
import type { ReadinessWatch } from "../api/readiness.ts";
import { checkAccess, getPolicy, setPolicy } from "../handlers/access.ts";
import { answerCost } from "../handlers/answer-size.ts";
import { appendResponse, type Encoding, readResponse, tailResponse } from "../handlers/answers.ts";
import { append } from "../handlers/append.ts";
import { appendStream } from "../handlers/append-stream.ts";
import { createStream, deleteStream, getStream, listStreams, trimStream, updateStream } from "../handlers/catalogue.ts";
import {
  addVoter,
  getServers,
  recoverStreams,
  removeVoter,
  transferLeadership,
  watchServers,
} from "../handlers/cluster.ts";
import { commitCursor, deleteCursor, getCursor, listCursors, setCursor } from "../handlers/cursors.ts";
import { getActivity, getDiagnostics, getLogLevel, getRecentLog, profile, setLogLevel } from "../handlers/debug.ts";
import { fence } from "../handlers/fence.ts";
import {
  acknowledgeRecords,
  deleteGroup,
  extendLease,
  getGroup,
  listGroups,
  releaseRecords,
  setGroup,
} from "../handlers/groups.ts";
import { checkHealth, listHealth, watchHealth } from "../handlers/health.ts";
import { read } from "../handlers/read.ts";
import { readLog } from "../handlers/read-log.ts";
import { leaseRecords, receiveRecords } from "../handlers/receive.ts";
import {
  type AppendCommand,
  appendCommand,
  formOf,
  jsonMaxRecords,
  readQuery,
  streamIdOf,
  tailQuery,
} from "../handlers/requests.ts";
import { tail } from "../handlers/tail.ts";
import { createToken, listTokens, revokeToken } from "../handlers/tokens.ts";
import { watch } from "../handlers/watch.ts";
import { reflect } from "./reflection.ts";

/** Context key of the call that a request belongs to. */
export const callKey = createContextKey<Call | undefined>(undefined, { description: "the call" });

/** Adds the RPCs of tailrace to a router whose requests have only one encoding. */
export function addServices(router: ConnectRouter, api: ApiContext, encoding: Encoding): void {
  switch (encoding) {
    case "json":
      addAppends(router, api);
      break;
    case "protobuf":
      addAppendsOfBytes(router, api);
      break;
  }
  router.rpc(LogService.method.read, (request, context) => readOnce(api, request, context, encoding));
  router.rpc(LogService.method.tail, (request, context) => tailFrames(api, request, context, encoding));
  router.rpc(LogService.method.fence, (request, context) => mapped(api, context, (call) => fence(api, request, call)));
  router.service(StreamService, {
    createStream: (request, context) => mapped(api, context, (call) => createStream(api, request, call)),
    updateStream: (request, context) => mapped(api, context, (call) => updateStream(api, request, call)),
    getStream: (request, context) => mapped(api, context, (call) => getStream(api, request, call)),
    listStreams: (request, context) => mapped(api, context, (call) => listStreams(api, request, call)),
    watch: (request, context) => watch(api, request, callOf(context)),
    deleteStream: (request, context) => mapped(api, context, (call) => deleteStream(api, request, call)),
    trimStream: (request, context) => mapped(api, context, (call) => trimStream(api, request, call)),
    readLog: (request, context) => mapped(api, context, (call) => readLog(api, request, call)),
  });
  router.service(ConsumerService, {
    commitCursor: (request, context) => mapped(api, context, (call) => commitCursor(api, request, call)),
    setCursor: (request, context) => mapped(api, context, (call) => setCursor(api, request, call)),
    getCursor: (request, context) => mapped(api, context, (call) => getCursor(api, request, call)),
    listCursors: (request, context) => mapped(api, context, (call) => listCursors(api, request, call)),
    deleteCursor: (request, context) => mapped(api, context, (call) => deleteCursor(api, request, call)),
    receiveRecords: (request, context) => mapped(api, context, (call) => receiveRecords(api, request, call)),
    acknowledgeRecords: (request, context) => mapped(api, context, (call) => acknowledgeRecords(api, request, call)),
    releaseRecords: (request, context) => mapped(api, context, (call) => releaseRecords(api, request, call)),
    extendLease: (request, context) => mapped(api, context, (call) => extendLease(api, request, call)),
    setGroup: (request, context) => mapped(api, context, (call) => setGroup(api, request, call)),
    getGroup: (request, context) => mapped(api, context, (call) => getGroup(api, request, call)),
    listGroups: (request, context) => mapped(api, context, (call) => listGroups(api, request, call)),
    deleteGroup: (request, context) => mapped(api, context, (call) => deleteGroup(api, request, call)),
  });
  router.service(LeaseService, {
    leaseRecords: (request, context) => mapped(api, context, (call) => leaseRecords(api, request, call)),
  });
  router.service(ClusterService, {
    getServers: (request, context) => mapped(api, context, (call) => getServers(api, request, call)),
    watchServers: (request, context) => watchServers(api, request, callOf(context)),
    addVoter: (request, context) => mapped(api, context, (call) => addVoter(api, request, call)),
    removeVoter: (request, context) => mapped(api, context, (call) => removeVoter(api, request, call)),
    recoverStreams: (request, context) => mapped(api, context, (call) => recoverStreams(api, request, call)),
    transferLeadership: (request, context) => mapped(api, context, (call) => transferLeadership(api, request, call)),
  });
  router.service(DebugService, {
    getActivity: (request, context) => mapped(api, context, (call) => getActivity(api, request, call)),
    getDiagnostics: (request, context) => mapped(api, context, (call) => getDiagnostics(api, request, call)),
    getLogLevel: (request, context) => mapped(api, context, (call) => getLogLevel(api, request, call)),
    setLogLevel: (request, context) => mapped(api, context, (call) => setLogLevel(api, request, call)),
    getRecentLog: (request, context) => mapped(api, context, (call) => getRecentLog(api, request, call)),
    profile: (request, context) => mapped(api, context, (call) => profile(api, request, call)),
  });
  router.service(AccessService, {
    getPolicy: (_, context) => mapped(api, context, (call) => getPolicy(api, call)),
    setPolicy: (request, context) => mapped(api, context, (call) => setPolicy(api, request, call)),
    checkAccess: (request, context) => mapped(api, context, (call) => checkAccess(api, request, call)),
    createToken: (request, context) => mapped(api, context, (call) => createToken(api, request, call)),
    listTokens: (_, context) => mapped(api, context, (call) => listTokens(api, call)),
    revokeToken: (request, context) => mapped(api, context, (call) => revokeToken(api, request, call)),
  });
}

/** Adds health and reflection. */
export function addStandardServices(router: ConnectRouter, api: ApiContext, readiness: ReadinessWatch): void {
  router.service(Health, {
    check: ({ service }, context) => checkHealth(api, service, callOf(context)),
    list: () => listHealth(api),
    watch: ({ service }, context) => watchHealth(api, readiness, service, callOf(context)),
  });
  // The two versions differ only in the name of their package.
  for (const parent of [ServerReflection, AlphaReflection]) {
    const method = { ...ServerReflection.method.serverReflectionInfo, parent };
    router.rpc(method, (requests, context) => reflect(api, requests, callOf(context)));
  }
}

/** Appends in JSON: only their records are encoded by the server. */
function addAppends(router: ConnectRouter, api: ApiContext): void {
  const { append: unary, appendStream: stream } = LogService.method;
  router.rpc(unary, async (request, context) => {
    const command = () => appendCommand(request, encoded(request.records));
    return fromBinary(AppendResponseSchema, await append(api, command, callOf(context)));
  });
  router.rpc(stream, (requests, context) => {
    const commands = mapEach(requests, (request) => appendCommand(request, encoded(request.records)));
    return appendResponses(api, commands, context);
  });
}

/** Appends in protobuf: their records stay as they were serialized by the client. */
function addAppendsOfBytes(router: ConnectRouter, api: ApiContext): void {
  const command = (request: Message) => {
    const isAppend = isMessage(request, AppendRequestSchema) || isMessage(request, AppendStreamRequestSchema);
    const known = present(isAppend ? request : undefined, "the request is an append");
    return appendCommand(known, recordsAside(request));
  };
  router.rpc(appendMethod, async (request: Message, context: HandlerContext) =>
    fromBinary(AppendResponseSchema, await append(api, () => command(request), callOf(context))),
  );
  router.rpc(appendStreamMethod, (requests: AsyncIterable<Message>, context: HandlerContext) =>
    appendResponses(api, mapEach(requests, command), context),
  );
}

async function* appendResponses(
  api: ApiContext,
  commands: AsyncIterable<() => AppendCommand>,
  context: HandlerContext,
): AsyncGenerator<AppendStreamResponse> {
  for await (const receipt of appendStream(api, commands, callOf(context))) {
    yield create(AppendStreamResponseSchema, { appended: appendResponse(receipt) });
  }
}

async function readOnce(
  api: ApiContext,
  request: ReadRequest,
  context: HandlerContext,
  encoding: Encoding,
): Promise<ReadResponse> {
  const isGet = context.requestMethod === "GET";
  const query = () => {
    const checked = readQuery(request, api.limits);
    if (encoding !== "json" || checked.form !== "records") return checked;
    return { ...checked, maxRecords: Math.min(checked.maxRecords ?? jsonMaxRecords, jsonMaxRecords) };
  };
  const answer = await read(api, query, callOf(context));
  if (encoding === "json") await api.turns.take(answerCost(answer.batches));
  if (isGet) {
    const { streamId } = streamIdOf(request.streamId, "stream_id");
    context.responseHeader.set("cache-control", cacheControl(api, answer, { stream: request.stream, streamId }));
  }
  return readResponse(answer, formOf(request.form), encoding);
}

async function* tailFrames(
  api: ApiContext,
  request: TailRequest,
  context: HandlerContext,
  encoding: Encoding,
): AsyncGenerator<TailResponse> {
  for await (const frame of tail(api, () => tailQuery(request, api.limits), callOf(context))) {
    yield tailResponse(frame, formOf(request.form), encoding);
  }
}

/** Runs `work`, and converts its errors for the client. */
async function mapped<T>(api: ApiContext, context: HandlerContext, work: (call: Call) => Promise<T>): Promise<T> {
  const call = callOf(context);
  try {
    return await work(call);
  } catch (error) {
    throw api.mapError(error, call.context);
  }
}

function callOf(context: HandlerContext): Call {
  return present(context.values.get(callKey), "each request belongs to a call");
}

function encoded(records: Record[]): Uint8Array {
  return records.length === 0 ? new Uint8Array(0) : toBinary(RecordsSchema, create(RecordsSchema, { records }));
}

/** Turns each request into a function that returns its command, so that an invalid request fails in order. */
async function* mapEach<T>(
  requests: AsyncIterable<T>,
  command: (request: T) => AppendCommand,
): AsyncGenerator<() => AppendCommand> {
  for await (const request of requests) yield () => command(request);
}
