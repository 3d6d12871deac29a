/**
 * Maps of the catalogue that may hold every stream, and so keep rows of numbers instead of objects. They
 * iterate in the order of their ids, and may change meanwhile.
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
import { hashOf } from "./name-index.ts";

type Ids = Pick<IdRows, "size" | "has"> & Iterable<number>;

/** A live view of a set of ids, with a value for each. */
export class IdMap<Value> implements ReadonlyMap<number, Value> {
  readonly #ids: Ids;
  readonly #valueOf: (id: number) => Value;

  constructor(ids: Ids, valueFor: (id: number) => Value) {
    this.#ids = ids;
    this.#valueOf = valueFor;
  }

  get size(): number {
    return this.#ids.size;
  }

  has(id: number): boolean {
    return this.#ids.has(id);
  }

  get(id: number): Value | undefined {
    return this.has(id) ? this.#valueOf(id) : undefined;
  }

  *keys(): MapIterator<number> {
    for (const id of this.#ids) yield id;
  }

  *values(): MapIterator<Value> {
    for (const id of this.#ids) yield this.#valueOf(id);
  }

  *entries(): MapIterator<[number, Value]> {
    for (const id of this.#ids) yield [id, this.#valueOf(id)];
  }

  [Symbol.iterator](): MapIterator<[number, Value]> {
    return this.entries();
  }

  forEach(visit: (value: Value, id: number, map: this) => void): void {
    for (const [id, value] of this) visit(value, id, this);
  }
}

/** The keys of one hash. The upper half is for collisions. */
const bucketKeys = 2 ** 32;

/** The forks that reserve names. A row's key has 21 bits of the name's hash, and then most of the fork's id. */
export class Reservations {
  readonly #rows = new IdRows("id");

  /** The forks that reserve `name`, and a few others. */
  *candidates(name: string): Iterable<number> {
    const [rows, start] = [this.#rows, bucketOf(name)];
    for (let key = rows.next(start); key !== undefined && key < start + bucketKeys; key = rows.next(key + 1))
      yield rows.get(key, "id");
  }

  /** Adds a fork's reservations, or removes them. */
  count(id: number, names: readonly string[], sign: 1 | -1): void {
    const rows = this.#rows;
    for (const start of new Set(names.map(bucketOf))) {
      let key = start + (id % (bucketKeys / 2));
      while (sign === 1 ? rows.has(key) : rows.get(key, "id") !== id) key += 1;
      if (sign === 1) rows.set(key, "id", id);
      else rows.delete(key);
    }
  }
}

function bucketOf(name: string): number {
  return (hashOf(name) >>> 11) * bucketKeys;
}
