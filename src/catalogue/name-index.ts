/**
 * The ids of the catalogue's entries in the order of their names. The names stay in the entries' rows, so an entry
 * costs its id and one byte of its name's hash. A lookup finds the name's run, and reads only the rows with that byte.
 * Names are ASCII, so strings compare like their bytes.
 * @module
 */
import { countBelow } from "../base/binary-search.ts";
import type { PackedRows, RowReader } from "../base/packed-rows.ts";
import { byteStringAt } from "../wire/field-reader.ts";

/** A run that grows beyond this is split in halves. */
const runMaxNames = 128;
const interpolationsMax = 6;

interface Run {
  /** Above all names of earlier runs, and not above any name of this one. */
  readonly start: string;
  readonly ids: number[];
  /** One character for each id. */
  tags: string;
}

export class NameIndex {
  readonly #rows: PackedRows;
  /** The first run starts at "", and is the only one that may be empty. */
  readonly #runs: Run[] = [];

  /**
   * @param rows Each begins with its name, as a length and ASCII.
   * @param order Ids in the order of their names, which saves sorting. It may lack ids, and have unknown ones.
   */
  constructor(rows: PackedRows, order: Iterable<readonly number[]>) {
    this.#rows = rows;
    const [ids, tags, isAdded] = [new Float64Array(rows.size), new Uint8Array(rows.size), new Uint8Array(rows.size)];
    for (let at = 0, id = rows.next(0); id !== undefined; id = rows.next(id + 1), at++) {
      ids[at] = id;
      tags[at] = tagIn(this.#rowOf(id));
    }
    const ranks: number[] = [];
    const endRun = () => {
      const runIds = ranks.map((rank) => ids[rank] ?? 0);
      const start = this.#runs.length === 0 ? "" : nameIn(this.#rowOf(runIds[0] ?? 0));
      this.#runs.push({ start, ids: runIds, tags: String.fromCharCode(...ranks.map((rank) => tags[rank] ?? 0)) });
      ranks.length = 0;
    };
    for (const part of order) {
      for (const id of part) {
        const rank = rankOf(id, ids);
        if (ids[rank] !== id || isAdded[rank]) continue;
        isAdded[rank] = 1;
        if (ranks.push(rank) === runMaxNames) endRun();
      }
    }
    if (ranks.length > 0 || this.#runs.length === 0) endRun();
    for (let at = isAdded.indexOf(0); at >= 0; at = isAdded.indexOf(0, at + 1))
      this.add(nameIn(this.#rowOf(ids[at] ?? 0)), ids[at] ?? 0);
  }

  idOf(name: string): number | undefined {
    const [{ ids, tags }, tag] = [this.#run(this.#numberOf(name)), tagOf(name)];
    for (let at = tags.indexOf(tag); at >= 0; at = tags.indexOf(tag, at + 1))
      if (compare(this.#rowOf(ids[at] ?? 0), name) === 0) return ids[at];
    return undefined;
  }

  /** Entries may be added and deleted meanwhile. The result may then lack the former, and have the latter. */
  *idsFrom(start: string): Iterable<number> {
    for (let next: string | undefined = start; next !== undefined;) {
      const number = this.#numberOf(next);
      const run = this.#run(number);
      const ids = run.ids.slice(next === run.start ? 0 : this.#countBelow(run, next));
      next = this.#runs[number + 1]?.start;
      yield* ids;
    }
  }

  /** The number of names from `start` on and below `end`. It visits their runs, but not the names. */
  count(start: string, end: string): number {
    const [first, last] = [this.#numberOf(start), this.#numberOf(end)];
    let count = this.#countBelow(this.#run(last), end) - this.#countBelow(this.#run(first), start);
    for (let number = first; number < last; number++) count += this.#run(number).ids.length;
    return count;
  }

  add(name: string, id: number): void {
    const number = this.#numberOf(name);
    const run = this.#run(number);
    const at = this.#countBelow(run, name);
    run.ids.splice(at, 0, id);
    run.tags = run.tags.slice(0, at) + tagOf(name) + run.tags.slice(at);
    if (run.ids.length <= runMaxNames) return;
    // Copies have no spare capacity.
    const part = (start: string, from: number, end?: number) => ({
      start,
      ids: run.ids.slice(from, end),
      tags: run.tags.slice(from, end),
    });
    const half = runMaxNames / 2;
    this.#runs.splice(number, 1, part(run.start, 0, half), part(nameIn(this.#rowOf(run.ids[half] ?? 0)), half));
  }

  delete(name: string, id: number): void {
    const number = this.#numberOf(name);
    const run = this.#run(number);
    const at = run.ids.indexOf(id);
    run.ids.splice(at, 1);
    run.tags = run.tags.slice(0, at) + run.tags.slice(at + 1);
    if (run.ids.length === 0 && number > 0) this.#runs.splice(number, 1);
  }

  #numberOf(name: string): number {
    return countBelow(this.#runs.length, (at) => this.#run(at).start <= name) - 1;
  }

  #countBelow({ ids }: Run, name: string): number {
    return countBelow(ids.length, (at) => compare(this.#rowOf(ids[at] ?? 0), name) < 0);
  }

  #run(number: number): Run {
    return this.#runs[number] as Run;
  }

  #rowOf(id: number): RowReader {
    return this.#rows.get(id) as RowReader;
  }
}

/** The position of an id, if it exists. Ids are spread about evenly, so interpolating saves most of a binary search's cache misses. */
function rankOf(id: number, ids: Float64Array): number {
  let [low, high] = [0, ids.length - 1];
  for (let step = 0; low < high; step++) {
    const [lowId, highId] = [ids[low] ?? 0, ids[high] ?? 0];
    const share = step < interpolationsMax ? Math.min(Math.max((id - lowId) / (highId - lowId), 0), 1) : 0.5;
    const guess = Math.min(low + Math.floor(share * (high - low)), high - 1);
    const found = ids[guess] ?? 0;
    if (found === id) return guess;
    if (found < id) low = guess + 1;
    else high = guess;
  }
  return low;
}

/** Reads a length, and a text of that length. */
export function nameIn(row: RowReader): string {
  const length = row.number();
  row.at += length;
  return byteStringAt(row.bytes, row.at - length, length);
}

/** 32 bits. */
export function hashOf(name: string): number {
  let hash = 0;
  for (let at = 0; at < name.length; at++) hash = mixed(hash, name.charCodeAt(at));
  return hash >>> 0;
}

function tagOf(name: string): string {
  return String.fromCharCode(hashOf(name) >>> 24);
}

function tagIn(row: RowReader): number {
  const [length, { bytes }] = [row.number(), row];
  let hash = 0;
  for (let { at } = row, end = at + length; at < end; at++) hash = mixed(hash, bytes[at] ?? 0);
  return hash >>> 24;
}

function mixed(hash: number, byte: number): number {
  return Math.imul(hash ^ byte, 0x9e3779b1);
}

/** Negative if the row's name is the lower one. */
function compare(row: RowReader, name: string): number {
  const length = row.number();
  const { bytes, at: start } = row;
  for (let at = 0; at < length && at < name.length; at++) {
    const difference = (bytes[start + at] ?? 0) - name.charCodeAt(at);
    if (difference !== 0) return difference;
  }
  return length - name.length;
}
