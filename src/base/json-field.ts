/**
 * Finds a field in the bytes of a JSON object. Avoids `JSON.parse`, which would round numbers beyond 2^53 and
 * needlessly build all other fields. Only the structure is checked: strings must be terminated, and brackets must be
 * balanced.
 * @module
 */

export const quote = 0x22;
export const backslash = 0x5c;
export const comma = 0x2c;
export const openBracket = 0x5b;
export const closeBracket = 0x5d;
export const openBrace = 0x7b;
export const closeBrace = 0x7d;
export const colon = 0x3a;
export const dot = 0x2e;

export const byteOrderMark = Uint8Array.of(0xef, 0xbb, 0xbf);

const strictUtf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/**
 * Returns the raw text of a field's value, including a string's quotes. Undefined if `json` is not an object, or lacks
 * the field.
 * @param path UTF-8. `a.b` is the field `b` of the object `a`, or a field named `a.b`. The last match wins.
 */
export function jsonField(json: Uint8Array, path: Uint8Array): Uint8Array | undefined {
  const start = skipSpace(json, startsWith(json, byteOrderMark) ? byteOrderMark.length : 0);
  if (json[start] !== openBrace) return undefined;
  const { found, end } = searchObject(json, start, path);
  return found && skipSpace(json, end) === json.length ? found : undefined;
}

/** Also returns the end of the object, or -1, so that each byte is read once, however deep the path is. */
function searchObject(
  json: Uint8Array,
  objectStart: number,
  path: Uint8Array,
): { found: Uint8Array | undefined; end: number } {
  let found: Uint8Array | undefined;
  let at = objectStart;
  do {
    const nameStart = skipSpace(json, ++at);
    const nameEnd = json[nameStart] === quote ? stringEnd(json, nameStart) : -1;
    if (nameEnd < 0) break;
    const colonAt = skipSpace(json, nameEnd);
    if (json[colonAt] !== colon) break;
    const start = skipSpace(json, colonAt + 1);
    const matched = matchedBytes(json, nameStart, nameEnd, path);
    const isParent = json[start] === openBrace && path[matched] === dot;
    const inner = isParent ? searchObject(json, start, path.subarray(matched + 1)) : undefined;
    const end = inner?.end ?? valueEnd(json, start);
    if (end < 0) return { found: undefined, end };
    if (end === start) break;
    found = matched === path.length ? json.subarray(start, end) : (inner?.found ?? found);
    at = skipSpace(json, end);
    if (json[at] === closeBrace) return { found, end: at + 1 };
  } while (json[at] === comma);
  return { found: undefined, end: valueEnd(json, at, 1) };
}

/** Decodes a JSON string to UTF-8. Undefined if it has escapes and is not valid Unicode. */
export function jsonStringBytes(written: Uint8Array): Uint8Array | undefined {
  if (!written.includes(backslash)) return written.subarray(1, -1);
  try {
    const text: string = JSON.parse(strictUtf8.decode(written));
    return /\p{Surrogate}/u.test(text) ? undefined : new TextEncoder().encode(text);
  } catch {
    return undefined;
  }
}

export function isJsonSpace(byte: number | undefined): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}

/**
 * If `path` begins with the field name in `json[start, end)`, returns the length of that name. Otherwise returns -1.
 */
function matchedBytes(json: Uint8Array, start: number, end: number, path: Uint8Array): number {
  for (let at = start + 1; at < end - 1; at++) {
    if (json[at] === backslash) {
      const name = jsonStringBytes(json.subarray(start, end));
      return name !== undefined && startsWith(path, name) ? name.length : -1;
    }
    if (json[at] !== path[at - start - 1]) return -1;
  }
  return end - start - 2;
}

function startsWith(bytes: Uint8Array, prefix: Uint8Array): boolean {
  return prefix.every((byte, at) => bytes[at] === byte);
}

function skipSpace(json: Uint8Array, start: number): number {
  let at = start;
  while (isJsonSpace(json[at])) at++;
  return at;
}

/** The position after the closing quote, or -1. */
function stringEnd(json: Uint8Array, start: number): number {
  for (let at = start + 1; at < json.length; at++) {
    if (json[at] === quote) return at + 1;
    if (json[at] === backslash) at++;
  }
  return -1;
}

/** The position after the value of an object's field, or -1. At `start`, the value has `open` open brackets. */
function valueEnd(json: Uint8Array, start: number, open = 0): number {
  let depth = open;
  for (let at = start; at >= 0 && at < json.length;) {
    const byte = json[at];
    if (depth === 0 && (byte === comma || byte === closeBrace || isJsonSpace(byte))) return at;
    if (byte === openBrace || byte === openBracket) depth++;
    else if (byte === closeBrace || byte === closeBracket) depth--;
    at = byte === quote ? stringEnd(json, at) : at + 1;
    if (depth === 0 && (byte === quote || byte === closeBrace || byte === closeBracket)) return at;
  }
  return -1;
}
