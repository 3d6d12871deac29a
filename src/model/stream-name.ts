import { invalidField } from "./errors.ts";
import { withoutTokenSecrets } from "./token-secrets.ts";

export const streamNameMaxBytes = 255;

/** Name and id of the catalogue's stream. A stream's id is also the number of its Raft group. */
export const metaName = "_meta";
export const metaGroup = 0;
/** Name of the stream with the cursors and groups of consumers. Only the nodes append to it and trim it. */
export const consumersName = "_consumers";

export const streamNameHint =
  `Use a name of 1 to ${streamNameMaxBytes} characters (a-z A-Z 0-9 . _ / -). ` +
  'Slashes separate path segments, which must not be empty, "." or ".."';

/**
 * Checks the name of a stream: see `streamNameHint` for the rules. System names, which start with `_`, are accepted:
 * the caller decides whether they are allowed.
 * @throws {TailraceError} `invalid_field`, naming `field`.
 */
export function checkStreamName(name: string, field: string): void {
  const fault = nameFault(name);
  if (fault !== undefined) throw invalidField(field, fault, streamNameHint);
}

/** Most names: no segment begins with a dot. */
const plainName = /^[\w-][\w.-]*(?:\/[\w-][\w.-]*)*$/;

/** Why no stream can have this name. Undefined for a valid name. */
export function nameFault(name: string): string | undefined {
  if (name.length <= streamNameMaxBytes && plainName.test(name)) return undefined;
  if (name.length === 0) return "the stream's name is empty";
  const invalid = /[^a-zA-Z0-9._/-]/u.exec(name);
  if (invalid) return `the stream's name contains ${JSON.stringify(invalid[0])}`;
  if (name.length > streamNameMaxBytes) {
    return `the stream's name is ${name.length} bytes long, but the maximum is ${streamNameMaxBytes}`;
  }
  for (const segment of name.split("/")) {
    if (segment === "") return `"${name}" has an empty path segment`;
    if (segment === "." || segment === "..") return `"${name}" has the path segment "${segment}"`;
  }
  return undefined;
}

/**
 * Checks that a new name or pattern contains no token secret, because names appear in listings, logs and metrics.
 * @throws {TailraceError} `invalid_field`, naming `field`.
 */
export function checkNoSecret(name: string, field: string): void {
  if (withoutTokenSecrets(name) === name) return;
  const hint =
    "Pass a stream name here. Put the token in TAILRACE_TOKEN for commands, or in the authorization header for requests";
  throw invalidField(field, `"${name}" is a token, not the name of a stream`, hint);
}

/** Whether the name belongs to a system stream, such as `_meta`. */
export function isSystemName(name: string): boolean {
  return name.startsWith("_");
}

/** The first two segments of a name, such as `users/alice`. Shared queues serve these parties round robin. */
export function partyOf(name: string): string {
  return name.split("/", 2).join("/");
}
