/**
 * Text that others wrote, as a part of our output. Control characters could forge lines or command the terminal, so none goes out.
 * @module
 */

/** The text with a space for each run of control characters. */
export function onOneLine(text: string): string {
  return text.replace(/\p{Cc}+/gu, " ");
}

/** The text with each control character but tab and newline written as `\x1b`. */
export function withoutEscapes(text: string): string {
  return text.replace(/[^\P{Cc}\t\n]/gu, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
}

/** The same JSON, with the control characters escaped that `JSON.stringify` leaves: terminals obey U+009B as they do ESC [. */
export function terminalSafeJson(json: string): string {
  return json.replace(/[\u007f-\u009f]/g, (char) => `\\u00${char.charCodeAt(0).toString(16)}`);
}
