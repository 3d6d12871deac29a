/**
 * The last stage: the node starts its background work, and serves requests.
 * @module
 */

import { version } from "../base/version.ts";
import { type ClusterNode, serveCluster } from "../cluster/start/view.ts";
import { FullDiskWatch } from "../log/disk/full-disk-watch.ts";
import { Scrubber } from "../log/scrubber.ts";
import type { DataFolder } from "../log/state/types.ts";
import type { ClusterView } from "../routing/cluster-view.ts";
import { askIdleLogs, IdleLogs } from "../routing/idle-logs.ts";
import { StandaloneCluster } from "../server/api/standalone-cluster.ts";
import { registerArchiveMetrics, registerMissingArchive } from "../server/service/metrics/archive-metrics.ts";
import { registerConsumerMetrics } from "../server/service/metrics/consumer-metrics.ts";
import { registerLifecycleMetrics } from "../server/service/metrics/lifecycle-metrics.ts";
import { registerLogMetrics } from "../server/service/metrics/log-metrics.ts";
import { registerRuntimeMetrics } from "../server/service/metrics/process-metrics.ts";
import { registerPushMetrics } from "../server/service/metrics/push-metrics.ts";
import { ClockWatch, type LastTime } from "../stream/clock-watch.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { auditAppend } from "./audit.ts";
import type { NodeContext } from "./context.ts";
import {
  archiveNotices,
  corruptJournalAdvice,
  nearLimit,
  pauseNotices,
  servingHealth,
  whyNotStandalone,
} from "./health.ts";
import { logDiskFailure, logFault, logFullDisk, logStart, logUnreadable, warnOfFileSystem } from "./log-texts.ts";
import type { TailraceNode } from "./options.ts";
import type { GuardedStreams } from "./policy.ts";
import type { Ports } from "./ports.ts";
import { startPurges } from "./purges.ts";
import { startPush } from "./sender.ts";
import { lastAppendMicros, type Storage } from "./storage.ts";

export interface Service extends Pick<TailraceNode, "app" | "url" | "addresses" | "ready" | "failed"> {
  /** Undefined for a standalone node. */
  readonly cluster: ClusterNode | undefined;
  readonly askAllToReconnect: () => void;
}

export function startService(context: NodeContext, ports: Ports, storage: Storage, guarded: GuardedStreams): Service {
  const { host, options, logger, registry, status, limits, disposal } = context;
  const { api, consumers, address, permissions, policy, security } = ports;
  const { folder, syncSeconds } = storage;
  const { streams, routing } = guarded;
  const served = routing?.routed ?? streams;
  ports.audit.begin(auditAppend(streams, routing?.routed));

  const scrubber = startScrubber(context, folder, streams);
  registerLogMetrics(registry, { folder, streams, limits, capacity: context.capacity, syncSeconds, scrubber });
  registerLifecycleMetrics(registry, { streams, time: context.time, admission: context.admission });
  if (context.archive !== undefined) registerArchiveMetrics(registry, context.archive);
  else registerMissingArchive(registry, streams);
  registerConsumerMetrics(registry, { ...consumers, local: streams, served, clock: host.clock, logger });
  registerRuntimeMetrics(registry, context.loopDelay, host.memoryLimitBytes);
  warnOfFileSystem(host, context.dataFolder, logger);
  logStart(folder, streams, logger);
  startWatches(context, folder, streams);
  startPurges(context, storage, streams, consumers.log);

  const cluster = routing && serveCluster(routing, api.rewindConsumers);
  const stopReceivers = streams.onChange((events) => consumers.receivers.changed(events));
  disposal.defer("background", stopReceivers);
  const view = cluster?.view ?? standaloneView(context, ports, folder, streams);
  startPush(consumers.push, context, storage, guarded, view);
  registerPushMetrics(registry, consumers.push);
  const missingCluster = cluster ? undefined : whyNotStandalone(folder);
  if (missingCluster !== undefined) logger.error(`Appends and linearizable reads are rejected: ${missingCluster}`);
  const behind = () => (permissions.knowledge === "current" ? undefined : "the node is catching up with the catalogue");
  status.serve({
    folder,
    streams,
    served,
    view,
    idleLogs: idleLogsOf(folder, guarded, view),
    notReadyFor: () => missingCluster ?? cluster?.notReadyFor() ?? behind(),
    health() {
      const health = servingHealth(folder, cluster?.degradedFor() ?? nearLimit(streams, limits));
      const why = health.kind === "serving" ? cluster?.startingFor() : undefined;
      return why === undefined ? health : { kind: "starting", why };
    },
    elsewhere: () => cluster?.elsewhere() ?? "",
  });
  for (const { what, todo } of archiveNotices(context)) logger.error(`On this node, ${what}. ${todo}`);
  for (const { what, todo } of pauseNotices(context)) logger.warn(`In this cluster, ${what}. ${todo}`);
  disposal.defer("leadership", (stop) => {
    streams.outages.flush();
    return cluster?.handOver(stop.handOverMaxMs());
  });
  const reason = cluster?.notReadyFor();
  if (reason !== undefined) {
    logger.info(`Serving${options.listen ? ` at ${address.url}` : ""}, but not ready yet: ${reason}`);
  }
  // A node that belongs to a cluster but was started standalone never becomes ready.
  const ready =
    missingCluster === undefined
      ? Promise.all([cluster?.ready, policy.current]).then(() => security.checkAdministrators(view))
      : new Promise<void>(() => {});
  const { url, addresses } = address;
  const { app, askAllToReconnect } = api;
  return { app, url, addresses, ready, failed: firstFailure(context, folder), cluster, askAllToReconnect };
}

/** Checks the journal and the logs for corruption in the background. */
function startScrubber(
  { host, options, logger, disposal }: NodeContext,
  folder: DataFolder,
  streams: LocalStreams,
): Scrubber {
  const scrubber = new Scrubber({
    folder,
    clock: host.clock,
    bytesPerS: options.scrubBytesPerS,
    startAt: host.random.fraction(),
    corruptJournal: (place) => logger.error(`The journal is corrupt: ${place}. ${corruptJournalAdvice}`),
    unreadable: (error, id) => logUnreadable(logger, streams, id, error),
  });
  disposal.defer("background", () => scrubber.stop());
  return scrubber;
}

/** Warns of a wrong clock and of a full disk. */
function startWatches({ host, logger, disposal }: NodeContext, folder: DataFolder, streams: LocalStreams): void {
  let latestMicros = lastAppendMicros(folder);
  const appended = (id: number) => {
    latestMicros = Math.max(latestMicros, folder.peek(id)?.durableEnd.appendTimeMicros ?? 0);
  };
  disposal.defer("background", folder.onCommit(appended));
  const clockWatch = new ClockWatch({
    clock: host.clock,
    streams: (afterMicros) => lastTimes(folder, streams, afterMicros),
    latestMicros: () => latestMicros,
    warn: (text) => logger.warn(text),
  });
  disposal.defer("background", () => clockWatch.stop());
  const diskWatch = new FullDiskWatch({
    clock: host.clock,
    noSpace: () => folder.noSpace,
    becameFull: (why) => logFullDisk(why, logger),
    hasSpaceAgain: () => logger.info("The disk has enough free space again: appends are accepted"),
  });
  disposal.defer("background", () => diskWatch.stop());
}

/** The time of the last append to each local stream, if it is later than `afterMicros`. */
function* lastTimes(folder: DataFolder, streams: LocalStreams, afterMicros: number): Generator<LastTime> {
  for (const id of folder.groups()) {
    const micros = folder.peek(id)?.durableEnd.appendTimeMicros ?? 0;
    const name = micros > afterMicros ? streams.nameOf(id) : undefined;
    if (name !== undefined) yield { name, micros };
  }
}

function standaloneView(
  { archive }: NodeContext,
  { address, health }: Ports,
  folder: DataFolder,
  streams: LocalStreams,
): ClusterView {
  const clusterId = Buffer.from(streams.catalogue.facts.clusterId).toString("hex");
  return new StandaloneCluster({
    id: folder.nodeId,
    clusterId,
    apiUrl: address.url,
    version,
    streams,
    health,
    archive,
  });
}

function idleLogsOf(folder: DataFolder, { streams, routing }: GuardedStreams, { peers }: ClusterView): IdleLogs {
  return new IdleLogs({
    self: folder.nodeId,
    folder,
    driver: routing?.driver,
    nodesOf(id) {
      const entry = streams.catalogue.peek(id);
      return entry?.isDeleting ? undefined : entry?.nodes;
    },
    ask: async (node, ids, requester) =>
      peers && routing?.membership.isAlive(node) ? await askIdleLogs(peers, node, ids, requester) : [],
  });
}

/** After a fatal error, the node rejects all requests. */
async function firstFailure({ logger, status, fault }: NodeContext, folder: DataFolder): Promise<Error> {
  const { error, log } = await Promise.race([
    folder.failed.then((error) => ({ error, log: logDiskFailure })),
    fault.raised.then((error) => ({ error, log: logFault })),
  ]);
  status.fail(log(error, logger));
  return error;
}
