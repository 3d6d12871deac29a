/**
 * HPACK header compression (RFC 7541).
 * - The decoder supports all HPACK features.
 * - Our requests add their fields to the dynamic table, so that most fields of later requests need only one byte.
 * - Our responses use only the static table. So a header block doesn't depend on the connection, and constant blocks
 *   are encoded once. A dynamic table would save about 50 bytes per response, but would take more CPU time than all the
 *   rest of the encoding.
 * @module
 */
import { assert } from "../../base/assert.ts";
import { compressionError } from "./errors.ts";
import { HeaderField, HeaderTable, staticFields } from "./header-table.ts";
import { decodedMaxBytes, decodeHuffman } from "./huffman.ts";

const noBytes: Uint8Array = new Uint8Array(0);

/** The size of a header table until a setting changes it. */
export const tableDefaultBytes = 4096;

export interface HeaderDecoderOptions {
  /** Maximum size of the dynamic table (SETTINGS_HEADER_TABLE_SIZE); at least 4096. */
  readonly tableMaxBytes: number;
  /** Maximum size of the decoded headers of one request, including 32 bytes of overhead per field. */
  readonly headersMaxBytes: number;
}

/** A field that was sent in full, and not added to the table. */
interface Literal {
  readonly encoded: Uint8Array;
  readonly field: HeaderField;
}

/** Longer literals are not cached. */
const literalMaxBytes = 256;

/** Decodes the header blocks of one connection, in the order in which they arrive. */
export class HeaderDecoder {
  readonly #options: HeaderDecoderOptions;
  readonly #table = new HeaderTable(tableDefaultBytes);
  /**
   * Caches the last literal for each name in the static table. This saves decoding `:path`, which most clients send as
   * a literal in every request, although it rarely changes.
   */
  readonly #literals: (Literal | undefined)[] = staticFields.map(() => undefined);
  #from = noBytes;
  #at = 0;
  #end = 0;

  constructor(options: HeaderDecoderOptions) {
    assert(options.tableMaxBytes >= tableDefaultBytes, `tableMaxBytes is below ${tableDefaultBytes}`);
    this.#options = options;
  }

  /** Size of the dynamic table. */
  get tableBytes(): number {
    return this.#table.bytes;
  }

  /**
   * Decodes the complete block in `from[start, end)`.
   * @returns undefined if the fields exceed `headersMaxBytes`. Later blocks can still be decoded.
   * @throws {ConnectionError} if the block is invalid. No later block can be decoded.
   */
  decode(from: Uint8Array, start: number, end: number): HeaderField[] | undefined {
    const { headersMaxBytes } = this.#options;
    const fields: HeaderField[] = [];
    let fieldsBytes = 0;
    this.#from = from;
    this.#at = start;
    this.#end = end;
    while (this.#at < end) {
      const first = from[this.#at] ?? 0;
      if (first >= 0x20 && first < 0x40) {
        if (fieldsBytes > 0) throw compressionError("the table's size changes after the first field");
        this.#resizeTable(this.#integer(0x1f));
        continue;
      }
      const field = first >= 0x80 ? this.#field(this.#integer(0x7f)) : this.#literal(first);
      fieldsBytes += field.bytes;
      if (fieldsBytes <= headersMaxBytes) fields.push(field);
    }
    // The input may be large, and the connection idle for a long time.
    this.#from = noBytes;
    return fieldsBytes <= headersMaxBytes ? fields : undefined;
  }

  #resizeTable(bytes: number): void {
    const { tableMaxBytes } = this.#options;
    if (bytes > tableMaxBytes) {
      throw compressionError(`a table size of ${bytes} exceeds SETTINGS_HEADER_TABLE_SIZE (${tableMaxBytes})`);
    }
    this.#table.resize(bytes);
  }

  #field(index: number): HeaderField {
    const field = this.#table.get(index);
    if (field === undefined) throw compressionError(`there is no field ${index} in the table`);
    return field;
  }

  #literal(first: number): HeaderField {
    if (first >= 0x40) {
      const field = this.#newField(this.#integer(0x3f));
      this.#table.add(field);
      return field;
    }
    const start = this.#at;
    const nameIndex = this.#integer(0x0f);
    // The bit 0x10 marks a sensitive field ("never indexed"), which is not cached.
    if (nameIndex === 0 || nameIndex > staticFields.length || first >= 0x10) return this.#newField(nameIndex);
    const last = this.#literals[nameIndex];
    if (last !== undefined && beginsWith(this.#from, start, this.#end, last.encoded)) {
      this.#at = start + last.encoded.length;
      return last.field;
    }
    const field = this.#newField(nameIndex);
    if (this.#at - start <= literalMaxBytes) {
      this.#literals[nameIndex] = { encoded: this.#from.slice(start, this.#at), field };
    }
    return field;
  }

  /** Reads a field's value. If `nameIndex` is 0, first reads the field's name. */
  #newField(nameIndex: number): HeaderField {
    const name = nameIndex === 0 ? this.#string() : this.#field(nameIndex).name;
    return new HeaderField(name, this.#string());
  }

  #string(): string {
    const isHuffman = (this.#from[this.#at] ?? 0) >= 0x80;
    const length = this.#integer(0x7f);
    const start = this.#at;
    this.#at += length;
    if (this.#at > this.#end) throw compressionError("a header is truncated");
    if (!isHuffman) return textOf(this.#from, start, this.#at);
    const maxBytes = decodedMaxBytes(length);
    const into = maxBytes <= scratch.length ? scratch : new Uint8Array(maxBytes);
    return textOf(into, 0, decodeHuffman(this.#from, start, this.#at, into));
  }

  /** Reads an integer (section 5.1) that begins in the bits `mask` of the next byte. */
  #integer(mask: number): number {
    if (this.#at >= this.#end) throw compressionError("a header is truncated");
    let value = (this.#from[this.#at++] ?? 0) & mask;
    if (value < mask) return value;
    for (let scale = 1; scale < 2 ** 28; scale *= 128) {
      if (this.#at >= this.#end) throw compressionError("a header is truncated");
      const byte = this.#from[this.#at++] ?? 0;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
    }
    throw compressionError("a number has more than 28 bits");
  }
}

const scratch = new Uint8Array(4096);

const decoder = new TextDecoder();

/** Decodes Latin-1, the traditional encoding of HTTP values. For ASCII, `TextDecoder` is equivalent and much faster. */
function textOf(bytes: Uint8Array, start: number, end: number): string {
  for (let at = start; at < end; at++) if ((bytes[at] ?? 0) >= 0x80) return latin1Of(bytes, start, end);
  return decoder.decode(bytes.subarray(start, end));
}

function latin1Of(bytes: Uint8Array, start: number, end: number): string {
  let text = "";
  for (let at = start; at < end; at++) text += String.fromCharCode(bytes[at] ?? 0);
  return text;
}

function beginsWith(bytes: Uint8Array, start: number, end: number, expected: Uint8Array): boolean {
  if (end - start < expected.length) return false;
  for (let i = 0; i < expected.length; i++) if (bytes[start + i] !== expected[i]) return false;
  return true;
}

/** The fields of a request or response, in their order. Names are in lower case; a name may occur several times. */
export type HeaderFields = readonly (readonly [name: string, value: string])[];

/** The headers of a response, encoded. The same block can be sent again, on any connection. */
export type HeaderBlock = Uint8Array;

/** Encodes the headers of a response. */
export function responseHeaders(status: number, fields: HeaderFields): HeaderBlock {
  return encodeFields([[":status", String(status)], ...fields]);
}

/** The index of a name in a table, and the indexes of its values. */
interface Name {
  readonly index: number;
  readonly values: Map<string, number>;
}

const staticNames = new Map<string, Name>();
staticFields.forEach(({ name, value }, i) => {
  const known = staticNames.get(name) ?? { index: i + 1, values: new Map() };
  staticNames.set(name, known);
  if (value !== "") known.values.set(value, i + 1);
});

/** Encodes fields without the dynamic table: trailers, or a part of the headers. */
export function encodeFields(fields: HeaderFields): HeaderBlock {
  const bytes: number[] = [];
  for (const [name, value] of fields) {
    const known = staticNames.get(name);
    const index = known?.values.get(value);
    if (index === undefined) putLiteral(bytes, 0, 0x0f, known?.index ?? 0, name, value);
    else bytes.push(0x80 | index);
  }
  return new Uint8Array(bytes);
}

/**
 * Maximum number of values per name that are added to the table. A header with more distinct values, such as a length,
 * rarely repeats a value.
 */
const tableValuesMax = 8;

/**
 * Encodes the headers of one connection's requests, in the order in which they are sent. It adds fields to the server's
 * dynamic table until the table is full, and never evicts any. That is enough, because the fields that all requests
 * share are added by the first request.
 */
export class RequestEncoder {
  /**
   * Names in the dynamic table. Fields are numbered in insertion order, from 0. `#indexOf` converts such a number to an
   * HPACK index.
   */
  readonly #names = new Map<string, Name>();
  #fieldCount = 0;
  #leftBytes = tableDefaultBytes;
  #isTableUsed = true;
  #isUpdateDue = false;

  /** Applies the server's limit for its table. If that is below the default, the table is not used at all. */
  limitTable(maxBytes: number): void {
    if (maxBytes >= tableDefaultBytes || !this.#isTableUsed) return;
    this.#isTableUsed = false;
    this.#isUpdateDue = true;
    this.#leftBytes = 0;
    this.#names.clear();
  }

  encode(fields: HeaderFields): HeaderBlock {
    const bytes: number[] = [];
    if (this.#isUpdateDue) bytes.push(0x20);
    this.#isUpdateDue = false;
    for (const [name, value] of fields) this.#put(bytes, name, value);
    return new Uint8Array(bytes);
  }

  #put(into: number[], name: string, value: string): void {
    const fixed = staticNames.get(name);
    const fixedIndex = fixed?.values.get(value);
    if (fixedIndex !== undefined) {
      into.push(0x80 | fixedIndex);
      return;
    }
    const known = this.#names.get(name);
    const number = known?.values.get(value);
    if (number !== undefined) {
      putInteger(into, 0x80, 0x7f, this.#indexOf(number));
      return;
    }
    const nameIndex = fixed?.index ?? (known === undefined ? 0 : this.#indexOf(known.index));
    const fieldBytes = new HeaderField(name, value).bytes;
    if (fieldBytes > this.#leftBytes || (known?.values.size ?? 0) === tableValuesMax) {
      putLiteral(into, 0, 0x0f, nameIndex, name, value);
      return;
    }
    putLiteral(into, 0x40, 0x3f, nameIndex, name, value);
    this.#leftBytes -= fieldBytes;
    const entry = known ?? { index: this.#fieldCount, values: new Map() };
    this.#names.set(name, entry);
    entry.values.set(value, this.#fieldCount++);
  }

  /** The newest field has the lowest index. */
  #indexOf(number: number): number {
    return staticFields.length + this.#fieldCount - number;
  }
}

/** @param nameIndex Index of the name in a table; 0 if the name is in neither table. */
function putLiteral(into: number[], first: number, mask: number, nameIndex: number, name: string, value: string): void {
  putInteger(into, first, mask, nameIndex);
  if (nameIndex === 0) putText(into, name);
  putText(into, value);
}

function putInteger(into: number[], first: number, mask: number, value: number): void {
  if (value < mask) {
    into.push(first | value);
    return;
  }
  into.push(first | mask);
  let rest = value - mask;
  for (; rest >= 128; rest = Math.floor(rest / 128)) into.push((rest % 128) | 0x80);
  into.push(rest);
}

function putText(into: number[], text: string): void {
  putInteger(into, 0, 0x7f, text.length);
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    assert(code < 0x100 && code !== 0 && code !== 0x0a && code !== 0x0d, "a header has a character that HTTP forbids");
    into.push(code);
  }
}
