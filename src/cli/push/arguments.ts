/**
 * Parses the arguments of `tailrace push`. No error quotes a URL, a header or a secret.
 * @module
 */
import * as fs from "node:fs";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { bareValue } from "../../base/credential-text.ts";
import { parseIsoTime } from "../../base/iso-time.ts";
import { decodeText } from "../../base/text-file.ts";
import { formatBytes } from "../../base/units.ts";
import { parseStartPosition } from "../../client/read/start-position.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { cannotRead, readAtMost, standardInput } from "../common/input-file.ts";

export interface SecretFlags {
  readonly secret?: string;
  readonly secretFile?: string;
}

export interface HeaderFlags {
  readonly header?: readonly string[];
  readonly headerFile?: string;
  /** False with `--no-headers`. */
  readonly headers: boolean;
}

const fileMaxBytes = 64 << 10;

/** Parses `[PATTERN] [URL]`. A stream's name has no colon, so one argument can be either. Empty means not given. */
export function targetOf(words: readonly string[]): { streams: string; url: string } {
  const patterns = words.filter((word) => !word.includes(":"));
  const [streams = "", url = ""] = patterns.length === 0 ? ["", ...words] : words;
  if (words.includes("")) throw usage("the pattern or the URL is empty. Check the variables on the command line");
  if (patterns.length > 1 && patterns.every((word) => fs.existsSync(word))) {
    throw usage("the shell has replaced the pattern with the names of files. Put it in quotes, such as 'orders/*'");
  }
  if (patterns.length > 1 || words.length > patterns.length + 1 || streams.includes(":")) {
    throw usage(
      "give one pattern, then one URL, such as: tailrace push set billing 'orders/*' https://example.com/hook",
    );
  }
  return { streams, url };
}

/** The value of `--from`. */
export function timeOf(text: string, nowMs: number): Timestamp {
  const start = parseStartPosition(text === "now" ? "latest" : text, nowMs);
  if (start?.case === "appendTime") return start.value;
  if (start?.case === "earliest") return fromMicros(0);
  if (start?.case === "latest") return fromMicros(nowMs * 1_000);
  const offsetFault = start && "is an offset, but a subscription has a time for all its streams";
  const fault = offsetFault ?? parseIsoTime(text)?.fault ?? "is not a time";
  throw usage(`--from ${text} ${fault}. Give now, earliest, a time (2026-05-01T12:00:00Z), or an age (10m)`);
}

/** Empty if the node should generate the secret. */
export function secretOf({ secret, secretFile }: SecretFlags): string {
  const given = secretFile === undefined ? secret && bareValue(secret) : bareValue(textOf(secretFile, "--secret-file"));
  if (given === "") throw usage("the secret is empty. Leave out the flag to get a generated secret");
  return given ?? "";
}

/** Undefined if the stored headers should stay. */
export function headersOf({ header, headerFile, headers }: HeaderFlags): { name: string; value: string }[] | undefined {
  if (headers && header === undefined && headerFile === undefined) return undefined;
  const lines = headerFile === undefined ? [] : textOf(headerFile, "--header-file").split("\n");
  const fromFile = lines.flatMap((line, at) =>
    line.trim() === "" ? [] : headerOf(line, `line ${at + 1} of --header-file`),
  );
  if (headerFile !== undefined && fromFile.length === 0) {
    throw usage("--header-file has no headers. To remove the stored ones, give --no-headers");
  }
  return [...(header ?? []).map((line) => headerOf(line, "--header")), ...fromFile];
}

function headerOf(line: string, source: string): { name: string; value: string } {
  const [, name, value = ""] = /^([^\s:]+):(.*)$/s.exec(line.trim()) ?? [];
  if (name === undefined) throw usage(`${source} is not a header. Write it as 'Name: value'`);
  return { name, value: value.trim() };
}

function textOf(file: string, flag: string): string {
  let bytes: Uint8Array;
  try {
    bytes = readAtMost(file === "-" ? standardInput : file, fileMaxBytes + 1);
  } catch (error) {
    // The message leaves out the path, because a user may have given the content in its place.
    throw cannotRead(flag, error, exitCodes.usage);
  }
  if (bytes.length > fileMaxBytes) throw usage(`${flag} has more than ${formatBytes(fileMaxBytes)}. Check the name`);
  return decodeText(bytes);
}

function usage(message: string): CommandError {
  return new CommandError(`${message}.`, exitCodes.usage);
}
