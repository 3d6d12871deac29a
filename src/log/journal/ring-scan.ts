/**
 * Finds the end of the journal at startup, and distinguishes a torn write from corruption. This module only reads.
 *
 * - A frame is one write to the journal. Frames are numbered consecutively across all files, so the frame numbers give
 *   the order of the files.
 * - Each frame has a field `freed`: frames up to that number are no longer needed. All later frames must exist. An
 *   invalid frame is the torn end of the journal if no later frame is valid, because each frame was written only after
 *   the previous one was synced. Otherwise it is corrupt.
 * - If a truncated file has lost the newest frames, no later frame reveals the loss. So truncation is detected by the
 *   file's size. A crash can't explain a short file: frames overwrite only space that was already allocated and synced.
 * - If the newest frames were overwritten, for example with zeros, only a record outside the ring reveals the loss:
 *   the number of the newest synced frame, or the index of a clean stop.
 * @module
 */

import { present } from "../../base/assert.ts";
import { roundUp } from "../../base/bytes.ts";
import { shellWord } from "../../base/shell-word.ts";
import type { DiskFile } from "../../host/disk.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { numberedNames } from "../disk/files.ts";
import { FrameKind, frameHeader } from "../format/format.ts";
import { type Frame, FrameReader } from "../format/frame-reader.ts";
import { readIndexFile } from "./journal-index-file.ts";
import { JournalReplay } from "./journal-replay.ts";
import type { RingPlace } from "./ring-place.ts";
import { readSyncedFrame } from "./synced-frame.ts";

/** An open journal file. */
export interface JournalFile {
  readonly slot: number;
  readonly path: string;
  readonly file: DiskFile;
  readonly sizeBytes: number;
}

/** A journal file, with a summary of the consecutive valid frames at its start. */
export interface Run extends JournalFile {
  /** Numbers of the first and the last frame; 0 if there is none. */
  readonly first: number;
  readonly last: number;
  readonly lastPosition: number;
  readonly lastBytes: number;
  readonly lastKind: FrameKind;
  readonly freed: number;
  readonly incarnation: number;
  /** Number of journal files, according to the last frame. */
  readonly files: number;
  /** Size of this file, according to the last frame; 0 if unknown. */
  readonly allocatedBytes: number;
}

/** A journal that may be corrupt. */
export interface SurveyedRing {
  readonly runs: readonly Run[];
  /** Files with frames above `freed`, in order. The last one has the newest frame. */
  readonly live: readonly Run[];
  /** `undefined` if no file begins with a valid frame. */
  readonly newest: Run | undefined;
  /** Each place where a synced frame is lost. */
  readonly corruptions: readonly RingCorruption[];
}

/** A journal without corruption. */
export interface ScannedRing extends Pick<SurveyedRing, "runs" | "live"> {
  readonly newest: Run;
}

/** A place where synced frames are lost. A torn write at the end of the journal doesn't count. */
export interface RingCorruption {
  readonly path: string;
  readonly position: number;
  readonly why: string;
  /** Whether frames after the newest valid one may be lost. */
  readonly mayHideNewest?: true;
}

/** The state that a starting node needs to continue writing a journal. */
export interface FoundJournal {
  /** For each file that was ever used, by file number: the number of its first frame, or 0 if it is free. */
  readonly firstFrames: ReadonlyMap<number, number>;
  /** The newest frame and its file. */
  readonly newest: Omit<Run, "path" | "sizeBytes" | "first" | "files" | "allocatedBytes">;
  readonly replayed: JournalReplay;
}

/** Opens the files of a journal, in the order of their numbers. The caller must close them. */
export async function openJournalFiles({ disk, folder }: RingPlace): Promise<JournalFile[]> {
  const slots = (await numberedNames(disk, folder)).map(Number);
  const files: JournalFile[] = [];
  try {
    for (const slot of slots.sort((a, b) => a - b)) {
      const path = `${folder}/${slot}`;
      const file = present(await disk.open(path, { create: false }), `${path} is gone`);
      files.push({ slot, path, file, sizeBytes: await file.size() });
    }
  } catch (error) {
    for (const { file } of files) await file.close();
    throw error;
  }
  return files;
}

/**
 * Scans the whole journal, and replays its live frames.
 * @throws {DataFolderError} The journal is corrupt or missing.
 */
export async function replayJournal(
  place: RingPlace,
  files: readonly JournalFile[],
  fileBytes: number,
): Promise<FoundJournal> {
  const ring = await scanRing(place, files);
  const replayed = new JournalReplay(place.hash);
  for await (const frame of replay(place, ring, fileBytes)) replayed.apply(frame);
  replayed.finish();
  const used = ring.runs.filter(({ last }) => last > 0);
  const firstFrames = new Map(used.map((run) => [run.slot, ring.live.includes(run) ? run.first : 0]));
  return { firstFrames, newest: ring.newest, replayed };
}

/** @throws {DataFolderError} The journal is corrupt or missing. */
export async function scanRing(place: RingPlace, files?: readonly JournalFile[]): Promise<ScannedRing> {
  const { corruptions, newest, ...ring } = await surveyRing(place, files);
  const [corruption] = corruptions;
  if (corruption) throw corruptJournal(place, corruption);
  return { ...ring, newest: present(newest, "a journal without a frame was not reported as corrupt") };
}

/** Scans the whole journal. The caller must close the files. */
export async function surveyRing(place: RingPlace, files?: readonly JournalFile[]): Promise<SurveyedRing> {
  const runs: Run[] = [];
  for (const file of files ?? (await openJournalFiles(place))) runs.push(await scanFile(place, file));
  const valid = runs.filter((run) => run.last > 0 && !isSuperseded(run, runs)).sort((a, b) => a.last - b.last);
  const newest = valid.at(-1);
  if (!newest) {
    const why = `it holds no valid frame${runs.length === 0 ? " (its files are missing)" : ""}`;
    return { runs, live: [], newest, corruptions: [{ path: place.folder, position: 0, why, mayHideNewest: true }] };
  }
  const live = valid.filter(({ last }) => last > newest.freed);
  const corruptions = [...missingFiles(place, runs, newest), ...gapsIn(live)];
  for (const run of runs) {
    const position = run.last > 0 ? endOf(run) : 0;
    // A file that seems free must have no frame above `freed`. If it has one, the file is in use, and an earlier frame
    // in it is corrupt.
    const above = live.includes(run) ? newest.last : newest.freed;
    const beyond = await reader(place, run.file).validFrameBeyond(position, above);
    // rule find-corrupt-frames: a crash can tear only the last frame
    if (!beyond) continue;
    const why = `the frame there is invalid, but frame ${beyond.number} at ${beyond.position} is valid`;
    corruptions.push({ path: run.path, position, why });
  }
  for (const run of runs) {
    const expectedBytes = await minSizeOf(place, run, newest);
    // rule find-truncated-files: a truncated file may have lost the newest frames, and only its size shows that
    if (run.sizeBytes >= expectedBytes) continue;
    const why = `the file is truncated (it has ${run.sizeBytes} bytes, but had at least ${expectedBytes})`;
    corruptions.push({ path: run.path, position: run.sizeBytes, why, mayHideNewest: true });
  }
  // If all frames of a file are gone, that file can't be identified, so the oldest live file is reported.
  const [oldest] = live;
  // rule find-missing-frames: losing the oldest frames leaves no gap between files, so the checks above miss it
  if (corruptions.length === 0 && oldest && oldest.first > newest.freed + 1) {
    const why = `the frames ${newest.freed + 1} to ${oldest.first - 1} are missing`;
    corruptions.push({ path: oldest.path, position: 0, why });
  }
  // rule index-proves-later-frames: otherwise frames lost after a clean stop would pass for an ordinary crash
  if (corruptions.length === 0) corruptions.push(...(await lostBeforeStop(place, newest)));
  // rule find-lost-end: otherwise acknowledged frames that were overwritten would pass for frames never written
  if (corruptions.length === 0) corruptions.push(...(await lostAtEnd(place, newest)));
  return { runs, live, newest, corruptions };
}

async function lostAtEnd(place: RingPlace, newest: Run): Promise<RingCorruption[]> {
  const synced = await readSyncedFrame(place);
  if (synced === undefined || synced <= newest.last) return [];
  const why = `the journal ends with frame ${newest.last}, but it was synced up to frame ${synced}. Acknowledged appends may be missing`;
  return [{ path: newest.path, position: endOf(newest), why, mayHideNewest: true }];
}

/**
 * A clean stop syncs a last frame, then records its position in the journal's index file. If the journal ends before
 * that position, frames were lost. Losing only that last frame is harmless: it repeats what the earlier frames say.
 */
async function lostBeforeStop(place: RingPlace, newest: Run): Promise<RingCorruption[]> {
  const index = await readIndexFile(place);
  if (!index) return [];
  const first = index.firstFrames.get(index.slot) ?? 0;
  const end = newest.first === first ? endOf(newest) : 0;
  if (newest.first > first || end >= index.position) return [];
  const why = `the frames from there on are missing: the last clean stop wrote a frame at byte ${index.position}`;
  return [{ path: `${place.folder}/${index.slot}`, position: end, why, mayHideNewest: true }];
}

/**
 * Whether a file begins with the remains of a frame whose number was used again.
 *
 * A power failure can tear the first frame of a file. After the restart, the node uses that frame's number for another
 * frame. If a later write to the same place is also torn, sectors of the two writes can combine into a valid copy of
 * the old frame.
 */
function isSuperseded({ first, incarnation }: Run, runs: readonly Run[]): boolean {
  // rule ignore-superseded-frames: otherwise recovery could take the stale frame for the journal's end
  return runs.some((run) => run.first <= first && first <= run.last && run.incarnation > incarnation);
}

function missingFiles(place: RingPlace, runs: readonly Run[], newest: Run): RingCorruption[] {
  // `newest.files` omits files created after that frame. Files are created in the order of their numbers, so the
  // highest number also shows how many must exist.
  const made = Math.max(newest.files, ...runs.map(({ slot }) => slot + 1));
  // rule find-missing-journal-files: a lost file may have held the newest frames, and no gap would reveal that
  if (made <= runs.length) return [];
  const why = `it should have ${made} files, but has ${runs.length}`;
  return [{ path: place.folder, position: 0, why, mayHideNewest: true }];
}

/** The size that a file is known to have reached. A shorter file was truncated, and may have lost the newest frames. */
async function minSizeOf(place: RingPlace, run: Run, newest: Run): Promise<number> {
  // Bytes after the newest frame prove nothing: they may be old record values that imitate a frame header.
  if (run === newest) return run.allocatedBytes;
  const first = await reader(place, run.file).headerAt(0);
  if (first?.number === newest.last + 1) return first.length;
  // A file that is included in `newest.files` has a synced size above 0. That doesn't hold for frames of version 0.1.0,
  // which records no sizes (`allocatedBytes` is 0).
  const isAllocated = run.slot < newest.files && newest.allocatedBytes > 0;
  return isAllocated ? frameHeader.border : 0;
}

/** Missing frames between files. */
function gapsIn(live: readonly Run[]): RingCorruption[] {
  const corruptions: RingCorruption[] = [];
  live.forEach((run, i) => {
    const next = live[i + 1];
    if (!next || next.first === run.last + 1) return;
    const why = `frame ${run.last + 1} is invalid, but frame ${next.first} after it is valid`;
    corruptions.push({ path: run.path, position: endOf(run), why });
  });
  return corruptions;
}

/** The frames of all live files, in order. Their positions are relative to the whole journal, not to their file. */
export async function* replay(
  place: RingPlace,
  ring: Pick<ScannedRing, "live">,
  fileBytes: number,
): AsyncGenerator<Frame> {
  for (const run of ring.live) {
    for await (const frame of reader(place, run.file).frames()) {
      yield { ...frame, position: run.slot * fileBytes + frame.position };
    }
  }
}

/** Position after the newest frame of a file. */
export function endOf(run: Pick<Run, "lastPosition" | "lastBytes">): number {
  return run.lastPosition + roundUp(run.lastBytes, frameHeader.border);
}

async function scanFile(place: RingPlace, file: JournalFile): Promise<Run> {
  let first = 0;
  let last: Frame | undefined;
  for await (last of reader(place, file.file).frames()) first ||= last.number;
  const { number = 0, position = 0, kind = FrameKind.frame, freed = 0, incarnation = 0, files = 0 } = last ?? {};
  return {
    ...file,
    first,
    last: number,
    lastPosition: position,
    lastBytes: last?.bytes.length ?? 0,
    lastKind: kind,
    freed,
    incarnation,
    files,
    allocatedBytes: last?.allocatedBytes ?? 0,
  };
}

function reader(place: RingPlace, file: DiskFile): FrameReader {
  return new FrameReader(file, place.owner, place.hash);
}

function corruptJournal(
  { folder }: RingPlace,
  { path, position, why, mayHideNewest }: RingCorruption,
): DataFolderError {
  const copyHint = mayHideNewest
    ? "If this folder is a copy, the copy may be incomplete: copy the whole folder again. "
    : "";
  // rule corrupt-journal-names-repair: an empty folder loses the streams that only this node has
  return new DataFolderError(
    `The journal is corrupt: ${path}, from byte ${position}: ${why}`,
    `${copyHint}Back up the folder, then run "tailrace repair ${shellWord(folder.slice(0, folder.lastIndexOf("/")))}", also in a cluster. ` +
      "It keeps the records that no other node has, and the node copies the rest",
  );
}
