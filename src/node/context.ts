/**
 * The context that all stages of a node share: its checked options, its telemetry, and the means to report and to stop.
 * @module
 */

import * as path from "node:path";
import type { Logger } from "pino";
import { Registry } from "prom-client";
import { Fault } from "../base/fault.ts";
import { systemClock } from "../host/clock.ts";
import { LoopDelay } from "../host/loop-delay.ts";
import { randomFraction } from "../host/random.ts";
import { Turns } from "../http/turns.ts";
import type { ServedArchive } from "../server/service/archive/served-archive.ts";
import { registerDefaultMetrics, registerProcessMetrics } from "../server/service/metrics/process-metrics.ts";
import { Admission } from "../stream/admission.ts";
import { AgreedClock } from "../stream/agreed-clock.ts";
import type { NodeTracer } from "../trace/tracer.ts";
import type { NodeOptions } from "./options.ts";
import { type NodePush, openPush } from "./push.ts";
import type { DisposalStack } from "./shutdown.ts";
import { type CheckedSettings, checkedSettings, fewThreads } from "./start-checks.ts";
import type { NodeStatus } from "./status.ts";

export interface NodeContext extends CheckedSettings {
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
}

/** @throws {StartError} The options are invalid or conflict with each other. */
export async function createContext(
  given: Pick<NodeContext, "options" | "logger" | "status" | "disposal">,
): Promise<NodeContext> {
  const { options, logger, disposal } = given;
  const settings = checkedSettings(options);
  const few = fewThreads();
  if (few !== undefined) logger.warn({ threads: few.threads }, `${few.why}. ${few.todo}`);
  const dataFolder = path.resolve(options.dataFolder);
  const registry = new Registry();
  registerDefaultMetrics(registry);
  if (options.lostLogLines !== undefined) registerProcessMetrics(registry, options.lostLogLines);
  const tracer = await openTracer(options, logger);
  disposal.defer("traces", (limits) => tracer?.close(limits.exportMaxMs()));
  const push = options.push && (await openPush(options.push, () => given.status.nodeId));
  disposal.defer("streams", () => push?.outbound.close());
  const createOnAppend = options.createOnAppend ?? true;
  const isStandalone = options.cluster === undefined;
  const time = new AgreedClock({ clock: systemClock, isStandalone, warn: (text) => logger.warn(text) });
  const fault = new Fault();
  const archiving = options.archive && { ...options.archive, cacheBytes: settings.budgets.archiveCacheBytes };
  const archive =
    archiving &&
    (await import("./archive.ts")).openArchive(archiving, {
      ...given,
      fault,
      time,
    });
  const load = watchLoad(given, settings);
  return { ...given, ...settings, ...load, dataFolder, createOnAppend, registry, tracer, push, archive, time, fault };
}

function watchLoad({ logger, disposal }: Pick<NodeContext, "logger" | "disposal">, { limits }: CheckedSettings) {
  const turns = new Turns(systemClock, limits);
  const loopDelay = new LoopDelay(systemClock, () => turns.backlogMs);
  disposal.defer("background", () => loopDelay.stop());
  const admission = new Admission({
    delayMaxMs: limits.overloadDelayMs,
    delayMs: () => loopDelay.standingMs,
    clock: systemClock,
    random: randomFraction,
    warn: (text) => logger.warn(text),
  });
  disposal.defer("background", () => admission.stop());
  return { loopDelay, turns, admission };
}

async function openTracer({ tracing, cluster }: NodeOptions, logger: Logger): Promise<NodeTracer | undefined> {
  if (tracing === undefined) return undefined;
  const { NodeTracer } = await import("../trace/tracer.ts");
  return new NodeTracer({ ...tracing, clock: systemClock, logger, isInCluster: cluster !== undefined });
}
