/**
 * The front of the Durable Streams protocol. docs/reference/durable-streams.md says how it maps onto streams.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { DeleteStreamRequestSchema } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Endpoint } from "../../service/call/endpoint.ts";
import { durableStreams } from "../../service/operations/durable-streams.ts";
import { logService } from "../../service/operations/log-service.ts";
import { streamService } from "../../service/operations/streams.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { decodedName, pathBelow } from "../paths.ts";
import { unsupportedMethod } from "../problems.ts";
import { serveDirect, serveUnknown, serveWeb, type WebProtocol } from "../web-call.ts";
import type { WebRequest } from "../web-request.ts";
import type { AnyResponse } from "../web-response.ts";
import { appendBody } from "./append.ts";
import { catchUp } from "./catch-up.ts";
import { createStream } from "./create.ts";
import { followStream } from "./events.ts";
import { durableStreamsPrefix } from "./headers.ts";
import { describeStream, longPoll, readingIn } from "./read.ts";
import { errorResponse, safetyHeaders } from "./reply.ts";

export const durableStreamsPattern = `${durableStreamsPrefix}*`;

interface Route {
  readonly endpoint: Endpoint;
  readonly serve: (web: WebRequest, api: FrontContext, call: HttpCall, name: string) => Promise<AnyResponse>;
}

/** @param operation A route is admitted and audited like the operation that it runs, but under its own name. */
function route(name: string, operation: Omit<Endpoint, "name">, serve: Route["serve"]): Route {
  return { endpoint: { ...operation, name: `durable_streams/${name}`, pattern: durableStreamsPattern }, serve };
}

/** The routes that return their response, by method. A GET is a long poll. */
export const routes = {
  PUT: route("create", durableStreams.create, createStream),
  POST: route("append", logService.append, appendBody),
  GET: route("poll", durableStreams.poll, (web, api, call, name) => longPoll(web, api, call, name, readingIn(web))),
  HEAD: route("head", durableStreams.head, describeStream),
  DELETE: route("delete", streamService.deleteStream, deleteStream),
} as const;

/** The other two kinds of GET write to the exchange themselves. */
const read: Endpoint = { ...logService.read, name: "durable_streams/read", pattern: durableStreamsPattern };
const follow: Endpoint = { ...logService.tail, name: "durable_streams/follow", pattern: durableStreamsPattern };

const methods = ["PUT", "POST", "GET", "HEAD", "DELETE"] as const;

const protocol: WebProtocol = { name: "durable_streams", headers: safetyHeaders, errorResponse };

export function serveDurableStreams(api: FrontContext, web: WebRequest): Promise<Response> | undefined {
  const method = methods.find((known) => known === web.exchange.method);
  if (method === undefined) {
    return serveUnknown(api, web, durableStreamsPattern, (requestId) => unsupportedMethod(web, methods, { requestId }));
  }
  const name = () => decodedName(pathBelow(web, durableStreamsPrefix));
  if (method === "GET" && web.query.get("live") !== "long-poll") {
    const [endpoint, serve] = web.query.get("live") === "sse" ? [follow, followStream] : [read, catchUp];
    return serveDirect(api, web, endpoint, (call) => serve(api, call, name(), readingIn(web)), protocol);
  }
  const { endpoint, serve } = routes[method];
  return serveWeb(api, web, endpoint, (call) => serve(web, api, call, name()), protocol);
}

async function deleteStream(_web: WebRequest, api: FrontContext, call: HttpCall, name: string): Promise<Response> {
  await api.pipeline.run(streamService.deleteStream, create(DeleteStreamRequestSchema, { name }), call);
  return new Response(null, { status: 204 });
}
