/**
 * Names in byte order. Reading a page costs a binary search plus the length of the page, however many names there are.
 * The names are kept in runs, so that adding or removing one moves only the names of its run.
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

/** A run that grows beyond this is split in halves. */
const runMaxNames = 1024;

export class SortedNames {
  /** No run is empty. */
  readonly #runs: string[][] = [];

  /** @param names In any order, without duplicates. */
  constructor(names: Iterable<string>) {
    const sorted = [...names].sort();
    for (let at = 0; at < sorted.length; at += runMaxNames) this.#runs.push(sorted.slice(at, at + runMaxNames));
  }

  /** Adds a name, which must not exist yet. */
  add(name: string): void {
    const { run, names, at } = this.#firstNotBelow(name);
    names.splice(at, 0, name);
    this.#runs[run] = names;
    if (names.length > runMaxNames) this.#runs.splice(run + 1, 0, names.splice(runMaxNames / 2));
  }

  /** Removes a name, which must exist. */
  delete(name: string): void {
    const { run, names, at } = this.#firstNotBelow(name);
    names.splice(at, 1);
    if (names.length === 0) this.#runs.splice(run, 1);
  }

  /**
   * Names that begin with `prefix` and sort after `after`. System names are included only if `prefix` starts with `_`.
   */
  page({ prefix, after, limit }: { prefix: string; after?: string; limit: number }): NamePage {
    const withSystem = isSystemName(prefix);
    const names: string[] = [];
    for (const name of this.#from(after !== undefined && after > prefix ? after : prefix)) {
      if (!name.startsWith(prefix)) break;
      if (name === after || (isSystemName(name) && !withSystem)) continue;
      if (names.length === limit) return { names, hasMore: true };
      names.push(name);
    }
    return { names, hasMore: false };
  }

  *#from(name: string): Iterable<string> {
    for (let { run, at } = this.#firstNotBelow(name); run < this.#runs.length; run++, at = 0) {
      const names = this.#runs[run] ?? [];
      for (; at < names.length; at++) yield names[at] ?? "";
    }
  }

  /** Where a name is or belongs. A name above all others belongs at the end of the last run. */
  #firstNotBelow(name: string): { run: number; names: string[]; at: number } {
    const runs = this.#runs;
    const run = countBelow(runs.length - 1, (index) => (runs[index]?.at(-1) ?? "") < name);
    const names = runs[run] ?? [];
    return { run, names, at: countBelow(names.length, (index) => (names[index] ?? "") < name) };
  }
}

/** A binary search for the first of `length` indexes that is not below. */
function countBelow(length: number, isBelow: (index: number) => boolean): number {
  let low = 0;
  let high = length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBelow(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
