/**
 * The service that the conformance suite calls. Each request specifies its response; `service.proto` of the suite has
 * the rules.
 * @module
 */

import { create, type Message } from "@bufbuild/protobuf";
import { type Any, anyPack } from "@bufbuild/protobuf/wkt";
import { ConnectError, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import { present } from "../../src/base/assert.ts";
import { callKey } from "../../src/server/front/rpc/adapter.ts";
import {
  BidiStreamRequestSchema,
  ClientStreamRequestSchema,
  type ConformancePayload_RequestInfo,
  ConformancePayload_RequestInfoSchema,
  ConformancePayloadSchema,
  type ConformanceService,
  type Error as ErrorDefinition,
  type Header,
  IdempotentUnaryRequestSchema,
  ServerStreamRequestSchema,
  type StreamResponseDefinition,
  UnaryRequestSchema,
  type UnaryResponseDefinition,
} from "./gen/connectrpc/conformance/v1/service_pb.ts";

export const conformanceService: Partial<ServiceImpl<typeof ConformanceService>> = {
  async unary(request, context) {
    return { payload: await payloadOf(request.responseDefinition, context, [anyPack(UnaryRequestSchema, request)]) };
  },

  async idempotentUnary(request, context) {
    const requests = [anyPack(IdempotentUnaryRequestSchema, request)];
    return { payload: await payloadOf(request.responseDefinition, context, requests) };
  },

  async clientStream(messages, context) {
    const requests: Any[] = [];
    let definition: UnaryResponseDefinition | undefined;
    for await (const message of messages) {
      if (requests.length === 0) definition = message.responseDefinition;
      requests.push(anyPack(ClientStreamRequestSchema, message));
    }
    return { payload: await payloadOf(definition, context, requests) };
  },

  async *serverStream(request, context) {
    const info = requestInfo(context, [anyPack(ServerStreamRequestSchema, request)]);
    if (request.responseDefinition === undefined) return;
    addHeaders(request.responseDefinition, context);
    yield* answers(request.responseDefinition, 0, info);
  },

  async *bidiStream(messages, context) {
    let definition: StreamResponseDefinition | undefined;
    let isFullDuplex = false;
    let isFirst = true;
    let sent = 0;
    let requests: Any[] = [];
    for await (const message of messages) {
      requests.push(anyPack(BidiStreamRequestSchema, message));
      if (isFirst) {
        isFirst = false;
        isFullDuplex = message.fullDuplex;
        definition = message.responseDefinition;
        if (definition !== undefined) addHeaders(definition, context);
      }
      if (!isFullDuplex) continue;
      const data = definition?.responseData[sent];
      if (data === undefined) break;
      await delay(definition?.responseDelayMs);
      const info =
        sent === 0 ? requestInfo(context, requests) : create(ConformancePayload_RequestInfoSchema, { requests });
      yield { payload: create(ConformancePayloadSchema, { data, requestInfo: info }) };
      sent++;
      requests = [];
    }
    if (definition !== undefined) yield* answers(definition, sent, requestInfo(context, requests));
  },
};

/**
 * Yields the responses from number `sent` on, then the error if there is one. The first response describes the request.
 */
async function* answers(definition: StreamResponseDefinition, sent: number, info: ConformancePayload_RequestInfo) {
  const { responseData, responseDelayMs, error } = definition;
  for (const [index, data] of responseData.entries()) {
    if (index < sent) continue;
    await delay(responseDelayMs);
    yield { payload: create(ConformancePayloadSchema, index === 0 ? { data, requestInfo: info } : { data }) };
  }
  if (error !== undefined) throw errorOf(error, responseData.length === 0 ? info : undefined);
}

async function payloadOf(definition: UnaryResponseDefinition | undefined, context: HandlerContext, requests: Any[]) {
  const info = requestInfo(context, requests);
  if (definition === undefined) return create(ConformancePayloadSchema, { requestInfo: info });
  addHeaders(definition, context);
  await delay(definition.responseDelayMs);
  const { response } = definition;
  if (response.case === "error") throw errorOf(response.value, info);
  const data = response.case === "responseData" ? response.value : new Uint8Array(0);
  return create(ConformancePayloadSchema, { data, requestInfo: info });
}

function requestInfo(context: HandlerContext, requests: Any[]): ConformancePayload_RequestInfo {
  const { remainingMs } = present(context.values.get(callKey), "each request belongs to a call");
  const query = new URL(context.url).searchParams;
  return create(ConformancePayload_RequestInfoSchema, {
    requestHeaders: headersIn(context.requestHeader),
    requests,
    ...(remainingMs === undefined ? {} : { timeoutMs: BigInt(Math.round(remainingMs)) }),
    ...(context.requestMethod === "GET" ? { connectGetInfo: { queryParams: headersIn(query) } } : {}),
  });
}

function headersIn(entries: Iterable<[string, string]>) {
  return [...entries].map(([name, value]) => ({ name, value: [value] }));
}

function addHeaders(
  { responseHeaders, responseTrailers }: { responseHeaders: Header[]; responseTrailers: Header[] },
  context: HandlerContext,
): void {
  for (const { name, value } of responseHeaders) for (const one of value) context.responseHeader.append(name, one);
  for (const { name, value } of responseTrailers) for (const one of value) context.responseTrailer.append(name, one);
}

function errorOf({ code, message, details }: ErrorDefinition, info: Message | undefined): ConnectError {
  const error = new ConnectError(message ?? "", Number(code));
  error.details = details.map(({ typeUrl, value }) => ({ type: typeUrl.slice(typeUrl.lastIndexOf("/") + 1), value }));
  if (info !== undefined) error.details.push({ desc: ConformancePayload_RequestInfoSchema, value: info });
  return error;
}

function delay(delayMs = 0): Promise<void> | undefined {
  return delayMs === 0 ? undefined : new Promise((resolve) => setTimeout(resolve, delayMs));
}
