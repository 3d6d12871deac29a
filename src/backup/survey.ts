/**
 * Reads one log of a backup, and finds its damage and its intact parts.
 * @module
 */

import type { CopiedLog } from "../archive/manifest.ts";
import { type Before, keyOf, type Piece, readPiece, type Verified } from "../archive/pieces.ts";
import type { Store } from "../archive/store.ts";
import type { LogPosition } from "../log/state/types.ts";
import { endOf } from "../model/archive-list.ts";
import { BatchKind } from "../model/batch.ts";
import { consumersName } from "../model/stream-name.ts";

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
  /** The damaged objects of its archived part. They don't affect `parts`. */
  readonly archiveDamage: readonly Damage[];
  /** In order. An intact log has one, unless it has no piece. */
  readonly parts: readonly Part[];
  /** The offset at which the log begins, if that is known. */
  readonly firstOffset: number | undefined;
}

/** Offsets have no gaps, so a damaged stream can keep only one of its parts. */
export type PartChoice = "largest" | "first" | "last";

/**
 * Reads the pieces of a log, but not its archived part.
 * @param visit Gets all intact batches, in order. `isConnected` says that they belong to a part.
 */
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
  let firstOffset = log.archived && endOf(log.archived).offset;
  let reachedOffset: number | undefined = firstOffset;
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
  return { log, damage, archiveDamage: [], parts, firstOffset };
}

export function allDamageOf({ archiveDamage, damage }: Survey): Damage[] {
  return [...archiveDamage, ...damage];
}

/** Whether a part begins where the archived records end. */
export function continuesArchive({ archived }: CopiedLog, { start }: Part): boolean {
  return archived !== undefined && start.index === endOf(archived).index;
}

/** The part that a restore keeps. Undefined if no part has a record. */
export function keptPart({ log, parts }: Survey, choice: PartChoice): Part | undefined {
  const sizeOf = (part: Part) =>
    part.end.offset - ((continuesArchive(log, part) ? log.archived?.first?.offset : undefined) ?? part.start.offset);
  const useful = parts.filter((part) => sizeOf(part) > 0 || part.end.offset === log.nextOffset);
  // The last part of `_consumers` has the newest positions.
  if (choice === "last" || log.name === consumersName) return useful.at(-1);
  return choice === "first" ? useful[0] : useful.toSorted((a, b) => sizeOf(a) - sizeOf(b)).at(-1);
}
