/**
 * The stage that opens the API port and the peer port. They answer at once, with the progress of the start.
 * @module
 */

import { version } from "../base/version.ts";
import { type Listening, listenForPeers } from "../cluster/start/listen.ts";
import { collectAfterBytes } from "../host/garbage.ts";
import { inspectionOf } from "../host/inspection.ts";
import { LogLevel } from "../host/log-level.ts";
import type { Address } from "../http/port.ts";
import { plainLocation } from "../model/archive-location.ts";
import type { Limits } from "../model/limits.ts";
import type { ServerHealth, SharedOptions } from "../routing/cluster-view.ts";
import { type Api, createApi } from "../server/api/api.ts";
import { Callers } from "../server/service/auth/callers.ts";
import { NodeSecurity } from "../server/service/auth/node-security.ts";
import { OpenCalls } from "../server/service/auth/open-calls.ts";
import { Permissions } from "../server/service/auth/permissions.ts";
import { PolicyWatch } from "../server/service/auth/policy-watch.ts";
import type { Consumers } from "../server/service/context.ts";
import { type NodeAudit, openAudit } from "./audit.ts";
import type { NodeContext } from "./context.ts";
import type { Credentials } from "./credentials.ts";
import { archiveNotices, pauseNotices } from "./health.ts";
import type { NodeOptions } from "./options.ts";

/** Decides who may use the ports. */
interface Guard {
  readonly permissions: Permissions;
  readonly policy: PolicyWatch;
  readonly openCalls: OpenCalls;
  readonly callers: Callers;
  readonly audit: NodeAudit;
}

interface ApiPort extends Guard {
  readonly api: Api;
  readonly consumers: Consumers;
  /** Empty if the node has no API port of its own. */
  readonly address: Address;
  readonly security: NodeSecurity;
  /** The node's health, as other nodes and `tailrace cluster status` see it. */
  readonly health: () => ServerHealth;
}

export interface Ports extends ApiPort {
  /** Undefined for a standalone node. */
  readonly peers: Listening | undefined;
}

const noAddress: Address = { url: "", host: "", port: 0, addresses: [] };

/** A garbage collection runs after large responses have left this much garbage. */
const garbageMaxBytes = 32 << 20;

/** @throws {ListenError} */
export async function openPorts(
  context: NodeContext,
  credentials: Credentials,
  guard: Guard,
  consumers: Consumers,
): Promise<Ports> {
  const { options, logger, dataFolder } = context;
  const apiPort = await openApiPort(context, credentials, guard, consumers);
  const { url } = apiPort.address;
  const opening = options.listen ? `Listening at ${url}, opening` : "Opening";
  logger.info({ url, dataFolder }, `${opening} the data folder ${dataFolder}`);
  const peers = await openPeerPort(context, credentials, apiPort);
  context.push?.protect({
    ports: [apiPort.address.port, ...(peers ? [peers.portNumber] : [])],
    members: () => peers?.current.joining?.membership.members() ?? [],
  });
  return { ...apiPort, peers };
}

/** If the cluster may have an access policy, the guard allows nothing until the stage `policy` has read it. */
export async function createGuard(context: NodeContext, { tls, tokens, peerTls }: Credentials): Promise<Guard> {
  const { host, options, logger, dataFolder, disposal } = context;
  const checked = { certificates: options.tls?.ca !== undefined, tokens: tokens !== undefined };
  const permissions = new Permissions(checked, host.clock);
  const isSecured = checked.certificates || checked.tokens || peerTls !== undefined;
  const policy = await PolicyWatch.open({
    disk: host.disk,
    dataFolder,
    isSecured,
    permissions,
    clock: host.clock,
    logger,
  });
  disposal.defer("background", () => policy.stop());
  const openCalls = new OpenCalls(host.clock, permissions);
  const acceptsCertificates = tls?.files.keys.ca !== undefined;
  const callers = new Callers({ clock: host.clock, acceptsCertificates, tokens, permissions, openCalls });
  return { permissions, policy, openCalls, callers, audit: openAudit(context) };
}

async function openApiPort(
  context: NodeContext,
  credentials: Credentials,
  guard: Guard,
  consumers: Consumers,
): Promise<ApiPort> {
  const { host, options, logger, registry, status, disposal } = context;
  const { tls, peerTls, tokens } = credentials;
  const api = apiOf(context, credentials, guard, consumers);
  const address = options.listen === undefined ? noAddress : await api.listen(options.listen);
  disposal.defer("clients", (limits) => api.dismissClients(limits.dismissMaxMs()));
  disposal.defer("calls", (limits) => api.close(limits.calls()));
  const security = new NodeSecurity(
    {
      clients: { addresses: address.addresses, tls },
      peers: options.cluster && { addresses: [options.cluster.peerListen.host], tls: peerTls },
      hasProxies: context.proxies !== undefined,
      hasTcpProxies: context.proxyProtocolFrom !== undefined,
      accepted: options.insecure ?? { noTls: false, noAuthentication: false },
      tokens,
      permissions: guard.permissions,
      clock: host.clock,
      logger,
    },
    registry,
  );
  disposal.defer("background", () => security.close());
  const shared: SharedOptions = {
    pushKeys: context.push?.keys.fingerprints,
    archiveLocation: options.archive && plainLocation(options.archive.location),
  };
  const health = () => {
    const { report } = security;
    const notices = [
      ...(report.notices ?? []),
      ...archiveNotices(context),
      ...pauseNotices(context),
      ...(status.streams?.outages.notices() ?? []),
      ...consumers.push.notices(),
      ...context.admission.notices(),
      ...context.capacity.notices(),
      ...context.time.notices(),
    ];
    return { ...status.health, ...report, ...shared, notices };
  };
  return { ...guard, api, consumers, address, security, health };
}

/** Bodies count until they are written. So a client's share of their memory is also its share of the append queue. */
export function requestBodiesMaxBytes({ api }: NodeOptions, limits: Limits): number {
  return api?.requestBodiesMaxBytes ?? Math.max(limits.appendQueueMaxBytes, 4 * limits.requestMaxBytes);
}

function apiOf(
  context: NodeContext,
  { tls, tokens }: Credentials,
  { permissions, openCalls, callers, audit }: Guard,
  consumers: Consumers,
): Api {
  const { host, options, logger, registry, status, limits, proxies, proxyProtocolFrom, tracer } = context;
  const settings = { ...options.api, requestBodiesMaxBytes: requestBodiesMaxBytes(options, limits) };
  return createApi({
    turns: context.turns,
    budgets: context.budgets,
    elsewhere: () => status.elsewhere,
    state: () => status.state,
    limits,
    streamsMax: () => context.capacity.limit().streamsMax,
    newStreamSettings: context.createOnAppend ? context.defaults : undefined,
    clock: host.clock,
    random: host.random,
    sockets: host.network,
    agreedMicros: context.time.correctedMicros,
    consumers,
    logger,
    registry,
    version,
    // Without its own port the node can't tell who can reach it, so cross-origin pages must be allowed explicitly.
    settings: options.listen ? settings : { ...settings, corsOrigins: settings.corsOrigins ?? [] },
    tls,
    tokens,
    permissions,
    openCalls,
    callers,
    proxies,
    proxyProtocolFrom,
    allocated: collectAfterBytes(garbageMaxBytes),
    // Bulk appends are faster without these collections, so a node with more memory runs fewer.
    received: collectAfterBytes(host.memoryLimitBytes() / 32),
    audit: audit.log,
    tracer,
    debug: {
      nodeId: () => status.nodeId,
      version,
      started: { micros: host.clock.nowMicros(), monotonicMs: host.clock.monotonicMs() },
      registry,
      inspection: inspectionOf(context.dataFolder),
      logLevel: options.debug?.logLevel ?? new LogLevel(logger, host.clock),
      recentLog: options.debug?.recentLog,
      settings: options.debug?.settings,
    },
  });
}

async function openPeerPort(
  context: NodeContext,
  { tls, peerTls }: Credentials,
  { api, address, permissions, openCalls, health }: ApiPort,
): Promise<Listening | undefined> {
  const { options, logger, registry, status, dataFolder, limits, createOnAppend, fault, disposal } = context;
  if (options.cluster === undefined) return undefined;
  return await listenForPeers({
    host: context.host,
    cluster: options.cluster,
    time: context.time,
    admission: context.admission,
    capacity: context.capacity,
    loopDelay: context.loopDelay,
    turns: context.turns,
    dataFolder,
    version,
    api: { scheme: tls ? "https" : "http", host: address.host, port: address.port },
    tls: peerTls,
    isBlocked: (serialNumber) => permissions.blocksCertificate(serialNumber),
    latestCallers: (names) => openCalls.renewals.latest(names),
    logger,
    traces: context.tracer?.replication,
    registry,
    serveForwarded: (exchange) => api.serve(exchange),
    denied: api.peerDenied,
    limits,
    thresholds: context.thresholds,
    createOnAppend,
    archive: context.archive,
    health,
    isStopping: () => status.isStopping,
    progress(text, isOnCopy = false) {
      permissions.isOnCopy = isOnCopy;
      if (isOnCopy) status.fail(text);
      else status.progress(text);
    },
    fault,
    disposal,
  });
}
