/**
 * The encoding of any text, such as a user's id, as one segment of a stream name. Stored names depend on it, so it never
 * changes.
 * @module
 */

/**
 * The segment that stands for a name where a rule has `{sub}` or `{claim.NAME}`. ASCII letters, digits and `-` stand for
 * themselves. Each other byte of the name's UTF-8 becomes `_` and two upper-case hexadecimal digits, and the empty name
 * becomes `_`. No two names share a segment.
 * @example `users/${encodeName("auth0|123")}/chat` // "users/auth0_7C123/chat"
 */
export function encodeName(name: string): string {
  if (typeof name !== "string")
    throw new TypeError(`Cannot encode a name of type ${typeof name}. Pass the id as a string`);
  return name.replace(/[^a-zA-Z0-9-]/gu, escaped) || "_";
}

/** The inverse of `encodeName`. Undefined if no well-formed text has this segment. */
export function decodeName(segment: string): string | undefined {
  try {
    const name = segment === "_" ? "" : decodeURIComponent(segment.replaceAll("_", "%"));
    return encodeName(name) === segment ? name : undefined;
  } catch {
    return undefined;
  }
}

/** `TextEncoder` would give all unpaired surrogates the same bytes. Here each gets the three bytes of its number. */
function escaped(character: string): string {
  const unit = character.charCodeAt(0);
  const bytes = /\p{Cs}/u.test(character)
    ? [0xed, 0x80 | ((unit >> 6) & 0x3f), 0x80 | (unit & 0x3f)]
    : [...new TextEncoder().encode(character)];
  return bytes.map((byte) => `_${byte.toString(16).toUpperCase().padStart(2, "0")}`).join("");
}
