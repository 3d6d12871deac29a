/**
 * Splits a request body into record values, chunk by chunk: its lines, or the elements of its JSON array. The result
 * doesn't depend on chunk boundaries.
 * @module
 */
import { joinBytes } from "../../base/bytes.ts";
import { invalidField, limitExceeded, type TailraceError } from "../../base/errors.ts";
import * as json from "../../base/json-field.ts";
import { wideEncoding } from "../../base/text-file.ts";

/**
 * `lines` keeps every byte but the newlines. `ndjson` skips empty lines, and drops a carriage return at the end of a
 * line.
 */
export type SplitFormat = "lines" | "ndjson" | "array";

/**
 * Receives the value `bytes[start, end)`, which is valid only during the call.
 * @param bodyBytes Length of the body up to the value's end, with its delimiter.
 */
export type OnValue = (bytes: Uint8Array, start: number, end: number, bodyBytes: number) => void;

/** Both methods throw a `TailraceError` as soon as the body is known to be invalid. */
export interface Splitter {
  add(chunk: Uint8Array): void;
  /** Call once the body is complete. */
  finish(): void;
  /** Size of the incomplete last value. */
  readonly partialBytes: number;
}

export function splitterFor(format: SplitFormat, valueMaxBytes: number, onValue: OnValue): Splitter {
  if (format === "array") return new ArraySplitter(new PartialValue("element", valueMaxBytes), onValue);
  return new LineSplitter(new PartialValue("line", valueMaxBytes), onValue, format === "ndjson");
}

const newline = 0x0a;
const carriageReturn = 0x0d;
const noBytes = new Uint8Array(0);
/** This many leading bytes are enough to recognize UTF-16 and UTF-32. */
const headBytes = 8;

class LineSplitter implements Splitter {
  readonly #partial: PartialValue;
  readonly #onValue: OnValue;
  readonly #isNdjson: boolean;
  #head: Uint8Array = noBytes;
  /** Bytes of the body before the current chunk. */
  #position = 0;

  constructor(partial: PartialValue, onValue: OnValue, isNdjson: boolean) {
    this.#partial = partial;
    this.#onValue = onValue;
    this.#isNdjson = isNdjson;
  }

  get partialBytes(): number {
    return this.#partial.length;
  }

  add(chunk: Uint8Array): void {
    if (this.#position < headBytes) this.#checkEncoding(chunk);
    let start = 0;
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline, start)) {
      this.#partial.complete(chunk, start, end, this.#position + end + 1, this.#onLine);
      start = end + 1;
    }
    this.#partial.add(chunk.subarray(start));
    this.#position += chunk.length;
  }

  finish(): void {
    if (this.#partial.length > 0) this.#partial.complete(noBytes, 0, 0, this.#position, this.#onLine);
  }

  /** Rejects UTF-16 and UTF-32, whose line breaks are longer than one byte. */
  #checkEncoding(chunk: Uint8Array): void {
    const head = this.#head.length === 0 ? chunk : joinBytes([this.#head, chunk]);
    const encoding = wideEncoding(head);
    if (encoding) throw invalidField("body", `it is ${encoding} text`, "Send the lines as UTF-8");
    this.#head = head.slice(0, headBytes);
  }

  readonly #onLine: OnValue = (bytes, start, end, bodyBytes) => {
    const valueEnd = this.#isNdjson && end > start && bytes[end - 1] === carriageReturn ? end - 1 : end;
    if (valueEnd > start || !this.#isNdjson) this.#onValue(bytes, start, valueEnd, bodyBytes);
  };
}

/** Checks only what it needs to find the elements. Like a line, an element is stored even if it is not valid JSON. */
class ArraySplitter implements Splitter {
  readonly #partial: PartialValue;
  readonly #onValue: OnValue;
  #state: "before array" | "after bracket" | "after comma" | "in element" | "after array" = "before array";
  /** Open brackets and braces of the element. */
  #depth = 0;
  #isInString = false;
  #isEscaped = false;
  /** Bytes of the body before the current chunk. */
  #position = 0;

  constructor(partial: PartialValue, onValue: OnValue) {
    this.#partial = partial;
    this.#onValue = onValue;
  }

  get partialBytes(): number {
    return this.#partial.length;
  }

  add(chunk: Uint8Array): void {
    for (let at = 0; at < chunk.length; ) {
      if (this.#state === "in element") at = this.#takeElement(chunk, at);
      else if (this.#takePunctuation(chunk[at], this.#position + at)) at++;
      else this.#state = "in element";
    }
    this.#position += chunk.length;
  }

  finish(): void {
    if (this.#state !== "after array") throw notArray(`it ends after ${this.#position} bytes, without a closing ]`);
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
      else if (byte === json.closeBrace) throw notArray(`the } at byte ${this.#position + at} closes nothing`);
      else if (byte === json.comma || byte === json.closeBracket) {
        this.#state = byte === json.comma ? "after comma" : "after array";
        this.#partial.complete(chunk, start, at, this.#position + at + 1, this.#onElement);
        return at + 1;
      }
    }
    this.#partial.add(chunk.subarray(start));
    return chunk.length;
  }

  readonly #onElement: OnValue = (bytes, start, end, bodyBytes) => {
    let valueEnd = end;
    while (json.isJsonSpace(bytes[valueEnd - 1])) valueEnd--;
    this.#onValue(bytes, start, valueEnd, bodyBytes);
  };
}

function notArray(why: string): TailraceError {
  return invalidField("body", `it is not a JSON array: ${why}`, "Send one JSON array, or use split=lines for lines");
}

/** The beginning of a value that continues in the next chunk. */
class PartialValue {
  length = 0;
  readonly #noun: string;
  readonly #maxBytes: number;
  #bytes: Uint8Array = noBytes;
  /** The value's line or element number, counted from 1. */
  #number = 1;

  constructor(noun: string, maxBytes: number) {
    this.#noun = noun;
    this.#maxBytes = maxBytes;
  }

  add(piece: Uint8Array): void {
    const length = this.length + piece.length;
    this.#checkLength(length);
    if (length > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(length, 2 * this.length));
      grown.set(this.#bytes.subarray(0, this.length));
      this.#bytes = grown;
    }
    this.#bytes.set(piece, this.length);
    this.length = length;
  }

  /** Passes on the value that ends with `chunk[start, end)`, and begins the next one. */
  complete(chunk: Uint8Array, start: number, end: number, bodyBytes: number, onValue: OnValue): void {
    if (this.length === 0) {
      this.#checkLength(end - start);
      onValue(chunk, start, end, bodyBytes);
    } else {
      this.add(chunk.subarray(start, end));
      onValue(this.#bytes, 0, this.length, bodyBytes);
      this.#bytes = noBytes;
      this.length = 0;
    }
    this.#number++;
  }

  #checkLength(length: number): void {
    if (length <= this.#maxBytes) return;
    const limit = { name: "record_max_bytes", value: this.#maxBytes };
    const what = `Cannot accept ${this.#noun} ${this.#number} of the body`;
    throw limitExceeded(what, limit, "Shorten it, or send it in several records", { field: "body" });
  }
}
