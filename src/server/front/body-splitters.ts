/**
 * Splits a request body into record values, chunk by chunk: its lines, or the elements of its JSON array. The result
 * doesn't depend on chunk boundaries.
 * @module
 */

import { present } from "../../base/assert.ts";
import { joinBytes } from "../../base/bytes.ts";
import * as json from "../../base/json-field.ts";
import { jsonLineStart } from "../../base/json-lines.ts";
import { jsonMisshape, type Misshape, misshapeTexts } from "../../base/line-shape.ts";
import { type Steps, stepBytes } from "../../base/steps.ts";
import { wideEncoding } from "../../base/text-file.ts";
import { ValueSplitter } from "../../base/value-splitter.ts";
import { invalidField, limitExceeded, type TailraceError } from "../../model/errors.ts";
import { limitsAtMost } from "../../model/limits.ts";
import type { RecordFields } from "../../model/record-fields.ts";
import { RecordsWriter } from "../../model/records-writer.ts";

/**
 * `lines` keeps every byte but the newlines. `json lines` also skips blank lines and byte order marks. `ndjson` also
 * drops a carriage return at the end of a line.
 */
export type SplitFormat = "lines" | "json lines" | "ndjson" | "array";

/**
 * Receives the value `bytes[start, end)`, which is valid only during the call.
 * @param bodyBytes Length of the body up to and including the value's delimiter.
 */
export type OnValue = (bytes: Uint8Array, start: number, end: number, bodyBytes: number) => void;

export interface BodyFormat {
  readonly split: SplitFormat;
  readonly fields: RecordFields | undefined;
}

/** No stream accepts this much, so the rest needn't be written: an empty line can become a record of 50 bytes. */
const payloadMaxBytes = 2 * present(limitsAtMost.batchMaxBytes, "batches have an upper bound");

/** All records of a body as one payload. The stream checks the size limits later. */
export function* wholePayload(body: Uint8Array, format: BodyFormat): Steps<Uint8Array> {
  if (body.length > stepBytes) yield;
  const writer = new RecordsWriter(body.length + 16);
  const splitter = splitterFor(format, Number.POSITIVE_INFINITY, (bytes, start, end) => {
    if (writer.byteLength > payloadMaxBytes) return;
    writer.add(bytes, start, end, format.fields?.encode(bytes.subarray(start, end)));
  });
  for (let at = 0; at < body.length;) {
    const heldBytes = writer.byteLength + splitter.partialBytes;
    at = splitter.addStep(body, at);
    if (at < body.length) yield Math.max(0, writer.byteLength + splitter.partialBytes - heldBytes);
  }
  splitter.finish();
  // A payload that will be rejected is not worth a copy.
  return 2 * writer.byteLength > payloadMaxBytes ? writer.view : writer.take();
}

export function splitterFor({ split, fields }: BodyFormat, valueMaxBytes: number, onValue: OnValue): Splitter {
  if (split === "array") return new ArraySplitter("element", valueMaxBytes, withoutTrailingSpace(onValue));
  const expects = fields?.readsValues ? "objects" : split === "ndjson" ? "json" : "text";
  return new LineSplitter(expects, valueMaxBytes, split === "lines" ? onValue : asJsonLine(split, onValue));
}

function asJsonLine(split: SplitFormat, onValue: OnValue): OnValue {
  return (bytes, start, end, bodyBytes) => {
    const valueEnd = split === "ndjson" && end > start && bytes[end - 1] === carriageReturn ? end - 1 : end;
    const valueStart = jsonLineStart(bytes, start, valueEnd);
    if (valueEnd > valueStart) onValue(bytes, valueStart, valueEnd, bodyBytes);
  };
}

function withoutTrailingSpace(onValue: OnValue): OnValue {
  return (bytes, start, end, bodyBytes) => {
    let valueEnd = end;
    while (json.isJsonSpace(bytes[valueEnd - 1])) valueEnd--;
    onValue(bytes, start, valueEnd, bodyBytes);
  };
}

const carriageReturn = 0x0d;
const noBytes = new Uint8Array(0);
/** This many leading bytes are enough to recognize UTF-16 and UTF-32. */
const headBytes = 8;
/** This many leading bytes are examined for JSON that is not one value per line. */
const shapeMaxBytes = 4 << 10;

/** `addStep` and `finish` throw as soon as the body is known to be invalid. */
abstract class Splitter {
  protected readonly values: ValueSplitter;
  /** Bytes of the body before the current chunk. */
  protected position = 0;
  protected readonly onValue: OnValue;

  /** @param noun What errors call a value. */
  constructor(noun: string, maxBytes: number, onValue: OnValue) {
    let completed = 0;
    this.onValue = onValue;
    this.values = new ValueSplitter({
      checkLength(valueBytes) {
        if (valueBytes <= maxBytes) return;
        const limit = { name: "record_max_bytes", value: maxBytes };
        const what = `Cannot accept ${noun} ${completed + 1} of the body`;
        throw limitExceeded(what, limit, "Make it smaller, or split it into several records", { field: "body" });
      },
      onValue: (bytes, start, end, chunkBytes) => {
        onValue(bytes, start, end, this.position + chunkBytes);
        completed++;
      },
    });
  }

  /** Size of the incomplete last value. */
  get partialBytes(): number {
    return this.values.partialBytes;
  }

  /** Adds a part of `chunk` that takes little time, from `start` on. Returns its end. */
  addStep(chunk: Uint8Array, start: number): number {
    const end = Math.min(this.stepEnd(chunk, start + stepBytes), chunk.length);
    this.add(end - start === chunk.length ? chunk : chunk.subarray(start, end));
    return end;
  }

  protected stepEnd(_chunk: Uint8Array, earliest: number): number {
    return earliest;
  }

  protected abstract add(chunk: Uint8Array): void;

  /** Call once the body is complete. */
  abstract finish(): void;
}

const misshapeHints: Readonly<Record<Misshape, string>> = {
  array: "Add split=array to store its elements",
  indented: "Put each value on one line, as jq -c does",
  "carriage returns": "End each line with LF or CRLF",
};

class LineSplitter extends Splitter {
  readonly #expects: "text" | "json" | "objects";
  #head: Uint8Array = noBytes;
  /** The start of the body, until its shape is known. */
  #shapeHead: Uint8Array | undefined;

  /** @param expects What each line should be. */
  constructor(expects: "text" | "json" | "objects", maxBytes: number, onValue: OnValue) {
    super("line", maxBytes, onValue);
    this.#expects = expects;
    this.#shapeHead = expects === "text" ? undefined : noBytes;
  }

  add(chunk: Uint8Array): void {
    if (this.position < headBytes) this.#checkEncoding(chunk);
    if (this.#shapeHead !== undefined) this.#checkShape(this.#shapeHead, chunk);
    for (let at = 0; at < chunk.length;) at = this.values.takeLine(chunk, at);
    this.position += chunk.length;
  }

  finish(): void {
    const line = this.values.takePartial();
    if (line.length > 0) this.onValue(line, 0, line.length, this.position);
  }

  /** A line that spans steps would be copied. */
  protected override stepEnd(chunk: Uint8Array, earliest: number): number {
    return chunk.indexOf(0x0a, earliest) + 1 || chunk.length;
  }

  #checkShape(before: Uint8Array, chunk: Uint8Array): void {
    const head = joinBytes([before, chunk.subarray(0, shapeMaxBytes - before.length)]);
    const shape = jsonMisshape(head, this.#expects === "objects");
    if (shape !== undefined) throw invalidField("body", `it ${misshapeTexts[shape]}`, misshapeHints[shape]);
    this.#shapeHead = head.length < shapeMaxBytes ? head.slice() : undefined;
  }

  /** Rejects UTF-16 and UTF-32, whose line breaks are longer than one byte. */
  #checkEncoding(chunk: Uint8Array): void {
    const head = this.#head.length === 0 ? chunk : joinBytes([this.#head, chunk]);
    const encoding = wideEncoding(head);
    if (encoding) throw invalidField("body", `it is ${encoding} text`, "Send the lines as UTF-8");
    this.#head = head.slice(0, headBytes);
  }
}

/** Checks only enough syntax to find the elements. Like a line, an element is stored even if it is not valid JSON. */
class ArraySplitter extends Splitter {
  #state: "before array" | "after bracket" | "after comma" | "in element" | "after array" = "before array";
  /** Open brackets and braces of the element. */
  #depth = 0;
  #isInString = false;
  #isEscaped = false;

  add(chunk: Uint8Array): void {
    for (let at = 0; at < chunk.length;) {
      if (this.#state === "in element") at = this.#takeElement(chunk, at);
      else if (this.#takePunctuation(chunk[at], this.position + at)) at++;
      else this.#state = "in element";
    }
    this.position += chunk.length;
  }

  finish(): void {
    if (this.#state !== "after array") throw notArray(`it ends after ${this.position} bytes, without a closing ]`);
  }

  /** Consumes a byte outside the elements. Returns false instead if the byte begins an element. */
  #takePunctuation(byte: number | undefined, position: number): boolean {
    if (json.isJsonSpace(byte)) return true;
    if (this.#state === "after array") throw notArray(`there is data after its closing ], at byte ${position}`);
    if (this.#state === "before array") {
      if (byte === json.openBracket) this.#state = "after bracket";
      else if (byte !== json.byteOrderMark[position]) throw notArray("it doesn't begin with [");
      return true;
    }
    if (byte !== json.comma && byte !== json.closeBracket) return false;
    if (byte === json.comma || this.#state === "after comma")
      throw notArray(`an element is missing at byte ${position}`);
    this.#state = "after array";
    return true;
  }

  /** Returns the position after the element's delimiter, or the end of the chunk. */
  #takeElement(chunk: Uint8Array, start: number): number {
    for (let at = start; at < chunk.length; at++) {
      const byte = chunk[at];
      if (this.#isEscaped) this.#isEscaped = false;
      else if (byte === json.quote) this.#isInString = !this.#isInString;
      else if (this.#isInString) this.#isEscaped = byte === json.backslash;
      else if (byte === json.openBrace || byte === json.openBracket) this.#depth++;
      else if (this.#depth > 0) this.#depth -= byte === json.closeBrace || byte === json.closeBracket ? 1 : 0;
      else if (byte === json.closeBrace) throw notArray(`the } at byte ${this.position + at} closes nothing`);
      else if (byte === json.comma || byte === json.closeBracket) {
        this.#state = byte === json.comma ? "after comma" : "after array";
        this.values.complete(chunk, start, at);
        return at + 1;
      }
    }
    this.values.keep(chunk.subarray(start));
    return chunk.length;
  }
}

function notArray(why: string): TailraceError {
  return invalidField("body", `it is not a JSON array: ${why}`, "Send one JSON array, or use split=lines for lines");
}
