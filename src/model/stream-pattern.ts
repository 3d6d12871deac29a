/**
 * Patterns of stream names in policies, tokens and the command line. A pattern is the exact name of a stream, or a
 * prefix followed by one `*`: `orders/*`, `*`.
 * @module
 */
import { invalidField } from "./errors.ts";
import { checkNoSecret, checkStreamName, isSystemName, streamNameHint, streamNameMaxBytes } from "./stream-name.ts";

/** A valid prefix of a name: complete segments, then a possibly incomplete one. */
const validPrefix = /^(?:(?!\.{1,2}\/)[a-zA-Z0-9._-]+\/)*[a-zA-Z0-9._-]*$/;

/** @throws {TailraceError} `invalid_field`, naming `field`. */
export function checkStreamPattern(pattern: string, field: string): void {
  checkNoSecret(pattern, field);
  const starAt = pattern.indexOf("*");
  if (starAt < 0) {
    checkStreamName(pattern, field);
    return;
  }
  const shown = JSON.stringify(pattern.slice(0, streamNameMaxBytes + 1));
  if (starAt < pattern.length - 1) {
    const hint = "Use the exact name of a stream, or a prefix followed by one *, such as orders/*";
    throw invalidField(field, `${shown} has a * before its end`, hint);
  }
  if (starAt > streamNameMaxBytes || !validPrefix.test(pattern.slice(0, -1))) {
    throw invalidField(field, `no stream can have a name like ${shown}`, streamNameHint);
  }
}

export function isPrefixPattern(pattern: string): boolean {
  return pattern.endsWith("*");
}

/**
 * Whether the pattern covers the stream. Only a pattern that begins with `_` covers system streams. Listing streams
 * follows the same rule.
 */
export function coversStream(pattern: string, name: string): boolean {
  if (!pattern.endsWith("*")) return name === pattern;
  return name.startsWith(pattern.slice(0, -1)) && (isSystemName(pattern) || !isSystemName(name));
}

/** A set of patterns that finds those that cover a stream without visiting all of them. */
export class PatternSet {
  readonly #patterns: ReadonlySet<string>;
  readonly #prefixLengths: readonly number[];

  constructor(patterns: Iterable<string>) {
    this.#patterns = new Set(patterns);
    const prefixes = [...this.#patterns].filter((pattern) => pattern.endsWith("*"));
    this.#prefixLengths = [...new Set(prefixes.map(({ length }) => length - 1))];
  }

  covering(name: string): string[] {
    const found = new Set([name, ...this.#prefixLengths.map((length) => `${name.slice(0, length)}*`)]);
    return [...found].filter((pattern) => this.#patterns.has(pattern) && coversStream(pattern, name));
  }
}
