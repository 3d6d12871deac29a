/**
 * Recovers the logs of a data folder. After an unclean stop, each log's segments are scanned from the flushed position,
 * up to which they are known to be synced. The result is then made durable.
 * @module
 */

import type { Disk } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { numberedNames } from "../disk/files.ts";
import { batchHeader, inDataFolder, segmentName } from "../format/format.ts";
import type { JournalReplay, ReplayedGroup } from "../journal/journal-replay.ts";
import { firstSegment, type ListedSegments, listSegments } from "../segments/segment-files.ts";
import { truncateFiles } from "../segments/segment-truncation.ts";
import { type LogState, logStateOf, setEnd } from "../state/log-state.ts";
import type { SegmentSize } from "../state/types.ts";
import { UnflushedBatches } from "../state/unflushed.ts";
import type { LogQuarantine } from "./log-quarantine.ts";
import { recoverSegments, removeLeftovers } from "./segment-recovery.ts";
import { scanSegments } from "./segment-scan.ts";

/** A recovered log. */
export interface FoundLog {
  readonly state: LogState;
  readonly segments: readonly SegmentSize[];
  /** Whether more batches were flushed than the journal has recorded. */
  readonly moved: boolean;
  /** Journaled batches that were dropped because their predecessor was missing. */
  readonly dropped: number;
}

/** All recovered logs, and statistics. */
export interface RecoveredLogs {
  readonly logs: readonly FoundLog[];
  readonly keptBytes: number;
  readonly truncatedBytes: number;
  readonly droppedBatches: number;
  readonly syncs: number;
}

/** Inputs of the recovery. */
export interface RecoveryInput {
  readonly disk: Disk;
  readonly hash: Hash;
  readonly groupsFolder: string;
  readonly replayed: JournalReplay;
  /** The groups that have a folder, except packed ones. */
  readonly folders: ReadonlySet<number>;
  /** Reads bytes of the journal. */
  readonly read: (ringPosition: number, bytes: number) => Promise<Uint8Array>;
  readonly clean: boolean;
  readonly quarantine: LogQuarantine;
  /** See `DataFolderOptions`. */
  readonly idsFrom: number | undefined;
  readonly progress: ((done: number, all: number) => void) | undefined;
}

const atOnce = 16;

/**
 * Recovers all listed groups, several at a time, because recovering a group mostly waits for the disk.
 * @throws {DataFolderError} The journal is older than the segments.
 */
export async function recoverLogs(input: RecoveryInput): Promise<RecoveredLogs> {
  await rejectNewerGroups(input);
  const waiting = [...input.replayed.groups];
  const all = waiting.length;
  const logs: FoundLog[] = [];
  const sums = { keptBytes: 0, truncatedBytes: 0, droppedBatches: 0, syncs: 0 };
  const stopped: StoppedLog[] = [];
  const work = async () => {
    for (let next = waiting.shift(); next; next = waiting.shift()) {
      const [group, replayed] = next;
      const recovered = await recoverLog(input, group, replayed, input.folders.has(group));
      logs.push(recovered.found);
      if (recovered.stopped) stopped.push(recovered.stopped);
      sums.keptBytes += recovered.keptBytes;
      sums.truncatedBytes += recovered.truncatedBytes;
      sums.syncs += recovered.syncs;
      sums.droppedBatches += recovered.found.dropped;
      input.progress?.(logs.length, all);
    }
  };
  await Promise.all(Array.from({ length: atOnce }, work));
  if (input.clean) {
    // After a clean stop, the journal refers to all segments of its logs.
    for (const { folder, beyond } of stopped) {
      if (beyond !== undefined) throw olderJournal(`${folder}/${segmentName(beyond)}`);
    }
    for (const log of stopped) sums.syncs += await removeOldFiles(input, log);
  }
  return { logs, ...sums };
}

/** Files of a log after a clean stop. */
interface StoppedLog {
  readonly group: number;
  readonly logNumber: number;
  readonly folder: string;
  readonly leftovers: readonly string[];
  readonly beyond: number | undefined;
}

/**
 * The lowest group id that was still unused when the journal was written; `undefined` if the journal doesn't show it. A
 * group gets its files only after the journal has recorded its creation. So the files of an unknown group with such an
 * id prove that the journal is outdated, for example because a backup copied it before the segments.
 * @param idsFrom See `DataFolderOptions`.
 */
export function firstUnusedId(
  groups: Pick<ReadonlyMap<number, ReplayedGroup>, "get" | "size">,
  { idsFrom, clean }: { idsFrom: number; clean: boolean },
): number | undefined {
  const catalogue = groups.get(idsFrom);
  if (catalogue === undefined) return groups.size === 0 ? idsFrom : undefined;
  // A group's id is the index of the catalogue batch that created it. But the end of a rebuilt catalogue proves nothing
  // after a crash: the catalogue may still be catching up, and a removed group with a higher id may have left files.
  return clean || catalogue.state.generation === 0 ? catalogue.end.index : undefined;
}

/** Fails if a group with segments is newer than the journal, because startup would otherwise remove those segments. */
async function rejectNewerGroups(input: RecoveryInput): Promise<void> {
  const { disk, hash, groupsFolder, replayed, folders, idsFrom, clean } = input;
  const nextId = idsFrom === undefined ? undefined : firstUnusedId(replayed.groups, { idsFrom, clean });
  if (nextId === undefined) return;
  for (const group of folders) {
    if (group < nextId || replayed.groups.has(group)) continue;
    for (const logNumber of (await disk.list(`${groupsFolder}/${group}`)) ?? []) {
      const folder = `${groupsFolder}/${group}/${logNumber}`;
      const segment = await firstSegment(disk, hash, { group, folder });
      if (segment !== undefined) throw olderJournal(`${folder}/${segment}`);
    }
  }
}

function olderJournal(file: string): DataFolderError {
  return new DataFolderError(
    `The journal of the data folder is older than its streams: it does not refer to ${inDataFolder(file)}. It may be from an earlier copy`,
    'Copy the whole folder again from its original, if that still exists. Otherwise run "tailrace repair" on the folder, which keeps all records that are in segments',
  );
}

async function removeOldFiles(input: RecoveryInput, log: StoppedLog): Promise<number> {
  const { disk } = input;
  await removeOtherLogs(input, log.group, log.logNumber);
  // rule remove-leftovers-after-clean-stop: a power failure can bring removed files back, even after a clean stop
  return await removeLeftovers(disk, log.folder, log.leftovers);
}

async function recoverLog(input: RecoveryInput, group: number, replayed: ReplayedGroup, hasFolder: boolean) {
  const { disk, hash, clean } = input;
  const { state, unflushed, logNumber } = replayed;
  const folder = `${input.groupsFolder}/${group}/${logNumber}`;
  const hasSegments = state.flushed.end.index > state.base.index;
  const files = { group, folder, flushed: state.flushed, baseIndex: state.base.index };
  // rule clean-stop-saves-reading: a scan would only slow down startup if the journal already shows where the segments
  // end. It doesn't show that while a truncation is unfinished
  const isKnown = !state.openTruncation && (clean || !(hasFolder || state.hasFiles || hasSegments));
  if (isKnown) {
    const { segments, corruption, leftovers, beyond } =
      hasSegments || hasFolder
        ? await listSegments(disk, hash, { ...files, endIndex: replayed.end.index })
        : noSegments;
    const log = logStateOf(group, logNumber, state, unflushed);
    recoverEnd(log, replayed);
    log.corruption ??= corruption;
    const found = { state: log, segments, moved: false, dropped: countOrphans(log, replayed) };
    const stopped: StoppedLog | undefined = hasFolder ? { group, logNumber, folder, leftovers, beyond } : undefined;
    return { found, keptBytes: 0, truncatedBytes: 0, syncs: 0, stopped };
  }
  const journaled = async (index: number) => {
    if (index < unflushed.startIndex || index >= unflushed.endIndex) return [];
    const header = await input.read(unflushed.entry(index).ringPosition, batchHeader.bytes);
    return [header.slice(batchHeader.digestAt, batchHeader.bytes)];
  };
  await removeOtherLogs(input, group, logNumber);
  // rule finish-truncation: a crash may have interrupted the truncation, and the scan below would bring the truncated
  // batches back. Truncating twice is harmless. If a file is missing, the scan reports it
  if (state.openTruncation) await truncateFiles(disk, folder, state.openTruncation);
  const recovered = await scanSegments(disk, hash, { ...files, journaled });
  const syncs = await recoverSegments(disk, files, recovered);
  const log = logStateOf(group, logNumber, { ...state, flushed: recovered.flushed }, unflushed);
  log.corruption = recovered.corruption;
  const moved = recovered.flushed.end.index > state.flushed.end.index;
  // rule recovered-batches-leave-tail: the recovered batches are in segments now. If they stayed in the unflushed list,
  // `recoverEnd` would report an intact log as corrupt
  if (moved) unflushed.removeBefore(recovered.flushed.end.index);
  const { keptBytes, truncatedBytes, segments } = recovered;
  recoverEnd(log, replayed);
  const found = { state: log, segments, moved, dropped: countOrphans(log, replayed) };
  return { found, keptBytes, truncatedBytes, syncs };
}

/** Removes the files of replaced logs, and of unfinished replacements. */
async function removeOtherLogs(input: RecoveryInput, group: number, logNumber: number): Promise<void> {
  const { disk, quarantine } = input;
  const groupFolder = `${input.groupsFolder}/${group}`;
  for (const name of await numberedNames(disk, groupFolder)) {
    if (name === String(logNumber)) continue;
    if (await quarantine.isPrepared(group, Number(name))) await quarantine.move(group, Number(name));
    // rule remove-replaced-logs: a crash can leave the files of another log behind, and they would waste disk space
    await disk.remove(`${groupFolder}/${name}`);
  }
}

/** Number of journaled batches that were dropped because their predecessor is missing. */
function countOrphans(log: LogState, { orphans }: ReplayedGroup): number {
  return orphans.filter((index) => index >= log.durable.index).length;
}

const noSegments: ListedSegments = { segments: [], corruption: undefined, leftovers: [], beyond: undefined };

/**
 * Sets the end of the log to the end of its journaled batches or of its segments, whichever is later. Reports
 * corruption if batches are missing between the two, which happens if the segments have lost flushed batches.
 */
function recoverEnd(log: LogState, replayed: ReplayedGroup): void {
  const { unflushed, flushed } = log;
  if (unflushed.startIndex === flushed.end.index) {
    if (replayed.end.index > flushed.end.index) setEnd(log, replayed.end);
    return;
  }
  const [first, last] = [flushed.end.index, unflushed.startIndex - 1];
  log.corruption ??= `batches ${first} to ${last} are neither in the segments nor in the journal`;
  log.unflushed = new UnflushedBatches(flushed.end.index);
}
