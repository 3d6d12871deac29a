import { LineOutput } from "../../host/line-output.ts";
import { withoutTokenSecrets } from "../../model/token-secrets.ts";
import { withoutEscapes } from "./one-line.ts";

let standardError: LineOutput | undefined;

/** Writes a line to standard error. The command continues even if nobody reads it. */
export function notice(text: string): void {
  writeError(`tailrace: ${text}\n`);
}

/**
 * Writes complete lines to standard error. Removes token secrets, because the lines may be logged, and escapes control
 * characters, because the lines may quote user input.
 */
export function writeError(lines: string): void {
  standardError ??= new LineOutput(2);
  standardError.write(withoutEscapes(withoutTokenSecrets(lines)));
}
