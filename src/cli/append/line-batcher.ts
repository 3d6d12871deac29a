/**
 * Cuts text into records, a line each, and gathers them in batches.
 * - A record is the line without its `\n`; a `\r` stays, an empty line is a record with an empty value.
 * - A last line without `\n` gets a header that says so, for `read` to give back the very same bytes.
 * - Batches are cut by bytes and records alone, the same from the same inputs, whatever pieces they come in: a producer's
 *   batch is known by its number, so another cut of one that was appended would lose lines or store them twice.
 * - With `isWhole`, each input is one such line, whatever newlines it has.
 * Elsewhere: when a batch is sent (`line-feed.ts`).
 * @module
 */

import { borrowBytes } from "../../base/buffer-pool.ts";
import { joinBytes } from "../../base/bytes.ts";
import { defaultLimits } from "../../base/limits.ts";
import type { RecordFields } from "../../base/record-fields.ts";
import { encodeHeader, RecordsWriter } from "../../base/records-writer.ts";
import { varintBytes } from "../../base/varint.ts";
import type { AppendBatch } from "../../client/index.ts";
import { LongLineError } from "./long-line.ts";

/** A batch is full at this many bytes; a longer record makes it larger. Neither number changes: see above. */
export const batchFullBytes = 256 << 10;
const batchFullRecords = 10_000;
const fullBatch = { bytes: batchFullBytes, records: batchFullRecords };

/** Header of a record whose line ended with the input, without a newline. */
export const newlineHeaderName = "tailrace-newline";
const noNewline = encodeHeader(newlineHeaderName, new TextEncoder().encode("none"));
/** Header of a record that is the rest of such a line, which has grown since. */
export const restHeaderName = "tailrace-rest-of-line";
const restOfLine = encodeHeader(restHeaderName, new TextEncoder().encode("true"));
/** Header of the first record of a batch that another run can't cut again: where in the input it begins. */
export const positionHeaderName = "tailrace-input-position";
const newline = 0x0a;

/** A place in an input: what comes before it. */
export interface InputPosition {
  readonly bytes: number;
  readonly records: number;
}

/** The value of a position's header; undefined if it is none. */
export function readPosition(value: Uint8Array): InputPosition | undefined {
  const [, bytes, records] = /^(\d+) bytes, (\d+) records$/.exec(new TextDecoder().decode(value)) ?? [];
  return bytes === undefined ? undefined : { bytes: Number(bytes), records: Number(records) };
}

/** Whether a batch takes no more lines. */
export function isFullBatch(payloadBytes: number, records: number): boolean {
  return payloadBytes >= batchFullBytes || records >= batchFullRecords;
}

/** A batch, and where it came from. */
export interface LineBatch extends AppendBatch {
  /** Bytes of input. */
  readonly inputBytes: number;
  /** Where its records come from: the first, and the first of each further input. */
  readonly origins: readonly LineOrigin[];
}

/** A record's line in its input. */
interface LineOrigin {
  readonly record: number;
  readonly source: string;
  /** Undefined if the record is the whole input. */
  readonly line: number | undefined;
}

/** How an input becomes records. */
export interface RecordFormat {
  /** Each input is one record. */
  readonly isWhole?: boolean | undefined;
  readonly fields?: RecordFields | undefined;
}

/** See the module's description. */
export class LineBatcher {
  readonly #records = new RecordsWriter(2 * batchFullBytes + (64 << 10));
  readonly #isWhole: boolean;
  readonly #fields: RecordFields | undefined;
  /** Each record is a line, and has only a value. */
  readonly #isPlain: boolean;
  #source = "";
  /** Number of the line that comes next, from 1. */
  #line = 1;
  /** Bytes of a line whose end has not come. */
  #rest: Uint8Array[] = [];
  #restBytes = 0;
  #inputBytes = 0;
  #origins: LineOrigin[] = [];
  /** Where the batch begins. */
  #start: InputPosition = { bytes: 0, records: 0 };
  /** Batches say where they begin. */
  #tellsPosition = false;
  /** The next bytes are the rest of a line whose beginning was appended. */
  #isRest = false;

  constructor({ isWhole = false, fields }: RecordFormat = {}) {
    this.#isWhole = isWhole;
    this.#fields = fields;
    this.#isPlain = !isWhole && fields === undefined;
  }

  /** Another input begins, of this name. */
  begin(source: string): void {
    this.#source = source;
    this.#line = 1;
  }

  get isEmpty(): boolean {
    return this.#records.count === 0;
  }

  get isFull(): boolean {
    return isFullBatch(this.#records.byteLength, this.#records.count);
  }

  /** Counts lines that are not to be taken, so that places are told right. */
  pass(bytes: Uint8Array): void {
    for (let at = bytes.indexOf(newline); at >= 0; at = bytes.indexOf(newline, at + 1)) this.#line++;
  }

  /**
   * Goes on in the middle of an input, where the last batch of another run ended that was not full. From now on batches say
   * where they begin.
   */
  goOnFrom(start: InputPosition, isRestOfLine: boolean): void {
    this.#start = start;
    this.#tellsPosition = true;
    this.#isRest = isRestOfLine;
  }

  /**
   * Takes lines of `chunk` from `start` on, until the batch is full or the chunk is used up; returns where it stopped.
   * Keeps no reference to the chunk.
   * @throws {LongLineError} for a line that no node takes; the lines before it are in the batch.
   */
  take(chunk: Uint8Array, start: number): number {
    let at = start;
    for (let hasTriedBulk = false; at < chunk.length && !this.isFull; ) {
      // The first line of a batch or of an input has an origin, and may have headers.
      if (!hasTriedBulk && this.#isPlain && this.#restBytes === 0 && !this.isEmpty && this.#line > 1) {
        hasTriedBulk = true;
        at = this.#takeInBulk(chunk, at);
        continue;
      }
      const end = this.#isWhole ? -1 : chunk.indexOf(newline, at);
      if (end < 0) {
        this.#keep(new Uint8Array(chunk.subarray(at)));
        return chunk.length;
      }
      if (this.#restBytes === 0) this.#add(chunk, at, end);
      else this.#addWithRest(chunk.subarray(at, end));
      this.#inputBytes++;
      at = end + 1;
    }
    return at;
  }

  /** The hot path. These lines are shorter than a full batch, so none is too long for a record. */
  #takeInBulk(chunk: Uint8Array, start: number): number {
    const countBefore = this.#records.count;
    const end = this.#records.addLines(chunk, start, fullBatch);
    this.#line += this.#records.count - countBefore;
    this.#inputBytes += end - start;
    return end;
  }

  /** The input has ended: what has no newline is its last line. The batch must not be full. */
  end(): void {
    if (this.#restBytes === 0 && !this.#isWhole) return;
    const line = this.#joinRest();
    this.#add(line, 0, line.length, noNewline);
  }

  /** Returns the gathered lines, and keeps only an unfinished one. */
  takeBatch(): LineBatch {
    const records = this.#records.count;
    const payload = this.#records.take(borrowBytes(this.#records.byteLength));
    const batch = { records, payload, inputBytes: this.#inputBytes, origins: this.#origins };
    this.#origins = [];
    this.#start = { bytes: this.#start.bytes + this.#inputBytes, records: this.#start.records + records };
    this.#inputBytes = 0;
    return batch;
  }

  #add(bytes: Uint8Array, start: number, end: number, ownHeaders?: Uint8Array): void {
    const headers = this.isEmpty && this.#tellsPosition ? this.#withPosition(ownHeaders) : ownHeaders;
    let fields = this.#fields?.encode(bytes.subarray(start, end));
    if (headers !== undefined) fields = fields === undefined ? headers : joinBytes([fields, headers]);
    this.#checkLength(end - start + (fields?.length ?? 0));
    if (this.isEmpty || this.#line === 1) {
      const line = this.#isWhole ? undefined : this.#line;
      this.#origins.push({ record: this.#records.count, source: this.#source, line });
    }
    this.#records.add(bytes, start, end, fields);
    this.#inputBytes += end - start;
    this.#line++;
  }

  #withPosition(headers: Uint8Array = new Uint8Array(0)): Uint8Array {
    const { bytes, records } = this.#start;
    const position = encodeHeader(positionHeaderName, new TextEncoder().encode(`${bytes} bytes, ${records} records`));
    const rest = this.#isRest ? restOfLine : new Uint8Array(0);
    this.#isRest = false;
    return Buffer.concat([headers, rest, position]);
  }

  #addWithRest(tail: Uint8Array): void {
    this.#keep(tail);
    const line = this.#joinRest();
    this.#add(line, 0, line.length);
  }

  #keep(bytes: Uint8Array): void {
    this.#checkLength(this.#restBytes + bytes.length);
    this.#rest.push(bytes);
    this.#restBytes += bytes.length;
  }

  #joinRest(): Uint8Array {
    const line = this.#rest.length === 1 && this.#rest[0] ? this.#rest[0] : Buffer.concat(this.#rest);
    this.#rest = [];
    this.#restBytes = 0;
    return line;
  }

  #checkLength(valueBytes: number): void {
    const limit = defaultLimits.recordMaxBytes;
    if (1 + varintBytes(valueBytes) + valueBytes <= limit) return;
    throw new LongLineError(this.nextPlace, limit);
  }

  /** Place of the line that comes next. */
  get nextPlace(): string {
    return this.#isWhole ? this.#source : `${this.#source}, line ${this.#line}`;
  }
}
