/**
 * The names of streams in byte order, with their ids. Reading a page costs a binary search plus the length of the page.
 * The names are kept in runs, so that adding or removing one moves only the names of its run.
 * Names are ASCII, so strings compare like their bytes.
 * @module
 */
import { countBelow } from "../base/binary-search.ts";
import { isSystemName } from "../model/stream-name.ts";
import type { NamedStream, PageRequest, StreamPage } from "./types.ts";

/** A run that grows beyond this is split in halves. */
const runMaxNames = 1024;

export class SortedNames {
  /** No run is empty. */
  readonly #runs: NamedStream[][] = [];

  /** @param names In any order, without duplicates. */
  constructor(names: Iterable<NamedStream>) {
    const sorted = Array.from(names, ({ name, id }) => ({ name, id })).sort((a, b) => (a.name < b.name ? -1 : 1));
    for (let at = 0; at < sorted.length; at += runMaxNames) this.#runs.push(sorted.slice(at, at + runMaxNames));
  }

  /** Adds a name, which must not exist yet. */
  add({ name, id }: NamedStream): void {
    const { run, names, at } = this.#firstNotBelow(name);
    names.splice(at, 0, { name, id });
    this.#runs[run] = names;
    if (names.length > runMaxNames) this.#runs.splice(run + 1, 0, names.splice(runMaxNames / 2));
  }

  /** Removes a name, which must exist. */
  delete(name: string): void {
    const { run, names, at } = this.#firstNotBelow(name);
    names.splice(at, 1);
    if (names.length === 0) this.#runs.splice(run, 1);
  }

  page({ prefix, after = "", limit }: PageRequest): StreamPage<NamedStream> {
    const withSystem = isSystemName(prefix);
    const streams: NamedStream[] = [];
    for (
      let { run, at } = this.#firstNotBelow(after > prefix ? after : prefix);
      run < this.#runs.length;
      run++, at = 0
    ) {
      const names = this.#runs[run] ?? [];
      for (let stream = names[at]; stream !== undefined; stream = names[++at]) {
        const { name } = stream;
        if (!name.startsWith(prefix)) return { streams };
        if (name === after || (isSystemName(name) && !withSystem)) continue;
        if (streams.length === limit) return { streams, next: streams.at(-1)?.name ?? after };
        streams.push(stream);
      }
    }
    return { streams };
  }

  /** Where a name is or belongs. A name above all others belongs at the end of the last run. */
  #firstNotBelow(name: string): { run: number; names: NamedStream[]; at: number } {
    const runs = this.#runs;
    const run = countBelow(runs.length - 1, (index) => (runs[index]?.at(-1)?.name ?? "") < name);
    const names = runs[run] ?? [];
    return { run, names, at: countBelow(names.length, (index) => (names[index]?.name ?? "") < name) };
  }
}
