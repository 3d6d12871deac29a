/**
 * Decodes text files. Accepts a byte-order mark, which some editors add, and UTF-16, which PowerShell writes.
 * @module
 */
import { viewOf } from "./bytes.ts";

/** Decodes UTF-8, or UTF-16 if the byte-order mark says so. */
export function decodeText(bytes: Uint8Array): string {
  return new TextDecoder(utf16Of(bytes) ?? "utf-8").decode(bytes);
}

/**
 * Detects UTF-16 and UTF-32 by their byte-order mark. Text in these encodings can't be split at newline bytes, because
 * a newline takes several bytes. Returns undefined for all other data.
 */
export function wideEncoding(head: Uint8Array): "UTF-16" | "UTF-32" | undefined {
  if (isUtf32Text(head)) return "UTF-32";
  return isUtf16Text(head) ? "UTF-16" : undefined;
}

/** Also checks that the characters are valid, because binary data may start with the bytes of a byte-order mark. */
function isUtf32Text(head: Uint8Array): boolean {
  const view = viewOf(head);
  if (head.length < 8) return false;
  const isLittleEndian = view.getUint32(0, true) === 0xfeff;
  if (!isLittleEndian && view.getUint32(0) !== 0xfeff) return false;
  for (let at = 4; at + 4 <= head.length; at += 4) {
    const character = view.getUint32(at, isLittleEndian);
    if (character === 0 || character > 0x10ffff || (character >= 0xd800 && character < 0xe000)) return false;
  }
  return true;
}

function isUtf16Text(head: Uint8Array): boolean {
  const encoding = utf16Of(head);
  if (encoding === undefined || head.length < 4) return false;
  try {
    return !new TextDecoder(encoding, { fatal: true }).decode(head, { stream: true }).includes("\0");
  } catch {
    return false;
  }
}

function utf16Of([first, second]: Uint8Array): "utf-16le" | "utf-16be" | undefined {
  if (first === 0xff && second === 0xfe) return "utf-16le";
  return first === 0xfe && second === 0xff ? "utf-16be" : undefined;
}
