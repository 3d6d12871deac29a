/**
 * Checks a data folder: its `id` file, its journal and all logs.
 * @module
 */

import { present } from "../../base/assert.ts";
import { concurrently } from "../../base/concurrently.ts";
import type { Hash } from "../../host/hash.ts";
import { numberedNames } from "../../log/disk/files.ts";
import { isVolumeEntry } from "../../log/disk/volume-entries.ts";
import { readHeader } from "../../log/format/batch-reader.ts";
import { readFileStart } from "../../log/segments/segment-files.ts";
import { nothingFlushed } from "../../log/state/group-state.ts";
import type { StoredBatch } from "../../model/batch.ts";
import { type BeginStep, unshownStep } from "../../model/begin-step.ts";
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
  /** Gets the logs about which there is nothing to say. The result then omits them, which saves 2 kB for each. */
  readonly takeFaultless?: (log: CheckedLog) => void;
  readonly step?: BeginStep | undefined;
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
  /** Includes the logs that `takeFaultless` got. */
  readonly totals: Readonly<Totals>;
  /** Bytes that were checked. */
  readonly bytes: number;
}

type Totals = Record<"logs" | "batches" | "records" | "tailBatches" | "bytes", number>;

/** The ids of the logs, in ascending order. Their states are decoded on demand. */
interface KnownLogs {
  readonly groups: readonly number[];
  get(group: number): KnownLog;
}

/** What is known before the logs are read. */
interface Found {
  readonly journal: CheckedJournal;
  readonly names: StreamsSeen;
  readonly places: SegmentPlaces;
  readonly known: KnownLogs;
  readonly totals: Totals;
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
  const totals = { logs: 0, batches: 0, records: 0, tailBatches: 0, bytes: 0 };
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
      totals,
      bytes: id.bytes.length,
    });
  }
  const place = { folder: `${path}/journal`, owner: id.id, disk, hash: options.hash };
  const opened = await checkJournal(place, path, options.visitFrame);
  try {
    const places = await SegmentPlaces.find(disk, path, options.hash, options.step);
    const journal = checkAge(opened, places);
    const known = await knownLogs(folder, { journal, places }, options);
    const checked = await checkLogs(folder, { journal, names, places, known, totals }, options);
    const misplaced = misplacedOf(checked, places);
    const moved = filesOf(misplaced);
    const logs = checked.map((log) => withStrayFiles(log, places, moved));
    const findings = [
      ...(id.finding ? [id.finding] : []),
      ...journal.findings,
      ...logs.flatMap((log) => missingPrefix(log.known, names)),
      ...misplaced.map(findingOf),
      ...logs.flatMap((log) => log.findings),
      ...(await leftovers(folder, { groups: known.groups, logs, moved }, options)),
    ];
    const bytes = id.bytes.length + journal.bytes + totals.bytes;
    return await use({ path, id, journal, logs, misplaced, names, findings, totals, bytes });
  } finally {
    await opened.close();
  }
}

async function checkLogs(folder: ReadFolder, found: Found, options: CheckOptions): Promise<CheckedLog[]> {
  const { disk, path } = folder;
  const { journal, names, places, known, totals } = found;
  const { hash, visit, progress, takeFaultless, step = unshownStep } = options;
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
  const check = async (group: number) => {
    const log = await checkLog(known.get(group), context);
    totals.logs += 1;
    for (const key of ["batches", "records", "tailBatches", "bytes"] as const) totals[key] += log[key];
    return log;
  };
  // The catalogue comes first, because it has the names of the streams.
  const [meta] = known.groups;
  const logs = meta === undefined ? [] : [await check(meta)];
  names.endCatalogue();
  const waiting = known.groups.filter((group) => group !== meta && (options.wants?.(group, names) ?? true));
  await options.sized?.(waiting.reduce((sum, group) => sum + segmentBytes(places, known.get(group)), journal.bytes));
  progress?.(journal.bytes);
  const countDone = step("checking streams", waiting.length);
  await concurrently(waiting, atOnce, async (group) => {
    const log = await check(group);
    if (takeFaultless && (await isFaultless(folder, log, places))) {
      takeFaultless(log);
      names.streamFacts.delete(group);
    } else logs.push(log);
    countDone();
  });
  return logs.sort((a, b) => a.known.group - b.known.group);
}

/** Whether the log can add no finding, whichever files of other logs are misplaced. */
async function isFaultless({ disk, path }: ReadFolder, log: CheckedLog, places: SegmentPlaces): Promise<boolean> {
  const none = new Set<string>();
  if (log.known.recordedBase !== undefined || withStrayFiles(log, places, none).findings.length > 0) return false;
  return misplacedOf([log], places).length === 0 && (await leftoverFiles(disk, path, log, none)).length === 0;
}

/**
 * The logs in the journal, `_meta` first. If the journal is corrupt, the result also includes logs that exist only as
 * segment files.
 */
async function knownLogs(
  { disk, path }: ReadFolder,
  { journal, places }: { journal: CheckedJournal; places: SegmentPlaces },
  { hash, alone }: CheckOptions,
): Promise<KnownLogs> {
  const adopted = new Map<number, KnownLog>();
  if (journal.isCorrupt) {
    for (const name of await numberedNames(disk, `${path}/groups`)) {
      const group = Number(name);
      const recorded = journal.known(group);
      if (recorded && places.segmentsOf(recorded).has(recorded.base.index)) continue;
      // Don't let a replicated log begin at a later segment: its peers might then trim records that they still have.
      // This replica must be copied from them again.
      const note = journal.groups.get(group)?.state.note;
      if (note && votersIn(note).length > 1 && !alone) continue;
      const log = await adoptedLog({ disk, path }, group, { places, hash });
      if (log) adopted.set(group, recorded ? withLaterBase(recorded, log) : log);
    }
  }
  const unrecorded = [...adopted.keys()].filter((group) => !journal.groups.has(group));
  return {
    groups: [...journal.groups.keys(), ...unrecorded].sort((a, b) => a - b),
    get: (group) => present(adopted.get(group) ?? journal.known(group), "the log is known"),
  };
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

function segmentBytes(places: SegmentPlaces, log: KnownLog): number {
  let bytes = 0;
  for (const { sizeBytes } of places.segmentsOf(log).values()) bytes += sizeBytes;
  return bytes;
}

async function leftovers(
  { disk, path }: ReadFolder,
  { groups, logs, moved }: { groups: readonly number[]; logs: readonly CheckedLog[]; moved: ReadonlySet<string> },
  { step = unshownStep }: CheckOptions,
): Promise<Finding[]> {
  const found = await foreignFiles(disk, path);
  const folders = new Set(await disk.list(`${path}/groups`));
  // A small log may exist only in the journal.
  const withFolder = logs.filter((log) => folders.has(String(log.known.group)));
  for (const group of groups) folders.delete(String(group));
  for (const name of [...folders].filter((name) => !isVolumeEntry(name)).sort()) {
    const kind = /^\d+$/.test(name) ? "crash" : "note";
    found.push({ kind, file: `groups/${name}`, position: 0, what: "the journal has no such stream" });
  }
  const countDone = step("looking for leftovers", withFolder.length);
  const each = await concurrently(withFolder, atOnce, (log) =>
    leftoverFiles(disk, path, log, moved).finally(countDone),
  );
  return found.concat(each.flat());
}
