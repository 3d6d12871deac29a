/**
 * The RPCs of the API port: finds the method, begins and ends the call, and chooses its handler.
 * @module
 */
import type { DescService } from "@bufbuild/protobuf";
import { Code, type ConnectError, createConnectRouter } from "@connectrpc/connect";
import type { UniversalHandler } from "@connectrpc/connect/protocol";
import {
  codeToHttpStatus,
  codeToString,
  endStreamFlag,
  endStreamToJson,
  errorToJsonBytes,
} from "@connectrpc/connect/protocol-connect";
import { withoutTokenSecrets } from "../../base/token-secrets.ts";
import type { Exchange, ResponseHeaders } from "../../http/exchange.ts";
import { Health } from "../../wire/gen/health/v1/health_pb.ts";
import { LeaseService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { Fate } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { noStore } from "../api/caching.ts";
import { Call } from "../api/call.ts";
import type { ApiContext } from "../api/context.ts";
import { withDetail } from "../api/errors.ts";
import { ReadinessWatch } from "../api/readiness.ts";
import { changes } from "../audit/audited-calls.ts";
import type { Cors } from "../auth/cors.ts";
import type { Encoding } from "../handlers/answers.ts";
import type { Protocol } from "../metrics/api-metrics.ts";
import { restPrefix } from "../rest/request.ts";
import { type AdapterContext, serveByConnect } from "./adapter.ts";
import { compressions } from "./compression.ts";
import { setGrpcStatus } from "./grpc-status.ts";
import { isWebText, textTypeOf } from "./grpc-web-text.ts";
import {
  type HotHandler,
  type HotStreamHandler,
  hotAppend,
  hotAppendStream,
  hotRead,
  hotTail,
} from "./hot-handlers.ts";
import { hotStreamProtocol, serveHotStream } from "./hot-stream.ts";
import { enveloped, hotProtocol, serveHot } from "./hot-unary.ts";
import { jsonTextDecoder } from "./json-text.ts";
import { type RequestKind, requestKind } from "./protocols.ts";
import { apiServices, standardServices } from "./public-services.ts";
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
 * `request_max_bytes` of health and reflection. Unauthenticated clients must not be able to fill the memory for request
 * bodies.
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
      return (
        exchange.method === "POST" && /^application\/(grpc|connect|proto)/.test(exchange.header("content-type") ?? "")
      );
    },
    serve(exchange) {
      exchange.extraHeaders = extraHeaders(cors, exchange);
      const path = pathOf(exchange);
      const query = exchange.url.slice(path.length + 1);
      const serve = () => serveAdmitted(exchange, path, query);
      const fail = (error: unknown) => {
        const { protocol } = kindOf(exchange, query);
        const name = rpcs.get(path)?.name ?? "unknown";
        const call = new Call(api.nextCallId(exchange), name, exchange, api.callers.identified(exchange));
        if (appends.includes(path)) call.fate = "nothing_written";
        call.failure = api.mapError(error, call.context);
        exchange.extraHeaders = { ...exchange.extraHeaders, ...api.reports.headersOf(call) };
        reject(exchange, protocol, call.failure);
        const code = codeToString(call.failure.code);
        api.metrics.called(name, protocol, code, undefined);
        api.audit.ended(call, code);
        api.reports.ended(call, protocol, code, 0);
      };
      if (rpcs.get(path)?.isPublic) api.clients.admitAnonymous(exchange, serve, fail);
      else api.clients.admit(exchange, serve, fail);
    },
  };

  function serveAdmitted(exchange: Exchange, path: string, query: string): void {
    const rpc = rpcs.get(path);
    if (rpc === undefined || (rpc.isPeerOnly && !exchange.isForwarded)) {
      reject(exchange, kindOf(exchange, query).protocol, unknownRpc(path, api.nextCallId()));
      return;
    }
    const hot = hotProtocol(exchange);
    const call = beginCall(api, exchange, rpc);
    // A header that differs per call defeats header compression. Hot RPCs therefore omit the request id, unless the id
    // also appears in a span or log line.
    if (hot === undefined || rpc.hot === undefined || api.reports.isReported(call)) {
      exchange.extraHeaders = { ...exchange.extraHeaders, ...api.reports.headersOf(call) };
    }
    if (hot !== undefined && rpc.hot !== undefined) {
      reportWhenDone(api, call, rpc, hot, serveHot(api, exchange, hot, rpc.hot, call));
      return;
    }
    const streamed = rpc.hotStream && hotStreamProtocol(exchange, rpc.hotStream);
    if (rpc.hotStream !== undefined && streamed !== undefined) {
      reportWhenDone(api, call, rpc, streamed, serveHotStream(api, exchange, streamed, rpc.hotStream, call));
      return;
    }
    const kind = kindOf(exchange, query);
    // Reflection also serves clients that can't stream: they send all their requests first.
    const canStream = kind.protocol === "grpc" || (exchange.isHttp2 && !isWebText(exchange.header("content-type")));
    const isHalfDuplex = rpc.streamsRequests && rpc.isStandard && !canStream;
    if (rpc.streamsRequests && !exchange.isHttp2 && kind.isEnveloped && !isHalfDuplex) {
      call.failure = needsHttp2(call);
      reject(exchange, kind.protocol, call.failure);
      reportWhenDone(api, call, rpc, kind.protocol, Promise.resolve(codeToString(call.failure.code)));
      return;
    }
    const handler = kind.isJson ? rpc.json : rpc.protobuf;
    const served = serveByConnect(rpc.isStandard ? standardApi : api, exchange, kind, handler, call, isHalfDuplex);
    reportWhenDone(api, call, rpc, kind.protocol, served);
  }
}

function pathOf({ url }: Exchange): string {
  const queryAt = url.indexOf("?");
  return queryAt < 0 ? url : url.slice(0, queryAt);
}

function kindOf(exchange: Exchange, query: string): RequestKind {
  return requestKind(exchange.method, exchange.header("content-type"), query);
}

/** A response to GET can be cached only if the handler allows it. */
function extraHeaders(cors: Cors, exchange: Exchange): ResponseHeaders | undefined {
  const exposed = cors.headersFor(exchange.header("origin"));
  if (exchange.method !== "GET") return exposed;
  const vary = [exposed?.["vary"] ?? [], "Accept-Encoding"].flat().join(", ");
  return { ...exposed, "cache-control": noStore, vary };
}

function beginCall(api: ApiContext, exchange: Exchange, { name, isAppend }: Rpc): Call {
  const call = new Call(api.nextCallId(exchange), name, exchange, api.callers.of(exchange));
  api.reports.begin(call);
  if (isAppend) call.fate = "nothing_written";
  api.drain.enter();
  exchange.whenClosed((isComplete) => {
    if (isComplete) call.finish();
    else call.end("canceled");
    api.drain.leave();
  });
  return call;
}

/** Reports a call to the metrics, the log and the audit when it ends. */
function reportWhenDone(
  api: ApiContext,
  call: Call,
  { name, isStream, isChange }: Rpc,
  protocol: Protocol,
  served: Promise<string>,
): void {
  const startMs = api.clock.monotonicMs();
  void served.then((code) => {
    call.exchange.over();
    const durationMs = api.clock.monotonicMs() - startMs;
    api.metrics.called(name, protocol, code, isStream ? undefined : durationMs / 1000);
    api.reports.ended(call, protocol, code, durationMs);
    if (isChange || call.failure !== undefined) api.audit.ended(call, code);
  });
}

const appends = ["/tailrace.v1.LogService/Append", "/tailrace.v1.LogService/AppendStream"];

function methods(api: ApiContext): Map<string, Rpc> {
  const standard = standardHandlers(api);
  const json = byPath([...handlers(api, "json"), ...standard]);
  const protobuf = byPath([...handlers(api, "protobuf"), ...standard]);
  const hot = new Map([
    ["/tailrace.v1.LogService/Append", hotAppend(api)],
    ["/tailrace.v1.LogService/Read", hotRead(api)],
  ]);
  const hotStreams = new Map([
    ["/tailrace.v1.LogService/AppendStream", hotAppendStream(api)],
    ["/tailrace.v1.LogService/Tail", hotTail(api)],
  ]);
  const found = new Map<string, Rpc>();
  for (const [path, handler] of json) {
    const other = protobuf.get(path);
    if (other === undefined) continue;
    const name = `${handler.service.name}/${handler.method.name}`;
    found.set(path, {
      name,
      isStream: handler.method.methodKind !== "unary",
      streamsRequests: handler.method.methodKind === "bidi_streaming",
      isAppend: appends.includes(path),
      isChange: changes.has(name),
      isPeerOnly: handler.service.typeName === LeaseService.typeName,
      isStandard: standard.includes(handler),
      isPublic: handler.service.typeName === Health.typeName,
      json: handler,
      protobuf: other,
      hot: hot.get(path),
      hotStream: hotStreams.get(path),
    });
  }
  return found;
}

function handlers(api: ApiContext, encoding: Encoding): UniversalHandler[] {
  const { requestMaxBytes } = api.limits;
  const router = createConnectRouter({
    acceptCompression: [...compressions],
    readMaxBytes: requestMaxBytes,
    jsonOptions: encoding === "json" ? jsonOptions(apiServices) : {},
  });
  addServices(router, api, encoding);
  return router.handlers;
}

function standardHandlers(api: ApiContext): UniversalHandler[] {
  const router = createConnectRouter({
    acceptCompression: [...compressions],
    readMaxBytes: standardRequestMaxBytes,
    jsonOptions: jsonOptions(standardServices),
  });
  addStandardServices(router, api, new ReadinessWatch(api));
  return router.handlers;
}

/** Connect's serialization accepts `textDecoder`, although the router's option type doesn't declare it. */
function jsonOptions(services: readonly DescService[]) {
  return { ignoreUnknownFields: true, textDecoder: jsonTextDecoder(services) };
}

function byPath(all: readonly UniversalHandler[]): Map<string, UniversalHandler> {
  return new Map(all.map((handler) => [handler.requestPath, handler]));
}

function unknownRpc(path: string, requestId: string): ConnectError {
  const todo = "See tailrace/v1/*.proto for all RPCs";
  return withDetail(Code.Unimplemented, `There is no RPC ${withoutTokenSecrets(path).slice(0, 200)}`, {
    requestId,
    todo,
  });
}

/** Connect's handlers would send a bare status 505, which its clients can't turn into a useful error. */
function needsHttp2({ id, fate }: Call): ConnectError {
  return withDetail(Code.Unimplemented, "Request streaming needs HTTP/2", {
    requestId: id,
    fate: fate === undefined ? Fate.UNSPECIFIED : Fate.NOTHING_WRITTEN,
    todo: "Use HTTP/2 up to the node. A proxy must forward it too: in nginx, use grpc_pass instead of proxy_pass",
  });
}

const encoder = new TextEncoder();

/** Sends an error in the request's protocol, without calling a handler. */
function reject(exchange: Exchange, protocol: Protocol, error: ConnectError): void {
  const status = () => Object.fromEntries(setGrpcStatus(new Headers(), error));
  const contentType = exchange.header("content-type") ?? "";
  switch (protocol) {
    case "grpc":
      if (exchange.isHttp2) {
        exchange.writeHead(200, { "content-type": "application/grpc+proto" });
        exchange.end(undefined, status());
      } else {
        // A proxy between HTTP/2 and HTTP/1.1 drops trailers.
        void exchange.send(200, { "content-type": "application/grpc+proto", ...status() }, []);
      }
      break;
    case "grpc-web": {
      const type = "application/grpc-web+proto";
      void exchange.send(200, { "content-type": isWebText(contentType) ? textTypeOf(type) : type, ...status() }, []);
      break;
    }
    default:
      if (contentType.startsWith("application/connect+")) {
        const last = enveloped(encoder.encode(JSON.stringify(endStreamToJson(new Headers(), error, undefined))));
        last[0] = endStreamFlag;
        void exchange.send(200, { "content-type": contentType }, [last]);
      } else {
        // The Connect protocol requires 404 for unknown methods.
        const status = error.code === Code.Unimplemented ? 404 : codeToHttpStatus(error.code);
        void exchange.send(status, { "content-type": "application/json" }, [errorToJsonBytes(error, undefined)]);
      }
  }
  exchange.over();
}
