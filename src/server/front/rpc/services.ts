/**
 * The RPCs for the connect-es router: each parses the request, calls one handler, and converts the result.
 * @module
 */
import { create, fromBinary, isMessage, type Message, toBinary } from "@bufbuild/protobuf";
import { type ConnectRouter, createContextKey, type HandlerContext } from "@connectrpc/connect";
import { assert, present } from "../../../base/assert.ts";
import { ServerReflection } from "../../../wire/gen/grpc/reflection/v1/reflection_pb.ts";
import { ServerReflection as AlphaReflection } from "../../../wire/gen/grpc/reflection/v1alpha/reflection_pb.ts";
import { Health } from "../../../wire/gen/health/v1/health_pb.ts";
import { LeaseService } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { AccessService } from "../../../wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService } from "../../../wire/gen/tailrace/v1/cluster_pb.ts";
import { ConsumerService } from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { DebugService } from "../../../wire/gen/tailrace/v1/debug_pb.ts";
import {
  AppendRequestSchema,
  AppendResponseSchema,
  AppendStreamRequestSchema,
  AppendStreamResponseSchema,
  LogService,
  type ReadRequest,
  type ReadResponse,
  type TailRequest,
  type TailResponse,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { type Record, RecordsSchema } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import { StreamService } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { appendMethod, appendStreamMethod, undecodedRecords } from "../../../wire/undecoded-records.ts";
import { cacheControl } from "../caching.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { ReadinessWatch } from "../../service/readiness.ts";
import { checkAccess, getPolicy, setPolicy } from "../../service/operations/access.ts";
import { append } from "../../service/operations/append.ts";
import { appendStream } from "../../service/operations/append-stream.ts";
import {
  addVoter,
  getServers,
  recoverStreams,
  removeVoter,
  transferLeadership,
  watchServers,
} from "../../service/operations/cluster.ts";
import { commitCursor, deleteCursor, getCursor, listCursors, setCursor } from "../../service/operations/cursors.ts";
import { endRoutes } from "../../service/operations/dead-letter-routes.ts";
import { getActivity, getDiagnostics, getLogLevel, getRecentLog, profile, setLogLevel } from "../../service/operations/debug.ts";
import { fence } from "../../service/operations/fence.ts";
import {
  acknowledgeRecords,
  deleteGroup,
  extendLease,
  getGroup,
  listGroups,
  releaseRecords,
  setGroup,
} from "../../service/operations/groups.ts";
import { checkHealth, listHealth, watchHealth } from "./health.ts";
import { read } from "../../service/operations/read.ts";
import { readLog } from "../../service/operations/read-log.ts";
import { leaseRecords, receiveRecords } from "../../service/operations/receive.ts";
import {
  type AppendCommand,
  appendCommand,
  formOf,
  jsonMaxRecords,
  readQuery,
  requestedStreamId,
  tailQuery,
} from "../../service/operations/requests.ts";
import { decodingCost } from "../../service/operations/response-size.ts";
import { appendResponse, type Encoding, readResponse, tailResponse } from "../../service/operations/responses.ts";
import { createStream, deleteStream, getStream, listStreams, trimStream, updateStream } from "../../service/operations/streams.ts";
import { tail } from "../../service/operations/tail.ts";
import { createToken, listTokens, revokeToken } from "../../service/operations/tokens.ts";
import { watch } from "../../service/operations/watch.ts";
import { reflect } from "./reflection.ts";

/** Context key of the call that a request belongs to. */
export const callKey = createContextKey<Call | undefined>(undefined, { description: "the call" });

/** Adds the RPCs of tailrace to a router. All requests to that router must have the given encoding. */
export function addServices(router: ConnectRouter, api: ApiContext, encoding: Encoding): void {
  addAppends(router, api, encoding);
  router.rpc(LogService.method.read, (request, context) => readOnce(api, request, context, encoding));
  router.rpc(LogService.method.tail, (request, context) => tailFrames(api, request, context, encoding));
  router.rpc(LogService.method.fence, unary(api, fence));
  router.service(StreamService, {
    createStream: unary(api, createStream),
    updateStream: unary(api, updateStream),
    getStream: unary(api, getStream),
    listStreams: unary(api, listStreams),
    watch: (request, context) => watch(api, request, callOf(context)),
    deleteStream: unary(api, deleteStream),
    trimStream: unary(api, trimStream),
    readLog: unary(api, readLog),
  });
  router.service(ConsumerService, {
    commitCursor: unary(api, commitCursor),
    setCursor: unary(api, setCursor),
    getCursor: unary(api, getCursor),
    listCursors: unary(api, listCursors),
    deleteCursor: unary(api, deleteCursor),
    receiveRecords: unary(api, receiveRecords),
    acknowledgeRecords: unary(api, acknowledgeRecords),
    releaseRecords: unary(api, releaseRecords),
    extendLease: unary(api, extendLease),
    setGroup: unary(api, setGroup),
    getGroup: unary(api, getGroup),
    listGroups: unary(api, listGroups),
    deleteGroup: unary(api, deleteGroup),
  });
  router.service(LeaseService, { leaseRecords: unary(api, leaseRecords), endRoutes: unary(api, endRoutes) });
  router.service(ClusterService, {
    getServers: unary(api, getServers),
    watchServers: (request, context) => watchServers(api, request, callOf(context)),
    addVoter: unary(api, addVoter),
    removeVoter: unary(api, removeVoter),
    recoverStreams: unary(api, recoverStreams),
    transferLeadership: unary(api, transferLeadership),
  });
  router.service(DebugService, {
    getActivity: unary(api, getActivity),
    getDiagnostics: unary(api, getDiagnostics),
    getLogLevel: unary(api, getLogLevel),
    setLogLevel: unary(api, setLogLevel),
    getRecentLog: unary(api, getRecentLog),
    profile: unary(api, profile),
  });
  router.service(AccessService, {
    getPolicy: unary(api, (_api, _request, call) => getPolicy(api, call)),
    setPolicy: unary(api, setPolicy),
    checkAccess: unary(api, checkAccess),
    createToken: unary(api, createToken),
    listTokens: unary(api, (_api, _request, call) => listTokens(api, call)),
    revokeToken: unary(api, revokeToken),
  });
}

/** Adds health and reflection. */
export function addStandardServices(router: ConnectRouter, api: ApiContext): void {
  const readiness = new ReadinessWatch(api);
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

/**
 * Records in protobuf requests are stored as the client serialized them. Records in JSON requests are converted to
 * protobuf.
 */
function addAppends(router: ConnectRouter, api: ApiContext, encoding: Encoding): void {
  const isJson = encoding === "json";
  // Validation is deferred, so that a streaming call answers the earlier requests before it fails on an invalid one.
  const commandOf = (request: Message) => (): AppendCommand => {
    const isAppend = isMessage(request, AppendRequestSchema) || isMessage(request, AppendStreamRequestSchema);
    assert(isAppend, "the request is an append");
    return appendCommand(request, isJson ? encoded(request.records) : undecodedRecords(request));
  };
  async function* commandsOf(requests: AsyncIterable<Message>) {
    for await (const request of requests) yield commandOf(request);
  }
  const single: typeof appendMethod = isJson ? LogService.method.append : appendMethod;
  router.rpc(single, async (request: Message, context: HandlerContext) =>
    fromBinary(AppendResponseSchema, await append(api, commandOf(request), callOf(context))),
  );
  const streamed: typeof appendStreamMethod = isJson ? LogService.method.appendStream : appendStreamMethod;
  router.rpc(streamed, async function* (requests: AsyncIterable<Message>, context: HandlerContext) {
    for await (const receipt of appendStream(api, commandsOf(requests), callOf(context))) {
      yield create(AppendStreamResponseSchema, { appended: appendResponse(receipt) });
    }
  });
}

async function readOnce(
  api: ApiContext,
  request: ReadRequest,
  context: HandlerContext,
  encoding: Encoding,
): Promise<ReadResponse> {
  const query = () => {
    const checked = readQuery(request, api.limits);
    if (encoding !== "json" || checked.form !== "records") return checked;
    return { ...checked, maxRecords: Math.min(checked.maxRecords ?? jsonMaxRecords, jsonMaxRecords) };
  };
  const answer = await read(api, query, callOf(context), "encoded");
  if (encoding === "json") await api.turns.take(decodingCost(answer.batches));
  if (context.requestMethod === "GET") {
    const streamId = requestedStreamId(request);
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

/** Adapts a handler to the connect-es router, and converts its errors for the client. */
function unary<I, O>(
  api: ApiContext,
  handler: (api: ApiContext, request: I, call: Call) => Promise<O>,
): (request: I, context: HandlerContext) => Promise<O> {
  return async (request, context) => {
    const call = callOf(context);
    try {
      return await handler(api, request, call);
    } catch (error) {
      throw api.mapError(error, call.context);
    }
  };
}

function callOf(context: HandlerContext): Call {
  return present(context.values.get(callKey), "each request belongs to a call");
}

function encoded(records: Record[]): Uint8Array {
  return records.length === 0 ? new Uint8Array(0) : toBinary(RecordsSchema, create(RecordsSchema, { records }));
}
