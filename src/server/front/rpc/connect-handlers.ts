/**
 * Builds the connect-es handlers of an operation. Most operations take and return their RPC's messages. Those that
 * carry records are converted here.
 * @module
 */

import { create, type DescMethod, fromBinary, isMessage, type Message, toBinary } from "@bufbuild/protobuf";
import { createConnectRouter, type HandlerContext } from "@connectrpc/connect";
import type { UniversalHandler } from "@connectrpc/connect/protocol";
import { assert, present } from "../../../base/assert.ts";
import { compressions, compressionsWithin } from "../../../protocol/compression.ts";
import { jsonTextDecoder } from "../../../protocol/json-text.ts";
import { queryIn } from "../../../protocol/protocols.ts";
import type {
  AppendManyRequest,
  ReadRequest,
  ReadResponse,
  TailRequest,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import {
  AppendManyResponseSchema,
  AppendRequestSchema,
  AppendResponseSchema,
  AppendStreamRequestSchema,
  AppendStreamResponseSchema,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { type Record, RecordsSchema } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import { appendMethod, appendStreamMethod, undecodedRecords } from "../../../wire/undecoded-records.ts";
import type { Call } from "../../service/call/call.ts";
import type { RpcOperation } from "../../service/operation.ts";
import { requestMaxAppends } from "../../service/operations/append-many.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { AppendCommand } from "../../service/operations/requests.ts";
import { appendCommand, jsonMaxRecords, readQuery, tailQuery } from "../../service/operations/requests.ts";
import type { Encoding } from "../../service/operations/responses.ts";
import { appendResponse } from "../../service/operations/responses.ts";
import { streamService } from "../../service/operations/streams.ts";
import { cacheControl } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { encodeInTurns } from "../in-turns.ts";
import { type CallHandler, callKey } from "./adapter.ts";
import { decodeAppend } from "./hot-handlers.ts";
import { serveAppends, serveKeepAlives } from "./part-results.ts";
import { binaryReadResponse, jsonReadResponse, responseEncoder } from "./read-response.ts";
import { actualRequest, RequestMessages } from "./request-messages.ts";
import { tailSender } from "./tail-sender.ts";

/** Returns the handler for a call. */
export type ConnectHandlers = (call: HttpCall, encoding: Encoding) => CallHandler & Pick<RequestMessages, "check">;

interface Conversion {
  /** The method as connect-es should decode it. */
  readonly method: DescMethod;
  /** Resolves with the response, or with the responses of a streaming call. */
  run(request: never, call: HttpCall, context: HandlerContext): unknown;
}

export function connectHandlers(api: FrontContext, operation: RpcOperation, readMaxBytes: number): ConnectHandlers {
  const plain: Conversion = {
    method: operation.method,
    run: (request, call) => api.pipeline.run(operation, request, call),
  };
  const [json, protobuf] = [recordConversion(api, operation, "json"), recordConversion(api, operation, "protobuf")];
  const forJson = handlerOf(api, json ?? plain, readMaxBytes);
  const shared = { json: forJson, protobuf: protobuf === undefined ? forJson : handlerOf(api, protobuf, readMaxBytes) };
  return (call, encoding) => {
    const { method } = shared[encoding];
    const isAppend = operation === logService.append || operation === logService.appendStream;
    const isKept = !isAppend && operation !== logService.tail && method.methodKind !== "bidi_streaming";
    const memory = api.bodyMemory.of(call);
    const rules = {
      isJson: encoding === "json",
      limits: isAppend ? api.limits : undefined,
      memory: isKept ? memory : undefined,
    };
    const { check, prepare } = new RequestMessages(api, call, method, rules);
    if (!hasCompressedMessages(call)) return { handler: shared[encoding], check, prepare };
    // connect-es doesn't tell a decompressor its call, whose memory the output must count in.
    const counted = compressionsWithin(memory, prepare);
    return { handler: handlerOf(api, { json, protobuf }[encoding] ?? plain, readMaxBytes, counted), check, prepare };
  };
}

function hasCompressedMessages({ channel }: HttpCall): boolean {
  const inQuery = channel.method === "GET" ? queryIn(channel.url) : undefined;
  const names = [
    channel.header("grpc-encoding"),
    channel.header("connect-content-encoding"),
    inQuery?.get("compression"),
  ];
  return names.some((name) => name && name !== "identity");
}

function handlerOf(
  api: FrontContext,
  { method, run }: Conversion,
  readMaxBytes: number,
  accepted = compressions,
): UniversalHandler {
  const unary = async (request: never, context: HandlerContext) => {
    const call = callOf(context);
    try {
      return await run(actualRequest(call, request) as never, call, context);
    } catch (error) {
      throw api.mapError(error, call.context);
    }
  };
  async function* streaming(request: never, context: HandlerContext) {
    const call = callOf(context);
    try {
      const actual =
        method.methodKind === "bidi_streaming" ? actualRequests(call, request) : actualRequest(call, request);
      yield* (await run(actual as never, call, context)) as AsyncIterable<unknown>;
    } catch (error) {
      throw api.mapError(error, call.context);
    }
  }
  // The connect-es serialization accepts these two codecs, although the router's option type doesn't declare them.
  const jsonOptions = { ignoreUnknownFields: true, textDecoder: jsonTextDecoder(method), textEncoder: responseEncoder };
  const router = createConnectRouter({ acceptCompression: [...accepted], readMaxBytes, jsonOptions });
  router.rpc(method, (method.methodKind === "unary" ? unary : streaming) as never);
  return present(router.handlers[0], "the router has the RPC");
}

async function* actualRequests(call: HttpCall, messages: AsyncIterable<Message>): AsyncIterable<Message> {
  for await (const message of messages) yield actualRequest(call, message);
}

function callOf(context: HandlerContext): HttpCall {
  return present(context.values.get(callKey), "each request belongs to a call");
}

/**
 * Undefined for an operation that carries no records and no parts. Records in protobuf requests are stored as the client serialized
 * them. Records in JSON requests are converted to protobuf.
 */
function recordConversion(api: FrontContext, operation: RpcOperation, encoding: Encoding): Conversion | undefined {
  const { pipeline, limits } = api;
  const { method } = operation;
  const isJson = encoding === "json";
  const commandOf = (request: Message): AppendCommand => {
    const isAppend = isMessage(request, AppendRequestSchema) || isMessage(request, AppendStreamRequestSchema);
    assert(isAppend, "the request is an append");
    const command = appendCommand(
      request,
      isJson && !request.$unknown ? encoded(request.records) : undecodedRecords(request),
    );
    dropFields(request);
    return command;
  };
  // Validation is deferred, so that a streaming call answers the earlier requests before it fails on an invalid one.
  async function* commandsOf(requests: AsyncIterable<Message>) {
    for await (const request of requests) yield () => commandOf(request);
  }
  switch (operation) {
    case logService.append:
      return {
        method: isJson ? method : appendMethod,
        run: async (request: Message, call) =>
          fromBinary(AppendResponseSchema, await pipeline.run(logService.append, commandOf(request), call)),
      };
    case logService.appendStream:
      return {
        method: isJson ? method : appendStreamMethod,
        async *run(requests: AsyncIterable<Message>, call) {
          for await (const receipt of await pipeline.run(logService.appendStream, commandsOf(requests), call)) {
            yield create(AppendStreamResponseSchema, { appended: appendResponse(receipt) });
          }
        },
      };
    case logService.appendMany:
      return {
        method,
        async *run({ appends }: AppendManyRequest, call) {
          const requests = appends.slice(0, requestMaxAppends + 1).map((each) => toBinary(AppendRequestSchema, each));
          for await (const response of serveAppends(api, requests.map(decodeAppend), call)) {
            yield fromBinary(AppendManyResponseSchema, response);
          }
        },
      };
    case streamService.keepAliveMany:
      return { method, run: (request, call) => serveKeepAlives(api, request, call) };
    case logService.read:
      return { method, run: (request: ReadRequest, call, context) => readOnce(api, request, call, context, encoding) };
    case logService.tail:
      return {
        method,
        // biome-ignore lint/correctness/useYield: the responses bypass connect-es, which only ends the call
        async *run(request: TailRequest, call, context) {
          const query = tailQuery(request, limits);
          dropFields(request);
          const send = tailSender(call, context.responseHeader, query.form, encoding);
          await pipeline.run(logService.tail, { ...query, send }, call);
        },
      };
    default:
      return undefined;
  }
}

async function readOnce(
  api: FrontContext,
  request: ReadRequest,
  call: Call,
  context: HandlerContext,
  encoding: Encoding,
): Promise<ReadResponse> {
  const query = readQuery(request, api.limits, "encoded");
  const isLimited = encoding === "json" && query.form === "records";
  const maxRecords = isLimited ? Math.min(query.maxRecords ?? jsonMaxRecords, jsonMaxRecords) : query.maxRecords;
  const result = await api.pipeline.run(logService.read, { ...query, maxRecords }, call);
  if (context.requestMethod === "GET") {
    context.responseHeader.set(
      "cache-control",
      cacheControl(api, result, { stream: query.stream, streamId: query.streamId }),
    );
  }
  if (encoding === "protobuf") return binaryReadResponse(result, query.form);
  return encodeInTurns(call, jsonReadResponse(result, query.form, context.signal));
}

/** connect-es keeps a request until its call ends, and the decoded fields may be far larger than the counted bytes. */
function dropFields(request: Message): void {
  for (const name of Object.keys(request)) Reflect.set(request, name, undefined);
}

function encoded(records: Record[]): Uint8Array {
  return records.length === 0 ? new Uint8Array(0) : toBinary(RecordsSchema, create(RecordsSchema, { records }));
}
