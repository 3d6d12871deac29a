/**
 * The journal's index (docs/internals/format.md, "The journal's index"). It locates the *clean frame*, which is the
 * snapshot that a clean stop writes, and the batches that are only in the journal. With the index, a starting node
 * reads that one frame instead of replaying the journal.
 *
 * - The index is a cache. If it is missing or invalid, the node replays the journal.
 * - The index is valid only while the clean frame is the newest frame. At startup, the node removes the index before it
 *   writes a frame.
 * @module
 */

import { putU32, putU64, readU32, readU64, roundUp } from "../../base/bytes.ts";
import type { Disk } from "../../host/disk.ts";
import { journalIndexFile as at, FrameKind, frameHeader } from "../format/format.ts";
import { FrameReader } from "../format/frame-reader.ts";
import { UnflushedBatches } from "../state/unflushed.ts";
import { ignoringDiskErrors, indexPathIn, readIndexFile } from "./journal-index-file.ts";
import { JournalReplay } from "./journal-replay.ts";
import type { RingPlace } from "./ring-place.ts";
import { type FoundJournal, type JournalFile, openJournalFiles } from "./ring-scan.ts";

/** The state of the journal once a clean stop has synced the clean frame. */
export interface StoppedJournal {
  readonly fileBytes: number;
  /** Number of the file that holds the clean frame. */
  readonly slot: number;
  /** Position of the clean frame in that file. */
  readonly position: number;
  /** Length of the clean frame. */
  readonly bytes: number;
  /** Maps each file's number to the number of its first frame, or to 0 if the file is free. */
  readonly firstFrames: ReadonlyMap<number, number>;
}

/** Writes the index, without a sync. If the write fails, the journal is replayed at the next startup. */
export async function writeJournalIndex(
  place: RingPlace,
  stopped: StoppedJournal,
  logs: readonly { readonly group: number; readonly unflushed: UnflushedBatches }[],
): Promise<void> {
  const listed = logs.filter(({ unflushed }) => unflushed.count > 0);
  let next = at.headerBytes + stopped.firstFrames.size * at.fileBytes;
  const bytes = new Uint8Array(listed.reduce((sum, log) => sum + at.groupBytes + log.unflushed.encodedBytes, next));
  putU32(bytes, at.magicAt, at.magic);
  putU32(bytes, at.versionAt, at.version);
  putU32(bytes, at.journalFileBytesAt, stopped.fileBytes);
  putU32(bytes, at.slotAt, stopped.slot);
  putU32(bytes, at.positionAt, stopped.position);
  putU32(bytes, at.filesAt, stopped.firstFrames.size);
  for (const [i, [slot, firstFrame]] of [...stopped.firstFrames].entries()) {
    putU64(bytes, at.headerBytes + i * at.fileBytes, slot);
    putU64(bytes, at.headerBytes + i * at.fileBytes + at.firstFrameAt, firstFrame);
  }
  for (const { group, unflushed } of listed) {
    putU64(bytes, next, group);
    unflushed.encode(bytes, next + at.groupBytes);
    next += at.groupBytes + unflushed.encodedBytes;
  }
  await ignoringDiskErrors(async () => {
    const files = await openJournalFiles(place);
    try {
      putU32(bytes, at.fingerprintAt, await fingerprintOf(place, files, stopped));
    } finally {
      for (const { file } of files) await file.close();
    }
    putU32(bytes, at.crcAt, place.hash.crc32(bytes.subarray(at.magicAt), place.owner.crcKey));
    const file = await place.disk.open(indexPathIn(place.folder), { create: true });
    await file?.write([bytes], 0).finally(() => file.close());
  });
}

/**
 * Returns the same result as a replay of the journal; `undefined` if the index is missing, invalid, or describes
 * another journal.
 * @throws {DataFolderError} The clean frame was written by a newer version.
 */
export async function readJournalIndex(
  place: RingPlace,
  files: readonly JournalFile[],
  fileBytes: number,
): Promise<FoundJournal | undefined> {
  const index = await readIndexFile(place);
  if (!index || readU32(index.bytes, at.journalFileBytesAt) !== fileBytes) return undefined;
  const { bytes, slot, position, firstFrames, logsAt } = index;
  const file = files.find((candidate) => candidate.slot === slot)?.file;
  const frame = file && (await new FrameReader(file, place.owner, place.hash).frameAt(position));
  if (!file || frame?.kind !== FrameKind.clean) return undefined;
  const fingerprint = await fingerprintOf(place, files, { slot, position, bytes: frame.bytes.length });
  // rule index-matches-journal: the index may be stale, because an older version of tailrace ignores it, leaves it in
  // place, and appends to the journal
  if (fingerprint !== readU32(bytes, at.fingerprintAt)) return undefined;

  const replayed = new JournalReplay(place.hash);
  replayed.apply(frame);
  if (!restoreUnflushed(replayed, bytes.subarray(logsAt))) return undefined;
  const { number: last, kind: lastKind, freed, incarnation } = frame;
  const lastBytes = frame.bytes.length;
  const newest = { slot, file, last, lastPosition: position, lastBytes, lastKind, freed, incarnation };
  return { firstFrames, newest, replayed };
}

/** Removes the index durably, if there is one. Returns the number of syncs. */
export async function removeJournalIndex(disk: Disk, folder: string): Promise<number> {
  if (!(await disk.list(folder))?.includes(at.name)) return 0;
  await disk.remove(indexPathIn(folder));
  // rule sync-removed-index: a power failure could bring the old index back, and it could hide newer frames
  await disk.syncFolder(folder);
  return 1;
}

/** Restores the unflushed batches of each group. Returns false unless they match the clean frame exactly. */
function restoreUnflushed({ groups }: JournalReplay, bytes: Uint8Array): boolean {
  for (let next = 0; next < bytes.length;) {
    const group = groups.get(readU64(bytes, next));
    if (!group) return false;
    group.unflushed = UnflushedBatches.decode(bytes, next + at.groupBytes);
    next += at.groupBytes + group.unflushed.encodedBytes;
  }
  for (const { unflushed, state, end } of groups.values()) {
    if (unflushed.startIndex !== state.flushed.end.index || unflushed.endIndex !== end.index) return false;
  }
  return true;
}

/**
 * A checksum that changes if the journal is written again. It covers the files' numbers and sizes, the clean frame's
 * header, and the bytes wherever the next frame can begin: after the clean frame, and at the start of each file.
 */
async function fingerprintOf(
  { hash }: RingPlace,
  files: readonly JournalFile[],
  clean: Pick<StoppedJournal, "slot" | "position" | "bytes">,
): Promise<number> {
  let crc = 0;
  for (const { slot, file, sizeBytes } of files) {
    const facts = new Uint8Array(16);
    putU64(facts, 0, slot);
    putU64(facts, 8, sizeBytes);
    crc = hash.crc32(facts, crc);
    const add = async (position: number, length: number) => {
      const bytes = new Uint8Array(length);
      await file.read(bytes, position);
      crc = hash.crc32(bytes, crc);
    };
    await add(0, frameHeader.bytes);
    if (slot !== clean.slot) continue;
    await add(clean.position, frameHeader.bytes);
    await add(clean.position + roundUp(clean.bytes, frameHeader.border), at.behindBytes);
  }
  return crc;
}
