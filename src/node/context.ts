/**
 * The context that all stages of a node share: its checked options, its telemetry, and the means to report and to stop.
 * @module
 */

import * as path from "node:path";
import type { Logger } from "pino";
import { Registry } from "prom-client";
import { Fault } from "../base/fault.ts";
import { LoopDelay } from "../host/loop-delay.ts";
import { Turns } from "../http/turns.ts";
import type { ServedArchive } from "../server/service/archive/served-archive.ts";
import { registerProcessMetrics } from "../server/service/metrics/process-metrics.ts";
import { Admission } from "../stream/admission.ts";
import { AgreedClock } from "../stream/agreed-clock.ts";
import { StreamCapacity } from "../stream/capacity.ts";
import type { NodeTracer } from "../trace/tracer.ts";
import type { NodeHost } from "./host.ts";
import type { NodeOptions } from "./options.ts";
import { type NodePush, openPush } from "./push.ts";
import type { DisposalStack } from "./shutdown.ts";
import { type CheckedSettings, checkedSettings, fewThreads } from "./start-checks.ts";
import type { NodeStatus } from "./status.ts";

export interface NodeContext extends CheckedSettings {
  readonly host: NodeHost;
  readonly options: NodeOptions;
  readonly logger: Logger;
  readonly status: NodeStatus;
  readonly disposal: DisposalStack;
  /** Absolute path of the data folder. */
  readonly dataFolder: string;
  readonly createOnAppend: boolean;
  readonly registry: Registry;
  /** Undefined if tracing is off. */
  readonly tracer: NodeTracer | undefined;
  /** Undefined if the node has no push key. */
  readonly push: NodePush | undefined;
  /** Undefined if the node has no archive. */
  readonly archive: ServedArchive | undefined;
  readonly fault: Fault;
  readonly time: AgreedClock;
  readonly loopDelay: LoopDelay;
  readonly turns: Turns;
  readonly admission: Admission;
  readonly capacity: StreamCapacity;
}

type Given = Pick<NodeContext, "host" | "options" | "logger" | "status" | "disposal">;

/** @throws {StartError} The options are invalid or conflict with each other. */
export async function createContext(given: Given): Promise<NodeContext> {
  const { host, options, logger, disposal } = given;
  const settings = checkedSettings(options, host);
  const few = fewThreads();
  if (few !== undefined) logger.warn({ threads: few.threads }, `${few.why}. ${few.todo}`);
  const dataFolder = path.resolve(options.dataFolder);
  const registry = new Registry();
  host.registerMetrics(registry);
  if (options.lostLogLines !== undefined) registerProcessMetrics(registry, options.lostLogLines);
  const tracer = await openTracer(given);
  disposal.defer("traces", (limits) => tracer?.close(limits.exportMaxMs()));
  const push = options.push && (await openPush(options.push, host, () => given.status.nodeId));
  disposal.defer("streams", () => push?.outbound.close());
  const createOnAppend = options.createOnAppend ?? true;
  const isStandalone = options.cluster === undefined;
  const time = new AgreedClock({ clock: host.clock, isStandalone, warn: (text) => logger.warn(text) });
  const fault = new Fault();
  const archiving = options.archive && { ...options.archive, cacheBytes: settings.budgets.archiveCacheBytes };
  const archive = archiving && (await (await import("./archive.ts")).openArchive(archiving, { ...given, fault, time }));
  const load = watchLoad(given, settings);
  return { ...given, ...settings, ...load, dataFolder, createOnAppend, registry, tracer, push, archive, time, fault };
}

function watchLoad({ host, logger, status, disposal }: Given, { limits }: CheckedSettings) {
  const turns = new Turns(host.clock, limits);
  const loopDelay = new LoopDelay(host.clock, () => turns.backlogMs);
  disposal.defer("background", () => loopDelay.stop());
  const admission = new Admission({
    delayMaxMs: limits.overloadDelayMs,
    delayMs: () => loopDelay.standingMs,
    clock: host.clock,
    random: host.random.fraction,
    warn: (text) => logger.warn(text),
  });
  disposal.defer("background", () => admission.stop());
  const capacity = new StreamCapacity({
    streamsMax: limits.streamsMax,
    memoryBytes: host.memoryLimitBytes(),
    nodeId: () => status.nodeId,
    rows: () => ({ count: status.streams?.count ?? 0, catalogueBytes: status.streams?.catalogue.memoryBytes ?? 0 }),
    availableInodes: () => status.folder?.availableInodes,
    clock: host.clock,
  });
  disposal.defer("background", () => capacity.stop());
  return { loopDelay, turns, admission, capacity };
}

async function openTracer({ host, options: { tracing, cluster }, logger }: Given): Promise<NodeTracer | undefined> {
  if (tracing === undefined) return undefined;
  const { NodeTracer } = await import("../trace/tracer.ts");
  return new NodeTracer({ ...tracing, clock: host.clock, logger, isInCluster: cluster !== undefined });
}
