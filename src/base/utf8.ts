/**
 * Validates UTF-8 in place. A `TextDecoder` needs a view and makes a string, which is slow for many short texts.
 * @module
 */

export function isUtf8(bytes: Uint8Array, start: number, end: number): boolean {
  let at = start;
  while (at < end) {
    const first = bytes[at++] ?? 0;
    if (first < 0x80) continue;
    if (first < 0xc2 || first > 0xf4) return false;
    // These bounds exclude overlong forms, surrogates, and code points beyond U+10FFFF.
    const second = bytes[at++] ?? 0;
    if (second < (first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80)) return false;
    if (second > (first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf)) return false;
    if (first >= 0xe0 && ((bytes[at++] ?? 0) & 0xc0) !== 0x80) return false;
    if (first >= 0xf0 && ((bytes[at++] ?? 0) & 0xc0) !== 0x80) return false;
  }
  return at === end;
}
