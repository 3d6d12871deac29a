/**
 * The access token that the command line presents to nodes. It comes from the environment or a file, never from an
 * argument, because other users of the machine can see a process's arguments.
 * @module
 */
import * as fs from "node:fs";
import { bareValue } from "../../base/credential-text.ts";
import { isLoopback } from "../../base/loopback.ts";
import { decodeText } from "../../base/text-file.ts";
import { CommandError, exitCodes } from "./exit.ts";
import { cannotRead, readAtMost } from "./input-file.ts";

export interface BearerToken {
  /** The variable or file that the token comes from. */
  readonly source: string;
  /** The token for a new call. */
  current(): string;
}

/** Larger than any header that a node accepts. */
const fileMaxBytes = 64 << 10;

/** @throws {CommandError} The text is not a valid token. */
export function tokenOf(text: string, source: string): BearerToken {
  const token = tokenIn(text, source);
  return { source, current: () => token };
}

/**
 * Rereads the token from a file for each call, because programs that renew short-lived tokens replace the file. While
 * the file can't be read, the last token stays in use.
 * @throws {CommandError} The first read finds no valid token.
 */
export function tokenInFile(file: string): BearerToken {
  const read = () => tokenIn(readStart(file), file);
  let used = read();
  // A pipe, as in --token-file <(command), can be read only once.
  if (!fs.statSync(file).isFile()) return tokenOf(used, file);
  return {
    source: file,
    current() {
      try {
        used = read();
      } catch {
        // The file is being replaced.
      }
      return used;
    },
  };
}

/** Whether a connection to this URL keeps the token off the network, or encrypts it. */
export function mayHaveToken(server: string): boolean {
  const { protocol, hostname } = new URL(server);
  return protocol === "https:" || isLoopback(hostname);
}

/** @throws {CommandError} A connection to this URL would expose the token on the network. */
export function checkMayHaveToken(server: string): void {
  if (mayHaveToken(server)) return;
  throw new CommandError(
    `the access token is not sent to ${server}: without TLS, others on the network can read it. Use https:// in --server.`,
    exitCodes.usage,
  );
}

/** Errors don't quote the text, because it may be a secret. */
function tokenIn(text: string, source: string): string {
  const token = bareValue(text);
  if (token === "") throw new CommandError(`${source} is empty. Put an access token into it.`);
  if (/^[\w\-.~+/]+=*$/.test(token)) return token;
  throw new CommandError(`${source} has no access token: it must contain only the token, without spaces or quotes.`);
}

function readStart(file: string): string {
  try {
    return decodeText(readAtMost(file, fileMaxBytes));
  } catch (error) {
    throw cannotRead(file, error);
  }
}
