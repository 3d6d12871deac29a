/**
 * Recognizes input that is meant to be one JSON value per line, but would become nonsense if it were split at newlines.
 * @module
 */

/** Only this much of an input is examined. */
const shapeHeadBytes = 64 << 10;

export type Misshape = "array" | "indented" | "carriage returns";

/** Completes "it …". */
export const misshapeTexts: Readonly<Record<Misshape, string>> = {
  array: "is a JSON array, not one JSON value per line",
  indented: "is indented JSON, not one JSON value per line",
  "carriage returns": "has lines that end with CR instead of LF",
};

/**
 * Examines the start of an input. A longer start gives the same result, once there is one.
 * @param needsObjects Fields are taken from each line, so even an array on a single line is a mistake.
 */
export function jsonMisshape(head: Uint8Array, needsObjects: boolean): Misshape | undefined {
  const text = textOf(head).trimStart();
  if (/^\[[ \t]*(\{[ \t]*)?[\r\n]\s*[{["\d]/.test(text)) return "array";
  if (/^\[\s*\{\s*"/.test(text) && (needsObjects || /^[^\n]*,[ \t\r]*\n/.test(text))) return "array";
  if (/^\{[ \t]*[\r\n]\s*"/.test(text)) return "indented";
  return /^[{[][^\r\n]*\r+[{[]/.test(text) ? "carriage returns" : undefined;
}

/** Whether an input starts like text of any kind whose lines end with CR, as on classic Mac OS. */
export function hasOnlyCarriageReturns(head: Uint8Array): boolean {
  return /^[^\r]+\r[^\r]/.test(textOf(head)) && !/[^\P{Cc}\t\r]/u.test(textOf(head));
}

function textOf(head: Uint8Array): string {
  return new TextDecoder().decode(head.subarray(0, shapeHeadBytes));
}
