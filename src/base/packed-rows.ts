/**
 * Rows of bytes in the order of their ids, in pages that the garbage collector doesn't look into. A row is its id and
 * its length as varints, and its body. Rows change in place, because a copy for each change would triple the memory.
 * @module
 */
import { countBelow } from "./binary-search.ts";
import { varintBytes, writeVarint } from "./varint.ts";

/** A search reads half of a page. */
const pageBytes = 4096;

interface Page {
  bytes: Uint8Array;
  usedBytes: number;
  firstId: number;
}

/** Reads a row in place. It is valid only until the rows change. */
export class RowReader {
  bytes: Uint8Array;
  at: number;
  end: number;

  constructor(bytes: Uint8Array, at = 0, end = bytes.length) {
    this.bytes = bytes;
    this.at = at;
    this.end = end;
  }

  /** Reads a varint. */
  number(): number {
    let value = this.bytes[this.at++] ?? 0;
    if (value < 0x80) return value;
    value -= 0x80;
    for (let scale = 128; ; scale *= 128) {
      const byte = this.bytes[this.at++] ?? 0;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
    }
  }
}

export class PackedRows {
  size = 0;
  /** The size of all rows. */
  usedBytes = 0;
  /** No page is empty. */
  readonly #pages: Page[] = [];
  /** Holds the body of the row that the last search has found. */
  readonly #reader = new RowReader(new Uint8Array(0));
  // The last search, from which one for a higher id continues: its page, its id, and where that row is or belongs.
  #number = 0;
  #wantedId = Number.POSITIVE_INFINITY;
  #start = 0;

  has(id: number): boolean {
    return this.#find(id) === id;
  }

  /** The body of a row. The reader is reused by the next call of any method. */
  get(id: number): RowReader | undefined {
    return this.has(id) ? this.#reader : undefined;
  }

  /** The lowest id from `startId` on. */
  next(startId: number): number | undefined {
    return this.#find(startId) ?? this.#pages[this.#number + 1]?.firstId;
  }

  /** The highest id below `endId`. */
  previous(endId: number): number | undefined {
    const pages = this.#pages;
    const page = pages[countBelow(pages.length, (at) => (pages[at]?.firstId ?? 0) < endId) - 1];
    if (page === undefined) return undefined;
    const reader = new RowReader(page.bytes);
    let previous = page.firstId;
    while (reader.at < page.usedBytes) {
      const id = reader.number();
      if (id >= endId) break;
      const length = reader.number();
      reader.at += length;
      previous = id;
    }
    return previous;
  }

  set(id: number, body: Uint8Array): void {
    const end = this.has(id) ? this.#reader.end : this.#start;
    const start = this.#start;
    const rowBytes = varintBytes(id) + varintBytes(body.length) + body.length;
    const page = this.#pages[this.#number];
    const usedBytes = (page?.usedBytes ?? 0) + rowBytes - (end - start);
    if (page === undefined || (usedBytes > page.bytes.length && start === page.usedBytes)) {
      // Most rows are added in ascending order, and leave full pages behind.
      const bytes = new Uint8Array(Math.max(pageBytes, rowBytes));
      this.#pages.splice(this.#number + 1, 0, { bytes, usedBytes: 0, firstId: id });
      this.#setAgain(id, body);
      // Otherwise rows that are added in descending order would get a page each.
      this.#joinWithNext(this.#number);
    } else if (usedBytes > page.bytes.length) {
      this.#split(page, usedBytes);
      this.#setAgain(id, body);
    } else {
      this.#resize(page, end, rowBytes - (end - start));
      page.bytes.set(body, writeVarint(body.length, page.bytes, writeVarint(id, page.bytes, start)));
      if (start === 0) page.firstId = id;
      if (start === end) this.size += 1;
    }
  }

  delete(id: number): boolean {
    const page = this.has(id) ? this.#pages[this.#number] : undefined;
    if (page === undefined) return false;
    this.#resize(page, this.#reader.end, this.#start - this.#reader.end);
    page.firstId = new RowReader(page.bytes).number();
    this.size -= 1;
    this.#wantedId = Number.POSITIVE_INFINITY;
    if (page.usedBytes === 0) this.#pages.splice(this.#number, 1);
    else if (!this.#joinWithNext(this.#number)) this.#joinWithNext(this.#number - 1);
    return true;
  }

  /** The pages have changed, so the last search is void. */
  #setAgain(id: number, body: Uint8Array): void {
    this.#wantedId = Number.POSITIVE_INFINITY;
    this.set(id, body);
  }

  /** Moves the bytes from `at` on. */
  #resize(page: Page, at: number, addedBytes: number): void {
    page.bytes.copyWithin(at + addedBytes, at, page.usedBytes);
    page.usedBytes += addedBytes;
    this.usedBytes += addedBytes;
  }

  /** Splits the page of the last search in the middle. A page with one row grows instead. */
  #split(page: Page, neededBytes: number): void {
    const reader = new RowReader(page.bytes);
    let middle = 0;
    while (middle < page.usedBytes / 2) {
      reader.number();
      const length = reader.number();
      reader.at += length;
      if (reader.at === page.usedBytes) break;
      middle = reader.at;
    }
    const bytes = new Uint8Array(Math.max(pageBytes, middle === 0 ? neededBytes : page.usedBytes - middle));
    bytes.set(page.bytes.subarray(middle, page.usedBytes));
    const moved = { bytes, usedBytes: page.usedBytes - middle, firstId: new RowReader(bytes).number() };
    page.usedBytes = middle;
    this.#pages.splice(this.#number, 1, ...(middle === 0 ? [moved] : [page, moved]));
  }

  #joinWithNext(number: number): boolean {
    const [page, next] = [this.#pages[number], this.#pages[number + 1]];
    if (page === undefined || next === undefined || page.usedBytes + next.usedBytes > 0.75 * pageBytes) return false;
    page.bytes.set(next.bytes.subarray(0, next.usedBytes), page.usedBytes);
    page.usedBytes += next.usedBytes;
    this.#pages.splice(number + 1, 1);
    return true;
  }

  /** Moves to where `id` is or belongs. Returns the id there, or undefined at the end of a page. */
  #find(id: number): number | undefined {
    const pages = this.#pages;
    const reader = this.#reader;
    if (id < this.#wantedId || id >= (pages[this.#number + 1]?.firstId ?? Number.POSITIVE_INFINITY)) {
      this.#number = Math.max(countBelow(pages.length, (at) => (pages[at]?.firstId ?? 0) <= id) - 1, 0);
      this.#start = 0;
    }
    this.#wantedId = id;
    const page = pages[this.#number];
    if (page === undefined) return undefined;
    reader.bytes = page.bytes;
    for (; this.#start < page.usedBytes; this.#start = reader.end) {
      reader.at = this.#start;
      const found = reader.number();
      const length = reader.number();
      // Without `| 0`, the engine would keep the positions as doubles, because other varints are large.
      reader.end = (reader.at + length) | 0;
      if (found >= id) return found;
    }
    return undefined;
  }
}
