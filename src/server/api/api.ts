/**
 * The API port: one Hono app for gRPC, gRPC-Web, Connect, REST and the pages, and the listener that serves it.
 * @module
 */

import type { ConnectError } from "@connectrpc/connect";
import type { Hono } from "hono";
import type { Logger } from "pino";
import type { Registry } from "prom-client";
import type { JwtVerifier } from "../../access/jwt.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { waitAtMost } from "../../base/sleep.ts";
import type { NewEnds } from "../../consumer/rewind.ts";
import type { EventLoop } from "../../host/clock.ts";
import type { Sockets } from "../../host/host.ts";
import type { Random } from "../../host/random.ts";
import type { TrustedProxies } from "../../host/trusted-proxies.ts";
import type { Exchange } from "../../http/exchange.ts";
import { type Address, Port, type PortOptions } from "../../http/port.ts";
import { Turns } from "../../http/turns.ts";
import type { Limits } from "../../model/limits.ts";
import type { MemoryBudgets } from "../../model/memory-budgets.ts";
import type { StreamSettings } from "../../model/stream-settings.ts";
import type { Tracer } from "../../model/trace.ts";
import { BodyMemory } from "../../protocol/body-memory.ts";
import { errorMapper } from "../../protocol/errors.ts";
import type { FrontContext } from "../front/context.ts";
import { createCors } from "../front/cors.ts";
import { Gzip } from "../front/gzip.ts";
import { PageOrigins } from "../front/page-origins.ts";
import type { AuditLog } from "../service/audit/audit-log.ts";
import { CallAudit } from "../service/audit/audited-calls.ts";
import type { Callers } from "../service/auth/callers.ts";
import { ClientLimits } from "../service/auth/client-limits.ts";
import type { OpenCalls } from "../service/auth/open-calls.ts";
import type { Permissions } from "../service/auth/permissions.ts";
import { TlsFailures } from "../service/auth/tls-failures.ts";
import { CallReports } from "../service/call-reports.ts";
import type { ApiContext, Consumers, NodeState } from "../service/context.ts";
import type { DebugContext } from "../service/debug-context.ts";
import { Drain } from "../service/drain.ts";
import { Feeds } from "../service/feeds.ts";
import { History } from "../service/history.ts";
import { ApiMetrics } from "../service/metrics/api-metrics.ts";
import { AppendTimes } from "../service/metrics/append-times.ts";
import { registerReadinessMetric } from "../service/metrics/process-metrics.ts";
import { Pipeline } from "../service/pipeline.ts";
import { readinessOf } from "../service/readiness.ts";
import { ResponseMemory } from "../service/response-memory.ts";
import { rewindAtLeader } from "../service/rewind-consumers.ts";
import { UnsentResponses } from "../service/unsent-responses.ts";
import { createApp } from "./app.ts";
import { type ApiSettings, defaultApiSettings } from "./settings.ts";

/** How many batches a node reads for previews at once. */
const previewReadsMax = 4;

export interface ApiOptions {
  /** The current state of the node, read for each call: the port may open before the streams do. */
  readonly state: () => NodeState;
  readonly limits: Limits;
  /** Default: that of `limits`. */
  readonly streamsMax?: () => number;
  readonly budgets: MemoryBudgets;
  /** Settings of streams that are created by their first append. If absent, appends don't create streams. */
  readonly newStreamSettings?: StreamSettings | undefined;
  readonly clock: EventLoop;
  readonly random: Random;
  /** Default: those of the runtime. */
  readonly sockets?: Sockets;
  /** The time by which streams expire. */
  readonly agreedMicros: () => number;
  /** Pass it if other parts of the node share it. */
  readonly turns?: Turns;
  readonly consumers: Consumers;
  readonly logger: Logger;
  /** Registry for the port's metrics. `/metrics` returns everything in it. */
  readonly registry: Registry;
  /** The version that `/version` returns. */
  readonly version: string;
  readonly settings?: Partial<ApiSettings>;
  readonly tls?: PortOptions["tls"];
  /** Proxies that may connect without TLS and report their clients' addresses. */
  readonly proxies?: TrustedProxies | undefined;
  /** Called with the size of large buffers that will soon be garbage. */
  readonly allocated?: (bytes: number) => void;
  /** Like `allocated`, for request bodies. */
  readonly received?: (bytes: number) => void;
  /** Proxies that may report their clients' addresses by the PROXY protocol. */
  readonly proxyProtocolFrom?: TrustedProxies | undefined;
  readonly permissions: Permissions;
  readonly openCalls: OpenCalls;
  readonly callers: Callers;
  /** If absent, the node accepts no JWTs. */
  readonly tokens?: JwtVerifier | undefined;
  /** If absent, calls are not audited. */
  readonly audit?: AuditLog;
  /** If absent, tracing is off. */
  readonly tracer?: Tracer | undefined;
  /** If absent, DebugService rejects all calls. */
  readonly debug?: DebugContext;
  /** URL of another node that clients can use when this one stops. Empty if none is known. */
  readonly elsewhere?: () => string;
}

/** Time limits for shutting the port down. */
export interface CloseOptions {
  /** How long open calls may take, in milliseconds. The default is in the port's settings. */
  readonly drainMaxMs?: number;
  /** How long the last responses may take after `giveUp`, in milliseconds; at least 200. */
  readonly answerMaxMs?: number;
  /**
   * How long connections may take to close once the wait for calls is over, in milliseconds. Capped at 2,500, or at
   * 10,000 for a client that is still reading.
   */
  readonly closeMaxMs?: () => number;
  /** Called if calls are still open after `drainMaxMs`. It must end their waits, so that they get a response. */
  readonly giveUp?: () => void;
}

export interface Api {
  /** False while the node starts or stops, or doesn't know the current policy. */
  readonly acceptsCalls: () => boolean;
  /** Routes every request to the port. It can be mounted in another server, too. */
  readonly app: Hono;
  readonly rewindConsumers: (ends: NewEnds) => Promise<void>;
  /** Opens the port; 0 picks a free one. @throws {ListenError} */
  listen(address: { host: string; port: number }): Promise<Address>;
  /** Serves a call that another node forwarded to the peer port. */
  serve(exchange: Exchange): void;
  /** Audits a request that the peer port rejected because of its sender. */
  peerDenied(exchange: Exchange, failure: ConnectError): void;
  /** Lowers the memory that callers may hold. They keep what they have. */
  shrink(budgets: MemoryBudgets & Pick<ApiSettings, "requestBodiesMaxBytes">): void;
  /** From now on, responses ask their clients to reconnect. All calls are still served. */
  askAllToReconnect(): void;
  /** Stops listening, sends the last frame of each tail, and serves connected clients until they have left. */
  dismissClients(maxMs: number): Promise<void>;
  /**
   * Dismisses the clients, rejects new calls, waits for the open ones, then closes all connections.
   * Resolves when that is done, at the latest shortly after the time limits in `CloseOptions` have passed one after another.
   */
  close(how?: CloseOptions): Promise<void>;
}

/** How long HTTP/2 clients may take to read responses that were sent before the port closes. */
const lastResponsesMaxMs = 10_000;
/** How long the host server may take to accept the last responses of the mounted app. */
const mountedResponsesMaxMs = 2_500;
/** Lower limit of `answerMaxMs`. */
const answerMinMs = 200;

export function createApi(options: ApiOptions): Api {
  const { limits, clock, registry, logger, budgets, agreedMicros, permissions, openCalls, callers } = options;
  const settings: ApiSettings = { ...defaultApiSettings, ...options.settings };
  const drain = new Drain();
  const { turns = new Turns(clock, limits) } = options;
  const metrics = new ApiMetrics(registry, {
    calls: () => drain.openCalls,
    waitedSteps: () => turns.waitedCount,
    connections: () => port.connections,
    connectionsMax: settings.connectionsMax,
    busiestClientConnections: () => clients.mostConnections,
    clientConnectionsMax: limits.clientConnectionsMax,
  });
  const cluster = () => {
    const state = options.state();
    return state.kind === "serving" ? state.cluster : undefined;
  };
  callers.scopeGate.follow(() => cluster()?.features);
  openCalls.accessTokens.follow(() => cluster()?.tokens);
  openCalls.signers.follow({ files: options.tls?.files, tokens: options.tokens });
  const clients = new ClientLimits({
    limits,
    callsMaxBytes: budgets.callsMaxBytes,
    clock,
    callers,
    proxies: options.proxies,
  });
  const audit = new CallAudit(options.audit, callers);
  const api: ApiContext = {
    state: options.state,
    limits,
    streamsMax: options.streamsMax ?? (() => limits.streamsMax),
    random: options.random,
    newStreamSettings: options.newStreamSettings,
    clock,
    agreedMicros,
    metrics,
    appendTimes: new AppendTimes(clock),
    previewReads: new Semaphore(previewReadsMax),
    debug: options.debug,
    drain,
    elsewhere: options.elsewhere ?? (() => ""),
    permissions,
    openCalls,
    ...options.consumers,
    feeds: new Feeds({ clock, turns }),
    history: new History(clock),
    allocated: options.allocated,
    audit,
    callers,
    clients,
    responseMemory: new ResponseMemory(limits.answersMaxBytes, clock),
    turns,
  };
  registerReadinessMetric(registry, () => readinessOf(api).ready);
  const origins = new PageOrigins(settings.corsOrigins);
  const mapError = errorMapper(logger, limits.requestMaxBytes);
  const reports = new CallReports(logger, options.tracer);
  const pipeline = new Pipeline({ api, mapError, reports });
  const fronts: FrontContext = {
    ...api,
    pipeline,
    reports,
    mapError,
    cors: createCors(origins),
    bodyTimeoutMs: settings.bodyTimeoutMs,
    bodyMemory: new BodyMemory(settings.requestBodiesMaxBytes, clock, options.received),
    gzip: new Gzip(api),
    unsent: new UnsentResponses(budgets.unsentMaxBytes, options.allocated),
  };
  const { version, proxies } = options;
  const onlyFrom = options.tls === undefined ? proxies : undefined;
  const app = createApp(fronts, {
    registry,
    version,
    proxies,
    origins,
    onlyFrom,
    logger,
    hasConsole: settings.console,
  });
  const { listener } = app;
  const tlsFailures = new TlsFailures(registry, clock, logger);
  const port: Port = new Port({
    listener,
    settings,
    clock,
    sockets: options.sockets,
    answerStallMaxMs: limits.answerStallMaxMs,
    onRejected: () => metrics.connectionRejected(),
    onTlsFailure: (...failure) => tlsFailures.add(...failure),
    connected: (address) => clients.connected(address),
    tls: options.tls,
    proxies: options.proxies,
    proxyProtocolFrom: options.proxyProtocolFrom,
    closesBeforeExpiry: true,
  });
  let dismissed: Promise<void> | undefined;
  const dismissClients = (maxMs: number) => {
    // In this order, so that a tail which reconnects at once can't come back.
    dismissed ??= port.stopListening().then(() => {
      drain.begin();
      // Without another node, waiting for a client's next request would only make the one after it fail.
      return port.dismissClients(maxMs, api.elsewhere() !== "");
    });
    return dismissed;
  };
  return {
    app: app.hono,
    acceptsCalls: () => !drain.isDraining && options.state().kind === "serving" && permissions.knowledge === "current",
    rewindConsumers: (ends) => rewindAtLeader(api, ends),
    async listen({ host, port: number }) {
      pipeline.beginStartWait();
      const address = await port.listen(host, number);
      origins.listening(address.addresses, address.port);
      return address;
    },
    serve(exchange) {
      exchange.isForwarded = true;
      listener(exchange);
    },
    peerDenied: (exchange, failure) => audit.peerDenied(exchange, failure),
    shrink({ requestBodiesMaxBytes, answersMaxBytes, unsentMaxBytes, callsMaxBytes }) {
      fronts.bodyMemory.shrink(requestBodiesMaxBytes);
      fronts.responseMemory.shrink(answersMaxBytes);
      fronts.unsent.shrink(unsentMaxBytes);
      clients.shrink(callsMaxBytes);
    },
    askAllToReconnect: () => port.askAllToReconnect(),
    dismissClients,
    async close({ drainMaxMs = settings.drainGraceMs, answerMaxMs = 0, closeMaxMs, giveUp = () => {} } = {}) {
      await dismissClients(drainMaxMs);
      const drained = drain.finish();
      await waitAtMost(clock, drained, drainMaxMs);
      if (drain.openCalls > 0) {
        giveUp();
        await waitAtMost(clock, drained, Math.max(answerMaxMs, answerMinMs));
      }
      drain.close();
      openCalls.accessTokens.close();
      const leftMs = closeMaxMs?.();
      const mountedMaxMs = Math.min(leftMs ?? mountedResponsesMaxMs, mountedResponsesMaxMs);
      await Promise.all([port.close(leftMs, lastResponsesMaxMs), app.close(mountedMaxMs)]);
    },
  };
}
