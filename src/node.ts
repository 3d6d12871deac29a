/**
 * A whole node, put together here and nowhere else: the disk, the data folder, the streams and the port.
 * @module
 */

// For `await using` in projects whose own `lib` lacks it.
/// <reference lib="esnext.disposable" preserve="true" />

import * as fs from "node:fs";
import * as path from "node:path";
import type { Hono } from "hono";
import { type Logger, pino } from "pino";
import { Registry } from "prom-client";
import type { JwtSettings } from "./access/jwt.ts";
import { noPolicy, parsePolicy } from "./access/policy.ts";
import { present } from "./base/assert.ts";
import type { ClusterOptions } from "./base/cluster-options.ts";
import { diskAdvice, freeSpaceReserve } from "./base/disk-advice.ts";
import { DataFolderError, DiskError } from "./base/disk-errors.ts";
import type { AcceptedExposure } from "./base/exposure.ts";
import type { Limits } from "./base/limits.ts";
import { isOutOfMemory, outOfMemoryMessage } from "./base/out-of-memory.ts";
import type { StreamSettings } from "./base/stream-settings.ts";
import type { TlsOptions } from "./base/tls-options.ts";
import type { TracingOptions } from "./base/trace.ts";
import { version } from "./base/version.ts";
import { ClusterNode } from "./cluster/cluster-node.ts";
import { holdProcess, systemClock } from "./host/clock.ts";
import type { Disk } from "./host/disk.ts";
import { costlyFileSystem } from "./host/file-system.ts";
import { collectAfterEach } from "./host/garbage.ts";
import { systemHash } from "./host/hash.ts";
import { inspectionOf } from "./host/inspection.ts";
import { LogLevel } from "./host/log-level.ts";
import { memoryLimitBytes } from "./host/memory-limit.ts";
import { nodeDisk } from "./host/node-disk.ts";
import { systemRandom } from "./host/random.ts";
import type { Exchange } from "./http/exchange.ts";
import { openDataFolder } from "./log/data-folder.ts";
import { FullDiskWatch } from "./log/full-disk-watch.ts";
import type { LogOptions } from "./log/settings.ts";
import type { DataFolder } from "./log/types.ts";
import { hasOtherVoters, StandaloneReplicas } from "./replica/standalone.ts";
import { type Api, createApi } from "./server/api/api.ts";
import type { ServerHealth } from "./server/api/cluster-view.ts";
import type { NodeState } from "./server/api/context.ts";
import type { ApiSettings } from "./server/api/settings.ts";
import { StandaloneCluster } from "./server/api/standalone-cluster.ts";
import { AuditLog } from "./server/audit/audit-log.ts";
import { type AuditAppend, AuditStream } from "./server/audit/audit-stream.ts";
import { NodeSecurity } from "./server/auth/node-security.ts";
import { OpenCalls } from "./server/auth/open-calls.ts";
import { Permissions } from "./server/auth/permissions.ts";
import type { ServedStream } from "./server/forward/served-stream.ts";
import type { DebugContext } from "./server/handlers/debug.ts";
import { registerConsumerMetrics } from "./server/metrics/consumer-metrics.ts";
import { registerLogMetrics } from "./server/metrics/log-metrics.ts";
import {
  registerAuditMetric,
  registerDefaultMetrics,
  registerProcessMetrics,
  registerRuntimeMetrics,
} from "./server/metrics/process-metrics.ts";
import { Distribution, secondsBuckets } from "./server/metrics/scraped-metrics.ts";
import { checkedSettings, explainStart, fewThreads, openCredentials, openPeerPort } from "./start-checks.ts";
import { ClockWatch, type LastTime } from "./stream/clock-watch.ts";
import { metaGroup } from "./stream/meta-log.ts";
import { type LocalStreams, openStreams } from "./stream/streams.ts";
import type { Streams } from "./stream/types.ts";
import type { NodeTracer } from "./trace/tracer.ts";

export { StartError } from "./start-checks.ts";

/** How to start a node. All absent options have defaults. */
export interface NodeOptions {
  /** Where its data is; made if it is not there. */
  readonly dataFolder: string;
  /** Where its port is; port 0 takes a free one. Left out: it opens no port for clients, who reach it through `app`. */
  readonly listen?: { readonly host: string; readonly port: number };
  /** Certificate of its port. Left out: clients connect without TLS. */
  readonly tls?: TlsOptions;
  /** Bearer tokens that callers may show. With them or with authorities of clients, the node serves no strangers. */
  readonly tokens?: JwtSettings;
  /**
   * Addresses and CIDR ranges of proxies that terminate TLS. Only they may connect without it then, and only their
   * `X-Forwarded-For` counts.
   */
  readonly trustedProxies?: readonly string[];
  /** Ends the warnings of a node that is meant to be open to everybody who can reach it. */
  readonly insecure?: AcceptedExposure;
  /** Left out: warnings and errors go to standard error, as lines of JSON. */
  readonly logger?: Logger;
  /** Where it sends OpenTelemetry traces. Left out: it records none, and loads no library for them. */
  readonly tracing?: TracingOptions | undefined;
  /** How many lines of the log were lost, for `/metrics`; left out: nobody counts them. */
  readonly lostLogLines?: () => number;
  /** What `tailrace serve` adds to DebugService. Left out: it shows no settings or log lines, and changes the level of `logger`. */
  readonly debug?: Pick<DebugContext, "logLevel" | "recentLog" | "settings">;
  /** Its name among others, given at the first start of its data folder and the same ever after; left out: the folder's. */
  readonly nodeId?: string;
  /** How it is one of a cluster; left out: it is alone, and has no port for others. */
  readonly cluster?: ClusterOptions;
  /** Whether an append to a stream that is not there creates it (true). */
  readonly createOnAppend?: boolean;
  /** Limits that clients meet. */
  readonly limits?: Partial<Limits>;
  /** Settings of a new stream that its creator leaves out. */
  readonly streamDefaults?: Partial<StreamSettings>;
  /** How often retention looks at each stream, at most; milliseconds (10,000). */
  readonly retentionIntervalMs?: number;
  /** Journal, memory and handles. */
  readonly log?: Omit<LogOptions, "appendQueueMaxBytes">;
  readonly api?: Partial<Omit<ApiSettings, "drainGraceMs">>;
  /** How long `close` may take, milliseconds (25,000): the most of it is for calls to end. */
  readonly shutdownGraceMs?: number;
}

/** A node that serves. */
export interface TailraceNode extends AsyncDisposable {
  /** Its routes, for a server of one's own: `server.route("/log", node.app)` in Hono, or `node.app.fetch` anywhere. */
  readonly app: Hono;
  /** Where it listens, such as `http://127.0.0.1:8400`. Empty without `listen`. */
  readonly url: string;
  /** The IP addresses that it listens on: a host name may have several. */
  readonly addresses: readonly string[];
  /** Absolute path. */
  readonly dataFolder: string;
  /**
   * Resolves when `/readyz` answers 200 for the first time. A node of a cluster may serve before that, for example while the
   * cluster has no leader.
   */
  readonly ready: Promise<void>;
  /** Settles with the error when a write or sync failed for good: it acknowledges nothing more, and must end. */
  readonly failed: Promise<Error>;
  /** Announces a stop: the node is no longer ready, and keeps its leadership on other nodes. It serves until `close`. */
  prepareToStop(): void;
  /** Ends tails with a word to reconnect, lets accepted appends finish, closes the log cleanly and the port. `await using` calls it. */
  close(): Promise<void>;
}

/**
 * Starts a node; resolves when it serves. Its port is open before that, and says at /readyz how far the recovery is.
 * @throws {StartError | ListenError | DataFolderError} It can't start: each has a `todo`.
 */
export async function createNode(options: NodeOptions): Promise<TailraceNode> {
  const logger = options.logger ?? pino({ level: "warn" }, { write: (line) => process.stderr.write(line) });
  // A node without a port may wait for nothing but its timers.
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
  const { limits, defaults, proxies } = checkedSettings(options);
  const few = fewThreads();
  if (few !== undefined) logger.warn({ threads: few.threads }, `${few.why}. ${few.todo}`);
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
    broken = (error) => resolve(error instanceof Error ? error : new Error(String(error)));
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
  permissions.isStarting = true;
  const openCalls = new OpenCalls(systemClock, permissions);
  const policyMark = path.join(dataFolder, "policy");
  const audit = openAudit(logger, registry, () => folder?.nodeId ?? "");
  const health = () => {
    const own = healthOf(state, folder, isStopping, streams && nearLimit(streams, limits));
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
    // Without a port the node can't tell who reaches it, so pages of other origins must be named.
    settings: listen ? (options.api ?? {}) : { ...options.api, corsOrigins: options.api?.corsOrigins ?? [] },
    tls,
    tokens,
    // A new node may get one from its cluster, whose peer ports need certificates then.
    expectsPolicy: fs.existsSync(policyMark) || peerTls !== undefined,
    permissions,
    openCalls,
    proxies,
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
  // First of all, so that a port in use is found before the data folder is touched.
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
      accepted: options.insecure ?? { noTls: false, noAuthentication: false },
      ...{ tokens, permissions, clock: systemClock, logger },
    },
    registry,
  );
  const opening = listen ? `Listening at ${url}, opening` : "Opening";
  logger.info({ url, dataFolder }, `${opening} the data folder ${dataFolder}`);

  const syncSeconds = new Distribution(secondsBuckets);
  const disk = nodeDisk((ms) => syncSeconds.add(ms / 1000));
  let streams: LocalStreams | undefined;
  let served: Streams<ServedStream>;
  try {
    if (options.cluster) {
      const place = {
        cluster: options.cluster,
        dataFolder,
        version,
        api: { scheme: tls ? ("https" as const) : ("http" as const), host, port },
      };
      const passedOn = (exchange: Exchange) => api.serve(exchange);
      const denied = api.peerDenied;
      const isBlocked = (serialNumber: string) => permissions.blocksCertificate(serialNumber);
      const { renewals } = openCalls;
      renewals.askOthers = async (names) => (await cluster?.latestCallers(names)) ?? [];
      const latestCallers = (names: readonly string[]) => renewals.latest(names);
      const told = { tls: peerTls, isBlocked, latestCallers, logger, registry, progress, broken, health };
      const traces = tracer?.replication;
      cluster = await ClusterNode.listen({ ...place, ...told, traces, limits, createOnAppend, passedOn, denied });
    }
    const onCorruption = (id: number, why: string) => tellDamage(logger, { id, name: nameOf(streams, id) }, why);
    folder = await openFolder(options, dataFolder, limits, { disk, progress, onCorruption });
    tracer?.start(folder.nodeId);
    const logs = cluster ? await cluster.join(folder) : new StandaloneReplicas(folder, limits);
    streams = await openStreams({
      ...{ logs, limits, defaults, clock: systemClock, broken },
      createOnAppend,
      nearLimit: (usedBytes, maxBytes) => warnOfUsage(logger, usedBytes, maxBytes),
      retentionIntervalMs: options.retentionIntervalMs ?? 10_000,
      clusterId: () => systemRandom.bytes(16),
      nowMicros: systemClock.nowMicros,
    });
    followPolicy(streams, permissions, logger, () => {
      cluster?.endBlocked();
      // For the next start, which must not take strangers for callers until it has read the policy.
      fs.writeFile(policyMark, "", (error) => {
        if (error) logger.warn({ err: error }, `Cannot write ${policyMark}`);
      });
    });
    keepHeapDense(streams);
    security.policyKnown();
    const checkPeerPort = () => {
      const isOpen = security.report.exposures?.includes("peers_without_certificates");
      if (permissions.hasPolicy && isOpen) throw openPeerPort("enforce the access policy");
    };
    checkPeerPort();
    const routed = await cluster?.serve(streams);
    // A node that joins a cluster gets the policy from there.
    checkPeerPort();
    served = routed ?? streams;
    audit.begin(routed ? (...entries) => routed.appendToAudit(...entries) : appendsHere(streams));
  } catch (error) {
    state = { kind: "failed", why: "the node could not start" };
    security.close();
    credentials.close();
    await api.close();
    await audit.close(0);
    await cluster?.close(failedLeaveMaxMs);
    await folder?.close();
    await tracer?.close(0);
    throw explainStart(error, dataFolder);
  }
  registerLogMetrics(registry, { folder, streams, limits, syncSeconds });
  registerConsumerMetrics(registry, { ...api.consumers, local: streams, served, clock: systemClock, logger });
  const stopMeasuring = registerRuntimeMetrics(registry, systemClock, memoryLimitBytes);
  warnOfFileSystem(dataFolder, logger);
  tellOfStart(folder, streams, logger);
  const clockWatch = new ClockWatch({
    clock: systemClock,
    streams: () => lastTimes(folder, streams),
    warn: (text) => logger.warn(text),
  });
  const diskWatch = new FullDiskWatch({
    clock: systemClock,
    noRoom: () => folder.noRoom,
    becameFull: (why) => {
      const which = why.code === freeSpaceReserve ? "Appends" : "Some appends";
      logger.error(`${which} are rejected: ${why.message}. ${diskAdvice(why.code).todo}`);
    },
    hasRoomAgain: () => logger.info("The disk has enough free space again: appends are accepted"),
  });
  const clusterId = Buffer.from(streams.clusterId).toString("hex");
  const view =
    cluster?.view() ?? new StandaloneCluster({ id: folder.nodeId, clusterId, apiUrl: url, version, streams, health });
  const lacksCluster = cluster ? undefined : whyNotStandalone(folder);
  if (lacksCluster !== undefined) logger.error(`Appends and linearizable reads are rejected: ${lacksCluster}`);
  const notReadyFor = () => (isStopping ? "the node is stopping" : (lacksCluster ?? cluster?.notReadyFor));
  permissions.isStarting = false;
  const degradedFor = () => {
    const own = healthOf(state, folder, false, nearLimit(streams, limits));
    return own.kind === "degraded" ? own.why : undefined;
  };
  state = { kind: "serving", streams: served, cluster: view, notReadyFor, degradedFor };
  const reason = cluster?.notReadyFor;
  if (reason !== undefined) logger.info(`Serving${listen ? ` at ${url}` : ""}, but not ready yet: ${reason}`);
  // A node without its cluster is never ready.
  const ready =
    lacksCluster === undefined
      ? (cluster?.ready ?? Promise.resolve()).then(() => security.checkAdministrators(view))
      : new Promise<void>(() => {});
  const failed = Promise.race([
    folder.failed.then((error) => {
      state = { kind: "failed", why: "the node's disk failed" };
      const { why, todo } = diskAdvice(error instanceof DiskError ? error.code : "unknown");
      logger.fatal({ err: error }, `The node stops: ${why}. ${error.message}. ${todo}`);
      return error;
    }),
    fault.then((error) => {
      if (error instanceof DataFolderError) {
        state = { kind: "failed", why: error.message };
        logger.fatal(`${error.message}. ${error.todo}`);
        return error;
      }
      if (isOutOfMemory(error)) {
        state = { kind: "failed", why: "the node is out of memory" };
        logger.fatal({ err: error }, outOfMemoryMessage);
        return error;
      }
      state = { kind: "failed", why: "the node had an internal error" };
      logger.fatal({ err: error }, "The node stops after an internal error. Please report it");
      return error;
    }),
  ]);
  const prepareToStop = () => {
    if (isStopping) return;
    isStopping = true;
    logger.info("Preparing to stop: the node is not ready and hands its leadership over, but still serves");
    cluster?.drainLeadership();
  };
  const close = (): Promise<void> => {
    isStopping = true;
    clockWatch.stop();
    diskWatch.stop();
    stopMeasuring();
    security.close();
    credentials.close();
    closing ??= closeNode({
      api,
      audit,
      tracer,
      streams,
      folder,
      cluster,
      logger,
      graceMs: options.shutdownGraceMs ?? 25_000,
    });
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
  // Others lead before calls are refused here: what still comes is passed on to them.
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

async function openTracer({ tracing, cluster }: NodeOptions, logger: Logger): Promise<NodeTracer | undefined> {
  if (tracing === undefined) return undefined;
  const { NodeTracer } = await import("./trace/tracer.ts");
  return new NodeTracer({ ...tracing, clock: systemClock, logger, isInCluster: cluster !== undefined });
}

/** How long the last entries of the audit may take when the node stops, milliseconds. */
const auditCloseMaxMs = 2_000;

interface NodeAudit {
  readonly log: AuditLog;
  /** Stores the entries, those that wait too, from now on. */
  begin(append: AuditAppend): void;
  close(maxMs: number): Promise<void>;
}

function openAudit(logger: Logger, registry: Registry, node: () => string): NodeAudit {
  let begin: NodeAudit["begin"] = () => {};
  const begun = new Promise<AuditAppend>((resolve) => {
    begin = resolve;
  });
  const stream = new AuditStream({
    ...{ clock: systemClock, logger, producerId: () => systemRandom.bytes(16) },
    append: async (payload, producer) => await (await begun)(payload, producer),
  });
  registerAuditMetric(registry, () => stream.dropped);
  const log = new AuditLog({ clock: systemClock, logger, node, store: (entry) => stream.add(entry) });
  const close = async (maxMs: number) => {
    log.close();
    await stream.close(maxMs);
  };
  return { log, begin, close };
}

/** Appends to the audit's stream on a standalone node. */
function appendsHere(streams: LocalStreams): AuditAppend {
  return async (payload, producer) => {
    const stream = await streams.audit();
    await stream.append(payload, { producer, bySystem: true });
  };
}

/** New streams between two garbage collections. Their requests leave some megabytes of garbage. */
const streamsPerCollection = 250;

function keepHeapDense(streams: LocalStreams): void {
  const created = collectAfterEach(streamsPerCollection);
  streams.onChange((events) => {
    for (const { kind } of events) if (kind === "created") created();
  });
}

/** Has the catalogue's access policy enforced, now and after each change. */
function followPolicy(streams: LocalStreams, permissions: Permissions, logger: Logger, changed: () => void): void {
  let version = 0;
  const enforce = () => {
    const { policy } = streams;
    if (policy === undefined || policy.version === version) return;
    version = policy.version;
    try {
      permissions.use(parsePolicy(policy.text));
    } catch (error) {
      permissions.use(noPolicy);
      logger.error({ err: error, version }, "This node can't read the access policy: it serves only administrators");
    }
    changed();
  };
  enforce();
  streams.onChange(enforce);
}

/** How long a node that could not start may take to tell others that it goes, milliseconds. */
const failedLeaveMaxMs = 1_000;

/** The share of the time for stopping that must be left after each step. The last part is for closing the log. */
const stopping = { handedOver: 0.7, drained: 0.35, answered: 0.25, left: 0.15, exported: 0.05 };

function openFolder(
  { nodeId, log }: NodeOptions,
  dataFolder: string,
  limits: Limits,
  {
    disk,
    progress,
    onCorruption,
  }: { disk: Disk; progress: (text: string) => void; onCorruption: (group: number, why: string) => void },
): Promise<DataFolder> {
  return openDataFolder({
    path: dataFolder,
    ...(nodeId === undefined ? {} : { nodeId }),
    disk,
    clock: systemClock,
    hash: systemHash,
    random: systemRandom,
    idsFrom: metaGroup,
    settings: { ...log, appendQueueMaxBytes: limits.appendQueueMaxBytes },
    progress: (done, all) => progress(`${done} of ${all} streams recovered`),
    onCorruption,
  });
}

/** Logs the result of the start: one line, and one for each corrupt log. */
function tellOfStart(folder: DataFolder, streams: LocalStreams, logger: Logger): void {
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
  for (const group of folder.groups()) {
    const damage = folder.log(group)?.corruption;
    if (damage !== undefined) tellDamage(logger, { id: group, name: nameOf(streams, group) }, damage);
  }
}

function tellDamage(logger: Logger, { id, name }: { id: number; name: string | undefined }, damage: string): void {
  const stream = name === undefined ? `The stream with id ${id}` : `Stream ${JSON.stringify(name)} (id ${id})`;
  logger.error({ streamId: id, damage }, `${stream} is damaged and takes no appends: ${damage}`);
}

/** When each stream that is here was last appended to. */
function* lastTimes(folder: DataFolder, streams: LocalStreams): Generator<LastTime> {
  for (const { id, creation } of streams.stored()) {
    const log = folder.log(id);
    if (log) yield { name: creation.name, micros: log.durableEnd.appendTimeMicros };
  }
}

/** The name of a stream, once the catalogue is known. */
function nameOf(streams: LocalStreams | undefined, id: number): string | undefined {
  for (const stored of streams?.stored() ?? []) if (stored.id === id) return stored.creation.name;
  return undefined;
}

/** What a node can do. */
function healthOf(
  state: NodeState,
  opened: DataFolder | undefined,
  isStopping: boolean,
  limitReached: string | undefined,
): ServerHealth {
  if (isStopping) return { kind: "stopping", why: "it is stopping, and hands its streams over to other leaders" };
  if (state.kind === "failed") return { kind: "degraded", why: state.why };
  if (state.kind === "recovering") return { kind: "starting", why: state.progress };
  const folder = present(opened, "a node that serves has its data folder open");
  const { noRoom } = folder;
  if (noRoom) {
    const what = noRoom.code === freeSpaceReserve ? "takes no appends" : "rejects some appends";
    return { kind: "degraded", why: `it ${what}: ${noRoom.message}`, rejectsAppends: true };
  }
  if (limitReached !== undefined) return { kind: "degraded", why: limitReached };
  const damagedCount = [...folder.groups()].filter((group) => folder.log(group)?.corruption !== undefined).length;
  if (damagedCount === 0) return { kind: "serving" };
  return {
    kind: "degraded",
    why: `${damagedCount} of its streams are damaged and take no appends. Run "tailrace verify" on the stopped node's data folder`,
  };
}

/** Why a node that doesn't know its cluster should get no clients: others may have more records, and take appends. */
function whyNotStandalone(folder: DataFolder): string | undefined {
  const catalogue = folder.log(metaGroup);
  if (!catalogue || !hasOtherVoters(catalogue, folder.diskId)) return undefined;
  return "the data folder belongs to a cluster of several nodes. Start the node with --peer-listen and --seeds, as before";
}

/** Why the node rejects appends, or soon will, because its streams hold too much. */
function nearLimit({ storedBytes }: LocalStreams, { storedMaxBytes }: Limits): string | undefined {
  if (storedMaxBytes === 0 || storedBytes < almostFull * storedMaxBytes) return undefined;
  return `its streams hold ${storedBytes} bytes of ${storedMaxBytes}, the limit stored_max_bytes: appends that don't fit are rejected`;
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
