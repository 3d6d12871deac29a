/**
 * Colours and live views for standard output on a terminal.
 * @module
 */

/** Escape sequences: move to the upper left, clear the rest of the line, clear the rest of the screen. */
const [home, clearLine, clearRest] = ["\u001b[H", "\u001b[K", "\u001b[J"];
/** Green, yellow, blue, magenta and cyan. Red would look like an error. */
const labelColors = [32, 33, 34, 35, 36];

/** Whether standard output is a terminal that understands escape sequences. */
export function isTerminal(): boolean {
  return process.stdout.isTTY === true && process.env["TERM"] !== "dumb";
}

/** Whether standard output gets colours. A non-empty `NO_COLOR` turns them off: https://no-color.org. */
export function usesColor(): boolean {
  return isTerminal() && !process.env["NO_COLOR"];
}

/** Colours a label. The same label gets the same colour in every run. */
export function colored(label: string): string {
  let sum = 0;
  for (let at = 0; at < label.length; at++) sum += label.charCodeAt(at);
  return `\u001b[${labelColors[sum % labelColors.length]}m${label}\u001b[0m`;
}

/** Adds escape sequences so that the lines replace the screen's content without flicker. */
export function redrawn(lines: string): string {
  return `${home}${lines.replaceAll("\n", `${clearLine}\n`)}${clearRest}`;
}
