/**
 * Reads one log of a backup, and finds its damage and its intact parts.
 * @module
 */

import type { CopiedLog } from "../../archive/manifest.ts";
import { type Before, keyOf, type Piece, readPiece, type Verified } from "../../archive/pieces.ts";
import type { Store } from "../../archive/store.ts";
import type { LogPosition } from "../../log/state/types.ts";
import { BatchKind } from "../../model/batch.ts";
import { consumersName } from "./selection.ts";

export interface Offsets {
  /** Undefined if the range begins with the log's first record, whose offset is lost. */
  readonly firstOffset: number | undefined;
  readonly endOffset: number;
}

/** A damaged piece, and the offsets from its first bad batch to the next readable one. */
export interface Damage extends Offsets {
  readonly key: string;
  readonly fault: string;
}

/**
 * Consecutive intact batches that can be a log by themselves. So they begin with a checkpoint. The last piece may be
 * damaged beyond `end`.
 */
export interface Part {
  readonly pieces: Piece[];
  readonly start: LogPosition;
  end: LogPosition;
}

export interface Survey {
  readonly log: CopiedLog;
  readonly damage: readonly Damage[];
  /** In order. An intact log has one, unless it has no piece. */
  readonly parts: readonly Part[];
  /** The offset at which the log begins, if that is known. */
  readonly firstOffset: number | undefined;
}

/** Offsets have no gaps, so a damaged stream can keep only one of its parts. */
export type PartChoice = "largest" | "first" | "last";

/** @param visit Gets all intact batches, in order. `isConnected` says that they belong to a part. */
export async function surveyLog(
  store: Store,
  log: CopiedLog,
  visit: (run: Verified, isConnected: boolean) => void,
): Promise<Survey> {
  const damage: Damage[] = [];
  const parts: Part[] = [];
  /** Damage whose end is not known yet. */
  const open: Omit<Damage, "endOffset">[] = [];
  const closeAt = (endOffset: number) => damage.push(...open.splice(0).map((each) => ({ ...each, endOffset })));
  let [firstOffset, reachedOffset]: (number | undefined)[] = [];
  let part: Part | undefined;
  let before: Before;
  for (const piece of log.pieces) {
    const { intact, fault } = await readPiece(store, piece, before);
    if (intact !== undefined) {
      const { start, end, batches } = intact;
      closeAt(start.offset);
      if (before === undefined) firstOffset = start.offset;
      if (part === undefined && batches[0]?.kind === BatchKind.checkpoint) {
        part = { pieces: [], start, end };
        parts.push(part);
      }
      if (part !== undefined) {
        part.pieces.push(piece);
        part.end = end;
      }
      reachedOffset = end.offset;
      visit(intact, part !== undefined);
    }
    if (fault !== undefined) open.push({ key: keyOf(piece), fault, firstOffset: reachedOffset });
    // A file with surplus bytes is damaged, but has lost no batch.
    const isWhole = intact?.end.index === piece.endIndex;
    if (!isWhole) part = undefined;
    before = isWhole ? intact.end : piece;
  }
  closeAt(log.nextOffset);
  return { log, damage, parts, firstOffset };
}

/** The part that a restore keeps. Undefined if no part has a record. */
export function keptPart({ log, parts }: Survey, choice: PartChoice): Part | undefined {
  const sizeOf = ({ start, end }: Part) => end.offset - start.offset;
  const useful = parts.filter((part) => sizeOf(part) > 0 || part.end.offset === log.nextOffset);
  // The last part of `_consumers` has the newest positions.
  if (choice === "last" || log.name === consumersName) return useful.at(-1);
  return choice === "first" ? useful[0] : useful.toSorted((a, b) => sizeOf(a) - sizeOf(b)).at(-1);
}
