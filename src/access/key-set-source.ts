/**
 * Reads the text of a key set (JWKS) from a file or a URL.
 * @module
 */
import { createReadStream } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import type { LookupFunction } from "node:net";
import { joinBytes } from "../base/bytes.ts";
import { bareJson } from "../base/credential-text.ts";
import { isLoopback } from "../base/loopback.ts";
import { decodeText } from "../base/text-file.ts";
import { errorCodeOf } from "../base/thrown.ts";
import { version } from "../base/version.ts";

export const keySetMaxBytes = 256 << 10;
const redirectsMax = 3;
/**
 * A file is polled at this interval. A file watcher would miss changes, because Kubernetes replaces a mounted file by
 * switching a symlink.
 */
const fileIntervalMs = 5_000;
/** A URL is polled at this interval, to notice keys that the issuer has withdrawn. */
const urlIntervalMs = 300_000;
/**
 * How long keys stay valid while their URL can't be fetched. Without this limit, an attacker who blocks access to the
 * URL could keep withdrawn keys in use. Files need no such limit: the operator controls them.
 */
export const urlKeysMaxMs = 3_600_000;

export interface KeySetSource {
  /** The file or the URL, for messages to the operator. */
  readonly name: string;
  readonly intervalMs: number;
  /** How long the known keys stay valid after the last successful read. */
  readonly knownKeysMaxMs: number;
  /** @throws {Error} The message is shown after "The key set could not be read:". */
  read(signal: AbortSignal): Promise<string>;
}

export function fileSource(path: string): KeySetSource {
  return {
    name: path,
    intervalMs: fileIntervalMs,
    knownKeysMaxMs: Number.POSITIVE_INFINITY,
    read: async () => bareJson(await readText(createReadStream(path))),
  };
}

/**
 * Connects without a proxy.
 * @param url Checked by `parseKeySetUrl`.
 */
export function urlSource(url: URL, lookup: LookupFunction): KeySetSource {
  return {
    // Omit the query string, which may contain a secret.
    name: url.origin + url.pathname,
    intervalMs: urlIntervalMs,
    knownKeysMaxMs: urlKeysMaxMs,
    read: (signal) => fetchText(url, lookup, signal),
  };
}

/**
 * Parses the URL of a key set. Plain HTTP is allowed only on loopback, because anyone who can alter the response can
 * sign tokens.
 * @throws {RangeError}
 */
export function parseKeySetUrl(text: string): URL {
  if (!URL.canParse(text)) {
    throw new RangeError("The URL of the key set is not valid. Use one such as https://HOST/.well-known/jwks.json.");
  }
  const url = new URL(text);
  if (url.username !== "" || url.password !== "") {
    throw new RangeError("The URL of the key set has a user name or a password. Remove them: key sets are public.");
  }
  if (url.protocol !== "https:" && !(url.protocol === "http:" && isLoopback(url.hostname))) {
    throw new RangeError("The URL of the key set must use https, or http on loopback. Use such a URL, or a file.");
  }
  return url;
}

/** Follows redirects only within the origin, because the operator trusts no other host. */
async function fetchText(url: URL, lookup: LookupFunction, signal: AbortSignal): Promise<string> {
  let target = url;
  for (let redirects = 0; redirects <= redirectsMax; redirects++) {
    const response = await get(target, lookup, signal);
    const { statusCode = 0, headers } = response;
    if (statusCode === 200) return await readText(response);
    response.destroy();
    const location = statusCode >= 300 && statusCode < 400 ? headers.location : undefined;
    if (location === undefined) throw new Error(`the server responded with status ${statusCode}, not 200`);
    if (!URL.canParse(location, target.href)) throw new Error("the server redirects to an invalid URL");
    target = new URL(location, target);
    if (target.origin !== url.origin) {
      throw new Error(`the server redirects to ${target.origin}. If you trust that server, configure its URL`);
    }
  }
  throw new Error(`the server redirects more than ${redirectsMax} times`);
}

/** Avoids `fetch`: on Bun and Deno it sends plain HTTP through the environment's proxy, even to loopback. */
function get(url: URL, lookup: LookupFunction, signal: AbortSignal): Promise<http.IncomingMessage> {
  const client = url.protocol === "https:" ? https : http;
  // Common firewall rules reject requests without a user agent.
  const headers = { accept: "application/jwk-set+json, application/json", "user-agent": `tailrace/${version}` };
  return new Promise((resolve, reject) => {
    client
      .get(url, { agent: false, headers, lookup, signal }, resolve)
      .on("error", (error) => reject(explained(error)));
  });
}

function explained(error: Error): Error {
  if (!/SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/.test(errorCodeOf(error))) return error;
  const hint = "If a private authority issued it, start the node with NODE_EXTRA_CA_CERTS set to that authority's file";
  return new Error(`the server's certificate is not trusted (${errorCodeOf(error)}). ${hint}`, { cause: error });
}

/** Reads the source into a string. Throws if the source exceeds `keySetMaxBytes`. */
async function readText(source: AsyncIterable<Uint8Array>): Promise<string> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of source) {
    bytes += chunk.length;
    if (bytes > keySetMaxBytes) throw new Error(`it is over the limit key_set_max_bytes of ${keySetMaxBytes}`);
    chunks.push(chunk);
  }
  return decodeText(joinBytes(chunks));
}
