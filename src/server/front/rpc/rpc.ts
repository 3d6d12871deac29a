/**
 * The RPCs of the API port: finds the method, begins and ends the call, and chooses its handler.
 * @module
 */
import type { DescMethod } from "@bufbuild/protobuf";
import { Code, type ConnectError, type ConnectRouter, createConnectRouter } from "@connectrpc/connect";
import type { UniversalHandler } from "@connectrpc/connect/protocol";
import { codeToHttpStatus, codeToString, errorToJsonBytes } from "@connectrpc/connect/protocol-connect";
import { withoutTokenSecrets } from "../../../base/token-secrets.ts";
import type { Exchange, ResponseHeaders } from "../../../http/exchange.ts";
import { Health } from "../../../wire/gen/health/v1/health_pb.ts";
import { LeaseService } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { Fate } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import { noStore } from "../caching.ts";
import { beginCall, Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { withDetail } from "../../protocol/errors.ts";
import { changes } from "../../service/audit/audited-calls.ts";
import type { Cors } from "../cors.ts";
import { restPrefix } from "../rest/request.ts";
import { type AdapterContext, serveByConnect } from "./adapter.ts";
import { compressions } from "../../protocol/compression.ts";
import { grpcTrailers } from "../../protocol/framing.ts";
import { isWebText, textTypeOf } from "../../protocol/grpc-web-text.ts";
import {
  type HotHandler,
  type HotStreamHandler,
  hotAppend,
  hotAppendStream,
  hotRead,
  hotTail,
} from "./hot-handlers.ts";
import { endStreamFrame, hotStreamProtocol, serveHotStream } from "./hot-stream.ts";
import { grpcHeaders, hotProtocol, sendGrpcError, serveHot } from "./hot-unary.ts";
import { jsonTextDecoder } from "../../protocol/json-text.ts";
import { type RequestKind, type RpcProtocol, requestKind } from "../../protocol/protocols.ts";
import { addServices, addStandardServices } from "./services.ts";

/** A method and its handler. */
interface Rpc {
  /** `Service/Method`, without the package. */
  readonly name: string;
  readonly isStream: boolean;
  /** Whether clients send requests while they receive responses. */
  readonly streamsRequests: boolean;
  readonly isAppend: boolean;
  /** Whether it changes anything other than records. Such calls are audited. */
  readonly isChange: boolean;
  /** Only other nodes may call it. */
  readonly isPeerOnly: boolean;
  /** Whether the method belongs to the standard gRPC health or reflection service. */
  readonly isStandard: boolean;
  /** Whether the method needs no credential. True for health checks, because probes have no credentials. */
  readonly isPublic: boolean;
  readonly json: UniversalHandler;
  readonly protobuf: UniversalHandler;
  readonly hot: HotHandler | undefined;
  readonly hotStream: HotStreamHandler | undefined;
}

export interface RpcServer {
  /** Paths of all RPCs. */
  readonly paths: readonly string[];
  /** Whether a request is an RPC, by its path or its content type. */
  accepts(exchange: Exchange): boolean;
  /** Serves one request. Unknown RPCs are answered with an error. */
  serve(exchange: Exchange): void;
}

/**
 * The value of `request_max_bytes` for the health and reflection services. It is low, so that unauthenticated clients
 * can't use up the memory that is available to request bodies.
 */
const standardRequestMaxBytes = 16 << 10;

export function createRpcServer(api: ApiContext, cors: Cors): RpcServer {
  const rpcs = methods(api);
  const standardApi: AdapterContext = {
    ...api,
    limits: { ...api.limits, requestMaxBytes: standardRequestMaxBytes },
    mapError: (error, context) => api.mapError(error, { ...context, requestMaxBytes: standardRequestMaxBytes }),
  };
  return {
    paths: [...rpcs].flatMap(([path, { isPeerOnly }]) => (isPeerOnly ? [] : [path])),
    accepts(exchange) {
      // A CORS preflight.
      if (exchange.method === "OPTIONS") return false;
      const path = pathOf(exchange);
      if (rpcs.has(path)) return true;
      // The REST interface accepts a body of any type as a record.
      if (path.startsWith(restPrefix)) return false;
      return exchange.method === "POST" && /^application\/(grpc|connect|proto)/.test(exchange.contentType);
    },
    serve(exchange) {
      exchange.extraHeaders = extraHeaders(cors, exchange);
      const rpc = rpcs.get(pathOf(exchange));
      const serve = () => serveAdmitted(exchange, rpc);
      const fail = (error: unknown) => rejectUnadmitted(api, exchange, rpc, error);
      if (rpc?.isPublic) api.clients.admitAnonymous(exchange, serve, fail);
      else api.clients.admit(exchange, serve, fail);
    },
  };

  function serveAdmitted(exchange: Exchange, rpc: Rpc | undefined): void {
    if (rpc === undefined || (rpc.isPeerOnly && !exchange.isForwarded)) {
      reject(exchange, kindOf(exchange).protocol, unknownRpc(pathOf(exchange), api.nextCallId()));
      return;
    }
    const call = beginCall(api, rpc.name, exchange);
    if (rpc.isAppend) call.fate = "nothing_written";
    const hot = rpc.hot && hotProtocol(exchange);
    // A header that differs per call defeats header compression. The fast path of Append and Read therefore omits the
    // request id, unless the id also appears in a span or log line.
    if (hot === undefined || api.reports.isReported(call)) addIdHeaders(api, call);
    const hotStream = rpc.hotStream && hotStreamProtocol(exchange, rpc.hotStream);
    if (rpc.hot && hot) {
      reportWhenDone(api, call, rpc, hot, serveHot(api, call, hot, rpc.hot));
    } else if (rpc.hotStream && hotStream) {
      reportWhenDone(api, call, rpc, hotStream, serveHotStream(api, call, hotStream, rpc.hotStream));
    } else {
      const kind = kindOf(exchange);
      reportWhenDone(api, call, rpc, kind.protocol, serveOther(call, rpc, kind));
    }
  }

  /** Serves a call that has no hot path. Resolves with the outcome's code. */
  function serveOther(call: Call, rpc: Rpc, kind: RequestKind): Promise<string> {
    const { exchange } = call;
    // Reflection also serves clients that can't stream: they send all their requests first.
    const canStream = kind.protocol === "grpc" || (exchange.isHttp2 && !isWebText(exchange.contentType));
    const isHalfDuplex = rpc.streamsRequests && rpc.isStandard && !canStream;
    if (rpc.streamsRequests && !exchange.isHttp2 && kind.isEnveloped && !isHalfDuplex) {
      call.failure = needsHttp2(call);
      reject(exchange, kind.protocol, call.failure);
      return Promise.resolve(codeToString(call.failure.code));
    }
    const handler = kind.isJson ? rpc.json : rpc.protobuf;
    return serveByConnect(rpc.isStandard ? standardApi : api, exchange, kind, handler, call, isHalfDuplex);
  }
}

/** Rejects a request that failed authentication or exceeded a limit of its client. */
function rejectUnadmitted(api: ApiContext, exchange: Exchange, rpc: Rpc | undefined, error: unknown): void {
  const { protocol } = kindOf(exchange);
  const call = new Call(api.nextCallId(exchange), rpc?.name ?? "unknown", exchange, api.callers.identified(exchange));
  if (rpc?.isAppend) call.fate = "nothing_written";
  call.failure = api.mapError(error, call.context);
  addIdHeaders(api, call);
  reject(exchange, protocol, call.failure);
  const code = codeToString(call.failure.code);
  api.metrics.called(call.rpc, protocol, code);
  api.audit.ended(call, code);
  api.reports.ended(call, protocol, code, 0);
}

function addIdHeaders(api: ApiContext, call: Call): void {
  call.exchange.extraHeaders = { ...call.exchange.extraHeaders, ...api.reports.headersOf(call) };
}

function pathOf({ url }: Exchange): string {
  const queryAt = url.indexOf("?");
  return queryAt < 0 ? url : url.slice(0, queryAt);
}

function kindOf(exchange: Exchange): RequestKind {
  const query = exchange.url.slice(pathOf(exchange).length + 1);
  return requestKind(exchange.method, exchange.contentType, query);
}

/** A response to GET can be cached only if the handler allows it. */
function extraHeaders(cors: Cors, exchange: Exchange): ResponseHeaders | undefined {
  const exposed = cors.headersFor(exchange.header("origin"));
  if (exchange.method !== "GET") return exposed;
  const vary = [exposed?.["vary"] ?? [], "Accept-Encoding"].flat().join(", ");
  return { ...exposed, "cache-control": noStore, vary };
}

/** Reports a call to the metrics, the log and the audit when it ends. */
function reportWhenDone(
  api: ApiContext,
  call: Call,
  { name, isStream, isChange }: Rpc,
  protocol: RpcProtocol,
  served: Promise<string>,
): void {
  const startMs = api.clock.monotonicMs();
  void served.then((code) => {
    call.exchange.handlerEnded();
    const durationMs = api.clock.monotonicMs() - startMs;
    api.metrics.called(name, protocol, code, isStream ? undefined : durationMs / 1000);
    api.reports.ended(call, protocol, code, durationMs);
    if (isChange || call.failure !== undefined) api.audit.ended(call, code);
  });
}

/** All RPCs, by path. */
function methods(api: ApiContext): Map<string, Rpc> {
  const { requestMaxBytes } = api.limits;
  const json = handlers(requestMaxBytes, (router) => addServices(router, api, "json"));
  const protobuf = handlers(requestMaxBytes, (router) => addServices(router, api, "protobuf"));
  const standard = handlers(standardRequestMaxBytes, (router) => addStandardServices(router, api));
  const hot: Record<string, HotHandler> = { "LogService/Append": hotAppend(api), "LogService/Read": hotRead(api) };
  const hotStreams: Record<string, HotStreamHandler> = {
    "LogService/AppendStream": hotAppendStream(api),
    "LogService/Tail": hotTail(api),
  };
  const rpcs = new Map<string, Rpc>();
  for (const [path, handler] of [...json, ...standard]) {
    const { service, method } = handler;
    const name = `${service.name}/${method.name}`;
    rpcs.set(path, {
      name,
      isStream: method.methodKind !== "unary",
      streamsRequests: method.methodKind === "bidi_streaming",
      isAppend: name === "LogService/Append" || name === "LogService/AppendStream",
      isChange: changes.has(name),
      isPeerOnly: service.typeName === LeaseService.typeName,
      isStandard: standard.has(path),
      isPublic: service.typeName === Health.typeName,
      json: handler,
      protobuf: protobuf.get(path) ?? handler,
      hot: hot[name],
      hotStream: hotStreams[name],
    });
  }
  return rpcs;
}

/** The connect-es handlers for the RPCs that `add` registers, by path. Each checks JSON against its own request type. */
function handlers(readMaxBytes: number, add: (router: ConnectRouter) => void): Map<string, UniversalHandler> {
  const router = createConnectRouter({ acceptCompression: [...compressions], readMaxBytes });
  const optionsOf = (method: DescMethod) => {
    // The connect-es serialization accepts `textDecoder`, although the router's option type doesn't declare it.
    const jsonOptions = { ignoreUnknownFields: true, textDecoder: jsonTextDecoder(method) };
    return { jsonOptions };
  };
  add({
    handlers: router.handlers,
    rpc: (method, implementation) => router.rpc(method, implementation, optionsOf(method)),
    service(service, implementation) {
      for (const method of service.methods) {
        router.service({ ...service, methods: [method] }, implementation, optionsOf(method));
      }
      return router;
    },
  });
  return new Map(router.handlers.map((handler) => [handler.requestPath, handler]));
}

function unknownRpc(path: string, requestId: string): ConnectError {
  const message = `There is no RPC ${withoutTokenSecrets(path).slice(0, 200)}`;
  return withDetail(Code.Unimplemented, message, { requestId, todo: "See tailrace/v1/*.proto for all RPCs" });
}

/** Replaces the bare status 505 of the connect-es handlers, which clients can't turn into a useful error. */
function needsHttp2({ id, fate }: Call): ConnectError {
  return withDetail(Code.Unimplemented, "Request streaming needs HTTP/2", {
    requestId: id,
    fate: fate === undefined ? Fate.UNSPECIFIED : Fate.NOTHING_WRITTEN,
    todo: "Use HTTP/2 all the way to the node, including proxies: in nginx, use grpc_pass instead of proxy_pass",
  });
}

/** Sends an error in the request's protocol, without calling a handler. */
function reject(exchange: Exchange, protocol: RpcProtocol, error: ConnectError): void {
  const contentType = exchange.contentType;
  switch (protocol) {
    case "grpc":
      if (exchange.isHttp2) sendGrpcError(exchange, error);
      // Over HTTP/1.1 the status goes in the headers, because a proxy that converts to HTTP/2 drops trailers.
      else void exchange.send(200, { ...grpcHeaders, ...grpcTrailers(error) }, []);
      break;
    case "grpc-web": {
      const binaryType = "application/grpc-web+proto";
      const type = isWebText(contentType) ? textTypeOf(binaryType) : binaryType;
      void exchange.send(200, { "content-type": type, ...grpcTrailers(error) }, []);
      break;
    }
    case "connect":
      if (contentType.startsWith("application/connect+")) {
        void exchange.send(200, { "content-type": contentType }, [endStreamFrame(error)]);
      } else {
        // The Connect protocol requires 404 for unknown methods.
        const status = error.code === Code.Unimplemented ? 404 : codeToHttpStatus(error.code);
        void exchange.send(status, { "content-type": "application/json" }, [errorToJsonBytes(error, undefined)]);
      }
  }
  exchange.handlerEnded();
}
