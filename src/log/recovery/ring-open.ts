/**
 * Opens the journal. In a new data folder, the journal is created. In an existing one, its state comes from its index
 * or from a replay.
 * @module
 */

import { allZero } from "../../base/bytes.ts";
import type { Disk, DiskFile, DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import type { Random } from "../../host/random.ts";
import { DataFolderError, DiskError } from "../../model/disk-errors.ts";
import { defaultJournalFiles, fileBytesOnVolume } from "../../model/journal-size.ts";
import { createFile, readAt, withFile } from "../disk/files.ts";
import { isVolumeEntry } from "../disk/volume-entries.ts";
import { checkNode, type FolderId, loadId, makeId, writeId } from "../format/folder-id.ts";
import {
  FrameKind,
  frameHeader,
  journalIndexFile,
  purgedFile,
  restoreDraftName,
  syncedFrameFile,
} from "../format/format.ts";
import { FrameBuilder } from "../format/frame-writer.ts";
import { readJournalIndex } from "../journal/journal-index.ts";
import { JournalReplay } from "../journal/journal-replay.ts";
import type { RingState } from "../journal/ring.ts";
import type { RingPlace } from "../journal/ring-place.ts";
import { endOf, type FoundJournal, type JournalFile, openJournalFiles, replayJournal } from "../journal/ring-scan.ts";
import { readSyncedFrame } from "../journal/synced-frame.ts";
import { type LogOptions, type LogSettings, logSettings } from "../state/settings.ts";
import type { SyncCounts } from "../state/types.ts";

/** The opened journal and its replayed contents. */
export interface OpenedRing {
  readonly id: FolderId;
  readonly place: RingPlace;
  readonly ring: RingState;
  readonly settings: LogSettings;
  readonly replayed: JournalReplay;
  readonly kind: "created" | "clean" | "recovered";
  /** Whether the journal's index made a replay unnecessary. */
  readonly isIndexed: boolean;
  /** See `RecoveryReport`. */
  readonly isEndChecked: boolean;
}

/** Dependencies for opening the journal. */
export interface RingOptions {
  readonly path: string;
  readonly disk: Disk;
  readonly hash: Hash;
  readonly random: Random;
  readonly settings?: LogOptions;
  readonly syncs: SyncCounts;
  /** Id of the node that must own the folder. */
  readonly nodeId?: string;
}

const mebibyte = 1 << 20;

/** @throws {DataFolderError} The folder holds unrelated files, or its journal or `id` file is corrupt. */
export async function openRing(input: RingOptions): Promise<OpenedRing> {
  const { disk, path, hash, nodeId } = input;
  const id = await loadId(disk, path, hash);
  if (!id) return await createRing(input);
  if (nodeId !== undefined) checkNode(id, nodeId, path);
  return await findRing(input, id);
}

async function createRing(input: RingOptions): Promise<OpenedRing> {
  const { disk, path, hash, random, syncs, nodeId } = input;
  await rejectForeignFiles(disk, path);
  const id = makeId(random, nodeId);
  const settings = logSettings(await fittedTo(input));
  const folder = `${path}/journal`;
  await disk.makeFolder(folder, { isPrivate: true });
  // An interrupted first startup may have left this file behind.
  await disk.remove(`${folder}/0`);
  const first = await createFile(disk, `${folder}/0`);
  const filledBytes = Math.min(settings.journalFillBytes, settings.journalFileBytes);
  const frame = new FrameBuilder(new Uint8Array(frameHeader.border));
  const owner = { diskId: id.diskId, crcKey: id.crcKey };
  const fields = { kind: FrameKind.snapshot, files: 1, number: 1, incarnation: 1, freed: 0, ...owner };
  const header = frame.finish({ ...fields, allocatedBytes: filledBytes }, hash);
  await first.write([header, new Uint8Array(filledBytes - frameHeader.border)], 0);
  // rule sync-first-journal-file: otherwise a power failure could leave an id file with an empty journal
  await first.sync();
  syncs.journalFill += 1;
  await disk.makeFolder(`${path}/groups`, { isPrivate: true });
  await writeIdFile(input, id);
  const files = [{ slot: 0, file: first, filledBytes, firstFrame: 1 }];
  const ring = { files, slot: 0, head: frameHeader.border, nextNumber: 2, freed: 0, incarnation: 1 };
  const place = { folder, owner, disk, hash };
  return {
    id,
    place,
    ring,
    settings,
    replayed: new JournalReplay(hash),
    kind: "created",
    isIndexed: false,
    isEndChecked: true,
  };
}

/** Syncs the parent folders, which may have been created by this startup or by an earlier, interrupted one. */
async function syncNamesAbove(disk: Disk, path: string): Promise<void> {
  for (let end = path.lastIndexOf("/"); end >= 0; end = path.lastIndexOf("/", end - 1)) {
    await disk.syncFolder(path.slice(0, Math.max(end, 1))).catch((error: unknown) => {
      // If this process can't sync a parent folder, that folder's owner is responsible for its durability.
      if (!(error instanceof DiskError && ["EACCES", "EPERM", "EINVAL"].includes(error.code ?? ""))) throw error;
    });
    if (end === 0) return;
  }
}

/** Commits the creation of the data folder. */
async function writeIdFile(input: RingOptions, id: FolderId): Promise<void> {
  const { disk, path, hash, syncs } = input;
  // rule sync-first-journal-name: otherwise a power failure could leave an id file without a journal file
  await disk.syncFolder(`${path}/journal`);
  const draft = await createFile(disk, `${path}/id.new`);
  await draft.write([writeId(id, hash)], 0);
  // rule sync-id-file: otherwise a power failure after the rename could leave an empty or torn id file
  await draft.sync();
  await draft.close();
  // rule sync-id-name: otherwise a power failure could keep the id file, but lose `journal` or `groups`
  await disk.syncFolder(path);
  // rule sync-names-above: otherwise a power failure could lose the whole data folder
  await syncNamesAbove(disk, path);
  await disk.rename(`${path}/id.new`, `${path}/id`);
  await disk.syncFolder(path);
  syncs.other += 1;
  syncs.folder += 3;
}

async function findRing(input: RingOptions, id: FolderId): Promise<OpenedRing> {
  const { disk, path, hash, syncs } = input;
  const place = { folder: `${path}/journal`, owner: id, disk, hash };
  const files = await openJournalFiles(place);
  const settings = logSettings(await fittedTo(input, files));
  const fileBytes = settings.journalFileBytes;
  // rule index-saves-replay: without the index, startup would read the whole journal even after a clean stop
  const indexed = await readJournalIndex(place, files, fileBytes);
  const found = indexed ?? (await replayJournal(place, files, fileBytes));
  const { newest, firstFrames, replayed } = found;
  const clean = newest.lastKind === FrameKind.clean;
  // This is needed even after a clean stop, because the frame that recorded the stop may be in the page cache only.
  await rewriteNewestFrame(found);
  // rule sync-found-names: the directory entries of the id file and the newest journal file may also be unsynced
  for (const folder of [path, place.folder]) await disk.syncFolder(folder);
  // rule sync-found-sizes: new frames record the sizes of these files, and the sizes may not be on disk yet
  for (const { file } of files) if (file !== newest.file) await file.sync();
  syncs.other += files.length;
  syncs.folder += 2;
  // A file whose allocation was incomplete is created again. If it counted as free, the journal would rely on space
  // that it doesn't have.
  const isAllocated = ({ slot, sizeBytes }: JournalFile) =>
    firstFrames.has(slot) || sizeBytes >= Math.min(settings.journalFillBytes, fileBytes);
  for (const candidate of files) if (!isAllocated(candidate)) await candidate.file.close();
  const ring: RingState = {
    files: files.filter(isAllocated).map(({ slot, file, sizeBytes }) => ({
      slot,
      file,
      filledBytes: sizeBytes - (sizeBytes % frameHeader.border),
      firstFrame: firstFrames.get(slot) ?? 0,
    })),
    slot: newest.slot,
    head: endOf(newest),
    nextNumber: newest.last + 1,
    freed: newest.freed,
    incarnation: newest.incarnation + 1,
  };
  const kind = clean ? "clean" : "recovered";
  // The first frame of a journal is written before that number is recorded.
  const isEndChecked = clean || newest.last === 1 || (await readSyncedFrame(place)) !== undefined;
  return { id, place, ring, settings, replayed, kind, isIndexed: indexed !== undefined, isEndChecked };
}

/** Writes the newest frame again and syncs it: it may be in the page cache only. */
async function rewriteNewestFrame({ newest }: FoundJournal): Promise<void> {
  const { file, lastPosition, lastBytes } = newest;
  const bytes = new Uint8Array(lastBytes);
  await file.read(bytes, lastPosition);
  // rule rewrite-last-frame: a failed sync may have marked the frame's pages clean, so a sync alone would skip them
  await file.write([bytes], lastPosition);
  await file.sync();
}

/**
 * Checks that a folder without an `id` file is unused. It may contain only what the file system itself created, such
 * as `lost+found`, and leftovers of an interrupted first startup.
 */
export async function rejectForeignFiles(disk: DiskReads, path: string): Promise<void> {
  const ours = new Set(["lock", "journal", "groups", "id.new"]);
  const oursInJournal = new Set(["0", journalIndexFile.name, syncedFrameFile.name, purgedFile.name]);
  const namesIn = async (folder: string) => ((await disk.list(folder)) ?? []).filter((name) => !isVolumeEntry(name));
  const names = await namesIn(path);
  if (names.includes(restoreDraftName)) {
    throw new DataFolderError(`The restore to ${path} is not complete`, 'Run "tailrace restore" again');
  }
  const journal = await namesIn(`${path}/journal`);
  const groups = await namesIn(`${path}/groups`);
  const isUsed = journal.includes("0") && (await withFile(disk, `${path}/journal/0`, isUsedJournal));
  const foreign =
    names.find((name) => !ours.has(name)) ??
    journal.filter((name) => !oursInJournal.has(name)).map((name) => `journal/${name}`)[0] ??
    groups.map((name) => `groups/${name}`)[0] ??
    (isUsed ? "a journal" : undefined);
  if (foreign === undefined) return;
  throw new DataFolderError(
    `${path} is not a tailrace data folder: it contains ${foreign}, and no id file`,
    "If it was a data folder, restore its id file, and keep everything else. Otherwise choose an empty or new folder",
  );
}

/** Whether a journal has more than its first frame. An interrupted first startup leaves only that frame and zeros. */
async function isUsedJournal(file: DiskFile): Promise<boolean> {
  for (let at: number = frameHeader.border; ; at += mebibyte) {
    const piece = await readAt(file, at, mebibyte);
    if (!allZero(piece)) return true;
    if (piece.length < mebibyte) return false;
  }
}

/** Fits the journal to its volume. An existing journal grows to that size, and never shrinks. */
async function fittedTo(
  { disk, path, settings: options = {} }: RingOptions,
  runs: readonly { slot: number; sizeBytes: number }[] = [],
): Promise<LogOptions> {
  const files = options.journalFiles ?? defaultJournalFiles;
  const unit = options.journalUnitBytes ?? mebibyte;
  const { totalBytes } = await disk.space(path);
  const wanted = fileBytesOnVolume(options, totalBytes);
  const largest = Math.max(0, ...runs.map(({ sizeBytes }) => Math.ceil(sizeBytes / unit) * unit));
  const slots = Math.max(0, ...runs.map(({ slot }) => slot + 1));
  return { ...options, journalFileBytes: Math.max(wanted, largest), journalFiles: Math.max(files, slots) };
}
