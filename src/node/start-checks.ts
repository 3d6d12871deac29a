/**
 * The checks that a node runs before it opens its ports and its data folder. `tailrace doctor` runs them too.
 * @module
 */

import { HintedError } from "../base/hinted-error.ts";
import { ipRangesHint } from "../base/ip-address.ts";
import type { Host } from "../host/host.ts";
import { TrustedProxies } from "../host/trusted-proxies.ts";
import type { LogOptions } from "../log/state/settings.ts";
import { diskAdvice } from "../model/disk-advice.ts";
import { DiskError, NoSpaceError } from "../model/disk-errors.ts";
import { journalFileBytesFor } from "../model/journal-size.ts";
import {
  defaultLimits,
  formerStreamsMax,
  type Limits,
  limitName,
  limitsAtMost,
  optionalLimits,
} from "../model/limits.ts";
import { type MemoryBudgets, memoryBudgets } from "../model/memory-budgets.ts";
import type { StreamSettings } from "../model/stream-settings.ts";
import { defaultThresholds, type Thresholds } from "../model/thresholds.ts";
import type { TracingOptions } from "../model/trace.ts";
import { builtInSettings, fillSettings } from "../stream/settings.ts";
import type { ArchiveOptions, NodeOptions } from "./options.ts";

/** The node can't start with the given options. `todo` tells the operator how to fix them. */
export class StartError extends HintedError {
  override readonly name = "StartError";
}

/** The error for a peer port without certificates. Such a port can't distinguish nodes from other callers. */
export function openPeerPortError(what: string, remedy = "Add --peer-cert, --peer-key and --peer-ca"): StartError {
  return new StartError(
    `The node can't ${what}, because anyone who can reach its peer port can impersonate any caller`,
    `${remedy}. If an open peer port is intended, add --insecure-no-tls and --insecure-no-authentication`,
  );
}

/** The options of a node, with their defaults. */
export interface CheckedSettings {
  readonly limits: Limits;
  readonly budgets: MemoryBudgets;
  readonly thresholds: Thresholds;
  /** The default settings of new streams. */
  readonly defaults: StreamSettings;
  readonly log: LogOptions;
  readonly proxies: TrustedProxies | undefined;
  readonly proxyProtocolFrom: TrustedProxies | undefined;
}

/** @throws {StartError} The options are invalid or conflict with each other. */
export function checkedSettings(options: NodeOptions, host: Host): CheckedSettings {
  if (process.platform === "win32") {
    throw new StartError("tailrace does not run on Windows", "Run it on Linux, in WSL or in a container");
  }
  if (options.listen === undefined) checkWithoutPort(options);
  const authenticates = options.tokens !== undefined || options.tls?.ca !== undefined;
  const hasOpenPeerPort = options.cluster !== undefined && options.cluster.peerTls === undefined;
  const isIntended = options.insecure?.noTls && options.insecure.noAuthentication;
  if (authenticates && hasOpenPeerPort && !isIntended) throw openPeerPortError("require authentication");
  if (options.tracing !== undefined) checkTracing(options.tracing);
  if (options.archive !== undefined) checkArchive(options.archive);
  const budgets = budgetsOf(options, host.memoryLimitBytes());
  const { appendQueueMaxBytes, answersMaxBytes, indexMemoryBytes } = budgets;
  const limits = checkedLimits({ ...options.limits, appendQueueMaxBytes, answersMaxBytes });
  const defaults = fillSettings(options.streamDefaults ?? {}, builtInSettings, limits);
  const proxies = options.trustedProxies && openProxies(options.trustedProxies);
  const proxyProtocolFrom = options.proxyProtocolFrom && openProxies(options.proxyProtocolFrom);
  const journalFileBytes =
    options.log?.journalFileBytes ?? journalFileBytesFor(limits.streamsMax, options.log?.journalFiles);
  const log = { ...options.log, journalFileBytes, appendQueueMaxBytes, indexMemoryBytes };
  const thresholds = {
    ...defaultThresholds,
    formerStreamsMax: formerStreamsMax(limits.streamsMax),
    ...options.thresholds,
  };
  return { limits, budgets, thresholds, defaults, log, proxies, proxyProtocolFrom };
}

/** The budgets that the options name, and defaults that fit into the memory beside the rows of the streams. */
export function budgetsOf(options: NodeOptions, memoryBytes: number, rowsBytes = 0): MemoryBudgets {
  const { limits, cluster, archive, log } = options;
  const streams = { streamsMax: limits?.streamsMax || defaultLimits.streamsMax, isInCluster: cluster !== undefined };
  const defaults = memoryBudgets(memoryBytes, { ...streams, rowsBytes });
  return {
    ...defaults,
    appendQueueMaxBytes: limits?.appendQueueMaxBytes ?? defaults.appendQueueMaxBytes,
    answersMaxBytes: limits?.answersMaxBytes ?? defaults.answersMaxBytes,
    archiveCacheBytes: archive?.cacheBytes ?? defaults.archiveCacheBytes,
    indexMemoryBytes: log?.indexMemoryBytes ?? defaults.indexMemoryBytes,
  };
}

function checkWithoutPort({ tls, cluster, proxyProtocolFrom }: NodeOptions): void {
  if (proxyProtocolFrom !== undefined) {
    throw new StartError("The option proxyProtocolFrom requires the option listen", "Add listen, or remove the option");
  }
  if (tls !== undefined) {
    throw new StartError("The option tls requires the option listen", "Add listen, or let your server terminate TLS");
  }
  if (cluster !== undefined && cluster.advertiseApi === undefined) {
    throw new StartError(
      "The other nodes can't tell clients where this node is, because it has no API port",
      "Add listen, or set cluster.advertiseApi to the URL at which your server mounts the node",
    );
  }
}

function checkTracing({ endpoint, sampleRatio = 0, callerMaxPerS = 0, headers = {} }: TracingOptions): void {
  if (!URL.canParse(endpoint) || !/^https?:$/.test(new URL(endpoint).protocol)) {
    throw new StartError("tracing.endpoint is not an HTTP URL", "Use a URL such as http://collector:4318");
  }
  if (!(sampleRatio >= 0 && sampleRatio <= 1)) {
    throw new StartError(`tracing.sampleRatio can't be ${sampleRatio}`, "Use a number from 0 to 1");
  }
  if (!Number.isInteger(callerMaxPerS) || callerMaxPerS < 0) {
    throw new StartError(`tracing.callerMaxPerS can't be ${callerMaxPerS}`, "Use a whole number, 0 or more");
  }
  try {
    new Headers(headers);
  } catch {
    throw new StartError("tracing.headers has an invalid name or value", "Use names and values that HTTP allows");
  }
}

/** A few pieces. */
const archiveCacheMinBytes = 16 << 20;

function checkArchive({ location, cacheBytes = archiveCacheMinBytes, sweepIntervalMs = 1 }: ArchiveOptions): void {
  if (!location) throw new StartError("archive.location is empty", "Use s3://BUCKET/PREFIX, or the path of a folder");
  if (!Number.isSafeInteger(cacheBytes) || cacheBytes < archiveCacheMinBytes) {
    const hint = `Use a whole number, ${archiveCacheMinBytes} or more`;
    throw new StartError(`archive.cacheBytes can't be ${cacheBytes}`, hint);
  }
  if (!Number.isSafeInteger(sweepIntervalMs) || sweepIntervalMs < 1) {
    throw new StartError(`archive.sweepIntervalMs can't be ${sweepIntervalMs}`, "Use a whole number, 1 or more");
  }
}

function checkedLimits(given: Partial<Limits>): Limits {
  const limits = { ...defaultLimits, ...given };
  for (const name of Object.keys(defaultLimits) as (keyof Limits)[]) {
    const value = limits[name];
    const max = limitsAtMost[name] ?? Number.MAX_SAFE_INTEGER;
    const min = optionalLimits.includes(name) ? 0 : 1;
    if (!Number.isInteger(value) || value < min || value > max) {
      throw new StartError(
        `The limit ${limitName(name)} can't be ${value}`,
        `Use a whole number from ${min} to ${max}`,
      );
    }
  }
  return limits;
}

/** @throws {StartError} */
function openProxies(ranges: readonly string[]): TrustedProxies {
  try {
    return new TrustedProxies(ranges);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new StartError(`Cannot use the trusted proxies: ${error.message}`, ipRangesHint);
  }
}

/** Converts a system error about the data folder into a `StartError` with a hint. */
export function explainStart(error: unknown, dataFolder: string): unknown {
  const what = `Cannot use the data folder ${dataFolder}`;
  if (error instanceof RangeError)
    return new StartError(`${what}: ${error.message}`, "Change journal_files or journal_file_bytes");
  if (!(error instanceof NoSpaceError || error instanceof DiskError)) return error;
  if (error.code === "ENOTDIR" || error.code === "EEXIST") {
    return new StartError(
      `${what}: the path is a file, or has a file as a parent`,
      "Choose another folder, or move the file",
    );
  }
  return new StartError(`${what}: ${error.message}`, diskAdvice(error.code).todo);
}

const defaultThreads = 4;
const threadsMin = 8;

/** Returns a warning if the runtime's thread pool is too small. File syncs and file reads share that pool. */
export function fewThreads(): { threads: number; why: string; todo: string } | undefined {
  if ("Deno" in globalThis) return undefined;
  const threads = Number(process.env["UV_THREADPOOL_SIZE"] ?? defaultThreads);
  if (threads >= threadsMin) return undefined;
  return {
    threads,
    why: `Only ${threads} threads read and write files, so disk operations wait for each other`,
    todo: "Start the node with UV_THREADPOOL_SIZE=16",
  };
}
