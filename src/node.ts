/**
 * Creates a node: the only place that wires together the disk, the data folder, the streams and the API port.
 * @module
 */

// Provides the types for `await using` to projects whose own `lib` setting lacks them.
/// <reference lib="esnext.disposable" preserve="true" />

import * as path from "node:path";
import type { Hono } from "hono";
import { type Logger, pino } from "pino";
import { Registry } from "prom-client";
import type { JwtSettings } from "./access/jwt.ts";
import { present } from "./base/assert.ts";
import { readU32 } from "./base/bytes.ts";
import type { ClusterOptions } from "./base/cluster-options.ts";
import { diskAdvice, freeSpaceReserve } from "./base/disk-advice.ts";
import { DataFolderError, DiskError } from "./base/disk-errors.ts";
import type { AcceptedExposure } from "./base/exposure.ts";
import type { Limits } from "./base/limits.ts";
import type { StreamSettings } from "./base/stream-settings.ts";
import { asError } from "./base/thrown.ts";
import type { TlsOptions } from "./base/tls-options.ts";
import type { TracingOptions } from "./base/trace.ts";
import { version } from "./base/version.ts";
import { ClusterNode } from "./cluster/cluster-node.ts";
import { holdProcess, systemClock } from "./host/clock.ts";
import { costlyFileSystem } from "./host/file-system.ts";
import { collectAfterBytes, collectAfterEach } from "./host/garbage.ts";
import { systemHash } from "./host/hash.ts";
import { inspectionOf } from "./host/inspection.ts";
import { LogLevel } from "./host/log-level.ts";
import { memoryLimitBytes } from "./host/memory-limit.ts";
import { nodeDisk } from "./host/node-disk.ts";
import { isOutOfMemory, outOfMemoryMessage } from "./host/out-of-memory.ts";
import { systemRandom } from "./host/random.ts";
import { openDataFolder } from "./log/data-folder.ts";
import { FullDiskWatch } from "./log/full-disk-watch.ts";
import { Scrubber } from "./log/scrubber.ts";
import type { LogOptions } from "./log/settings.ts";
import type { DataFolder } from "./log/types.ts";
import { checkedSettings, explainStart, fewThreads, openCredentials, openPeerPort } from "./node/start-checks.ts";
import { hasOtherVoters, StandaloneReplicas } from "./replica/standalone.ts";
import { type Api, createApi } from "./server/api/api.ts";
import type { ApiSettings } from "./server/api/settings.ts";
import { StandaloneCluster } from "./server/api/standalone-cluster.ts";
import type { ServerHealth } from "./server/forward/cluster-view.ts";
import type { ServedStream } from "./server/forward/served-stream.ts";
import { AuditLog } from "./server/service/audit/audit-log.ts";
import { type AuditAppend, AuditStream } from "./server/service/audit/audit-stream.ts";
import { NodeSecurity } from "./server/service/auth/node-security.ts";
import { OpenCalls } from "./server/service/auth/open-calls.ts";
import { Permissions } from "./server/service/auth/permissions.ts";
import { PolicyWatch } from "./server/service/auth/policy-watch.ts";
import type { NodeState } from "./server/service/context.ts";
import type { DebugContext } from "./server/service/debug-context.ts";
import { registerConsumerMetrics } from "./server/service/metrics/consumer-metrics.ts";
import { registerLogMetrics } from "./server/service/metrics/log-metrics.ts";
import {
  registerAuditMetric,
  registerDefaultMetrics,
  registerProcessMetrics,
  registerRuntimeMetrics,
} from "./server/service/metrics/process-metrics.ts";
import { Distribution, secondsBuckets } from "./server/service/metrics/scraped-metrics.ts";
import { ClockWatch, type LastTime } from "./stream/clock-watch.ts";
import { type LocalStreams, openStreams } from "./stream/local-streams.ts";
import { metaGroup } from "./stream/meta-log.ts";
import type { Streams } from "./stream/types.ts";
import type { NodeTracer } from "./trace/tracer.ts";

export { StartError } from "./node/start-checks.ts";

/** Options of `createNode`. */
export interface NodeOptions {
  /** Path of the data folder. It is created if it doesn't exist. */
  readonly dataFolder: string;
  /**
   * Address of the API port; port 0 picks a free one. Without it the node opens no API port, and clients reach it
   * through `app`.
   */
  readonly listen?: { readonly host: string; readonly port: number };
  /** Certificate of the API port. Without it, clients connect without TLS. */
  readonly tls?: TlsOptions;
  /**
   * Settings for bearer tokens (JWT). With them, or with a CA for client certificates, every caller must authenticate.
   */
  readonly tokens?: JwtSettings;
  /**
   * Addresses and CIDR ranges of proxies that terminate TLS. If set, only these proxies may connect without TLS, and
   * only their `X-Forwarded-For` is trusted.
   */
  readonly trustedProxies?: readonly string[];
  /** Addresses and CIDR ranges of proxies that forward TCP, and report the client's address by the PROXY protocol. */
  readonly proxyProtocolFrom?: readonly string[] | undefined;
  /** Silences the security warnings, for a node that is intentionally open to anyone who can reach it. */
  readonly insecure?: AcceptedExposure;
  /** By default, warnings and errors go to standard error as JSON lines. */
  readonly logger?: Logger;
  /**
   * Where to send OpenTelemetry traces. Without it, the node records no traces and doesn't load the tracing library.
   */
  readonly tracing?: TracingOptions | undefined;
  /** Returns the number of log lines that were dropped, for `/metrics`. Without it, dropped lines aren't counted. */
  readonly lostLogLines?: () => number;
  /**
   * Data sources for DebugService. `tailrace serve` provides them. Without them the service shows no settings or log
   * lines, and a request to change the log level applies to `logger`.
   */
  readonly debug?: Pick<DebugContext, "logLevel" | "recentLog" | "settings">;
  /** The node's id. It is stored when the data folder is first used, and can't change. Defaults to the stored id. */
  readonly nodeId?: string;
  /** Options for running in a cluster. Without them the node is standalone and has no peer port. */
  readonly cluster?: ClusterOptions;
  /** Whether an append creates a stream that doesn't exist. Default: true. */
  readonly createOnAppend?: boolean;
  /** Limits on clients and their requests. */
  readonly limits?: Partial<Limits>;
  /** Defaults for the settings of new streams. */
  readonly streamDefaults?: Partial<StreamSettings>;
  /** Minimum time between two retention checks of a stream. Default: 10,000. */
  readonly retentionIntervalMs?: number;
  /** Rate at which the node checks its stored data for corruption; 0 turns that off. Default: 8 MiB. */
  readonly scrubBytesPerS?: number;
  /** Settings of the journal, memory and file handles. */
  readonly log?: Omit<LogOptions, "appendQueueMaxBytes">;
  readonly api?: Partial<Omit<ApiSettings, "drainGraceMs">>;
  /** Time limit for `close`. Open calls get most of this time to finish. Default: 25,000. */
  readonly shutdownGraceMs?: number;
}

/** A running node. */
export interface TailraceNode extends AsyncDisposable {
  /**
   * The node's routes, to mount in your own server: `server.route("/log", node.app)` in Hono, or `node.app.fetch`
   * anywhere.
   */
  readonly app: Hono;
  /** The URL at which the node listens, such as `http://127.0.0.1:8400`. Empty without `listen`. */
  readonly url: string;
  /** The IP addresses that the node listens on: a host name may have several. */
  readonly addresses: readonly string[];
  /** Absolute path of the data folder. */
  readonly dataFolder: string;
  /**
   * Resolves when `/readyz` first returns 200. A node in a cluster may serve requests before that, for example while
   * the cluster has no leader.
   */
  readonly ready: Promise<void>;
  /**
   * Resolves with the error after a fatal failure, such as a failed sync. The node then acknowledges no more appends,
   * and must be closed.
   */
  readonly failed: Promise<Error>;
  /**
   * Prepares for shutdown: the node stops reporting that it is ready, and transfers leadership of its streams to other
   * nodes. It keeps serving until `close`.
   */
  prepareToStop(): void;
  /**
   * Tells tailing clients to reconnect, lets accepted appends finish, then closes the log and the ports. `await using`
   * calls this method.
   */
  close(): Promise<void>;
}

/**
 * Starts a node, and resolves when it is serving requests. Its port opens earlier, and `/readyz` reports the progress
 * of recovery.
 * @throws {StartError | ListenError | DataFolderError} The node can't start. Each error has a hint in `todo`.
 */
export async function createNode(options: NodeOptions): Promise<TailraceNode> {
  const logger = options.logger ?? pino({ level: "warn" }, { write: (line) => process.stderr.write(line) });
  // Keeps the process alive: a node without a port may have nothing pending but its timers.
  const release = holdProcess();
  try {
    const node = await startNode({ ...options, logger });
    const close = () => node.close().finally(release);
    return { ...node, close, [Symbol.asyncDispose]: close };
  } catch (error) {
    release();
    throw error;
  }
}

const noAddress = { url: "", host: "", port: 0, addresses: [] };

async function startNode(
  options: NodeOptions & { logger: Logger },
): Promise<Omit<TailraceNode, keyof AsyncDisposable>> {
  const { logger, listen } = options;
  const { limits, defaults, proxies, proxyProtocolFrom } = checkedSettings(options);
  const threadsWarning = fewThreads();
  if (threadsWarning !== undefined)
    logger.warn({ threads: threadsWarning.threads }, `${threadsWarning.why}. ${threadsWarning.todo}`);
  const dataFolder = path.resolve(options.dataFolder);
  const registry = new Registry();
  registerDefaultMetrics(registry);
  if (options.lostLogLines !== undefined) registerProcessMetrics(registry, options.lostLogLines);
  const createOnAppend = options.createOnAppend ?? true;
  let state: NodeState = { kind: "recovering", progress: "opening the data folder" };
  const progress = (text: string, isOnCopy = false) => {
    permissions.isOnCopy = isOnCopy;
    state = isOnCopy ? { kind: "failed", why: text } : { kind: "recovering", progress: text };
  };
  let broken: (error: unknown) => void = () => {};
  const fault = new Promise<Error>((resolve) => {
    broken = (error) => resolve(asError(error));
  });
  let cluster: ClusterNode | undefined;
  let folder: DataFolder | undefined;
  let closing: Promise<void> | undefined;
  let isStopping = false;
  const tracer = await openTracer(options, logger);
  const credentials = await openCredentials(options);
  const { tls, peerTls, tokens } = credentials;
  const permissions = new Permissions({
    certificates: options.tls?.ca !== undefined,
    tokens: tokens !== undefined,
  });
  const isSecured = options.tls?.ca !== undefined || tokens !== undefined || peerTls !== undefined;
  const policy = new PolicyWatch({ dataFolder, isSecured, permissions, clock: systemClock, logger });
  const openCalls = new OpenCalls(systemClock, permissions);
  const audit = openAudit(logger, registry, () => folder?.nodeId ?? "");
  const health = () => {
    const own = healthOf(state, folder, isStopping, cluster?.degradedFor ?? (streams && nearLimit(streams, limits)));
    return { ...own, ...security.report };
  };
  const api = createApi({
    elsewhere: () => cluster?.elsewhere ?? "",
    state: () => state,
    limits,
    newStreamSettings: createOnAppend ? defaults : undefined,
    clock: systemClock,
    logger,
    registry,
    version,
    // Without its own port the node can't tell who can reach it, so cross-origin pages must be allowed explicitly.
    settings: listen ? (options.api ?? {}) : { ...options.api, corsOrigins: options.api?.corsOrigins ?? [] },
    tls,
    tokens,
    permissions,
    openCalls,
    proxies,
    proxyProtocolFrom,
    allocated: collectAfterBytes(garbageMaxBytes),
    audit: audit.log,
    tracer,
    debug: {
      nodeId: () => folder?.nodeId ?? "",
      version,
      started: { micros: systemClock.nowMicros(), monotonicMs: systemClock.monotonicMs() },
      registry,
      inspection: inspectionOf(dataFolder),
      logLevel: options.debug?.logLevel ?? new LogLevel(logger, systemClock),
      recentLog: options.debug?.recentLog,
      settings: options.debug?.settings,
    },
  });
  // Listens first, so that a port in use is detected before the data folder is touched.
  const { url, host, port, addresses } =
    listen === undefined
      ? noAddress
      : await api.listen(listen).catch((error) => {
          credentials.close();
          throw error;
        });
  const security = new NodeSecurity(
    {
      clients: { addresses, tls },
      peers: options.cluster && { addresses: [options.cluster.peerListen.host], tls: peerTls },
      hasProxies: proxies !== undefined,
      hasTcpProxies: proxyProtocolFrom !== undefined,
      accepted: options.insecure ?? { noTls: false, noAuthentication: false },
      tokens,
      permissions,
      clock: systemClock,
      logger,
    },
    registry,
  );
  const opening = listen ? `Listening at ${url}, opening` : "Opening";
  logger.info({ url, dataFolder }, `${opening} the data folder ${dataFolder}`);

  const syncSeconds = new Distribution(secondsBuckets);
  let streams: LocalStreams | undefined;
  let served: Streams<ServedStream>;
  try {
    if (options.cluster) {
      const { renewals } = openCalls;
      renewals.askOthers = async (names) => (await cluster?.latestCallers(names)) ?? [];
      cluster = await ClusterNode.listen({
        cluster: options.cluster,
        dataFolder,
        version,
        api: { scheme: tls ? "https" : "http", host, port },
        tls: peerTls,
        isBlocked: (serialNumber) => permissions.blocksCertificate(serialNumber),
        latestCallers: (names) => renewals.latest(names),
        logger,
        traces: tracer?.replication,
        registry,
        serveForwarded: (exchange) => api.serve(exchange),
        denied: api.peerDenied,
        limits,
        createOnAppend,
        health,
        progress,
        broken,
      });
    }
    folder = await openDataFolder({
      path: dataFolder,
      ...(options.nodeId === undefined ? {} : { nodeId: options.nodeId }),
      disk: nodeDisk((ms) => syncSeconds.add(ms / 1000)),
      clock: systemClock,
      hash: systemHash,
      random: systemRandom,
      idsFrom: metaGroup,
      settings: { ...options.log, appendQueueMaxBytes: limits.appendQueueMaxBytes },
      progress: (done, all) => progress(`${done} of ${all} streams recovered`),
      onCorruption: (id, why) => logCorruption(logger, streams, id, why),
      onDiscarded: (id, range) => logDiscarded(logger, streams, id, range),
    });
    tracer?.start(folder.nodeId);
    if (cluster && folder.log(metaGroup) === undefined) await policy.joining();
    const logs = cluster ? await cluster.join(folder) : new StandaloneReplicas(folder, limits);
    streams = await openStreams({
      logs,
      limits,
      defaults,
      clock: systemClock,
      broken,
      createOnAppend,
      nearLimit: (usedBytes, maxBytes) => warnOfUsage(logger, usedBytes, maxBytes),
      retentionIntervalMs: options.retentionIntervalMs ?? 10_000,
      clusterId: () => systemRandom.bytes(16),
      nowMicros: systemClock.nowMicros,
    });
    policy.follow(streams, () => cluster?.endBlocked());
    keepHeapDense(streams);
    security.policyKnown();
    const checkPeerPort = () => {
      const isOpen = security.report.exposures?.includes("peers_without_certificates");
      if (permissions.hasPolicy && isOpen) throw openPeerPort("enforce the access policy");
    };
    checkPeerPort();
    // A node that can't read its catalogue never catches up, so its start would wait for ever.
    const routed = await Promise.race([cluster?.serve(streams), fault.then((error) => Promise.reject(error))]);
    // A node that joins a cluster gets the policy from that cluster, so check again.
    checkPeerPort();
    served = routed ?? streams;
    void policy.confirm(routed && (() => routed.caughtUp()));
    audit.begin(routed ? (...entries) => routed.appendToAudit(...entries) : localAuditAppend(streams));
  } catch (error) {
    state = { kind: "failed", why: "the node could not start" };
    policy.stop();
    security.close();
    credentials.close();
    await api.close();
    await audit.close(0);
    await cluster?.close(failedLeaveMaxMs);
    await folder?.close();
    await tracer?.close(0);
    throw explainStart(error, dataFolder);
  }
  const scrubber = startScrubber(folder, streams, options);
  registerLogMetrics(registry, { folder, streams, limits, syncSeconds, scrubber });
  registerConsumerMetrics(registry, { ...api.consumers, local: streams, served, clock: systemClock, logger });
  const stopMeasuring = registerRuntimeMetrics(registry, systemClock, memoryLimitBytes);
  warnOfFileSystem(dataFolder, logger);
  logStart(folder, streams, logger);
  const clockWatch = new ClockWatch({
    clock: systemClock,
    streams: () => lastTimes(folder, streams),
    warn: (text) => logger.warn(text),
  });
  const diskWatch = new FullDiskWatch({
    clock: systemClock,
    noSpace: () => folder.noSpace,
    becameFull: (why) => {
      const which = why.code === freeSpaceReserve ? "Appends" : "Some appends";
      logger.error(`${which} are rejected: ${why.message}. ${diskAdvice(why.code).todo}`);
    },
    hasSpaceAgain: () => logger.info("The disk has enough free space again: appends are accepted"),
  });
  const clusterId = Buffer.from(streams.clusterId).toString("hex");
  const view =
    cluster?.view() ?? new StandaloneCluster({ id: folder.nodeId, clusterId, apiUrl: url, version, streams, health });
  const missingCluster = cluster ? undefined : whyNotStandalone(folder);
  if (missingCluster !== undefined) logger.error(`Appends and linearizable reads are rejected: ${missingCluster}`);
  const notReadyFor = ({ excludesStopping = false } = {}) => {
    if (isStopping && !excludesStopping) return "the node is stopping";
    const behind = permissions.knowledge === "current" ? undefined : "the node is catching up with the catalogue";
    return missingCluster ?? cluster?.notReadyFor ?? behind;
  };
  const degradedFor = () => {
    const own = healthOf(state, folder, false, cluster?.degradedFor ?? nearLimit(streams, limits));
    return own.kind === "degraded" ? own.why : undefined;
  };
  state = { kind: "serving", streams: served, cluster: view, notReadyFor, degradedFor };
  const reason = cluster?.notReadyFor;
  if (reason !== undefined) logger.info(`Serving${listen ? ` at ${url}` : ""}, but not ready yet: ${reason}`);
  // A node that belongs to a cluster but was started standalone never becomes ready.
  const ready =
    missingCluster === undefined
      ? Promise.all([cluster?.ready, policy.current]).then(() => security.checkAdministrators(view))
      : new Promise<void>(() => {});
  const failed = Promise.race([
    folder.failed.then((error) => {
      state = { kind: "failed", why: "the node's disk failed" };
      const { why, todo } = diskAdvice(error instanceof DiskError ? error.code : "unknown");
      logger.fatal({ err: error }, `The node is stopping: ${why}. ${error.message}. ${todo}`);
      return error;
    }),
    fault.then((error) => {
      state = { kind: "failed", why: logFault(error, logger) };
      return error;
    }),
  ]);
  const prepareToStop = () => {
    if (isStopping) return;
    isStopping = true;
    logger.info(
      "Preparing to stop: the node is transferring leadership and reports that it is not ready, but still serves requests",
    );
    cluster?.drainLeadership();
  };
  const close = (): Promise<void> => {
    isStopping = true;
    clockWatch.stop();
    diskWatch.stop();
    stopMeasuring();
    scrubber.stop();
    policy.stop();
    security.close();
    credentials.close();
    const graceMs = options.shutdownGraceMs ?? 25_000;
    closing ??= closeNode({ api, audit, tracer, streams, folder, cluster, logger, graceMs });
    return closing;
  };
  return { app: api.app, url, addresses, dataFolder, ready, failed, prepareToStop, close };
}

async function closeNode(node: {
  api: Api;
  audit: NodeAudit;
  tracer: NodeTracer | undefined;
  streams: LocalStreams;
  folder: DataFolder;
  cluster: ClusterNode | undefined;
  logger: Logger;
  graceMs: number;
}): Promise<void> {
  const { api, audit, tracer, streams, folder, cluster, logger, graceMs } = node;
  logger.info("Stopping: open calls can finish, new ones are rejected");
  const endMs = systemClock.monotonicMs() + graceMs;
  const leftMs = (share: number) => Math.max(endMs - share * graceMs - systemClock.monotonicMs(), 0);
  // Transfers leadership before calls are rejected, so that calls that still arrive are forwarded to the new leaders.
  await cluster?.handOver(leftMs(stopping.handedOver));
  const answerMaxMs = (stopping.drained - stopping.answered) * graceMs;
  await api.close({
    drainMaxMs: leftMs(stopping.drained),
    answerMaxMs,
    closeMaxMs: () => leftMs(stopping.left),
    giveUp: () => cluster?.giveUp(),
  });
  await audit.close(Math.min(auditCloseMaxMs, leftMs(stopping.left)));
  streams.stop();
  await cluster?.close(leftMs(stopping.left));
  await folder.close();
  await tracer?.close(leftMs(stopping.exported));
  logger.info("Stopped");
}

/** Logs a fatal error, and returns the reason that `/readyz` reports. */
function logFault(error: Error, logger: Logger): string {
  if (error instanceof DataFolderError) {
    logger.fatal(`${error.message}. ${error.todo}`);
    return error.message;
  }
  if (isOutOfMemory(error)) {
    logger.fatal({ err: error }, outOfMemoryMessage);
    return "the node is out of memory";
  }
  logger.fatal({ err: error }, "The node is stopping after an internal error. Please report it");
  return "the node had an internal error";
}

async function openTracer({ tracing, cluster }: NodeOptions, logger: Logger): Promise<NodeTracer | undefined> {
  if (tracing === undefined) return undefined;
  const { NodeTracer } = await import("./trace/tracer.ts");
  return new NodeTracer({ ...tracing, clock: systemClock, logger, isInCluster: cluster !== undefined });
}

/** Time limit for storing the last audit entries when the node stops. */
const auditCloseMaxMs = 2_000;

interface NodeAudit {
  readonly log: AuditLog;
  /** Starts storing entries, including those that are queued. */
  begin(append: AuditAppend): void;
  close(maxMs: number): Promise<void>;
}

function openAudit(logger: Logger, registry: Registry, node: () => string): NodeAudit {
  let begin: NodeAudit["begin"] = () => {};
  const started = new Promise<AuditAppend>((resolve) => {
    begin = resolve;
  });
  const stream = new AuditStream({
    clock: systemClock,
    logger,
    producerId: () => systemRandom.bytes(16),
    append: async (payload, producer) => await (await started)(payload, producer),
  });
  registerAuditMetric(registry, () => stream.dropped);
  const log = new AuditLog({ clock: systemClock, logger, node, store: (entry) => stream.add(entry) });
  const close = async (maxMs: number) => {
    log.close();
    await stream.close(maxMs);
  };
  return { log, begin, close };
}

/** Appends to the audit stream of a standalone node. */
function localAuditAppend(streams: LocalStreams): AuditAppend {
  return async (payload, producer) => {
    const stream = await streams.audit();
    await stream.append(payload, { producer, bySystem: true });
  };
}

/** A garbage collection runs after large responses have left this much garbage. */
const garbageMaxBytes = 32 << 20;

/** A garbage collection is requested after this many new streams. Creating them leaves a few megabytes of garbage. */
const streamsPerCollection = 250;

function keepHeapDense(streams: LocalStreams): void {
  const created = collectAfterEach(streamsPerCollection);
  streams.onChange((events) => {
    for (const { kind } of events) if (kind === "created") created();
  });
}

/** How long a node that failed to start may take to announce that it is leaving. */
const failedLeaveMaxMs = 1_000;

/**
 * The deadline of each shutdown step, as the fraction of the grace period that must remain after the step. The log is
 * closed after the step `left` (leaving the cluster) and before the step `exported` (exporting traces).
 */
const stopping = { handedOver: 0.7, drained: 0.35, answered: 0.25, left: 0.15, exported: 0.05 };

const corruptJournalAdvice =
  "The node serves the batches that it can verify, but would not start after a crash. " +
  'Run "tailrace backup" now. If other nodes have all its streams, restart it with an empty data folder instead';

/** Checks the journal and the logs for corruption in the background. */
function startScrubber(
  folder: DataFolder,
  streams: LocalStreams,
  { logger, scrubBytesPerS }: NodeOptions & { logger: Logger },
): Scrubber {
  return new Scrubber({
    folder,
    clock: systemClock,
    bytesPerS: scrubBytesPerS,
    startAt: readU32(systemRandom.bytes(4), 0) / 2 ** 32,
    corruptJournal: (place) => logger.error(`The journal is corrupt: ${place}. ${corruptJournalAdvice}`),
    unreadable: (err, streamId) => {
      const what = streamId === undefined ? "The journal" : describeStream(streams, streamId);
      logger.error({ err, streamId }, `${what} can't be read. Check the disk, and replace it if it is failing`);
    },
  });
}

/** Logs the result of opening the data folder: a summary line, and one line for each corrupt log. */
function logStart(folder: DataFolder, streams: LocalStreams, logger: Logger): void {
  const { report } = folder;
  const seconds = (report.durationMs / 1000).toFixed(3);
  switch (report.kind) {
    case "created":
      logger.info("Created the data folder");
      break;
    case "clean":
      logger.info(report, `Opened the data folder after a clean stop: ${report.groups} streams, in ${seconds} s`);
      break;
    case "recovered":
      logger.info(
        report,
        `Recovered the data folder after an unclean stop, in ${seconds} s: kept ${report.unflushedBatches} batches in the journal and ` +
          `${report.keptBytes} bytes in segments, removed ${report.truncatedBytes} bytes and ${report.droppedBatches} batches of ` +
          `interrupted writes`,
      );
      break;
  }
  if (!report.isEndChecked) {
    logger.warn(
      "Cannot check that the journal still has its newest appends: journal/synced is missing or invalid. " +
        "That is normal if an older version wrote this data folder. Otherwise check the disk, and verify your latest receipts",
    );
  }
  for (const group of folder.groups()) {
    const damage = folder.log(group)?.corruption;
    if (damage !== undefined) logCorruption(logger, streams, group, damage);
  }
}

/** @param streams Undefined until the catalogue is open. */
function describeStream(streams: LocalStreams | undefined, id: number): string {
  const name = [...(streams?.stored() ?? [])].find((stored) => stored.id === id)?.creation.name;
  return name === undefined ? `The stream with id ${id}` : `Stream ${JSON.stringify(name)} (id ${id})`;
}

function logDiscarded(
  logger: Logger,
  streams: LocalStreams | undefined,
  id: number,
  range: { readonly startOffset: number; readonly endOffset: number },
): void {
  logger.warn(
    { streamId: id, ...range },
    `${describeStream(streams, id)}: this node discarded its records at offsets ${range.startOffset} to ${range.endOffset - 1}, ` +
      "because the new leader doesn't have them. They were never acknowledged, unless another node has lost data",
  );
}

function logCorruption(logger: Logger, streams: LocalStreams | undefined, id: number, damage: string): void {
  const stream = describeStream(streams, id);
  logger.error({ streamId: id, damage }, `${stream} is corrupt and accepts no appends: ${damage}`);
}

/** The time of the last append to each local stream. */
function* lastTimes(folder: DataFolder, streams: LocalStreams): Generator<LastTime> {
  for (const { id, creation } of streams.stored()) {
    const log = folder.log(id);
    if (log) yield { name: creation.name, micros: log.durableEnd.appendTimeMicros };
  }
}

function healthOf(
  state: NodeState,
  opened: DataFolder | undefined,
  isStopping: boolean,
  degradedFor: string | undefined,
): ServerHealth {
  if (isStopping)
    return { kind: "stopping", why: "it is stopping, and is transferring leadership of its streams to other nodes" };
  if (state.kind === "failed") return { kind: "degraded", why: state.why };
  if (state.kind === "recovering") return { kind: "starting", why: state.progress };
  const folder = present(opened, "the data folder is not open");
  const { noSpace, journalCorruption } = folder;
  if (noSpace) {
    const what = noSpace.code === freeSpaceReserve ? "accepts no appends" : "rejects some appends";
    return { kind: "degraded", why: `it ${what}: ${noSpace.message}`, rejectsAppends: true };
  }
  if (journalCorruption !== undefined)
    return { kind: "degraded", why: `its journal is corrupt (${journalCorruption}). ${corruptJournalAdvice}` };
  if (degradedFor !== undefined) return { kind: "degraded", why: degradedFor };
  const corruptCount = [...folder.groups()].filter((group) => folder.log(group)?.corruption !== undefined).length;
  if (corruptCount === 0) return { kind: "serving" };
  return {
    kind: "degraded",
    why: `corruption keeps ${corruptCount} of its streams from accepting appends. If this persists, stop the node and run "tailrace verify" on its data folder`,
  };
}

/**
 * If the data folder belongs to a cluster, returns the reason why a standalone node must not serve it. The other nodes
 * may have more records, and may still accept appends.
 */
function whyNotStandalone(folder: DataFolder): string | undefined {
  const catalogue = folder.log(metaGroup);
  if (!catalogue || !hasOtherVoters(catalogue, folder.diskId)) return undefined;
  return "the data folder belongs to a cluster of several nodes. Start the node with --peer-listen and --seeds, as before";
}

/**
 * Explains that the node rejects appends, or soon will, because of `stored_max_bytes`. Undefined if the node's usage is
 * well below that limit.
 */
function nearLimit({ storedBytes }: LocalStreams, { storedMaxBytes }: Limits): string | undefined {
  if (storedMaxBytes === 0 || storedBytes < almostFull * storedMaxBytes) return undefined;
  return `its streams hold ${storedBytes} bytes, and the limit stored_max_bytes is ${storedMaxBytes}: appends that don't fit are rejected`;
}

const almostFull = 0.95;

function warnOfFileSystem(dataFolder: string, logger: Logger): void {
  const costly = costlyFileSystem(dataFolder);
  if (costly === undefined) return;
  logger.warn({ dataFolder, fileSystem: costly.name }, `The data folder is on ${costly.name}: ${costly.cost}`);
}

function warnOfUsage(logger: Logger, usedBytes: number, maxBytes: number): void {
  const percent = Math.round((100 * usedBytes) / maxBytes);
  logger.warn(
    { usedBytes, maxBytes },
    `The streams hold ${usedBytes} bytes, ${percent} % of the limit stored_max_bytes. At ${maxBytes} bytes ` +
      "appends are rejected. Trim or delete streams, shorten their retention, or raise the limit",
  );
}
