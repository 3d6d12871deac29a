/**
 * The peer port serves requests of other nodes over HTTP/2. It opens before the node has read its log or joined a
 * cluster. During that time, requests fail with UNAVAILABLE, and their senders retry.
 * Without certificates, anything that can reach the port and speaks HTTP/2 counts as a peer. That excludes web pages,
 * because browsers speak HTTP/2 only with TLS.
 * @module
 */

import { Code, ConnectError, createConnectRouter, createContextValues, type Interceptor } from "@connectrpc/connect";
import type { UniversalHandler } from "@connectrpc/connect/protocol";
import type { Logger } from "pino";
import type { Caller } from "../access/caller.ts";
import type { EventLoop } from "../host/clock.ts";
import type { Sockets } from "../host/host.ts";
import { type Exchange, requestHeadersOf } from "../http/exchange.ts";
import { type Address, Port, type PortOptions, type PortSettings } from "../http/port.ts";
import type { ThrottledLog } from "../membership/throttled-log.ts";
import type { MemberService } from "../membership/types.ts";
import { errorMapper } from "../protocol/errors.ts";
import { forwardedHeader } from "../protocol/forwarded-headers.ts";
import { RequestBody } from "../protocol/request-body.ts";
import type { NodeId } from "../raft/types.ts";
import type { EndsPage, EndsRequest } from "../replica/log-ends.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { EndsSource } from "../stream/stream-ends.ts";
import { ForkService, GossipService, LeaseService, PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { copiesService } from "./copies.ts";
import { epochsService } from "./epochs.ts";
import { gossipService } from "./gossip-network.ts";
import { healthService, type NodeHealth } from "./health.ts";
import { latestCallersService } from "./latest-callers.ts";
import { type Proposals, proposalsService, type SystemStreams, systemStreamsService } from "./leader-rpcs.ts";
import { logEndsService } from "./log-ends.ts";
import { memberService } from "./member-network.ts";
import { type PeerCall, peerCallKey } from "./peer-call.ts";
import { type IsBlocked, nodeIdOf, whyNoPeer } from "./peer-certificate.ts";
import { messageMaxBytes } from "./peer-client.ts";
import type { PeerSessions } from "./peer-service.ts";
import { serveSession, sessionPath } from "./session-stream.ts";
import { sizesService } from "./stream-sizes.ts";
import { type ServePeer, unaryRoute } from "./unary-call.ts";
import { endsService } from "./watch-ends.ts";

export interface PeerPortOptions {
  /** `undefined` until the node's data folder is open. */
  readonly members: () => MemberService | undefined;
  /** `undefined` until the node belongs to a cluster. */
  readonly sessions: () => PeerSessions | undefined;
  /** This node's health; `undefined` until its data folder is open. */
  readonly health: () => NodeHealth | undefined;
  /**
   * This node's copies of the streams that have a voter on one of `nodes`. `undefined` unless this node belongs to the
   * given cluster.
   */
  readonly copies: Parameters<typeof copiesService>[0];
  /** If absent, this node takes no part in recoveries. */
  readonly raiseEpochs?: Parameters<typeof epochsService>[0];
  /** The system streams. If absent, other nodes can't create them or append audit entries. */
  readonly systemStreams?: (clusterId: string) => SystemStreams | undefined;
  /**
   * Changes the catalogue of the given cluster. Undefined until this node serves requests, or if it belongs to another
   * cluster.
   */
  readonly proposals?: (clusterId: string) => Proposals | undefined;
  /** Where this node's logs end. Undefined until the streams of the given cluster are open. */
  readonly logEnds?: (clusterId: string, request: EndsRequest) => EndsPage | undefined;
  /** The logs whose ends and sizes other nodes may ask for. Undefined until the streams of the given cluster are open. */
  readonly ends?: (clusterId: string) => (EndsSource & { readonly streams: Pick<LocalStreams, "quotas"> }) | undefined;
  /** For each of these subjects, returns the callers of the newest tokens that this node has seen. */
  readonly latestCallers?: (subjects: readonly string[]) => readonly Caller[];
  /** Serves client requests that other nodes forward. If absent, they are rejected. */
  readonly serveForwarded?: (exchange: Exchange) => void;
  /** Audits a request that was rejected because of its sender. If absent, the request is only logged. */
  readonly denied?: ((exchange: Exchange, failure: ConnectError) => void) | undefined;
  /** If absent, nodes connect without TLS. */
  readonly tls?: PortOptions["tls"] | undefined;
  /** If absent, no certificate is blocked. */
  readonly isBlocked?: IsBlocked;
  readonly throttledLog: ThrottledLog;
  readonly clock: EventLoop;
  /** Default: those of the runtime. */
  readonly sockets?: Sockets;
  readonly logger: Logger;
  readonly settings?: Partial<PortSettings>;
}

export interface PeerPort {
  /** Opens the port; 0 picks a free one. @throws {ListenError} */
  listen(address: { host: string; port: number }): Promise<Address>;
  /**
   * The serial number of a node's certificate, if that certificate is blocked and recently caused a request to be
   * rejected, and no request of that node was accepted since.
   */
  blockedSerialNumberOf(node: NodeId): string | undefined;
  /** Closes all connections, even those with open calls. Connections still open after `graceMs` are destroyed. */
  close(graceMs?: number): Promise<void>;
}

const defaultSettings: PortSettings = {
  connectionsMax: 1_000,
  callsPerConnectionMax: 1_000,
  headersMaxBytes: 64 << 10,
  idleTimeoutMs: 75_000,
  pingIntervalMs: 5_000,
  windowBytes: 8 << 20,
};

/** Path prefixes of client RPCs, and of the RPCs that nodes make on behalf of clients. */
const clientRpcs = ["/tailrace.v1.", `/${LeaseService.typeName}/`, `/${ForkService.typeName}/`];

/** A peer that reads no part of a response for this long is disconnected. */
const answerStallMaxMs = 60_000;
/**
 * The port closes after the node has answered its calls and announced that it leaves. Connections that stay open then
 * carry endless watches, or come from hosts that have vanished.
 */
const closeMaxMs = 500;

/**
 * How long `blockedSerialNumberOf` reports a rejection. A blocked node that is still running retries within this time.
 */
const blockedNodeMaxMs = 60_000;

export function createPeerPort(options: PeerPortOptions): PeerPort {
  const { clock, throttledLog, settings } = options;
  const portSettings = { ...defaultSettings, ...settings };
  const { connectionsMax } = portSettings;
  const isBlocked = options.isBlocked ?? (() => false);
  /**
   * The last rejected request of each blocked node. The map is bounded, because it records only certificates that the
   * cluster's authority issued.
   */
  const rejected = new Map<NodeId, { readonly serialNumber: string; readonly atMs: number }>();
  const listener = createListener(options, ({ certificate }, isAccepted) => {
    if (certificate === undefined || certificate.problem !== undefined || (isAccepted && rejected.size === 0)) return;
    const { serialNumber } = certificate;
    const node = nodeIdOf(certificate);
    if (node === undefined) return;
    if (isAccepted) rejected.delete(node);
    else if (isBlocked(serialNumber)) rejected.set(node, { serialNumber, atMs: clock.monotonicMs() });
  });
  const port: Port = new Port({
    clock,
    sockets: options.sockets,
    answerStallMaxMs,
    settings: portSettings,
    listener,
    tls: options.tls,
    // Keep idle connections open: nodes of version 0.1.0 may lose a call that they make while their connection is
    // closing, and on Deno they may crash.
    keepsHttp2: true,
    onRejected: () =>
      throttledLog.report(
        "too many",
        `The peer port rejected a connection: it accepts at most ${connectionsMax} (connectionsMax)`,
      ),
    onGarbage: (remote, why) =>
      throttledLog.report(remote, `${remote} sent data that the peer port does not understand: ${why}`),
  });
  return {
    listen: ({ host, port: number }) => port.listen(host, number),
    blockedSerialNumberOf(node) {
      const last = rejected.get(node);
      const isExpired = last === undefined || clock.monotonicMs() > last.atMs + blockedNodeMaxMs;
      return isExpired || !isBlocked(last.serialNumber) ? undefined : last.serialNumber.toLowerCase();
    },
    close: (graceMs = closeMaxMs) => port.close(Math.min(graceMs, closeMaxMs)),
  };
}

function createListener(
  options: PeerPortOptions,
  checked: (exchange: Exchange, isAccepted: boolean) => void,
): (exchange: Exchange) => void {
  const own = new Map(replicationRoutes(options));
  for (const handler of handlers(options)) {
    if (own.has(handler.requestPath)) continue;
    own.set(handler.requestPath, (exchange, call) => void serveByConnect(handler, exchange, call, options.logger));
  }
  const { serveForwarded, tls, isBlocked = () => false } = options;
  return (exchange) => {
    const why = tls && whyNoPeer(exchange, tls.isRequired, isBlocked);
    checked(exchange, why === undefined);
    if (why !== undefined) {
      // Otherwise the node would keep this connection: it would never present a renewed certificate, and its present
      // one would never be verified against new authorities.
      exchange.closeConnection();
      rejectUntrusted(exchange, why, options);
      return;
    }
    const [path = ""] = exchange.url.split("?", 1);
    const isLikeNode = exchange.isHttp2 && exchange.method === "POST";
    const handler = isLikeNode ? own.get(path) : undefined;
    // Only nodes forward client requests to this port. A request without `forwardedHeader` was meant for the API port.
    const isForClient = isLikeNode && clientRpcs.some((prefix) => path.startsWith(prefix));
    const isForwarded = isForClient && exchange.header(forwardedHeader) !== undefined;
    if (handler !== undefined) handler(exchange, callOf(exchange, options));
    else if (isForwarded && serveForwarded !== undefined) serveForwarded(exchange);
    else rejectClient(exchange, path, options);
  };
}

function rejectUntrusted(exchange: Exchange, why: string, { throttledLog, denied }: PeerPortOptions): void {
  const remote = remoteOf(exchange);
  throttledLog.report(remote, `Rejected a request from ${remote} to the peer port: ${why}`);
  const message = `This is the peer port, which accepts only nodes of the cluster. It rejected the caller: ${why}`;
  denied?.(exchange, new ConnectError(message, Code.Unauthenticated));
  void exchange.respond(Response.json({ code: "unauthenticated", message }, { status: 401 }));
}

function rejectClient(exchange: Exchange, path: string, { throttledLog }: PeerPortOptions): void {
  const remote = remoteOf(exchange);
  const message = "This is the peer port, for other nodes. Clients must use the port of --listen";
  throttledLog.report(
    remote,
    `${remote} requested ${path.slice(0, 100)} from the peer port. Clients must use the port of --listen`,
  );
  void exchange.respond(Response.json({ code: "unimplemented", message }, { status: 404 }));
}

const markRead: Interceptor = (next) => async (request) => {
  request.contextValues.get(peerCallKey).isRead = true;
  return await next(request);
};

function handlers(options: PeerPortOptions): readonly UniversalHandler[] {
  const { members, health, copies, ends = () => undefined, logEnds = () => undefined, logger } = options;
  const { systemStreams = () => undefined, proposals = () => undefined, latestCallers = () => [] } = options;
  const router = createConnectRouter({
    acceptCompression: [],
    readMaxBytes: messageMaxBytes,
    interceptors: [markRead],
    grpc: false,
    grpcWeb: false,
  });
  const member = () => opened(members(), "This node has not opened its data folder yet");
  router.service(PeerService, {
    ...memberService(member),
    ...healthService(health),
    ...copiesService(copies),
    ...epochsService(options.raiseEpochs ?? (() => undefined)),
    ...systemStreamsService(systemStreams),
    ...proposalsService(proposals, errorMapper(logger, messageMaxBytes)),
    ...latestCallersService(latestCallers),
    ...endsService(ends, options.clock),
    ...sizesService((clusterId) => ends(clusterId)?.streams.quotas),
    ...logEndsService(logEnds),
  });
  router.service(
    GossipService,
    gossipService((message) => member().onGossip(message)),
  );
  return router.handlers;
}

function replicationRoutes({ sessions, logger }: PeerPortOptions): [string, ServePeer][] {
  const ready = () => opened(sessions(), "This node belongs to no cluster yet");
  const { method } = PeerService;
  return [
    [sessionPath, (exchange, call) => serveSession(exchange, (first, writer) => ready().accept(first, writer, call))],
    unaryRoute(method.call, logger, (request, call) => ready().service.call(request, call)),
    unaryRoute(method.range, logger, (request) => ready().service.range(request)),
    unaryRoute(method.confirm, logger, (request) => ready().service.confirm(request)),
    unaryRoute(method.close, logger, (request) => ready().service.close(request)),
  ];
}

/** Returns a component that is created during startup. @throws {ConnectError} if it doesn't exist yet. */
function opened<T>(component: T | undefined, message: string): T {
  if (component === undefined) throw new ConnectError(message, Code.Unavailable);
  return component;
}

function callOf(exchange: Exchange, options: PeerPortOptions): PeerCall {
  const { throttledLog } = options;
  const remote = remoteOf(exchange);
  return {
    isRead: false,
    node: exchange.certificate && nodeIdOf(exchange.certificate),
    onProtocolError: (why) =>
      throttledLog.report(remote, `${remote} sent a request to the peer port that this version can't read: ${why}`),
    denied(failure) {
      throttledLog.report(remote, `Rejected a request from ${remote} to the peer port: ${failure.rawMessage}`);
      options.denied?.(exchange, failure);
    },
  };
}

async function serveByConnect(
  handler: UniversalHandler,
  exchange: Exchange,
  call: PeerCall,
  logger: Logger,
): Promise<void> {
  const abort = new AbortController();
  const gone = new ConnectError("the peer has disconnected", Code.Canceled);
  const onEnd = (listener: (reason: Error) => void) => {
    exchange.whenClosed((isComplete) => {
      if (!isComplete) listener(gone);
    });
    return () => {};
  };
  onEnd((reason) => abort.abort(reason));
  const body = new RequestBody(exchange, { onEnd }, { framing: "prefixed", explain: (reason) => reason });
  try {
    const response = await handler({
      httpVersion: exchange.httpVersion,
      method: exchange.method,
      url: `http://localhost${exchange.url}`,
      header: requestHeadersOf(exchange),
      body,
      signal: abort.signal,
      contextValues: createContextValues().set(peerCallKey, call),
    });
    // A disconnect can truncate a valid message, so it is not reported as a protocol error.
    const isMalformed = !call.isRead && response.status >= 400 && !exchange.isClosed;
    if (isMalformed) call.onProtocolError(`the message of ${handler.method.name} is malformed`);
    const { status, header = [], body: answer = [], trailer } = response;
    await exchange.stream(status, Object.fromEntries(header), answer, trailer);
  } catch (error) {
    // A peer may disconnect during a call, which is not an error.
    logger.debug({ err: error }, "A peer's call was interrupted");
    exchange.destroy();
  } finally {
    void body.return();
    exchange.handlerEnded();
  }
}

function remoteOf({ remoteAddress }: Exchange): string {
  return remoteAddress === "" ? "an unknown address" : remoteAddress;
}
