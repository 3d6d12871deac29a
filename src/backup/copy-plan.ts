/**
 * Decides which stored pieces a backup uses, and which it replaces by larger ones. Each backup adds a small piece to each
 * log that has grown, and a store must not collect them for ever.
 * - Small pieces that are complete together, because they are full or their segment is sealed, become whole pieces.
 * - Before that, a small piece is joined with the later ones when the result is `growthFactor` times its size.
 * @module
 */
import { type Piece, wholePieceBytes } from "../archive/pieces.ts";

export interface SegmentedRange {
  readonly endIndex: number;
  /** The first index of each segment. Empty if the node is of an earlier version. */
  readonly segmentIndexes: readonly number[];
  /** Approximate. */
  readonly lastSegmentBytes: number;
}

export interface Step<P> {
  readonly pieces: readonly P[];
  /** Whether their batches are copied again. If they are the last ones, new batches join them. */
  readonly isReplaced: boolean;
}

type Sized = Pick<Piece, "startIndex" | "endIndex" | "bytes">;

/** After n backups of equal growth, a log has at most 7 small pieces for each digit of n in base 8. */
const growthFactor = 8;

/**
 * @param stored Consecutive pieces of the log.
 * @param isNewest The batches after them were never copied. Otherwise a piece is missing, and must get its old name.
 */
export function planCopy<P extends Sized>(stored: readonly P[], range: SegmentedRange, isNewest: boolean): Step<P>[] {
  const [lastSegment, last] = [range.segmentIndexes.at(-1), stored.at(-1)];
  if (lastSegment === undefined || last === undefined) return [{ pieces: stored, isReplaced: false }];
  const segments = new Set(range.segmentIndexes);
  const runs = runsOf(stored, segments);
  const storedEnd = last.endIndex;
  const isOpen = isSmall(last) && !segments.has(storedEnd);
  const open = (isOpen && runs.pop()) || [];
  const steps = runs.map((pieces) => ({ pieces, isReplaced: pieces.length > 1 }));
  const grows = isNewest && storedEnd < range.endIndex;
  const newBytes = range.lastSegmentBytes - sumOf(stored.filter(({ startIndex }) => startIndex >= lastSegment));
  const bytes = sumOf(open) + (grows ? newBytes : 0);
  const isComplete = bytes >= wholePieceBytes || (grows && storedEnd < lastSegment);
  const keptCount = isComplete ? 0 : grows ? firstOutgrown(open, bytes) : open.length;
  steps.push(
    { pieces: open.slice(0, keptCount), isReplaced: false },
    { pieces: open.slice(keptCount), isReplaced: true },
  );
  return steps.filter(({ pieces }) => pieces.length > 0);
}

/** Groups the consecutive small pieces of a segment. A full piece is a run by itself. */
function runsOf<P extends Sized>(pieces: readonly P[], segments: ReadonlySet<number>): P[][] {
  const runs: P[][] = [];
  for (const piece of pieces) {
    const run = runs.at(-1);
    if (run !== undefined && isSmall(run[0]) && isSmall(piece) && !segments.has(piece.startIndex)) run.push(piece);
    else runs.push([piece]);
  }
  return runs;
}

/** @param totalBytes Includes the new batches. */
function firstOutgrown(pieces: readonly Sized[], totalBytes: number): number {
  let restBytes = totalBytes;
  for (const [at, { bytes }] of pieces.entries()) {
    if (restBytes >= growthFactor * bytes) return at;
    restBytes -= bytes;
  }
  return pieces.length;
}

function isSmall(piece: Sized | undefined): boolean {
  return piece !== undefined && piece.bytes < wholePieceBytes;
}

function sumOf(pieces: readonly Sized[]): number {
  return pieces.reduce((sum, { bytes }) => sum + bytes, 0);
}
