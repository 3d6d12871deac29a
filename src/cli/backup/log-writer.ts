/**
 * Restores one log: writes its pieces (the objects of a backup, see `pieces.ts`) to segment files.
 * @module
 */
import { present } from "../../base/assert.ts";
import { BatchKind } from "../../base/batch.ts";
import type { Disk, DiskFile } from "../../host/disk.ts";
import { segmentName } from "../../log/format.ts";
import type { LogPosition } from "../../log/types.ts";
import type { SnapshotLog } from "../offline/new-journal.ts";
import { VotersSeen } from "../offline/voters.ts";
import type { CopiedLog } from "./manifest.ts";
import { type Piece, readPiece, type Verified, verifiedAs } from "./pieces.ts";
import type { Store } from "./store.ts";

const logNumber = 1;

interface Source {
  readonly store: Store;
  /** Must have at least one piece. */
  readonly log: CopiedLog;
  /** Reports progress: called after each piece. */
  readonly count: (run: Verified) => void;
}

/**
 * Writes a log's segments, and returns its state for the new journal. Pieces that an earlier run has written are
 * verified instead of being fetched again.
 */
export async function writeLog(disk: Disk, dataFolder: string, { store, log, count }: Source): Promise<SnapshotLog> {
  const group = log.id;
  const folder = `${dataFolder}/groups/${group}/${logNumber}`;
  await disk.makeFolder(folder);
  const others = new Set(await disk.list(folder));
  const voters = new VotersSeen();
  let [base, end]: (LogPosition | undefined)[] = [];
  let segment: Segment | undefined;
  for (const piece of log.pieces) {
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
    run ??= await readPiece(store, piece, end);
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
    count(run);
  }
  const last = present(segment, "the log has no piece");
  await seal(disk, last);
  for (const name of others) await disk.remove(`${folder}/${name}`);
  for (const name of [folder, `${dataFolder}/groups/${group}`]) await disk.syncFolder(name);

  const [first, position] = [present(base, "the log has no piece"), present(end, "the log has no piece")];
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
  const run = verifiedAs(piece, bytes.subarray(0, length), after);
  return typeof run === "string" ? undefined : run;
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
