/**
 * Names in byte order. Reading a page costs a binary search plus the length of the page, however many names there are.
 * Names are ASCII, so strings compare like their bytes.
 * @module
 */
import { isSystemName } from "../model/stream-name.ts";

/** A page of names. */
export interface NamePage {
  readonly names: readonly string[];
  /** Whether more names follow this page. */
  readonly hasMore: boolean;
}

export class SortedNames {
  readonly #names: string[];

  /** @param names In any order, without duplicates. */
  constructor(names: Iterable<string>) {
    this.#names = [...names].sort();
  }

  /** Adds a name, which must not exist yet. */
  add(name: string): void {
    this.#names.splice(this.#firstNotBelow(name), 0, name);
  }

  /** Removes a name, which must exist. */
  delete(name: string): void {
    this.#names.splice(this.#firstNotBelow(name), 1);
  }

  /**
   * Names that begin with `prefix` and sort after `after`. System names are included only if `prefix` starts with `_`.
   */
  page({ prefix, after, limit }: { prefix: string; after?: string; limit: number }): NamePage {
    const withSystem = isSystemName(prefix);
    const names: string[] = [];
    let at = this.#firstNotBelow(prefix);
    if (after !== undefined && after >= prefix) at = Math.max(at, this.#firstAbove(after));
    for (; at < this.#names.length; at++) {
      const name = this.#names[at] ?? "";
      if (!name.startsWith(prefix)) break;
      if (isSystemName(name) && !withSystem) continue;
      if (names.length === limit) return { names, hasMore: true };
      names.push(name);
    }
    return { names, hasMore: false };
  }

  #firstAbove(name: string): number {
    const at = this.#firstNotBelow(name);
    return this.#names[at] === name ? at + 1 : at;
  }

  #firstNotBelow(name: string): number {
    let low = 0;
    let high = this.#names.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#names[middle] ?? "") < name) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
