/**
 * Validates JSON, and locates a syntax error. The errors of `JSON.parse` differ between runtimes, and some have
 * no position.
 * @module
 */
import {
  backslash,
  closeBrace,
  closeBracket,
  colon,
  comma,
  dot,
  isJsonSpace,
  openBrace,
  openBracket,
  quote,
} from "./json-field.ts";
import { isUtf8 } from "./utf8.ts";

export interface JsonSyntaxError {
  /** Counts from 1, as `column` does. */
  readonly line: number;
  readonly column: number;
  /** The token that is expected at that position. */
  readonly expected: string;
}

const encoder = new TextEncoder();
const strictUtf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** `JSON.parse` is faster for long strings, but each call and each error costs as much as scanning this many bytes. */
const scannedMaxBytes = 256;
const words = ["true", "false", "null"].map((word) => encoder.encode(word));
const escapes = byteSet('"\\/bfnrt');
const hexDigits = byteSet("0123456789abcdefABCDEF");
const stringEnd = "a closing quote, or a valid escape";

/** Whether `bytes[start, end)` is one JSON value in UTF-8. */
export function isJson(bytes: Uint8Array, start = 0, end = bytes.length): boolean {
  if (end - start > scannedMaxBytes) {
    try {
      JSON.parse(strictUtf8.decode(bytes.subarray(start, end)));
      return true;
    } catch {
      return false;
    }
  }
  const scanner = new Scanner(bytes, start, end);
  return scanner.missingToken() === undefined && (scanner.isAscii || isUtf8(bytes, start, end));
}

/** The first syntax error. Undefined if the text is valid JSON. */
export function findJsonSyntaxError(text: string): JsonSyntaxError | undefined {
  const bytes = encoder.encode(text);
  const scanner = new Scanner(bytes, 0, bytes.length);
  const expected = scanner.missingToken();
  if (expected === undefined) return undefined;
  let line = 1;
  let lineStart = 0;
  for (let at = 0; at < scanner.at; at++) {
    if (bytes[at] !== 0x0a && (bytes[at] !== 0x0d || bytes[at + 1] === 0x0a)) continue;
    line++;
    lineStart = at + 1;
  }
  return { line, column: new TextDecoder().decode(bytes.subarray(lineStart, scanner.at)).length + 1, expected };
}

class Scanner {
  at: number;
  isAscii = true;
  readonly #bytes: Uint8Array;
  readonly #end: number;

  constructor(bytes: Uint8Array, start: number, end: number) {
    this.#bytes = bytes;
    this.at = start;
    this.#end = end;
  }

  /** Advances to the first error, and returns the token that is expected there. */
  missingToken(): string | undefined {
    /** The closing bracket of the innermost open object or list, or 0. */
    let closer = 0;
    const outer: number[] = [];
    for (;;) {
      if (closer === closeBrace) {
        if (this.#next() !== quote) return "a name in double quotes";
        if (!this.#string()) return stringEnd;
        if (this.#next() !== colon) return "a colon";
        this.at++;
      }
      const first = this.#next();
      if (first === openBrace || first === openBracket) {
        this.at++;
        outer.push(closer);
        closer = first === openBrace ? closeBrace : closeBracket;
        if (this.#next() !== closer) continue;
      } else if (first === quote) {
        if (!this.#string()) return stringEnd;
      } else if (!this.#number(first) && !this.#word(first)) return "a value";
      for (;;) {
        const next = this.#next();
        if (closer === 0) return this.at === this.#end ? undefined : "the end of the text";
        if (next !== comma && next !== closer) return `a comma or ${String.fromCharCode(closer)}`;
        this.at++;
        if (next === comma) break;
        closer = outer.pop() ?? 0;
      }
    }
  }

  /** Skips white space, and returns the next byte. */
  #next(): number {
    let byte = this.#byte(this.at);
    while (byte <= 0x20 && isJsonSpace(byte)) byte = this.#byte(++this.at);
    return byte;
  }

  #byte(at: number): number {
    return at < this.#end ? (this.#bytes[at] ?? 0) : 0;
  }

  #string(): boolean {
    const bytes = this.#bytes;
    const end = this.#end;
    let at = this.at + 1;
    let bits = 0;
    for (; at < end; at++) {
      const byte = bytes[at] ?? 0;
      bits |= byte;
      if (byte > backslash) continue;
      if (byte === quote || byte < 0x20 || (byte === backslash && !this.#isEscape(at + 1))) break;
      if (byte === backslash) at++;
    }
    if (bits >= 0x80) this.isAscii = false;
    const isClosed = this.#byte(at) === quote;
    this.at = isClosed ? at + 1 : at;
    return isClosed;
  }

  #isEscape(at: number): boolean {
    if (this.#byte(at) !== 0x75) return escapes[this.#byte(at)] === 1;
    for (let digit = 1; digit <= 4; digit++) if (hexDigits[this.#byte(at + digit)] === 0) return false;
    return true;
  }

  #number(first: number): boolean {
    const start = first === 0x2d ? this.at + 1 : this.at;
    if (this.#byte(start) === 0x30) this.at = start + 1;
    else if (!this.#digits(start)) return false;
    if (this.#byte(this.at) === dot) this.#digits(this.at + 1);
    if ((this.#byte(this.at) | 0x20) !== 0x65) return true;
    const sign = this.#byte(this.at + 1);
    this.#digits(this.at + (sign === 0x2b || sign === 0x2d ? 2 : 1));
    return true;
  }

  /** Advances past the digits at `start`, if there are any. */
  #digits(start: number): boolean {
    let at = start;
    while ((this.#byte(at) ^ 0x30) < 10) at++;
    if (at > start) this.at = at;
    return at > start;
  }

  #word(first: number): boolean {
    for (const word of words) {
      if (word[0] !== first) continue;
      for (let at = 1; at < word.length; at++) if (this.#byte(this.at + at) !== word[at]) return false;
      this.at += word.length;
      return true;
    }
    return false;
  }
}

function byteSet(characters: string): Uint8Array {
  const set = new Uint8Array(256);
  for (const byte of encoder.encode(characters)) set[byte] = 1;
  return set;
}
