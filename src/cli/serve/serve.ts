/**
 * `tailrace serve`: runs a node until it is stopped or fails.
 * @module
 */

import type { Logger } from "pino";
import { present } from "../../base/assert.ts";
import { systemClock } from "../../host/clock.ts";
import { LineOutput } from "../../host/line-output.ts";
import { LogLevel } from "../../host/log-level.ts";
import { isOutOfMemory, outOfMemoryMessage } from "../../host/out-of-memory.ts";
import { RecentLines } from "../../host/recent-lines.ts";
import type { ClusterOptions } from "../../model/cluster-options.ts";
import { defaultLimits, type Limits } from "../../model/limits.ts";
import { createNode, type NodeOptions } from "../../node.ts";
import { exitCodes } from "../common/exit.ts";
import { stopSignal } from "../common/stop-signal.ts";
import { clientTls, peerTls, tokenSettings } from "../settings/access-flags.ts";
import { clusterOptions, clusterWarnings } from "../settings/cluster-flags.ts";
import { checkCombination } from "../settings/combination.ts";
import { parseHeader } from "../settings/kinds.ts";
import { parseAddress } from "../settings/listen-address.ts";
import { reloadOnHangup } from "../settings/reload.ts";
import type { ResolvedSettings } from "../settings/resolve.ts";
import { announceReady } from "./banner.ts";
import { clientFiles } from "./client-files.ts";
import { createLogger } from "./logger.ts";

/**
 * Runs the command; resolves with the exit code.
 * @param read Rereads the settings.
 */
export async function serve(settings: ResolvedSettings, read: () => Promise<ResolvedSettings>): Promise<number> {
  checkCombination(settings);
  const { values: options, warnings } = settings;
  const cluster = clusterOptions(options, peerTls(options));
  const output = new LineOutput(1);
  const recentLog = new RecentLines();
  const logger = await createLogger(options.logLevel, output, recentLog);
  const logLevel = new LogLevel(logger, systemClock);
  const debug = { logLevel, recentLog, settings: reloadOnHangup({ started: settings, read, logLevel, logger }) };
  exitOnUncaughtErrors(logger);
  for (const warning of [...warnings, ...clusterWarnings(cluster)]) logger.warn(warning);
  const stop = stopSignal();
  // SIGUSR2, because Node.js opens its debugger on SIGUSR1.
  const stopAnnounced = new Promise((resolve) => process.on("SIGUSR2", resolve));
  const starting = createNode({ ...nodeOptions(settings, cluster, logger), lostLogLines: () => output.lost, debug });
  // Startup may wait indefinitely for other nodes, so a stop signal must be able to interrupt it.
  const node = await Promise.race([starting, stop.requested]);
  if (node === undefined) {
    // The node has acknowledged nothing yet. The next startup recovers the data folder as it would after a kill.
    logger.info("Stopped before the node was ready");
    return exitCodes.ok;
  }
  void stopAnnounced.then(() => node.prepareToStop());
  const ended = Promise.race([node.failed, stop.requested]);
  const isReady = await Promise.race([node.ready.then(() => true), ended.then(() => false)]);
  if (isReady) announceReady(node, logger, output, { files: clientFiles(options), hasConsole: options.console });
  const failure = await ended;
  // The node has already logged the failure. Log nothing more, so that the failure remains the last line.
  if (failure !== undefined) return exitCodes.failed;
  await node.close();
  return exitCodes.ok;
}

/** A node that is started from the command line always has a port and a logger. */
export type ServedNodeOptions = NodeOptions & Required<Pick<NodeOptions, "listen" | "logger">>;

/** Converts the settings to the options of a node. `checkCombination` must have accepted them. */
export function nodeOptions(
  settings: ResolvedSettings,
  cluster: ClusterOptions | undefined,
  logger: Logger,
): ServedNodeOptions {
  const { values: options } = settings;
  const { data, listen, createOnAppend, segmentMaxBytes, segmentMaxAge, retentionBytes, retentionAge } = options;
  const { retentionInterval, journalFiles, journalFileBytes, shutdownGrace, nodeId, corsOrigins, trustedProxies } =
    options;
  const address = present(parseAddress(listen), "the validated --listen can't be parsed");
  const tls = clientTls(options);
  const tokens = tokenSettings(options);
  return {
    dataFolder: data,
    listen: address,
    logger,
    createOnAppend,
    limits: limitsOf(settings),
    streamDefaults: { segmentMaxBytes, segmentMaxAgeS: segmentMaxAge, retentionBytes, retentionAgeS: retentionAge },
    retentionIntervalMs: retentionInterval * 1000,
    scrubBytesPerS: options.scrubBytesPerS,
    log: { journalFiles, journalFileBytes },
    shutdownGraceMs: shutdownGrace * 1000,
    ...(tls === undefined ? {} : { tls }),
    ...(tokens === undefined ? {} : { tokens }),
    insecure: {
      noTls: options.insecureNoTls,
      noAuthentication: options.insecureNoAuthentication,
    },
    ...(trustedProxies === undefined ? {} : { trustedProxies }),
    proxyProtocolFrom: options.proxyProtocolFrom,
    ...(nodeId === undefined ? {} : { nodeId }),
    api: { console: options.console, corsOrigins, connectionsMax: options.connectionsMax },
    push: options.pushKey === undefined ? undefined : { keyFile: options.pushKey, allow: options.pushAllow },
    archive: archiveOf(settings),
    tracing: tracingOf(settings),
    ...(cluster === undefined ? {} : { cluster }),
  };
}

function archiveOf({ values }: ResolvedSettings): NodeOptions["archive"] {
  const { archive: location, archiveCacheBytes: cacheBytes, archiveSweepInterval } = values;
  return location === undefined ? undefined : { location, cacheBytes, sweepIntervalMs: archiveSweepInterval * 1000 };
}

function tracingOf({ values: options, sources }: ResolvedSettings): NodeOptions["tracing"] {
  const { traceEndpoint: endpoint, traceSampleRatio: sampleRatio, traceCallerMaxPerS: callerMaxPerS } = options;
  if (endpoint === undefined) return undefined;
  const headers = Object.fromEntries(options.traceHeaders?.map(parseHeader) ?? []);
  // OpenTelemetry's specification forbids adding a path to this variable.
  const source = sources.traceEndpoint;
  const isEndpointExact = source.kind === "variable" && source.name === "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
  return { endpoint, isEndpointExact, sampleRatio, callerMaxPerS, headers };
}

/** The limits that are set. The node has the same defaults, and shrinks some of them as its streams grow. */
function limitsOf({ values, sources }: ResolvedSettings): Partial<Limits> {
  const names = (Object.keys(defaultLimits) as (keyof Limits)[]).filter((name) => sources[name].kind !== "default");
  return Object.fromEntries(names.map((name) => [name, values[name]]));
}

/** A bug must not leave the node half working. Log the error and exit; the node recovers at its next startup. */
function exitOnUncaughtErrors(logger: Logger): void {
  const end = (error: unknown) => {
    const why = isOutOfMemory(error) ? outOfMemoryMessage : "The node failed because of a bug: please report it";
    logger.fatal({ err: error }, why);
    process.exit(exitCodes.failed);
  };
  process.on("uncaughtException", end);
  process.on("unhandledRejection", end);
}
