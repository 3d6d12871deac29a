/**
 * The value types of settings, with their parsers and formatters.
 * @module
 */
import * as path from "node:path";
import { InvalidArgumentError } from "commander";
import { ipRangesHint, readIpRange } from "../../base/ip-address.ts";
import { parseCount, parseFile, parseFolder, parseName, parseSeconds, parseSize } from "../common/options.ts";
import { parseAddress } from "./listen-address.ts";
import { parseSeed } from "./seed.ts";

export type Value = string | number | boolean | readonly string[];

export interface Kind {
  /** Placeholder for the value in the help. Undefined for a flag without a value. */
  readonly placeholder: string | undefined;
  /** The value is a comma-separated list or a YAML sequence. `parse` is called for each item. */
  readonly isList?: true;
  /** Whether an empty list is kept as a value. Otherwise it counts as not set. */
  readonly keepsEmpty?: true;
  /**
   * @param folder Folder of the config file that contains the value. Undefined for a flag or a variable.
   * @throws {InvalidArgumentError} The message describes the valid values.
   */
  parse(text: string, folder: string | undefined): string | number | boolean;
  /** The inverse of `parse`. Defaults to `String`. */
  format?(value: Value): string;
}

export const kinds = {
  text: { placeholder: "text", parse: (text) => text },
  /** The allowed values are in the setting's `choices` (see `schema.ts`). */
  choice: { placeholder: "choice", parse: (text) => text.toLowerCase() },
  name: { placeholder: "name", parse: parseName },
  count: { placeholder: "n", parse: (text) => parseCount(plainDigits(text)), format: String },
  size: { placeholder: "size", parse: (text) => parseSize(plainDigits(text)), format: formatSize },
  time: { placeholder: "time", parse: parseSeconds, format: formatTime },
  switch: { placeholder: "switch", parse: parseSwitch, format: formatSwitch },
  /** A switch whose flag takes no value. */
  flag: { placeholder: undefined, parse: parseSwitch, format: formatSwitch },
  folder: { placeholder: "folder", parse: (text, folder) => pathFrom(folder, parseFolder(text)) },
  file: { placeholder: "file", parse: (text, folder) => pathFrom(folder, parseFile(text)) },
  urlOrFile: { placeholder: "url or file", parse: parseUrlOrFile },
  bucketOrFolder: { placeholder: "location", parse: parseBucketOrFolder },
  issuerKeys: {
    placeholder: "list",
    isList: true,
    parse(text, folder) {
      const { issuer, keys } = parseIssuerKeys(text);
      return `${issuer}=${parseUrlOrFile(keys, folder)}`;
    },
  },
  address: { placeholder: "host:port", parse: checkAddress },
  reachableAddress: { placeholder: "host:port", parse: checkReachable },
  reachableUrl: { placeholder: "url", parse: checkReachableUrl },
  url: { placeholder: "url", parse: checkUrl },
  ratio: { placeholder: "ratio", parse: parseRatio },
  headers: { placeholder: "list", isList: true, parse: checkHeader },
  list: { placeholder: "list", isList: true, parse: checkItem },
  seeds: { placeholder: "list", isList: true, parse: checkSeed },
  origins: { placeholder: "list", isList: true, keepsEmpty: true, parse: parseOrigin },
  ranges: { placeholder: "list", isList: true, parse: checkRange },
} as const satisfies Record<string, Kind>;

export type KindName = keyof typeof kinds;
export type ValueOfKind<Name extends KindName> = (typeof kinds)[Name] extends { isList: true }
  ? readonly string[]
  : ReturnType<(typeof kinds)[Name]["parse"]>;

/**
 * Converts a number to plain digits. People write `10_000`, programs write `5000.0`, and Helm writes `1.048576e+06`.
 */
function plainDigits(text: string): string {
  if (/^\d+(_\d{3})+$/.test(text)) return text.replaceAll("_", "");
  return /^\d+(\.0+|(\.\d+)?e\+?\d+)$/i.test(text) ? String(Number(text)) : text;
}

function formatSize(bytes: number): string {
  return inLargestUnit(bytes, { TiB: 2 ** 40, GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10 }) ?? String(bytes);
}

function formatTime(seconds: number): string {
  return inLargestUnit(seconds, { d: 86_400, h: 3_600, m: 60 }) ?? `${seconds}s`;
}

function inLargestUnit(value: number, units: Record<string, number>): string | undefined {
  const found = Object.entries(units).find(([, scale]) => value > 0 && value % scale === 0);
  return found && `${value / found[1]}${found[0]}`;
}

function parseSwitch(text: string): boolean {
  if (/^(on|true|yes|1)$/i.test(text)) return true;
  if (/^(off|false|no|0)$/i.test(text)) return false;
  throw new InvalidArgumentError("Give on or off.");
}

function formatSwitch(isOn: boolean): string {
  return isOn ? "on" : "off";
}

/** A path in the config file is relative to that file, so that it doesn't depend on the working directory. */
function pathFrom(folder: string | undefined, given: string): string {
  if (folder === undefined) return given;
  // Reject `~` and variables. They are not expanded, so the node would create a folder with that literal name.
  if (/^~(\/|$)|^\$\w|\$\{/.test(given)) {
    throw new InvalidArgumentError("Give the whole path: ~ and variables are not expanded in the file.");
  }
  return path.resolve(folder, given);
}

function parseUrlOrFile(text: string, folder: string | undefined): string {
  return /^https?:/i.test(text) ? text : pathFrom(folder, parseFile(text));
}

/** The node checks a URL when it opens the store. */
function parseBucketOrFolder(text: string, folder: string | undefined): string {
  return /^[a-z][a-z0-9]*:/i.test(text) ? text : pathFrom(folder, parseFolder(text));
}

/** Reads `ISSUER=KEYS`. The URL of a key set may contain "=", but that of an issuer has no query. */
export function parseIssuerKeys(text: string): { issuer: string; keys: string } {
  const [, issuer, keys] = /^([^=]+?)\s*=\s*(.+)$/.exec(text) ?? [];
  if (issuer !== undefined && keys !== undefined) return { issuer, keys };
  throw new InvalidArgumentError("Give ISSUER=URL or ISSUER=FILE for each issuer, separated by commas.");
}

function checkAddress(text: string): string {
  if (parseAddress(text) === undefined) throw new InvalidArgumentError("Give HOST:PORT, such as 127.0.0.1:8400.");
  return text;
}

function checkReachable(text: string): string {
  const address = parseAddress(text);
  if (address === undefined || address.port === 0 || isWildcard(address.host)) {
    throw new InvalidArgumentError("Give a HOST:PORT that other nodes can reach, such as 10.0.0.1:8401.");
  }
  return text;
}

function checkReachableUrl(text: string): string {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  const isHttp = url?.protocol === "http:" || url?.protocol === "https:";
  if (!isHttp || isWildcard(url.hostname.replace(/^\[|\]$/g, ""))) {
    throw new InvalidArgumentError("Give a URL that clients can reach, such as http://10.0.0.1:8400.");
  }
  return text.replace(/\/+$/, "");
}

function checkUrl(text: string): string {
  if (URL.canParse(text) && /^https?:$/.test(new URL(text).protocol)) return text;
  throw new InvalidArgumentError("Give a URL that begins with http:// or https://.");
}

function parseRatio(text: string): number {
  const ratio = /^[\d.]+(e-?\d+)?$/i.test(text) ? Number(text) : Number.NaN;
  if (ratio <= 1) return ratio;
  throw new InvalidArgumentError("Give a number from 0 to 1, such as 0.01 for one in a hundred.");
}

function checkHeader(text: string): string {
  parseHeader(text);
  return text;
}

/** Reads `NAME=VALUE` as in `OTEL_EXPORTER_OTLP_HEADERS`. @throws {InvalidArgumentError} */
export function parseHeader(text: string): [name: string, value: string] {
  const [, name = "", value = ""] = /^(.*?)\s*=\s*(.*)$/.exec(text) ?? [];
  try {
    const header: [string, string] = [name, decodeURIComponent(value)];
    new Headers([header]);
    return header;
  } catch {
    throw new InvalidArgumentError(
      "Give NAME=VALUE, separated by commas. In a value, write a comma as %2C and % as %25.",
    );
  }
}

/** A wildcard address is valid for listening, but not as an address that others connect to. */
function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || host === "::";
}

function checkItem(text: string): string {
  if (text === "") throw new InvalidArgumentError("Give one or more values, separated by commas.");
  return text;
}

function checkSeed(text: string): string {
  parseSeed(text);
  return text;
}

/** Normalizes an origin to the form in which browsers send it. */
function parseOrigin(text: string): string {
  const origin = text.replace(/\/$/, "");
  if (origin === "*") return origin;
  const url = URL.canParse(origin) ? new URL(origin) : undefined;
  // Browser extensions and desktop apps use custom schemes, for which `URL` has no origin.
  const isWeb = url?.protocol === "http:" || url?.protocol === "https:";
  const isOrigin = isWeb ? url.href === `${url.origin}/` : /^[a-z][a-z0-9+.-]*:\/\/[^/?#]+$/i.test(origin);
  if (url === undefined || !isOrigin) {
    throw new InvalidArgumentError(
      "Give origins without a path, such as https://app.example,http://10.0.0.5:3000, or '*' for all.",
    );
  }
  return isWeb ? url.origin : origin.toLowerCase();
}

function checkRange(text: string): string {
  try {
    readIpRange(checkItem(text));
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new InvalidArgumentError(`${error.message}. ${ipRangesHint}.`);
  }
  return text;
}
