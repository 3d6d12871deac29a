/**
 * The front for gRPC, gRPC-Web and Connect: one handler, which finds the operation of a request and passes it to the
 * pipeline. The call is decoded and encoded on the hot path if it can be, or else by the connect-es handlers.
 * @module
 */

import { Code, type ConnectError } from "@connectrpc/connect";
import type { Exchange, ResponseHeaders } from "../../../http/exchange.ts";
import { withoutTokenSecrets } from "../../../model/token-secrets.ts";
import { withDetail } from "../../../protocol/errors.ts";
import { sendError } from "../../../protocol/framing.ts";
import { isWebText } from "../../../protocol/grpc-web-text.ts";
import { queryIn, type RpcProtocol, requestKindOf } from "../../../protocol/protocols.ts";
import { pathOf } from "../../../routing/peers.ts";
import { Fate } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import type { Endpoint } from "../../service/call/endpoint.ts";
import type { RpcOperation } from "../../service/operation.ts";
import { clientOperations, peerOperations } from "../../service/operations/all.ts";
import { appendManyMaxBytes } from "../../service/operations/append-many.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { Outcome } from "../../service/pipeline.ts";
import { noStore, varyByEncoding } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import type { Cors } from "../cors.ts";
import { serveByConnect } from "./adapter.ts";
import { type ConnectHandlers, connectHandlers } from "./connect-handlers.ts";
import { healthOperations } from "./health.ts";
import { type HotHandler, hotHandlers } from "./hot-handlers.ts";
import { hotProtocol, serveHot } from "./hot-path.ts";
import { reflectionOperations } from "./reflection.ts";

export interface RpcFront {
  /** Paths of the RPCs that clients can call. */
  readonly paths: readonly string[];
  /** Whether a request to another path is meant as an RPC. */
  accepts(exchange: Exchange): boolean;
  /** Serves one request. An unknown RPC is answered with an error. */
  serve(exchange: Exchange): void;
}

interface Rpc {
  readonly operation: RpcOperation;
  readonly handlers: ConnectHandlers;
  readonly hot: HotHandler | undefined;
  /** Has the limits of this RPC. */
  readonly context: FrontContext;
  /** Whether it belongs to the standard gRPC health or reflection service. */
  readonly isStandard: boolean;
}

/**
 * The value of `request_max_bytes` for the health and reflection services. It is low, so that unauthenticated clients
 * can't use up the memory that is available to request bodies.
 */
const standardRequestMaxBytes = 16 << 10;

const unknownRpc: Endpoint = { name: "unknown", needs: { of: "admission" }, isQuiet: true };

export function createRpcFront(api: FrontContext): RpcFront {
  const hot = hotHandlers(api);
  const limitedTo = (requestMaxBytes: number): FrontContext => ({
    ...api,
    limits: { ...api.limits, requestMaxBytes },
    mapError: (error, context) => api.mapError(error, { ...context, requestMaxBytes }),
  });
  const contextOf = (operation: RpcOperation) =>
    operation === logService.appendMany ? limitedTo(Math.min(appendManyMaxBytes, api.limits.requestMaxBytes)) : api;
  const entries = (operations: readonly RpcOperation[], isStandard = false) =>
    operations.map((operation): [string, Rpc] => {
      const context = isStandard ? limitedTo(standardRequestMaxBytes) : contextOf(operation);
      const handlers = connectHandlers(api, operation, context.limits.requestMaxBytes);
      return [pathOf(operation.method), { operation, handlers, hot: hot.get(operation), context, isStandard }];
    });
  const standard = [...healthOperations(api), ...reflectionOperations];
  const ofClients = new Map([...entries(clientOperations), ...entries(standard, true)]);
  const ofPeers = new Map([...ofClients, ...entries(peerOperations)]);

  return {
    paths: [...ofClients.keys()],
    accepts: ({ method, contentType, url }) =>
      ofPeers.has(url) || (method === "POST" && /^application\/(grpc|connect|proto)/.test(contentType)),
    serve(exchange) {
      // The path as it was sent: Hono also routes other spellings here, which a proxy's rules might not recognize.
      const queryAt = exchange.url.indexOf("?");
      const path = queryAt < 0 ? exchange.url : exchange.url.slice(0, queryAt);
      exchange.extraHeaders = extraHeaders(api.cors, exchange);
      const rpc = (exchange.isForwarded ? ofPeers : ofClients).get(path);
      const hotIn = rpc?.hot && hotProtocol(exchange, rpc.hot);
      const protocol = hotIn ?? requestKindOf(exchange).protocol;
      api.pipeline.serve(rpc?.operation ?? unknownRpc, exchange, {
        protocol,
        serve(call) {
          // A header that differs per call defeats header compression. The hot path of Append and Read therefore omits
          // the request id, unless the id also appears in a span or log line.
          const carriesRecords = rpc?.operation === logService.append || rpc?.operation === logService.read;
          if (hotIn === undefined || !carriesRecords || api.reports.isReported(call)) addIdHeaders(api, call);
          if (rpc === undefined) return rejectUnknown(call, protocol, path);
          try {
            api.pipeline.authorizeEarly(rpc.operation, call);
          } catch (error) {
            return Promise.reject(error);
          }
          return rpc.hot && hotIn ? serveHot(rpc.context, call, hotIn, rpc.hot) : serveOther(call, rpc);
        },
        fail(call, failure) {
          addIdHeaders(api, call);
          sendError(exchange, protocol, failure);
        },
        ended: () => exchange.handlerEnded(),
      });
    },
  };
}

/** Serves a call that has no hot path. */
async function serveOther(call: HttpCall, { operation, handlers, context, isStandard }: Rpc): Promise<Outcome> {
  const { channel: exchange } = call;
  const kind = requestKindOf(exchange);
  const streamsRequests = operation.method.methodKind === "bidi_streaming";
  // Reflection also serves clients that can't stream: they send all their requests first.
  const canStream = kind.protocol === "grpc" || (exchange.isHttp2 && !isWebText(exchange.contentType));
  const isHalfDuplex = streamsRequests && isStandard && !canStream;
  if (streamsRequests && !exchange.isHttp2 && kind.isEnveloped && !isHalfDuplex) throw needsHttp2(call);
  const handler = handlers(call, kind.isJson ? "json" : "protobuf");
  if (exchange.method === "GET") {
    const query = queryIn(exchange.url);
    handler.check(Buffer.from(query.get("message") ?? "", query.get("base64") === "1" ? "base64" : "utf8"));
  }
  return await serveByConnect(context, call, kind, handler, isHalfDuplex);
}

function addIdHeaders(api: FrontContext, call: HttpCall): void {
  call.channel.extraHeaders = { ...call.channel.extraHeaders, ...api.reports.headersOf(call) };
}

/** A response to GET can be cached only if the handler allows it. */
function extraHeaders(cors: Cors, exchange: Exchange): ResponseHeaders | undefined {
  const origin = exchange.header("origin");
  // No cache stores the response to a POST, so only pages need the headers.
  if (exchange.method === "POST") return origin === undefined ? undefined : cors.headersFor(origin);
  const exposed = cors.headersFor(origin);
  return { ...exposed, "cache-control": noStore, vary: varyByEncoding(exposed) };
}

async function rejectUnknown(call: HttpCall, protocol: RpcProtocol, path: string): Promise<Outcome> {
  const message = `There is no RPC ${withoutTokenSecrets(path).slice(0, 200)}`;
  const todo = "See tailrace/v1/*.proto for all RPCs";
  // The Connect protocol requires 404 for unknown methods.
  sendError(call.channel, protocol, withDetail(Code.Unimplemented, message, { requestId: call.id, todo }), 404);
  return "ok";
}

/** Replaces the bare status 505 of the connect-es handlers, which clients can't turn into a useful error. */
function needsHttp2({ id, fate }: HttpCall): ConnectError {
  return withDetail(Code.Unimplemented, "Request streaming needs HTTP/2", {
    requestId: id,
    fate: fate === undefined ? Fate.UNSPECIFIED : Fate.NOTHING_WRITTEN,
    todo: "Use HTTP/2 all the way to the node, including proxies: in nginx, use grpc_pass instead of proxy_pass",
  });
}
