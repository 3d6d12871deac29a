/**
 * Locates a syntax error in JSON. The errors of `JSON.parse` differ between runtimes, and some have no position.
 * @module
 */

export interface JsonSyntaxError {
  /** Counts from 1, as `column` does. */
  readonly line: number;
  readonly column: number;
  /** The token that is expected at that position. */
  readonly expected: string;
}

const space = /[ \t\r\n]*/y;
/** Matches a string up to its closing quote, or up to its first invalid character. */
const stringStart = /"(?:[ !#-[\]-\uffff]+|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*/y;
const literal = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y;

/** The first syntax error. Undefined if the text is valid JSON. */
export function findJsonSyntaxError(text: string): JsonSyntaxError | undefined {
  let at = 0;
  /** The closing brackets of the open objects and lists. */
  const closers: string[] = [];
  const skip = (pattern: RegExp): boolean => {
    pattern.lastIndex = at;
    const isMatch = pattern.test(text);
    if (isMatch) at = pattern.lastIndex;
    return isMatch;
  };
  const take = (character: string): boolean => {
    skip(space);
    if (text[at] !== character) return false;
    at++;
    return true;
  };
  const error = (expected: string): JsonSyntaxError => {
    const lines = text.slice(0, at).split(/\r\n?|\n/);
    return { line: lines.length, column: (lines.at(-1)?.length ?? 0) + 1, expected };
  };
  const stringEnd = "a closing quote, or a valid escape";

  for (;;) {
    skip(space);
    if (closers.at(-1) === "}") {
      if (!skip(stringStart)) return error("a name in double quotes");
      if (text[at] !== '"') return error(stringEnd);
      at++;
      if (!take(":")) return error("a colon");
    }
    const closer = take("{") ? "}" : take("[") ? "]" : undefined;
    if (closer !== undefined) {
      if (!take(closer)) {
        closers.push(closer);
        continue;
      }
    } else if (skip(stringStart)) {
      if (text[at] !== '"') return error(stringEnd);
      at++;
    } else if (!skip(literal)) return error("a value");
    for (;;) {
      const open = closers.at(-1);
      skip(space);
      if (open === undefined) return at === text.length ? undefined : error("the end of the text");
      if (take(",")) break;
      if (!take(open)) return error(`a comma or ${open}`);
      closers.pop();
    }
  }
}
