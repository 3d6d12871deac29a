import { PackedRows } from "./packed-rows.ts";
import { writeVarint } from "./varint.ts";

const body = new Uint8Array(256);

/** Short lists of integers from 0 to 2^53 - 1, by id. A small number costs a byte, and zeros at the end cost nothing. */
export class NumberRows {
  readonly #rows = new PackedRows();

  get size(): number {
    return this.#rows.size;
  }

  has(id: number): boolean {
    return this.#rows.has(id);
  }

  /** Without the zeros at the end. */
  get(id: number): number[] | undefined {
    const row = this.#rows.get(id);
    if (row === undefined) return undefined;
    const numbers = [];
    while (row.at < row.end) numbers.push(row.number());
    return numbers;
  }

  /** @param numbers At most 32. */
  set(id: number, numbers: readonly number[]): void {
    let [at, end] = [0, 0];
    for (const number of numbers) {
      at = writeVarint(number, body, at);
      if (number > 0) end = at;
    }
    this.#rows.set(id, body.subarray(0, end));
  }

  delete(id: number): boolean {
    return this.#rows.delete(id);
  }

  /** In ascending order. Rows may be added and deleted meanwhile. */
  *ids(): Generator<number> {
    for (let id = this.#rows.next(0); id !== undefined; id = this.#rows.next(id + 1)) yield id;
  }
}
