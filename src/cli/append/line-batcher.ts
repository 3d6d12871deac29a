/**
 * Splits text into records, one for each line, and collects them in batches.
 * - A record is the line without its `\n`. A `\r` stays, and an empty line is a record with an empty value.
 * - A last line without `\n` is marked by a header, so that `read` can reproduce the input exactly.
 * - Batch boundaries depend only on the input, not on the chunks in which it arrives. A producer's batch is identified
 *   by its sequence number, so different boundaries in a later run would lose or duplicate lines.
 * - For a JSON stream, *filler* is left out: blank lines and byte order marks. It counts as input of the next record.
 * - With `isWhole`, each input is one record, newlines included.
 *
 * `line-feed.ts` decides when a batch is sent.
 * @module
 */

import { borrowBytes } from "../../base/buffer-pool.ts";
import { joinBytes } from "../../base/bytes.ts";
import { jsonLineStart } from "../../base/json-lines.ts";
import { ValueSplitter } from "../../base/value-splitter.ts";
import { varintBytes } from "../../base/varint.ts";
import type { AppendBatch } from "../../client/index.ts";
import { defaultLimits } from "../../model/limits.ts";
import type { RecordFields } from "../../model/record-fields.ts";
import { recordHeader, recordValue } from "../../model/records.ts";
import { encodeHeader, RecordsWriter } from "../../model/records-writer.ts";
import { CommandError } from "../common/exit.ts";

/**
 * A batch is full once it reaches this size; its last record may take it over the limit. Never change this limit or
 * `batchFullRecords`: a later run must find the same batch boundaries (see the module comment).
 */
const batchFullBytes = 256 << 10;
const batchFullRecords = 10_000;
const fullBatch = { bytes: batchFullBytes, records: batchFullRecords };

/** Marks a record whose line had no newline, because the input ended there. */
export const newlineHeaderName = "tailrace-newline";
const noNewline = encodeHeader(newlineHeaderName, new TextEncoder().encode("none"));
/** Marks a record that continues such an unterminated line, after the input has grown. */
export const restHeaderName = "tailrace-rest-of-line";
const restOfLine = encodeHeader(restHeaderName, new TextEncoder().encode("true"));
/**
 * Stores a batch's position in the input, on the batch's first record. Set only if a later run can't compute the
 * position.
 */
export const positionHeaderName = "tailrace-input-position";
/** Holds the filler before a producer's record, because a later run compares its input with the last batch. */
const fillerHeaderName = "tailrace-skipped-input";
const newline = 0x0a;
const newlineBytes = Uint8Array.of(newline);
const newlineName = new TextEncoder().encode(newlineHeaderName);
const fillerName = new TextEncoder().encode(fillerHeaderName);

/** The pieces of the input from which the record `payload[start, end)` was made. */
export function inputOfRecord(payload: Uint8Array, start: number, end: number): Uint8Array[] {
  const filler = recordHeader(payload, start, end, fillerName);
  const hasNewline = recordHeader(payload, start, end, newlineName) === undefined;
  return [...(filler ? [filler] : []), recordValue(payload, start, end), ...(hasNewline ? [newlineBytes] : [])];
}

/** A position in an input, given as the number of bytes and records before it. */
export interface InputPosition {
  readonly bytes: number;
  readonly records: number;
}

/** Parses the value of a position header. Returns undefined if it is malformed. */
export function readPosition(value: Uint8Array): InputPosition | undefined {
  const [, bytes, records] = /^(\d+) bytes, (\d+) records$/.exec(new TextDecoder().decode(value)) ?? [];
  return bytes === undefined ? undefined : { bytes: Number(bytes), records: Number(records) };
}

export function positionHeader({ bytes, records }: InputPosition): Uint8Array {
  return encodeHeader(positionHeaderName, new TextEncoder().encode(`${bytes} bytes, ${records} records`));
}

export function isFullBatch(payloadBytes: number, records: number): boolean {
  return payloadBytes >= batchFullBytes || records >= batchFullRecords;
}

/** A batch, and where it came from. */
export interface LineBatch extends AppendBatch {
  readonly start: InputPosition;
  /** Whether the first record stores `start` in a header. */
  readonly hasPosition: boolean;
  /** Number of input bytes that the batch covers, including newlines. */
  readonly inputBytes: number;
  /** The origin of the batch's first record, and of the first record from each further input or after filler. */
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
  /** Whether each input becomes a single record, instead of one record per line. */
  readonly isWhole?: boolean | undefined;
  readonly fields?: RecordFields | undefined;
}

/** A line is too long. The lines before it can be appended. */
export class LongLineError extends CommandError {
  constructor(place: string, maxBytes: number, limitName = "record_max_bytes") {
    super(`${place} exceeds the maximum record size (${limitName} is ${maxBytes})`);
  }
}

export class LineBatcher {
  readonly #records = new RecordsWriter(2 * batchFullBytes + (64 << 10));
  readonly #isWhole: boolean;
  readonly #fields: RecordFields | undefined;
  /** Whether records are plain lines, with no key or time taken from their fields. */
  #isPlain: boolean;
  #fillerGoesTo: "records" | "headers" | "nowhere" = "records";
  /** The filler since the last record. It is kept only for a header. */
  readonly #filler: number[] = [];
  #fillerBytes = 0;
  #source = "";
  /** Number of the line that comes next, from 1. */
  #line = 1;
  readonly #lines = new ValueSplitter({
    checkLength: (lineBytes) => this.#checkLength(lineBytes),
    onValue: (bytes, start, end) => this.#addLine(bytes, start, end, true),
  });
  #inputBytes = 0;
  #origins: LineOrigin[] = [];
  /** The input position at which the current batch begins. */
  #start: InputPosition = { bytes: 0, records: 0 };
  /** Whether batches get a position header. */
  #writesPosition = false;
  /** Whether the next bytes continue a line whose beginning an earlier run appended. */
  #isRest = false;

  constructor({ isWhole = false, fields }: RecordFormat = {}) {
    this.#isWhole = isWhole;
    this.#fields = fields;
    this.#isPlain = !isWhole && fields === undefined;
  }

  /** Leaves out filler from now on. */
  expectJson({ isResumable }: { readonly isResumable: boolean }): void {
    this.#fillerGoesTo = isResumable ? "headers" : "nowhere";
    this.#isPlain = false;
  }

  /** Begins the next input. */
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

  /** Counts skipped lines, so that messages have the right line numbers. */
  skip(bytes: Uint8Array): void {
    for (let at = bytes.indexOf(newline); at >= 0; at = bytes.indexOf(newline, at + 1)) this.#line++;
  }

  /**
   * Resumes in the middle of an input, after an earlier run's last batch.
   * @param options.isAligned A fresh split of the input has a boundary here. Otherwise all further batches get a
   *   position header.
   */
  resumeAt(start: InputPosition, { isAligned = false, isRestOfLine = false } = {}): void {
    this.#start = start;
    this.#writesPosition = !isAligned;
    this.#isRest = isRestOfLine;
  }

  /**
   * Takes lines of `chunk` from `start` on, until the batch is full or the chunk is used up; returns where it stopped.
   * Keeps no reference to the chunk.
   * @throws {LongLineError} A line exceeds the maximum record size. The lines before it are in the batch.
   */
  take(chunk: Uint8Array, start: number): number {
    if (this.#isWhole && !this.isFull) {
      this.#lines.keep(chunk.subarray(start));
      return chunk.length;
    }
    let at = start;
    for (let hasTriedBulk = false; at < chunk.length && !this.isFull;) {
      // The bulk path can't take the first line of a batch or of an input: that line needs an origin, and may need
      // headers.
      if (!hasTriedBulk && this.#isPlain && this.#lines.partialBytes === 0 && !this.isEmpty && this.#line > 1) {
        hasTriedBulk = true;
        at = this.#takeInBulk(chunk, at);
        continue;
      }
      at = this.#lines.takeLine(chunk, at);
    }
    return at;
  }

  /**
   * The hot path. It needs no length check: it takes only lines shorter than a full batch, and those fit into a record.
   */
  #takeInBulk(chunk: Uint8Array, start: number): number {
    const countBefore = this.#records.count;
    const end = this.#records.addLines(chunk, start, fullBatch);
    this.#line += this.#records.count - countBefore;
    this.#inputBytes += end - start;
    return end;
  }

  /** Ends the input: bytes after the last newline become a record. The batch must not be full. */
  end(): void {
    if (this.#lines.partialBytes === 0 && !this.#isWhole) return;
    const line = this.#lines.takePartial();
    this.#addLine(line, 0, line.length, false);
  }

  /** Returns the batch and begins a new one. An unfinished line is kept. */
  takeBatch(): LineBatch {
    const records = this.#records.count;
    const payload = this.#records.take(borrowBytes(this.#records.byteLength));
    const batch = {
      records,
      payload,
      start: this.#start,
      hasPosition: this.#writesPosition,
      inputBytes: this.#inputBytes,
      origins: this.#origins,
    };
    this.#origins = [];
    this.#start = { bytes: this.#start.bytes + this.#inputBytes, records: this.#start.records + records };
    this.#inputBytes = 0;
    return batch;
  }

  #addLine(bytes: Uint8Array, start: number, end: number, hasNewline: boolean): void {
    const isJson = this.#fillerGoesTo !== "records";
    const valueStart = isJson ? jsonLineStart(bytes, start, end) : start;
    if (valueStart > start) this.#addFiller(bytes.subarray(start, valueStart));
    if (isJson && valueStart === end && !this.#isWhole) {
      if (hasNewline) this.#addFiller(newlineBytes);
      this.#isRest = false;
      this.#line++;
      return;
    }
    let headers = hasNewline ? undefined : noNewline;
    if (this.#filler.length > 0) {
      const filler = encodeHeader(fillerHeaderName, Uint8Array.from(this.#filler.splice(0)));
      headers = headers ? joinBytes([headers, filler]) : filler;
    }
    this.#add(bytes, valueStart, end, headers);
    this.#inputBytes += this.#fillerBytes + (hasNewline ? 1 : 0);
    this.#fillerBytes = 0;
  }

  #addFiller(bytes: Uint8Array): void {
    this.#fillerBytes += bytes.length;
    if (this.#fillerGoesTo !== "headers") return;
    this.#checkLength(this.#fillerBytes);
    for (const byte of bytes) this.#filler.push(byte);
  }

  #add(bytes: Uint8Array, start: number, end: number, ownHeaders?: Uint8Array): void {
    const headers = this.isEmpty && this.#writesPosition ? this.#withPosition(ownHeaders) : ownHeaders;
    let fields = this.#fields?.encode(bytes.subarray(start, end));
    if (headers !== undefined) fields = fields === undefined ? headers : joinBytes([fields, headers]);
    this.#checkLength(end - start + (fields?.length ?? 0));
    if (this.isEmpty || this.#line === 1 || this.#fillerBytes > 0) {
      const line = this.#isWhole ? undefined : this.#line;
      this.#origins.push({ record: this.#records.count, source: this.#source, line });
    }
    this.#records.add(bytes, start, end, fields);
    this.#inputBytes += end - start;
    this.#line++;
  }

  #withPosition(headers: Uint8Array = new Uint8Array(0)): Uint8Array {
    const rest = this.#isRest ? restOfLine : new Uint8Array(0);
    this.#isRest = false;
    return Buffer.concat([headers, rest, positionHeader(this.#start)]);
  }

  #checkLength(valueBytes: number): void {
    const limit = defaultLimits.recordMaxBytes;
    if (1 + varintBytes(valueBytes) + valueBytes <= limit) return;
    throw new LongLineError(this.nextPlace, limit);
  }

  /** The file name and line number of the next line, for messages. */
  get nextPlace(): string {
    return this.#isWhole ? this.#source : `${this.#source}, line ${this.#line}`;
  }
}
