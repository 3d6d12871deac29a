/**
 * A priority queue of deadlines, keyed by number.
 * @module
 */

interface Entry {
  readonly key: number;
  readonly atMs: number;
}

/** The heap is rebuilt when it has this many entries more than twice the number of keys. */
const replacedMax = 1024;

/** A binary heap with lazy deletion: a replaced entry stays until it reaches the top, or the heap is rebuilt. */
export class Deadlines {
  readonly #heap: Entry[] = [];
  readonly #at = new Map<number, number>();

  /** The earliest deadline, or Infinity if there is none. */
  get nextMs(): number {
    for (;;) {
      const first = this.#heap[0];
      if (!first) return Number.POSITIVE_INFINITY;
      if (this.#at.get(first.key) === first.atMs) return first.atMs;
      this.#pop();
    }
  }

  /** The key with the earliest deadline. Among equals, it is the lowest. */
  get firstKey(): number | undefined {
    return this.nextMs === Number.POSITIVE_INFINITY ? undefined : this.#heap[0]?.key;
  }

  /** The number of keys that have a deadline. */
  get size(): number {
    return this.#at.size;
  }

  /** Sets or replaces the deadline of a key. Infinity removes it. */
  set(key: number, atMs: number): void {
    if (this.#at.get(key) === atMs) return;
    if (atMs === Number.POSITIVE_INFINITY) {
      this.#at.delete(key);
      return;
    }
    this.#at.set(key, atMs);
    this.#push({ key, atMs });
    if (this.#heap.length < 2 * this.#at.size + replacedMax) return;
    this.#heap.length = 0;
    for (const [key, atMs] of this.#at) this.#push({ key, atMs });
  }

  /** Removes and returns the key with the earliest deadline, if that is due. */
  takeDue(nowMs: number): number | undefined {
    if (this.nextMs > nowMs) return undefined;
    const first = this.#pop();
    if (first) this.#at.delete(first.key);
    return first?.key;
  }

  #push(entry: Entry): void {
    const heap = this.#heap;
    let at = heap.length;
    heap.push(entry);
    while (at > 0) {
      const parent = (at - 1) >>> 1;
      const above = heap[parent];
      if (!above || !isBefore(entry, above)) break;
      heap[at] = above;
      at = parent;
    }
    heap[at] = entry;
  }

  #pop(): Entry | undefined {
    const heap = this.#heap;
    const first = heap[0];
    const last = heap.pop();
    if (!first || !last || heap.length === 0) return first;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      const [left, right] = [heap[child], heap[child + 1]];
      if (left && right && isBefore(right, left)) child += 1;
      const below = heap[child];
      if (!below || !isBefore(below, last)) break;
      heap[at] = below;
      at = child;
    }
    heap[at] = last;
    return first;
  }
}

function isBefore(a: Entry, b: Entry): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.key < b.key);
}
