/**
 * `tailrace streams`: list, create, describe, set, fence, trim, delete.
 * @module
 */
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { clockToleranceMicros } from "../../base/clock-tolerance.ts";
import { fenceStream as fence } from "../../client/index.ts";
import { systemClock } from "../../host/clock.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { withClient } from "../connection.ts";
import { shownCredential } from "../credentials.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { notice } from "../notice.ts";
import { onOneLine, terminalSafeJson } from "../one-line.ts";
import { printResult, standardOutput } from "../output.ts";
import { isoOf, textOrBase64 } from "../read/json-printer.ts";
import { formatBytes, formatCount } from "../units.ts";
import { givenSettings, jsonOfSettings, type SettingsOptions, settingLines } from "./settings.ts";

export interface StreamsOptions {
  readonly server: string;
  readonly json?: boolean;
}

export interface ListOptions extends StreamsOptions {
  readonly prefix: string;
  readonly watch?: boolean;
  /** Milliseconds. */
  readonly interval?: number;
}

export interface CreateOptions extends StreamsOptions, SettingsOptions {}

export interface SetOptions extends StreamsOptions, SettingsOptions {
  readonly expectVersion?: number;
}

/** `tailrace streams ls`; resolves with the exit code. Prints each page as it arrives. */
export async function listStreams(options: ListOptions): Promise<number> {
  const output = standardOutput();
  let isEmpty = true;
  await withClient(options.server, async (client) => {
    let pageToken = "";
    let isFirst = true;
    do {
      const page = await client.streams.listStreams({ prefix: options.prefix, pageToken });
      if (options.json) for (const stream of page.streams) await printResult(options, jsonOf(stream), "");
      else await output.write(table(page.streams, isFirst));
      isFirst = false;
      isEmpty &&= page.streams.length === 0;
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
  });
  if (isEmpty && shownCredential() !== undefined) {
    notice('there is no stream that this caller may "read"');
  }
  return exitCodes.ok;
}

/** `tailrace streams create`; resolves with the exit code. */
export async function createStream(name: string, options: CreateOptions): Promise<number> {
  const settings = givenSettings(options);
  const { stream, created } = await withClient(options.server, (client) =>
    client.streams.createStream({ name, settings }),
  );
  const line = `${created ? "created" : "already exists:"} ${name} (id ${stream?.id})`;
  await printResult(options, { isNew: created, ...(stream && jsonOf(stream)) }, line);
  return exitCodes.ok;
}

/** `tailrace streams describe`; resolves with the exit code. */
export async function describeStream(name: string, options: StreamsOptions): Promise<number> {
  const { stream } = await withClient(options.server, (client) => client.streams.getStream({ name }));
  if (stream === undefined) return exitCodes.failed;
  await printResult(options, jsonOf(stream), description(stream));
  return exitCodes.ok;
}

/** `tailrace streams set`; resolves with the exit code. */
export async function setStream(name: string, options: SetOptions): Promise<number> {
  const settings = givenSettings(options);
  if (Object.keys(settings).length === 0) {
    throw new CommandError("no setting was given. Add --help to see the settings.", exitCodes.usage);
  }
  const { expectVersion } = options;
  const expected = expectVersion === undefined ? {} : { expectedSettingsVersion: BigInt(expectVersion) };
  const { stream } = await withClient(options.server, (client) =>
    client.streams.updateStream({ name, settings, ...expected }),
  );
  if (stream === undefined) return exitCodes.failed;
  const version = isHidden(stream) ? "" : `: settings version ${stream.settingsVersion}`;
  const line = `set ${name} (id ${stream.id})${version}`;
  await printResult(options, jsonOf(stream), line);
  return exitCodes.ok;
}

/**
 * `tailrace streams fence`; resolves with the exit code.
 * @param token An empty token clears the fence.
 */
export async function fenceStream(name: string, token: Uint8Array, options: StreamsOptions): Promise<number> {
  const { streamId, nextOffset } = await withClient(options.server, (client) => fence(client, name, token));
  const facts = { name, id: toPosition(streamId, "stream_id"), nextOffset };
  const verb = token.length > 0 ? "fenced" : "cleared the fence of";
  const line = `${verb} ${name} (id ${facts.id}): from offset ${nextOffset} on`;
  await printResult(options, facts, line);
  return exitCodes.ok;
}

/** `tailrace streams trim`; resolves with the exit code. */
export async function trimStream(name: string, logStart: number, options: StreamsOptions): Promise<number> {
  const { streamId, logStart: first } = await withClient(options.server, (client) =>
    client.streams.trimStream({ name, logStart: BigInt(logStart) }),
  );
  const facts = { name, id: toPosition(streamId, "stream_id"), logStart: toPosition(first, "log_start") };
  await printResult(options, facts, `trimmed ${name} (id ${facts.id}): begins at ${facts.logStart}`);
  return exitCodes.ok;
}

/** `tailrace streams rm`; resolves with the exit code. Stops at the first failure. */
export async function deleteStreams(names: readonly string[], options: StreamsOptions): Promise<number> {
  await withClient(options.server, async (client) => {
    for (const name of names) {
      const { streamId } = await client.streams.deleteStream({ name });
      await printResult(options, { name, id: toPosition(streamId, "stream_id") }, `deleted ${name} (id ${streamId})`);
    }
  });
  return exitCodes.ok;
}

/** The node knows that the stream exists, but not its current state. */
export function isUnavailable({ state }: Stream): boolean {
  return state === StreamState.UNAVAILABLE;
}

/** The caller may not read the stream, so the response omits its state and settings. */
function isHidden({ settingsVersion }: Stream): boolean {
  return settingsVersion === 0n;
}

/** Number of records kept. */
function recordsIn({ logStart, highWatermark }: Stream): number {
  return toPosition(highWatermark - logStart, "high_watermark");
}

function table(streams: readonly Stream[], withHead: boolean): string {
  const rows = streams.map((stream) => tableRow(stream));
  return (withHead ? [tableHead(), ...rows] : rows).map((line) => `${line}\n`).join("");
}

export function tableHead(withTime = true): string {
  return aligned(["RECORDS", "STORED", "LAST APPEND", "NAME"], withTime);
}

/** @param withTime Whether to include the time of the last append. */
export function tableRow(stream: Stream, withTime = true): string {
  const cells = [
    isUnavailable(stream) ? "?" : formatCount(recordsIn(stream)),
    isUnavailable(stream) ? "?" : formatBytes(Number(stream.storedBytes)),
    stream.lastAppendTime ? isoOf(stream.lastAppendTime).replace(/\.\d+Z$/, "Z") : "-",
    onOneLine(stream.name),
  ];
  return aligned(cells, withTime);
}

function aligned([records = "", stored = "", last = "", name = ""]: readonly string[], withTime: boolean): string {
  return [records.padStart(13), stored.padStart(9), ...(withTime ? [last.padEnd(20)] : []), name].join("  ");
}

/**
 * Append times never decrease, so after a node ran with a wrong clock, the last append time may be years in the future.
 */
function aheadOfClock({ seconds }: Timestamp): string {
  const isAhead = Number(seconds) * 1e6 > systemClock.nowMicros() + clockToleranceMicros;
  return isAhead ? " (in the future: a node ran with a wrong clock)" : "";
}

function description(stream: Stream): string {
  const { settings, firstAppendTime, lastAppendTime } = stream;
  const lines: [string, string][] = [
    ["name", stream.name],
    ["id", String(stream.id)],
    ["state", stateOf(stream.state)],
    ["created", stream.created ? isoOf(stream.created) : "-"],
    ["records", formatCount(recordsIn(stream))],
    ["log start", String(stream.logStart)],
    ["high watermark", String(stream.highWatermark)],
    ["first append", firstAppendTime ? isoOf(firstAppendTime) : "-"],
    ["last append", lastAppendTime ? `${isoOf(lastAppendTime)}${aheadOfClock(lastAppendTime)}` : "-"],
    ["stored", formatBytes(Number(stream.storedBytes))],
    ["next index", String(stream.nextIndex)],
    ["digest", Buffer.from(stream.digest).toString("hex")],
    ["fence", fenceText(stream.fence)],
    ["settings version", String(stream.settingsVersion)],
    ...settingLines(settings),
  ];
  return lines.map(([name, value]) => `${name.padEnd(18)} ${value}`).join("\n");
}

/** A stream for JSON output: positions as numbers, times in ISO 8601, the digest in hexadecimal. */
export function jsonOf(stream: Stream): object {
  const { settings, created, firstAppendTime, lastAppendTime } = stream;
  if (isHidden(stream)) return { name: stream.name, id: toPosition(stream.id, "id") };
  if (isUnavailable(stream)) {
    const { name, id, state, settingsVersion: version } = stream;
    const known = { name, id: toPosition(id, "id"), state: stateOf(state) };
    return { ...known, settingsVersion: toPosition(version, "settings_version"), settings: jsonOfSettings(settings) };
  }
  return {
    name: stream.name,
    id: toPosition(stream.id, "id"),
    state: stateOf(stream.state),
    created: created && isoOf(created),
    records: recordsIn(stream),
    logStart: toPosition(stream.logStart, "log_start"),
    highWatermark: toPosition(stream.highWatermark, "high_watermark"),
    firstAppendTime: firstAppendTime && isoOf(firstAppendTime),
    lastAppendTime: lastAppendTime && isoOf(lastAppendTime),
    storedBytes: toPosition(stream.storedBytes, "stored_bytes"),
    nextIndex: toPosition(stream.nextIndex, "next_index"),
    digest: Buffer.from(stream.digest).toString("hex"),
    ...(stream.fence.length > 0 ? textOrBase64("fence", stream.fence) : {}),
    settingsVersion: toPosition(stream.settingsVersion, "settings_version"),
    settings: jsonOfSettings(settings),
  };
}

/** Quotes a text token as JSON, so that no control character reaches the terminal. */
function fenceText(token: Uint8Array): string {
  if (token.length === 0) return "none";
  const [[name, text] = ["", ""]] = Object.entries(textOrBase64("token", token));
  return name === "token" ? terminalSafeJson(JSON.stringify(text)) : `base64 ${text}`;
}

function stateOf(state: StreamState): string {
  switch (state) {
    case StreamState.UNSPECIFIED:
      return "normal";
    case StreamState.READ_ONLY:
      return "read-only: its data is corrupt";
    case StreamState.DELETING:
      return "being deleted";
    case StreamState.UNAVAILABLE:
      return "unavailable: no replica can report its state";
    default:
      return `state ${state}, which this version does not know`;
  }
}
