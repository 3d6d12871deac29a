/**
 * Sanitizes untrusted text for output. Control characters could forge lines or send commands to the terminal.
 * @module
 */

/** Replaces each run of control characters with a space. */
export function onOneLine(text: string): string {
  return text.replace(/\p{Cc}+/gu, " ");
}

/** Escapes control characters other than tab and newline, in the form `\x1b`. */
export function withoutEscapes(text: string): string {
  return text.replace(/[^\P{Cc}\t\n]/gu, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
}

/** The control characters that `JSON.stringify` leaves as they are. Terminals treat U+009B like ESC [. */
export const unescapedControls = /[\u007f-\u009f]/g;

export function terminalSafeJson(json: string): string {
  return json.replace(unescapedControls, (char) => `\\u00${char.charCodeAt(0).toString(16)}`);
}
