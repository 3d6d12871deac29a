import { countBelow } from "../../base/binary-search.ts";

/** What a reader must report next. */
export type Changes =
  | { readonly kind: "changed"; readonly ids: readonly number[]; readonly change: number; readonly hasMore: boolean }
  /** All streams from `startId` to `endId`. The position before a stream is `base` plus its id. */
  | { readonly kind: "all"; readonly startId: number; readonly endId: number; readonly base: number };

/**
 * Stream ids in the order of their last changes, for readers that each keep their own position. Only the latest changes
 * are kept. A reader that needs earlier ones goes through a *sweep*: a range of positions that stands for all streams.
 */
export class ChangeList {
  readonly #changesMax: number;
  /** After a `mark`, at most half of the rows are outdated. */
  #rows: { readonly change: number; readonly id: number }[] = [];
  readonly #latest = new Map<number, number>();
  #last = 0;
  #lastRead = 0;
  /** The list is complete after this position. Infinite until the first read, so a standalone node keeps nothing. */
  #floor = Number.POSITIVE_INFINITY;
  #sweep = { base: 0, end: 0 };

  constructor(changesMax: number) {
    this.#changesMax = changesMax;
  }

  mark(id: number): void {
    if (this.#floor > this.#last || (this.#latest.get(id) ?? 0) > this.#lastRead) return;
    this.#latest.set(id, ++this.#last);
    this.#rows.push({ change: this.#last, id });
    if (this.#rows.length <= 2 * Math.min(this.#latest.size, this.#changesMax)) return;
    this.#rows = this.#rows.filter((row) => row.change === this.#latest.get(row.id));
    for (const dropped of this.#rows.splice(0, this.#rows.length - this.#changesMax)) {
      this.#latest.delete(dropped.id);
      this.#floor = dropped.change;
    }
  }

  /** For a stream that is gone. Its rows are outdated, and a later `mark` removes them. */
  forget(id: number): void {
    this.#latest.delete(id);
  }

  /** Sends every reader through a new sweep. */
  markAll(): void {
    this.#rows = [];
    this.#latest.clear();
    this.#floor = Number.POSITIVE_INFINITY;
  }

  /** @param endId No stream has this id or a higher one. */
  after(earlier: number, idsMax: number, endId: () => number): Changes {
    if (earlier < this.#floor && this.#sweep.base < this.#floor) {
      // The position before `base` belongs to the readers that need no sweep.
      const base = this.#last + 1;
      this.#last = base + endId();
      this.#sweep = { base, end: this.#last };
      this.#floor = Math.min(this.#floor, base);
    }
    this.#lastRead = this.#last;
    const { base, end } = this.#sweep;
    const position = earlier < this.#floor ? base : earlier;
    if (position >= base && position < end) return { kind: "all", startId: position - base, endId: end - base, base };
    const start = countBelow(this.#rows.length, (at) => (this.#rows[at]?.change ?? 0) <= position);
    const rows = this.#rows.slice(start, start + idsMax);
    const ids = rows.filter((row) => row.change === this.#latest.get(row.id)).map(({ id }) => id);
    return {
      kind: "changed",
      ids,
      change: rows.at(-1)?.change ?? position,
      hasMore: start + idsMax < this.#rows.length,
    };
  }
}
