import { countBelow } from "../base/binary-search.ts";
import { keyOf, type Piece } from "./pieces.ts";

/** Pieces by their stream and their first index. A store may have a million streams, or one with a million pieces. */
export class PieceSet {
  /** By first index, and then the longest first. */
  readonly #streams = new Map<number, Piece[]>();
  /** A listing has no order, so a stream's pieces are sorted at their next use. */
  readonly #unsorted = new Set<Piece[]>();

  add(piece: Piece): void {
    const pieces = this.#streams.get(piece.streamId);
    if (pieces === undefined) return void this.#streams.set(piece.streamId, [piece]);
    const last = pieces.at(-1);
    if (last !== undefined && inOrder(last, piece) > 0) this.#unsorted.add(pieces);
    pieces.push(piece);
  }

  has(piece: Piece): boolean {
    return this.at(piece.streamId, piece.startIndex).some((other) => isSame(other, piece));
  }

  delete(piece: Piece): void {
    this.#streams.set(
      piece.streamId,
      this.of(piece.streamId).filter((other) => !isSame(other, piece)),
    );
  }

  of(streamId: number): readonly Piece[] {
    const pieces = this.#streams.get(streamId) ?? [];
    return this.#unsorted.delete(pieces) ? pieces.sort(inOrder) : pieces;
  }

  /** The longest piece is first, because it has replaced the others. */
  at(streamId: number, startIndex: number): readonly Piece[] {
    const pieces = this.of(streamId);
    return pieces.slice(firstFrom(pieces, startIndex), firstFrom(pieces, startIndex + 1));
  }

  /** Both indexes are exclusive. */
  beginsBetween(streamId: number, afterIndex: number, belowIndex: number): boolean {
    const pieces = this.of(streamId);
    return (pieces[firstFrom(pieces, afterIndex + 1)]?.startIndex ?? belowIndex) < belowIndex;
  }
}

function inOrder(a: Piece, b: Piece): number {
  return a.startIndex - b.startIndex || b.endIndex - a.endIndex;
}

function isSame(a: Piece, b: Piece): boolean {
  return a.startIndex === b.startIndex && keyOf(a) === keyOf(b);
}

function firstFrom(pieces: readonly Piece[], startIndex: number): number {
  return countBelow(pieces.length, (at) => (pieces[at]?.startIndex ?? 0) < startIndex);
}
