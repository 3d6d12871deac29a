/**
 * Flags that several commands share, and parsers for flag values.
 * @module
 */
import { InvalidArgumentError, Option } from "commander";
import { parseBytes, parseDurationMs } from "../../base/units.ts";
import { isNodeId } from "../../model/node-id.ts";
import { exitCodes } from "./exit.ts";

/** Receives the exit code when a command ends. */
export type Ended = (exitCode: number) => void;

const fenceMaxBytes = 64;
const lifetimeMaxDays = 36_500;

/** Footer of every command's help. */
export const exitCodeHelp = `
Exit codes:
  ${exitCodes.ok}    success, or the output was closed early (| head)
  ${exitCodes.failed}    failure, explained on stderr; for verify and repair, this includes corrupt data
  ${exitCodes.usage}    invalid command line
  ${exitCodes.unreachable}    cannot connect to the node, lost the connection, or the node or its archive is not ready
  ${exitCodes.notFound}    no such stream, cursor, group, subscription or backup
  ${exitCodes.outcomeUnknown}    append or push lost the connection, and it is not known whether the request took effect
  ${exitCodes.interrupted}  stopped by SIGINT (Ctrl-C); serve and dev exit with 0 after a clean stop
  ${exitCodes.terminated}  stopped by SIGTERM; serve and dev exit with 0 after a clean stop
`;

/** The URLs in `--server`. */
export type Addresses = readonly [string, ...string[]];

const defaultServer = "http://127.0.0.1:8400";

export function serverOption(): Option {
  return new Option("--server <url>", "URL of a node, or several URLs separated by commas")
    .env("TAILRACE_SERVER")
    .default([defaultServer], JSON.stringify(defaultServer))
    .argParser(parseServers);
}

export function parseServers(text: string): Addresses {
  const [first = "", ...others] = parseList(text);
  return [parseServer(first), ...others.map(parseServer)];
}

function parseServer(text: string): string {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol !== "http:" && url?.protocol !== "https:") {
    throw new InvalidArgumentError("Give a URL such as http://127.0.0.1:8400.");
  }
  return text.replace(/\/+$/, "");
}

export function parseFolder(text: string): string {
  // Otherwise --data "$UNSET" would make the current folder the data folder.
  if (text === "") throw new InvalidArgumentError("Give the path of a folder.");
  return text;
}

export function parseFile(text: string): string {
  if (text === "") throw new InvalidArgumentError("Give the path of a file.");
  return text;
}

export function parseList(text: string): readonly string[] {
  return text.split(",").map((name) => name.trim());
}

/** Parses a node id or a region. These appear in replica addresses, file names and metric labels. */
export function parseName(text: string): string {
  if (!isNodeId(text)) {
    throw new InvalidArgumentError("Give 1 to 63 of the characters a-z, A-Z, 0-9, '.', '_' and '-'.");
  }
  return text;
}

/** A positive integer. */
export function parseCount(text: string): number {
  const count = /^\d+$/.test(text) ? Number(text) : 0;
  if (count < 1 || !Number.isSafeInteger(count)) throw new InvalidArgumentError("Give a whole number, 1 or more.");
  return count;
}

/** An offset, or any other non-negative integer. */
export function parseOffset(text: string): number {
  const offset = /^\d+$/.test(text) ? Number(text) : -1;
  if (offset < 0 || !Number.isSafeInteger(offset)) throw new InvalidArgumentError("Give a whole number, 0 or more.");
  return offset;
}

/** A producer's epoch. */
export function parseEpoch(text: string): number {
  const epoch = parseOffset(text);
  if (epoch >= 2 ** 32) throw new InvalidArgumentError("Give a whole number below 4294967296.");
  return epoch;
}

/** A fence token, encoded as UTF-8. */
export function parseFence(text: string): Uint8Array {
  const token = new TextEncoder().encode(text);
  if (token.length === 0 || token.length > fenceMaxBytes) {
    throw new InvalidArgumentError(`Give a text of 1 to ${fenceMaxBytes} bytes.`);
  }
  return token;
}

/** A size in bytes. */
export function parseSize(text: string): number {
  const bytes = parseBytes(text);
  if (bytes === undefined) throw new InvalidArgumentError("Give a size such as 64MiB or 1000000.");
  return bytes;
}

/** A time in whole seconds. */
export function parseSeconds(text: string): number {
  const ms = parseDurationMs(text);
  if (ms === undefined || ms % 1000 !== 0) throw new InvalidArgumentError("Give a time such as 90s, 12h or 7d.");
  return ms / 1000;
}

/**
 * Returns a parser for a duration within bounds. The parser yields milliseconds.
 * @param range The bounds as text for the error message, such as `1s to 7d`.
 */
export function durationBetween(minMs: number, maxMs: number, range: string): (text: string) => number {
  return (text) => {
    const ms = parseDurationMs(text);
    if (ms !== undefined && ms >= minMs && ms <= maxMs) return ms;
    const form = ms === undefined ? " Each number needs a unit (w, d, h, m, s or ms), the largest first: 1m30s." : "";
    throw new InvalidArgumentError(`Give a time from ${range}.${form}`);
  };
}

/**
 * The `--expires` flag.
 * @param defaultValue A duration, such as `1h`.
 */
export function lifetimeOption(help: string, defaultValue: string): Option {
  return new Option("--expires <time>", help)
    .default(parseLifetime(defaultValue), defaultValue)
    .argParser(parseLifetime);
}

/** The lifetime of a credential in seconds. It fits into a uint32. */
function parseLifetime(text: string): number {
  const seconds = parseSeconds(text);
  if (seconds < 1 || seconds > lifetimeMaxDays * 86_400) {
    throw new InvalidArgumentError(`Give a lifetime from 1s to ${lifetimeMaxDays}d.`);
  }
  return seconds;
}

/** Parses an optional limit: `none` and 0 turn it off. */
export function orNone(parse: (text: string) => number): (text: string) => number {
  return (text) => (text === "none" || text === "0" ? 0 : parse(text));
}

export function savePlanOption() {
  return new Option(
    "--save-plan <file>",
    "change nothing, and write what would be lost to this file (- for standard output)",
  ).conflicts(["plan", "acceptLoss"]);
}

/** @param action What the command does, such as "repair the folder". */
export function planOption(action: string) {
  return new Option(
    "--plan <file>",
    `${action}, unless more would be lost than this file lists (- for standard input)`,
  ).conflicts("acceptLoss");
}
