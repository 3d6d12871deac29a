import { invalidField } from "./errors.ts";
import { withoutTokenSecrets } from "./token-secrets.ts";

export const streamNameMaxBytes = 255;

/**
 * Checks the name of a stream: 1 to 255 of `[a-zA-Z0-9._/-]`, without an empty, `.` or `..` segment. It accepts system
 * names, which start with `_`: the caller decides whether they are allowed.
 * @throws {TailraceError} `invalid_field`, naming `field`.
 */
export function checkStreamName(name: string, field: string): void {
  const todo = "Use 1 to 255 of a-z A-Z 0-9 . _ / -, with no empty, . or .. part between slashes";
  if (name.length === 0) throw invalidField(field, "the stream's name is empty", todo);
  const invalid = /[^a-zA-Z0-9._/-]/u.exec(name);
  if (invalid) throw invalidField(field, `the stream's name contains ${JSON.stringify(invalid[0])}`, todo);
  if (name.length > streamNameMaxBytes) {
    throw invalidField(field, `the stream's name is ${name.length} bytes long, more than ${streamNameMaxBytes}`, todo);
  }
  for (const segment of name.split("/")) {
    if (segment === "") throw invalidField(field, `"${name}" has an empty part`, todo);
    if (segment === "." || segment === "..") throw invalidField(field, `"${name}" has the part "${segment}"`, todo);
  }
}

/**
 * Checks that a new name or pattern contains no token secret, which lists, logs and metrics would expose.
 * @throws {TailraceError} `invalid_field`, naming `field`.
 */
export function checkNoSecret(name: string, field: string): void {
  if (withoutTokenSecrets(name) === name) return;
  const todo =
    "Give the name of a stream. Commands take the token from TAILRACE_TOKEN, requests from the header authorization";
  throw invalidField(field, `"${name}" is a token, not the name of a stream`, todo);
}

/** Whether the name belongs to a system stream, such as `_meta`. */
export function isSystemName(name: string): boolean {
  return name.startsWith("_");
}
