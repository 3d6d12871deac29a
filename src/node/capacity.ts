/**
 * Checks that a node has the disk and the memory for its limits. `tailrace doctor` runs these checks too.
 *
 * A journal that is too small stops the start: the node could not store streams that its cluster accepts. Memory and
 * inodes only cause a warning, because the need is an estimate, and the node may hold far fewer streams than its limit.
 * All this concerns the streams up to `formerStreamsMax`. `stream/capacity.ts` limits further ones while the node runs.
 * @module
 */
import { roundUp } from "../base/bytes.ts";
import { formatBytes, formatCount } from "../base/units.ts";
import type { DiskSpace } from "../host/disk.ts";
import type { LogOptions } from "../log/state/settings.ts";
import { fileBytesOnVolume, fileBytesPerStream, volumeBytesFor } from "../model/journal-size.ts";
import { formerStreamsMax } from "../model/limits.ts";
import { basicStreams, type MemoryBudgets, neededMemoryBytes, type StreamsWanted } from "../model/memory-budgets.ts";
import { StartError } from "./start-checks.ts";

export interface WantedCapacity extends StreamsWanted {
  /** With the default size of journal files filled in. */
  readonly log: LogOptions;
}

export interface Lack {
  readonly why: string;
  readonly todo: string;
}

const mebibyte = 1 << 20;
/** Two folders, a segment and its index. */
const inodesPerStream = 4;

/** @throws {StartError} The journal's snapshots could not hold `streamsMax` streams. */
export function checkJournalFits({ streamsMax, log }: WantedCapacity, { totalBytes }: DiskSpace): void {
  if (!isRaised(streamsMax)) return;
  const neededBytes = roundUp(streamsMax * fileBytesPerStream.least, mebibyte);
  if (fileBytesOnVolume(log, totalBytes) >= neededBytes) return;
  const size = `${neededBytes / mebibyte}MiB`;
  const what = `${limitOf(streamsMax)} needs journal files of ${size}`;
  const { journalFileBytes = 0 } = log;
  if (journalFileBytes < neededBytes) {
    throw new StartError(
      `${what}, but they have ${journalFileBytes / mebibyte}MiB`,
      `Remove --journal-file-bytes and --journal-files, set --journal-file-bytes ${size} or more, or remove --streams-max`,
    );
  }
  throw new StartError(
    `${what}, and so a volume of ${formatBytes(volumeBytesFor(log, neededBytes))}, but the volume of the data folder has ${formatBytes(totalBytes)}`,
    "Remove --streams-max, or use a larger volume",
  );
}

export function lackOfMemory(budgets: MemoryBudgets, streams: StreamsWanted, limitBytes: number): Lack | undefined {
  const neededBytes = neededMemoryBytes(budgets, streams);
  if (limitBytes >= neededBytes) return undefined;
  const flags = `${isRaised(streams.streamsMax) ? "--streams-max, " : ""}--append-queue-max-bytes and --answers-max-bytes`;
  return {
    why: `The node needs about ${formatBytes(neededBytes)} of memory under full load, but has ${formatBytes(limitBytes)}`,
    todo: `Give the node more memory, or lower ${flags}. Otherwise it may be killed`,
  };
}

export function lackOfInodes({ streamsMax }: WantedCapacity, { totalInodes }: DiskSpace): Lack | undefined {
  const needed = streamsMax * inodesPerStream;
  if (!isRaised(streamsMax) || totalInodes === undefined || totalInodes >= needed) return undefined;
  return {
    why: `${limitOf(streamsMax)} needs up to ${formatCount(needed)} inodes, but the volume of the data folder has ${formatCount(totalInodes)}`,
    todo: "Remove --streams-max, or use a volume with more inodes. Without free inodes, appends are rejected",
  };
}

/** Whether the journal lists more streams than by default. Then it lists all `streamsMax`. */
function isRaised(streamsMax: number): boolean {
  return formerStreamsMax(streamsMax) > basicStreams;
}

function limitOf(streamsMax: number): string {
  return `A streams_max of ${formatCount(streamsMax)}`;
}
