/**
 * Indents JSON without parsing its values. Only the white space between tokens changes, so numbers, escapes, repeated
 * names and their order stay as they were written.
 * @module
 */
import { createScanner } from "jsonc-parser";

export interface JsonPiece {
  /** `plain` is punctuation and white space. */
  readonly kind: "name" | "string" | "literal" | "plain";
  text: string;
}

/** Deeper levels stay on one line. Otherwise the indentation of `[[[[…` would grow with the square of its length. */
const indentMaxDepth = 24;

/**
 * Lays out the characters from `start` to `end`. A token that crosses one of these bounds is cut there.
 * @param json Must be valid.
 */
export function layOutJson(json: string, start: number, end: number): JsonPiece[] {
  const pieces: JsonPiece[] = [];
  const add = (kind: JsonPiece["kind"], text: string) => {
    const last = pieces.at(-1);
    if (kind === "plain" && last?.kind === "plain") last.text += text;
    else pieces.push({ kind, text });
  };
  const scanner = createScanner(json, true);
  const open: string[] = [];
  let previous = "";
  for (scanner.scan(); scanner.getTokenOffset() < Math.min(end, json.length); scanner.scan()) {
    const from = scanner.getTokenOffset();
    const first = json.charAt(from);
    const isClosing = first === "}" || first === "]";
    const isFirst = previous === "{" || previous === "[";
    const beginsLine = (isClosing ? !isFirst : isFirst || previous === ",") && open.length <= indentMaxDepth;
    if (isClosing) open.pop();
    if (scanner.getPosition() > start) {
      if (pieces.length > 0 && beginsLine) add("plain", "\n");
      if (from >= start && beginsLine) add("plain", "  ".repeat(open.length));
      if (from >= start && previous === ":") add("plain", " ");
      const isName = open.at(-1) === "{" && previous !== ":";
      const kind = first === '"' ? (isName ? "name" : "string") : /[-\w]/.test(first) ? "literal" : "plain";
      add(kind, json.slice(Math.max(from, start), Math.min(scanner.getPosition(), end)));
    }
    if (first === "{" || first === "[") open.push(first);
    previous = first;
  }
  return pieces;
}
