/**
 * Checks a data folder: its `id` file, its journal and all logs.
 * @module
 */

import { concurrently } from "../../base/concurrently.ts";
import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { numberedNames } from "../../log/disk/files.ts";
import { isVolumeEntry } from "../../log/disk/volume-entries.ts";
import { readHeader } from "../../log/format/batch-reader.ts";
import { readFileStart } from "../../log/segments/segment-files.ts";
import { nothingFlushed } from "../../log/state/group-state.ts";
import type { StoredBatch } from "../../model/batch.ts";
import { votersIn } from "../../wire/own-log.ts";
import type { Finding } from "./finding.ts";
import { type CheckedId, checkId } from "./id-check.ts";
import { type CheckedJournal, checkJournal, type KnownLog } from "./journal-check.ts";
import type { PlacedFrame } from "./journal-frames.ts";
import { foreignFiles, leftoverFiles } from "./leftover-check.ts";
import { type CheckedLog, checkLog } from "./log-check.ts";
import type { BatchPlace } from "./log-findings.ts";
import { filesOf, findingOf, type Misplaced, misplacedOf, withStrayFiles } from "./misplaced.ts";
import { checkAge } from "./older-journal.ts";
import type { ReadFolder } from "./open-folder.ts";
import { SegmentPlaces, segmentPath } from "./segment-places.ts";
import { StreamsSeen } from "./streams-seen.ts";

/** Number of logs that are checked concurrently: while one log waits for the disk, another is hashed. */
const atOnce = 4;

/** The hash implementation, and the callbacks that are called during the check. */
export interface CheckOptions {
  readonly hash: Hash;
  /** The folder is leaving its cluster, so no other replica will supply what it lacks. */
  readonly alone?: boolean | undefined;
  readonly visit?: (batch: StoredBatch, place: BatchPlace) => void;
  readonly visitFrame?: (frame: PlacedFrame) => void;
  /** Selects the logs to check; by default all. The catalogue is always checked. */
  readonly wants?: (group: number, names: StreamsSeen) => boolean;
  /** Called once with the total bytes to check. */
  readonly sized?: (bytes: number) => Promise<void>;
  /** Called repeatedly, each time with the bytes that were checked since the previous call. */
  readonly progress?: (bytes: number) => void;
}

/** The result of a folder's check. */
export interface CheckedFolder {
  readonly path: string;
  readonly id: CheckedId;
  /** Undefined if the `id` file is unreadable, because the journal can't be read without that file. */
  readonly journal: CheckedJournal | undefined;
  /** Sorted by stream id. */
  readonly logs: readonly CheckedLog[];
  /** Segment files with wrong paths. `logs` is reported as if these files had already been renamed. */
  readonly misplaced: readonly Misplaced[];
  readonly names: StreamsSeen;
  readonly findings: readonly Finding[];
  /** Bytes that were checked. */
  readonly bytes: number;
}

/**
 * Checks a folder.
 * @param use Gets the result while the journal's files are still open.
 * @throws {DataFolderError} The folder is not a data folder, or was written by a newer version.
 */
export async function checkFolder<T>(
  folder: ReadFolder,
  options: CheckOptions,
  use: (checked: CheckedFolder) => Promise<T>,
): Promise<T> {
  const { disk, path } = folder;
  const id = await checkId(disk, path, options.hash);
  const names = new StreamsSeen();
  if (!id.id) {
    const findings = id.finding ? [id.finding] : [];
    return await use({
      path,
      id,
      journal: undefined,
      logs: [],
      misplaced: [],
      names,
      findings,
      bytes: id.bytes.length,
    });
  }
  const place = { folder: `${path}/journal`, owner: id.id, disk, hash: options.hash };
  const opened = await checkJournal(place, path, options.visitFrame);
  try {
    const places = await SegmentPlaces.find(disk, path, options.hash);
    const journal = checkAge(opened, places);
    const known = await knownLogs(folder, { journal, places }, options);
    const checked = await checkLogs(folder, { journal, names, places, known }, options);
    const misplaced = misplacedOf(checked, places);
    const moved = filesOf(misplaced);
    const logs = checked.map((log) => withStrayFiles(log, places, moved));
    const findings = [
      ...(id.finding ? [id.finding] : []),
      ...journal.findings,
      ...known.flatMap((log) => missingPrefix(log, names)),
      ...misplaced.map(findingOf),
      ...logs.flatMap((log) => log.findings),
      ...(await leftovers(disk, path, logs, moved)),
    ];
    const bytes = id.bytes.length + journal.bytes + logs.reduce((sum, log) => sum + log.bytes, 0);
    return await use({ path, id, journal, logs, misplaced, names, findings, bytes });
  } finally {
    await opened.close();
  }
}

async function checkLogs(
  { disk, path }: ReadFolder,
  {
    journal,
    names,
    places,
    known,
  }: { journal: CheckedJournal; names: StreamsSeen; places: SegmentPlaces; known: readonly KnownLog[] },
  options: CheckOptions,
): Promise<CheckedLog[]> {
  const { hash, visit, progress } = options;
  const [meta, ...others] = known;
  const context = {
    disk,
    hash,
    path,
    isClean: journal.isClean,
    isJournalCorrupt: journal.isCorrupt,
    places,
    visit: (batch: StoredBatch, place: BatchPlace) => {
      names.visit(batch, place.isConnected);
      visit?.(batch, place);
    },
    ...(progress ? { progress } : {}),
  };
  // The catalogue comes first, because it has the names of the streams.
  const logs = meta ? [await checkLog(meta, context)] : [];
  names.endCatalogue();
  const waiting = others.filter(({ group }) => options.wants?.(group, names) ?? true);
  await options.sized?.(journal.bytes + segmentBytes(places, waiting));
  progress?.(journal.bytes);
  return logs.concat(await concurrently(waiting, atOnce, (log) => checkLog(log, context)));
}

/**
 * The logs in the journal, `_meta` first. If the journal is corrupt, the result also includes logs that exist only as
 * segment files.
 */
async function knownLogs(
  { disk, path }: ReadFolder,
  { journal, places }: { journal: CheckedJournal; places: SegmentPlaces },
  { hash, alone }: CheckOptions,
): Promise<KnownLog[]> {
  const known = new Map<number, KnownLog>();
  for (const group of journal.groups.keys()) {
    const log = journal.known(group);
    if (log) known.set(group, log);
  }
  if (journal.isCorrupt) {
    for (const name of await numberedNames(disk, `${path}/groups`)) {
      const group = Number(name);
      const recorded = known.get(group);
      if (recorded && places.segmentsOf(recorded).has(recorded.base.index)) continue;
      // Don't let a replicated log begin at a later segment: its peers might then trim records that they still have.
      // This replica must be copied from them again.
      const note = journal.groups.get(group)?.state.note;
      if (note && votersIn(note).length > 1 && !alone) continue;
      const log = await adoptedLog({ disk, path }, group, { places, hash });
      if (log) known.set(group, recorded ? withLaterBase(recorded, log) : log);
    }
  }
  return [...known.values()].sort((a, b) => a.group - b.group);
}

/**
 * Reconstructs the state of a log from its first segment file, for a log that a corrupt journal doesn't mention.
 * Returns `undefined` if the log has no segment, or if that file doesn't begin with a valid header.
 */
async function adoptedLog(
  { disk, path }: ReadFolder,
  group: number,
  { places, hash }: { places: SegmentPlaces; hash: Hash },
): Promise<KnownLog | undefined> {
  const numbers = (await numberedNames(disk, `${path}/groups/${group}`)).map(Number);
  const logNumber = Math.max(0, ...numbers);
  // Skip files that are not named like a segment: such a file may be a copy of a segment that has since been trimmed.
  const [found] = [...places.segmentsOf({ group, logNumber })].filter(([, { named }]) => named !== undefined);
  if (!found) return undefined;
  const [first, { file: name }] = found;
  const start = await readFileStart(disk, `${path}/${name}`);
  const header = start && readHeader(start.header, group, hash);
  if (!header) return undefined;
  const base = { index: first, offset: header.baseOffset };
  const flushed = nothingFlushed(base);
  return { group, logNumber, base, flushed, hasOpenTruncation: false, journaled: { endIndex: 0, at: async () => [] } };
}

/**
 * Lets a log begin at its first existing segment. The lost frames of the journal may have recorded a trim that removed
 * the earlier segments.
 */
function withLaterBase(recorded: KnownLog, { logNumber, base, flushed }: KnownLog): KnownLog {
  if (logNumber !== recorded.logNumber || base.index < recorded.base.index) return recorded;
  const isFlushedKept = recorded.flushed.segment >= base.index;
  return { ...recorded, base, recordedBase: recorded.base, flushed: isFlushedKept ? recorded.flushed : flushed };
}

/** Reports the segments that `withLaterBase` has skipped. */
function missingPrefix(log: KnownLog, { streamFacts }: StreamsSeen): Finding[] {
  const { group, base, recordedBase } = log;
  if (recordedBase === undefined) return [];
  const what = streamFacts.get(group)?.reaches(base.offset)
    ? `the file is missing, so this disk has the stream from offset ${base.offset} on. Earlier records are in the archive`
    : `the file is missing, so the stream begins at offset ${base.offset}. Earlier records were trimmed, or are lost`;
  return [{ kind: "damage", file: segmentPath(log, recordedBase.index), position: 0, group, what }];
}

function segmentBytes(places: SegmentPlaces, known: readonly KnownLog[]): number {
  let bytes = 0;
  for (const log of known) for (const { sizeBytes } of places.segmentsOf(log).values()) bytes += sizeBytes;
  return bytes;
}

async function leftovers(
  disk: DiskReads,
  path: string,
  logs: readonly CheckedLog[],
  misplaced: ReadonlySet<string>,
): Promise<Finding[]> {
  const found = await foreignFiles(disk, path);
  const groups = new Set(logs.map((log) => String(log.known.group)));
  const folders = new Set(((await disk.list(`${path}/groups`)) ?? []).sort());
  for (const name of folders) {
    if (groups.has(name) || isVolumeEntry(name)) continue;
    const kind = /^\d+$/.test(name) ? "crash" : "note";
    found.push({ kind, file: `groups/${name}`, position: 0, what: "the journal has no such stream" });
  }
  // A small log may exist only in the journal.
  const withFolder = logs.filter((log) => folders.has(String(log.known.group)));
  for (const log of withFolder) found.push(...(await leftoverFiles(disk, path, log, misplaced)));
  return found;
}
