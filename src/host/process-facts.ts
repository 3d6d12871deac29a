/**
 * Facts about this process, from the runtime and the operating system. The environment and the arguments are left out,
 * because they may contain secrets.
 * @module
 */
import * as fs from "node:fs";
import * as os from "node:os";
import { memoryLimitBytes } from "./memory-limit.ts";

export interface ProcessFacts {
  readonly runtime: string;
  readonly system: string;
  readonly cpus: number;
  readonly loadAverages: number[];
  readonly memoryMaxBytes: number;
  readonly memoryAvailableBytes: number;
  readonly residentBytes: number;
  readonly heapUsedBytes: number;
  readonly resourceLimits: string[];
}

export interface VolumeFacts {
  readonly fileSystemType: string;
  readonly sizeBytes: number;
  readonly freeBytes: number;
  readonly freeInodes: number;
}

export function processFacts(): ProcessFacts {
  const { rss, heapUsed } = process.memoryUsage();
  // Bun and Deno also report the version of Node that they imitate.
  const runtime = ["bun", "deno"].find((name) => name in process.versions) ?? "node";
  return {
    runtime: `${runtime} ${process.versions[runtime]}`,
    system: `${os.type()} ${os.release()} ${process.arch}`,
    cpus: os.availableParallelism(),
    loadAverages: os.loadavg(),
    memoryMaxBytes: memoryLimitBytes(),
    memoryAvailableBytes: memoryAvailableBytes(),
    residentBytes: rss,
    heapUsedBytes: heapUsed,
    resourceLimits: resourceLimits(),
  };
}

/**
 * How much more this process could allocate. In some runtimes `process.availableMemory` ignores the cgroup's limit, so
 * that limit is applied here.
 */
export function memoryAvailableBytes(): number {
  return Math.max(Math.min(process.availableMemory(), memoryLimitBytes() - process.memoryUsage.rss()), 0);
}

function resourceLimits(): string[] {
  try {
    const lines = fs.readFileSync("/proc/self/limits", "utf8").trimEnd().split("\n");
    return lines.map((line) => line.trimEnd());
  } catch {
    return [];
  }
}

/** CPU time since startup, and resident memory. Cheap enough to be read each second. */
export function processUsage(): { cpuMicros: number; residentBytes: number } {
  const { user, system } = process.cpuUsage();
  return { cpuMicros: user + system, residentBytes: process.memoryUsage.rss() };
}

/** Undefined if the folder doesn't exist yet, or its disk fails. */
export async function volumeFacts(folder: string): Promise<VolumeFacts | undefined> {
  const stat = await fs.promises.statfs(folder).catch(() => undefined);
  if (stat === undefined) return undefined;
  return {
    fileSystemType: `0x${(stat.type >>> 0).toString(16)}`,
    sizeBytes: stat.blocks * stat.bsize,
    freeBytes: stat.bavail * stat.bsize,
    freeInodes: stat.ffree,
  };
}
