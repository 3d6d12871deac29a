/**
 * Restores one log: writes its pieces (the objects of a backup, see `pieces.ts`) to segment files.
 * @module
 */

import { examined, type Piece, readPiece, type Verified } from "../archive/pieces.ts";
import type { Store } from "../archive/store.ts";
import { present } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import type { Disk, DiskFile } from "../host/disk.ts";
import { systemHash } from "../host/hash.ts";
import { readBatch } from "../log/format/batch-reader.ts";
import { writeBatchHeader } from "../log/format/batch-writer.ts";
import { batchHeader, segmentName } from "../log/format/format.ts";
import { positionAfter } from "../log/format/stored-batch.ts";
import type { SnapshotLog } from "../log/recovery/new-journal.ts";
import type { LogPosition } from "../log/state/types.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { VotersSeen } from "../offline/check/voters.ts";

const logNumber = 1;

/** A batch that the restore adds to a log. */
export type NewBatch = Pick<StoredBatch, "kind" | "recordCount" | "payload">;

interface Source {
  readonly store: Store;
  readonly group: number;
  /** At least one. */
  readonly pieces: readonly Piece[];
  /** The last piece may be damaged from this index on. */
  readonly endIndex?: number | undefined;
  /** Called after each piece. */
  readonly visit: (run: Verified) => void;
  /** Called after the last piece. Returns the batches to append. */
  readonly additions: () => readonly NewBatch[];
}

/**
 * Writes a log's segments, and returns its state for the new journal. Pieces that an earlier run has written are
 * verified instead of being fetched again. Returns undefined if a piece is damaged.
 */
export async function writeLog(disk: Disk, dataFolder: string, source: Source): Promise<SnapshotLog | undefined> {
  const { store, group, pieces, endIndex, visit, additions } = source;
  const folder = `${dataFolder}/groups/${group}/${logNumber}`;
  await disk.makeFolder(folder);
  const others = new Set(await disk.list(folder));
  const voters = new VotersSeen();
  let [base, end]: (LogPosition | undefined)[] = [];
  let segment: Segment | undefined;
  for (const piece of pieces) {
    const name = segmentName(piece.startIndex);
    // Check whether an earlier run already wrote this piece. A piece that begins with a checkpoint (the first batch of
    // every segment) would be at the start of its own segment, and any other piece at the end of the current segment.
    let run = await writtenBefore(
      disk,
      others.has(name) ? { path: `${folder}/${name}`, bytes: 0 } : segment,
      piece,
      end,
    );
    const isWritten = run !== undefined;
    if (run === undefined) {
      const { intact, fault } = await readPiece(store, piece, end);
      if (intact === undefined || (fault !== undefined && !isEnough(intact.end, piece, endIndex))) return undefined;
      run = intact;
    }
    if (segment === undefined || run.batches[0]?.kind === BatchKind.checkpoint) {
      if (segment !== undefined) await seal(disk, segment);
      segment = { index: piece.startIndex, path: `${folder}/${name}`, bytes: 0 };
      others.delete(name);
    }
    const { bytes } = run;
    const at = segment.bytes;
    if (!isWritten) await withFile(disk, segment.path, (file) => file.write([bytes], at));
    segment.bytes += bytes.length;
    for (const batch of run.batches) voters.visit(batch);
    base ??= run.start;
    end = run.end;
    visit(run);
  }
  const last = present(segment, "the log has no piece");
  let position = present(end, "the log has no piece");
  for (const addition of additions()) {
    const batch = batchAfter(position, group, addition);
    await withFile(disk, last.path, (file) => file.write([batch.header, batch.payload], last.bytes));
    last.bytes += batch.header.length + batch.payload.length;
    position = positionAfter(batch);
  }
  await seal(disk, last);
  for (const name of others) await disk.remove(`${folder}/${name}`);
  for (const name of [folder, `${dataFolder}/groups/${group}`]) await disk.syncFolder(name);

  // The digest may be a view of the last piece, which would then stay in memory.
  position = { ...position, digest: Uint8Array.from(position.digest) };
  const first = present(base, "the log has no piece");
  const state = {
    vote: { term: position.term },
    generation: 0,
    floor: { term: 0, index: 0 },
    base: { index: first.index, offset: first.offset },
    hasFiles: true,
    flushed: { end: position, segment: last.index, position: last.bytes, commitIndex: position.index },
    end: position,
    openTruncation: undefined,
    note: voters.noteOf(group),
  };
  return { group, logNumber, state };
}

/** Whether a damaged piece is intact as far as it is needed. Without an `endIndex`, no damage is accepted. */
function isEnough(end: LogPosition, piece: Piece, endIndex: number | undefined): boolean {
  return endIndex !== undefined && end.index === Math.min(endIndex, piece.endIndex);
}

function batchAfter(end: LogPosition, group: number, { kind, recordCount, payload }: NewBatch): StoredBatch {
  const { index, offset: baseOffset, term, appendTimeMicros, digest } = end;
  const bytes = joinBytes([new Uint8Array(batchHeader.bytes), payload]);
  const fields = { kind, group, index, baseOffset, recordCount, term, appendTimeMicros };
  writeBatchHeader(bytes, payload, fields, digest, systemHash, bytes);
  return present(readBatch(bytes, group, systemHash), "the new batch is invalid");
}

interface Segment {
  /** Index of its first batch. */
  readonly index: number;
  readonly path: string;
  /** Bytes written so far. */
  bytes: number;
}

/** Returns the piece's batches if the segment file already contains them at position `segment.bytes`. */
async function writtenBefore(
  disk: Disk,
  segment: Omit<Segment, "index"> | undefined,
  piece: Piece,
  after: LogPosition | undefined,
): Promise<Verified | undefined> {
  if (segment === undefined) return undefined;
  const bytes = new Uint8Array(piece.bytes);
  const length = await withFile(disk, segment.path, (file) => file.read(bytes, segment.bytes));
  const { intact, fault } = examined(piece, bytes.subarray(0, length), after);
  return fault === undefined ? intact : undefined;
}

function seal(disk: Disk, { path, bytes }: Segment): Promise<void> {
  return withFile(disk, path, async (file) => {
    await file.truncate(bytes);
    await file.sync();
  });
}

async function withFile<T>(disk: Disk, path: string, work: (file: DiskFile) => Promise<T>): Promise<T> {
  const file = present(await disk.open(path, { create: true }), `${path} could not be created`);
  try {
    return await work(file);
  } finally {
    await file.close();
  }
}
