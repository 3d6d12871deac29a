/**
 * Copies logs from a cluster to a store, and skips the pieces that the store already has. A stored piece (see
 * `pieces.ts`) is matched to a log by its digests, not by a manifest. So the copier can reuse the pieces of an
 * interrupted backup, and never reuses a piece whose records the cluster has since lost.
 * @module
 */

import { forgetDamage, type Inventory } from "../archive/inventory.ts";
import type { CopiedLog } from "../archive/manifest.ts";
import type { PieceSet } from "../archive/piece-set.ts";
import { isWhole, keyOf, type Piece, pieceBetween } from "../archive/pieces.ts";
import { present } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import { hex } from "../base/units.ts";
import { toRequestError } from "../client/index.ts";
import { positionAfter } from "../log/format/stored-batch.ts";
import type { LogPosition } from "../log/state/types.ts";
import { ArchiveCopier } from "./archive-copier.ts";
import { BackupError, isBackupFailure } from "./backup-error.ts";
import type { CopyContext } from "./copy-context.ts";
import { planCopy } from "./copy-plan.ts";
import { changed, type LogRange, type LogSource, unlessDeleted } from "./log-source.ts";

/** Maximum number of times that a copy restarts because the oldest segments were trimmed before they were copied. */
const overtakenMax = 10;

export class LogCopier {
  readonly #context: CopyContext;
  readonly #source: LogSource;
  readonly #archive: ArchiveCopier;
  readonly #stored: PieceSet;
  readonly #damaged: PieceSet;
  readonly #removing: ReadonlySet<string>;

  constructor(context: CopyContext, inventory: Inventory) {
    const { usable, damaged, removing } = inventory;
    this.#archive = new ArchiveCopier(context, inventory);
    this.#context = context;
    this.#source = context.source;
    this.#stored = usable;
    this.#damaged = damaged;
    this.#removing = removing;
  }

  /**
   * Copies a log. Returns `undefined` if the stream is deleted meanwhile. If a trim removes batches that are not copied
   * yet, the copy restarts with a new range.
   */
  async copy(first: LogRange | undefined): Promise<CopiedLog | undefined> {
    let range = first;
    for (let overtaken = 0; range !== undefined; overtaken++) {
      try {
        await this.#repair(range);
        await this.#archive.copy(range);
        return await this.#copy(range);
      } catch (error) {
        if (isBackupFailure(error)) throw error;
        if (toRequestError(error).reason !== "BELOW_LOG_START") return unlessDeleted(error);
        if (overtaken === overtakenMax) {
          const why = "its records are deleted faster than they are copied";
          throw new BackupError(
            `Cannot back up stream "${range.name}": ${why}. Raise its retention, or back up to a faster destination.`,
          );
        }
        range = await this.#source.rangeOf(range.name, range.id);
      }
    }
    return undefined;
  }

  /** Writes the damaged pieces again, if the cluster has their batches. Earlier backups may be their only users. */
  async #repair(range: LogRange): Promise<void> {
    for (const piece of this.#damaged.of(range.id)) {
      if (!this.#damaged.has(piece) || piece.endIndex > range.endIndex || this.#removing.has(keyOf(piece))) continue;
      const bytes = await this.#bytesOf(range, piece).catch((error: unknown) => {
        if (isBackupFailure(error) || toRequestError(error).reason !== "BELOW_LOG_START") throw error;
      });
      if (bytes !== undefined) await this.#write(piece, bytes);
    }
  }

  /** Undefined if the log has other batches there. */
  async #bytesOf(range: LogRange, piece: Piece): Promise<Uint8Array | undefined> {
    const end = await this.#source.positionAt(range, piece.endIndex);
    if (end === undefined || hex(end.digest) !== piece.endDigest) return undefined;
    return (await this.#source.piece(range, piece, await this.#positionAt(range, piece.startIndex))).bytes;
  }

  async #copy(range: LogRange): Promise<CopiedLog> {
    const { id, name, startIndex, endIndex, archived } = range;
    const pieces: Piece[] = [];
    /** The last position that was read from the cluster. */
    let known: LogPosition | undefined;
    const reached = () => pieces.at(-1)?.endIndex ?? startIndex;
    const copyUpTo = async (index: number) => {
      if (known?.index !== reached()) known = await this.#positionAt(range, reached());
      while (reached() < index) {
        const { piece, end } = await this.#copyPiece(range, { startIndex: reached(), endIndex: index }, known);
        pieces.push(piece);
        known = end;
      }
    };
    while (reached() < endIndex) {
      const stored = await this.#storedAfter(range, pieces.at(-1));
      known = stored.end ?? known;
      const storedEnd = stored.pieces.at(-1)?.endIndex ?? reached();
      const isNewest = stored.pieces.length > 0 && !this.#stored.beginsBetween(id, storedEnd, endIndex);
      for (const step of planCopy(stored.pieces, range, isNewest)) {
        if (step.isReplaced) await copyUpTo(present(step.pieces.at(-1), "a step has a piece").endIndex);
        else for (const piece of step.pieces) pieces.push(piece);
      }
      if (reached() === storedEnd && storedEnd < endIndex) await copyUpTo(storedEnd + 1);
    }
    if (pieces.length > 0 && pieces.at(-1)?.endDigest !== range.digest)
      throw changed(range, "its last digest has changed");
    return { id, name, nextOffset: range.nextOffset ?? known?.offset ?? 0, pieces, archived };
  }

  /**
   * Finds pieces in the store that continue the log. The last piece's end digest covers all of them, so only that digest
   * is compared with the cluster's log.
   */
  async #storedAfter(range: LogRange, previous: Piece | undefined): Promise<{ pieces: Piece[]; end?: LogPosition }> {
    for (;;) {
      const pieces = this.#chain(range, previous);
      const last = pieces.at(-1);
      // Most logs haven't changed since the last backup, and need no further request.
      if (last === undefined || (range.nextOffset !== undefined && last.endDigest === range.digest)) return { pieces };
      const end = await this.#source.positionAt(range, last.endIndex);
      if (end !== undefined && hex(end.digest) === last.endDigest) return { pieces, end };
      // The last piece is from another cluster, or has batches that this cluster has lost. Search again without it.
      this.#stored.delete(last);
    }
  }

  #chain({ id, startIndex, endIndex }: LogRange, previous: Piece | undefined): Piece[] {
    const pieces: Piece[] = [];
    for (let last = previous; ;) {
      const [index, digest] = [last?.endIndex ?? startIndex, last?.endDigest];
      const fits = (piece: Piece) =>
        piece.endIndex > index && piece.endIndex <= endIndex && (digest?.startsWith(piece.startDigest) ?? true);
      last = this.#stored.at(id, index).find(fits);
      if (last === undefined) return pieces;
      pieces.push(last);
    }
  }

  /** Undefined at a checkpoint, which has that position itself. The batch before it may be gone. */
  async #positionAt(range: LogRange, index: number): Promise<LogPosition | undefined> {
    const isCheckpoint = index === 0 || index === range.startIndex || range.segmentIndexes.includes(index);
    return isCheckpoint ? undefined : await this.#source.positionAt(range, index);
  }

  /**
   * Copies one piece. From `wanted.endIndex` on, it ends where a stored piece begins. So a piece that replaces a missing
   * one gets the same name, which repairs the earlier backups too.
   */
  async #copyPiece(
    range: LogRange,
    wanted: Pick<Piece, "startIndex" | "endIndex">,
    after: LogPosition | undefined,
  ): Promise<{ piece: Piece; end: LogPosition }> {
    const { id, endIndex } = range;
    const meetsStored = ({ index, digest }: LogPosition) =>
      index >= wanted.endIndex &&
      this.#stored.at(id, index).some(({ startDigest }) => hex(digest).startsWith(startDigest));
    const parts: Uint8Array[] = [];
    let [start, end, bytes] = [after, after, 0];
    for (let isOver = false; !isOver || start === undefined || end === undefined;) {
      const run = await this.#source.batches(range, { startIndex: end?.index ?? wanted.startIndex, endIndex }, end);
      start ??= run.start;
      for (const batch of run.batches) {
        isOver = isWhole(bytes, batch) || (end !== undefined && meetsStored(end));
        if (isOver) break;
        parts.push(batch.header, batch.payload);
        bytes += batch.header.length + batch.payload.length;
        end = positionAfter(batch);
      }
      isOver ||= isWhole(bytes) || end?.index === endIndex;
    }
    const plain = pieceBetween(id, start, end, bytes);
    let piece = plain;
    while (this.#removing.has(keyOf(piece))) piece = { ...plain, copy: (piece.copy ?? 0) + 1 };
    await this.#write(piece, joinBytes(parts), end.offset - start.offset);
    return { piece, end };
  }

  async #write(piece: Piece, bytes: Uint8Array, records = 0): Promise<void> {
    const { store, tally, replaced } = this.#context;
    const key = keyOf(piece);
    await store.put(key, bytes);
    this.#stored.add(piece);
    tally.add(bytes.length, records);
    if (!this.#damaged.has(piece)) return;
    this.#damaged.delete(piece);
    replaced.add(key);
    await forgetDamage(store, key);
  }
}
