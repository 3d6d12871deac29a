import { withoutTokenSecrets } from "../base/token-secrets.ts";
import { LineOutput } from "../host/line-output.ts";
import { withoutEscapes } from "./one-line.ts";

let standardError: LineOutput | undefined;

/** Writes a line to standard error. The command goes on if nobody reads it. */
export function notice(text: string): void {
  writeError(`tailrace: ${text}\n`);
}

/** Writes whole lines to standard error. Logs may keep them, so they have no secrets. They quote users, so no escape sequences. */
export function writeError(lines: string): void {
  standardError ??= new LineOutput(2);
  standardError.write(withoutEscapes(withoutTokenSecrets(lines)));
}
