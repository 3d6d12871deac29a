import { countBelow } from "../../base/binary-search.ts";

/**
 * Items in the order of their last changes, for readers that each keep their own position. An item's `change` is the
 * number of its last change, or 0 if it isn't listed.
 */
export class ChangeList<Item extends { change: number }> {
  /** At most half of the rows are outdated. */
  #rows: { readonly change: number; readonly item: Item }[] = [];
  #outdated = 0;
  #last = 0;
  #lastRead = 0;

  mark(item: Item): void {
    if (item.change > this.#lastRead) return;
    this.remove(item);
    item.change = ++this.#last;
    this.#rows.push({ change: item.change, item });
  }

  remove(item: Item): void {
    if (item.change === 0) return;
    item.change = 0;
    if (++this.#outdated * 2 <= this.#rows.length) return;
    this.#rows = this.#rows.filter((row) => row.change === row.item.change);
    this.#outdated = 0;
  }

  after(earlier: number, itemsMax: number): { items: Item[]; change: number; hasMore: boolean } {
    const start = countBelow(this.#rows.length, (at) => (this.#rows[at]?.change ?? 0) <= earlier);
    const rows = this.#rows.slice(start, start + itemsMax);
    const items = rows.filter((row) => row.change === row.item.change).map(({ item }) => item);
    this.#lastRead = this.#last;
    return { items, change: rows.at(-1)?.change ?? earlier, hasMore: start + itemsMax < this.#rows.length };
  }
}
