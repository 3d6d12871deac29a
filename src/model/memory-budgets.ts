/**
 * Divides the memory of a process among its budgets. They have their full sizes from about 2 GiB on, and shrink together
 * below that.
 * @module
 */
import { defaultLimits } from "./limits.ts";

export interface MemoryBudgets {
  readonly appendQueueMaxBytes: number;
  readonly answersMaxBytes: number;
  readonly archiveCacheBytes: number;
  /** The indexes of segments. */
  readonly indexMemoryBytes: number;
  readonly pushMaxBytes: number;
  /** Blocked responses without records. */
  readonly unsentMaxBytes: number;
  /** Open calls with their headers. Only this budget grows without end. */
  readonly callsMaxBytes: number;
}

/** The streams that a node must have memory for. */
export interface StreamsWanted {
  readonly streamsMax: number;
  readonly isInCluster: boolean;
}

const mebibyte = 1 << 20;
/** The runtime, the buffers of the journal and of the ports, and the default number of streams. */
const runtimeBytes = 192 * mebibyte;
/** The memory besides `fixedBytes` at which the budgets have their full sizes. */
const ampleBytes = 1_664 * mebibyte;
const memoryPerStreamBytes = { standalone: 8 << 10, cluster: 12 << 10 };

/** The default budgets of a process that may use `limitBytes`. */
export function memoryBudgets(limitBytes: number, streams: StreamsWanted): MemoryBudgets {
  const bytes = limitBytes - fixedBytes(streams);
  const scaled = (fullBytes: number, leastMiB: number) =>
    Math.max(Math.floor((fullBytes / mebibyte) * Math.min(bytes / ampleBytes, 1)), leastMiB) * mebibyte;
  return {
    appendQueueMaxBytes: scaled(defaultLimits.appendQueueMaxBytes, 32),
    answersMaxBytes: scaled(defaultLimits.answersMaxBytes, 16),
    archiveCacheBytes: scaled(64 * mebibyte, 16),
    indexMemoryBytes: scaled(64 * mebibyte, 8),
    pushMaxBytes: scaled(64 * mebibyte, 16),
    unsentMaxBytes: scaled(64 * mebibyte, 8),
    callsMaxBytes: Math.max(Math.floor(bytes / 5), 32 * mebibyte),
  };
}

/** The memory that a node needs when all its budgets are full. */
export function neededMemoryBytes(budgets: MemoryBudgets, streams: StreamsWanted): number {
  // A body is copied once on its way into the queue, and half as much again may be unread.
  const requestsBytes = 2.5 * budgets.appendQueueMaxBytes;
  // Three lanes, each with an express lane.
  const responsesBytes = 3.375 * budgets.answersMaxBytes + budgets.unsentMaxBytes;
  const cachesBytes = budgets.archiveCacheBytes + budgets.indexMemoryBytes;
  const callsBytes = Math.min(budgets.callsMaxBytes, ampleBytes / 5);
  return Math.ceil(
    fixedBytes(streams) + requestsBytes + responsesBytes + cachesBytes + budgets.pushMaxBytes + callsBytes,
  );
}

function fixedBytes({ streamsMax, isInCluster }: StreamsWanted): number {
  const { cluster, standalone } = memoryPerStreamBytes;
  return runtimeBytes + Math.max(streamsMax - defaultLimits.streamsMax, 0) * (isInCluster ? cluster : standalone);
}
