/**
 * Rows of numbers by id, for facts that a million streams may have. A row costs 8 bytes for its id and for each field,
 * and the garbage collector never visits it. Without fields, this is a set of ids.
 * @module
 */
import { countBelow } from "./binary-search.ts";

const chunkRowsMax = 256;
const firstChunkRows = 4;

interface Chunk {
  /** Rows in the order of their ids. Each begins with its id. */
  cells: Float64Array;
  count: number;
}

export class IdRows<Field extends string = never> implements Iterable<number> {
  size = 0;
  readonly #fields: readonly Field[];
  readonly #width: number;
  /** No chunk is empty. */
  #chunks: Chunk[] = [];
  /** The result of the last search. */
  #number = 0;
  #row = 0;

  constructor(...fields: Field[]) {
    this.#fields = fields;
    this.#width = fields.length + 1;
  }

  has(id: number): boolean {
    return this.size > 0 && this.#find(id) === id;
  }

  /** 0 if the row doesn't exist. */
  get(id: number, field: Field): number {
    return this.has(id) ? (this.#chunks[this.#number]?.cells[this.#cellOf(field)] ?? 0) : 0;
  }

  /** Adds the row if it doesn't exist. */
  set(id: number, field: Field, value: number): void {
    this.add(id);
    const chunk = this.#chunks[this.#number];
    if (chunk) chunk.cells[this.#cellOf(field)] = value;
  }

  /** The fields of a new row are 0. */
  add(id: number): void {
    if (this.#find(id) === id) return;
    const width = this.#width;
    const chunk = this.#withRoom();
    const at = this.#row * width;
    chunk.cells.copyWithin(at + width, at, chunk.count * width).fill(0, at, at + width);
    chunk.cells[at] = id;
    chunk.count += 1;
    this.size += 1;
  }

  delete(id: number): boolean {
    const chunk = this.has(id) ? this.#chunks[this.#number] : undefined;
    if (chunk === undefined) return false;
    const width = this.#width;
    chunk.cells.copyWithin(this.#row * width, (this.#row + 1) * width, chunk.count * width);
    chunk.count -= 1;
    this.size -= 1;
    if (chunk.count === 0) this.#chunks.splice(this.#number, 1);
    else if (4 * chunk.count * width < chunk.cells.length) chunk.cells = chunk.cells.slice(0, 2 * chunk.count * width);
    return true;
  }

  clear(): void {
    this.#chunks = [];
    this.size = 0;
  }

  /** The lowest id from `startId` on. */
  next(startId: number): number | undefined {
    return this.#find(startId) ?? this.#chunks[this.#number + 1]?.cells[0];
  }

  /** In ascending order. Rows may be added and deleted meanwhile. */
  *[Symbol.iterator](): Iterator<number> {
    for (let id = this.next(0); id !== undefined; id = this.next(id + 1)) yield id;
  }

  #cellOf(field: Field): number {
    return this.#row * this.#width + 1 + this.#fields.indexOf(field);
  }

  /** Moves to where `id` is or belongs. Returns the id there, or undefined at the end of a chunk. */
  #find(id: number): number | undefined {
    const chunks = this.#chunks;
    const width = this.#width;
    let chunk = chunks[this.#number];
    // A pass asks for the same row again, or for the next one.
    for (let row = this.#row; chunk !== undefined && row < chunk.count && row <= this.#row + 1; row++) {
      const found = chunk.cells[row * width] ?? 0;
      if (found < id) continue;
      if (found > id && (row === 0 || (chunk.cells[(row - 1) * width] ?? 0) >= id)) break;
      this.#row = row;
      return found;
    }
    // It may also add a row after all others.
    const isLast = this.#number === chunks.length - 1;
    if (chunk && isLast && (chunk.cells[(chunk.count - 1) * width] ?? 0) < id) {
      this.#row = chunk.count;
      return undefined;
    }
    this.#number = Math.max(countBelow(chunks.length, (at) => (chunks[at]?.cells[0] ?? 0) <= id) - 1, 0);
    chunk = chunks[this.#number];
    const { cells, count = 0 } = chunk ?? {};
    this.#row = countBelow(count, (row) => (cells?.[row * width] ?? 0) < id);
    return this.#row < count ? cells?.[this.#row * width] : undefined;
  }

  /** Makes room for a row at the result of the last search, which it may move. */
  #withRoom(): Chunk {
    const width = this.#width;
    // Otherwise ids that are added in descending order would get a chunk each.
    if (this.#row === chunkRowsMax && (this.#chunks[this.#number + 1]?.count ?? chunkRowsMax) < chunkRowsMax / 2)
      [this.#number, this.#row] = [this.#number + 1, 0];
    const chunk = this.#chunks[this.#number];
    if (chunk === undefined || this.#row === chunkRowsMax) {
      // Most ids are added in ascending order, and leave full chunks behind.
      const added = { cells: new Float64Array(firstChunkRows * width), count: 0 };
      if (chunk) this.#number += 1;
      this.#chunks.splice(this.#number, 0, added);
      this.#row = 0;
      return added;
    }
    if (chunk.count * width < chunk.cells.length) return chunk;
    if (chunk.count < chunkRowsMax) {
      const cells = new Float64Array(Math.min(2 * chunk.count, chunkRowsMax) * width);
      cells.set(chunk.cells);
      chunk.cells = cells;
      return chunk;
    }
    const half = chunkRowsMax / 2;
    this.#chunks.splice(this.#number + 1, 0, { cells: chunk.cells.slice(half * width), count: half });
    chunk.count = half;
    if (this.#row > half) [this.#number, this.#row] = [this.#number + 1, this.#row - half];
    return this.#withRoom();
  }
}
