/**
 * Divides the memory of a process among its budgets. They have their full sizes from about 2 GiB on, and shrink together
 * below that, and as the rows of idle streams grow.
 * @module
 */
import { defaultLimits, formerStreamsMax } from "./limits.ts";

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
  /** The result of `rowsBytes` for the streams that exist. Default: 0. */
  readonly rowsBytes?: number;
}

/** The streams that exist. */
export interface StreamRows {
  readonly count: number;
  /** The memory of the catalogue. */
  readonly catalogueBytes: number;
}

const mebibyte = 1 << 20;
/** The runtime, the buffers of the journal and of the ports, and `basicStreams`. */
const runtimeBytes = 192 * mebibyte;
/** Every node has memory for the objects of this many streams. */
export const basicStreams = 10_000;
/**
 * A node with this much memory holds only `basicStreams`. Rows may take all that it has beyond. Opening and dropping
 * many streams in a row, as a replacement does, leaves about this much garbage.
 */
const smallNodeBytes = 768 * mebibyte;
/** A node with this much memory holds a million streams, also while it replaces another. */
const millionStreamsBytes = 1_536 * mebibyte;
/** The catalogue's memory for a stream with a lifetime and a name of up to about 100 bytes. */
const usualEntryBytes = 160;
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

/** The memory that streams take beyond `basicStreams`. */
export function rowsBytes(rows: StreamRows): number {
  return Math.max(rows.count - basicStreams, 0) * bytesPerRow(rows);
}

/** How many streams like the present ones fit into a process that may use `limitBytes`. */
export function streamsInMemory(limitBytes: number, rows: StreamRows): number {
  return basicStreams + Math.round(Math.max(limitBytes - smallNodeBytes, 0) / bytesPerRow(rows));
}

/** The inverse of `streamsInMemory`, for names of usual length. */
export function memoryForStreams(count: number): number {
  return smallNodeBytes + Math.max(count - basicStreams, 0) * bytesPerRow({ count, catalogueBytes: 0 });
}

function bytesPerRow({ count, catalogueBytes }: StreamRows): number {
  const usualBytes = (millionStreamsBytes - smallNodeBytes) / (1_000_000 - basicStreams);
  // A follower that is far behind holds two catalogues. A small catalogue is mostly unused room.
  const longerBytes = count < basicStreams ? 0 : Math.max(catalogueBytes / count - usualEntryBytes, 0);
  return usualBytes + 2 * longerBytes;
}

function fixedBytes({ streamsMax, isInCluster, rowsBytes = 0 }: StreamsWanted): number {
  const { cluster, standalone } = memoryPerStreamBytes;
  const listed = Math.max(formerStreamsMax(streamsMax) - basicStreams, 0);
  return runtimeBytes + Math.max(listed * (isInCluster ? cluster : standalone), rowsBytes);
}
