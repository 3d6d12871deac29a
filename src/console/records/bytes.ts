/**
 * Bytes as text and as hex, without loss.
 * @module
 */

const strictUtf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** A byte that is not UTF-8 is decoded as this code plus the byte: a lone surrogate, which no valid text has. */
export const invalidByteBase = 0xdc00;

/** `isBinary` checks this many bytes. */
const sampleBytes = 512;

/** Undefined if the bytes are not UTF-8. A byte order mark is kept. */
export function utf8Of(bytes: Uint8Array): string | undefined {
  try {
    return strictUtf8.decode(bytes);
  } catch {
    return undefined;
  }
}

/** The well-formed sequences of UTF-8 (RFC 3629) that have several bytes, or else one byte that is not ASCII. */
const sequence =
  /[\xc2-\xdf][\x80-\xbf]|(?:\xe0[\xa0-\xbf]|\xed[\x80-\x9f]|[\xe1-\xec\xee\xef][\x80-\xbf]|(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf])[\x80-\xbf]|[\x80-\xff]/g;

/** Decodes any bytes: see `invalidByteBase`. */
export function textOf(bytes: Uint8Array): string {
  const decode = (found: string) =>
    found.length === 1
      ? String.fromCharCode(invalidByteBase + found.charCodeAt(0))
      : strictUtf8.decode(Uint8Array.from(found, (byte) => byte.charCodeAt(0)));
  return (
    utf8Of(bytes) ??
    Array.from(bytes, (byte) => String.fromCharCode(byte))
      .join("")
      .replace(sequence, decode)
  );
}

/** The bytes from `start` to `end`, where each bound is moved forward to the start of a character. */
export function wholeCharacters(bytes: Uint8Array, start: number, end: number): Uint8Array {
  const boundary = (from: number) => {
    let at = from;
    while (at > 0 && at < from + 3 && ((bytes[at] ?? 0) & 0xc0) === 0x80) at++;
    return at;
  };
  return bytes.subarray(boundary(start), boundary(end));
}

/** Whether more than a fifth of the first characters are invalid, or are control characters that logs don't have. */
export function isBinary(bytes: Uint8Array): boolean {
  const sample = textOf(wholeCharacters(bytes, 0, sampleBytes)).replaceAll("\x1b", " ");
  return (sample.match(/(?![\t\n\r])[\p{Cc}\p{Cs}]/gu)?.length ?? 0) > sample.length / 5;
}

/** `00 ff 1a` */
export function hexOf(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/** Ignores white space and a leading `0x`. Undefined unless the rest is pairs of hex digits. */
export function parseHex(text: string): Uint8Array | undefined {
  const digits = text.replace(/^\s*0x|\s+/gi, "");
  if (digits.length % 2 !== 0 || /[^\da-f]/i.test(digits)) return undefined;
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
}
