/**
 * Divides ids into a few classes, so that a question about a million streams can be asked once for each class.
 * An id costs 8 bytes.
 * @module
 */
import { IdRows } from "./id-rows.ts";

export interface IdClass<T> {
  /** What the members have in common. */
  readonly traits: T;
  readonly ids: IdRows;
}

export class IdClasses<T> implements Iterable<IdClass<T>> {
  /** No class is empty. */
  readonly #classes = new Map<string, IdClass<T>>();
  /** No id from here on was ever added. So ids that come in ascending order need no search for their former class. */
  endId = 0;

  /** Adds an id, or moves it. @param key Equal for equal traits. */
  set(id: number, key: string, traits: T): void {
    const found = this.#classes.get(key) ?? { traits, ids: new IdRows() };
    if (found.ids.has(id)) return;
    this.delete(id);
    if (found.ids.size === 0) this.#classes.set(key, found);
    found.ids.add(id);
    this.endId = Math.max(this.endId, id + 1);
  }

  delete(id: number): void {
    if (id >= this.endId) return;
    for (const [key, { ids }] of this.#classes) {
      if (!ids.delete(id)) continue;
      if (ids.size === 0) this.#classes.delete(key);
      return;
    }
  }

  [Symbol.iterator](): Iterator<IdClass<T>> {
    return this.#classes.values();
  }
}

/** The first items, at most `count`. */
export function firstOf<T>(items: Iterable<T>, count: number): T[] {
  const first: T[] = [];
  for (const item of items) {
    if (first.length >= count) break;
    first.push(item);
  }
  return first;
}
