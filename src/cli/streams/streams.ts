/**
 * `tailrace streams`: list, create, fork, describe, set, fence, close, trim, delete, resume-retention.
 * @module
 */

import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { present } from "../../base/assert.ts";
import { clockToleranceMicros } from "../../base/clock-tolerance.ts";
import { counted, formatBytes, formatCount, hex } from "../../base/units.ts";
import { createChecked, ignoresLocalRetention } from "../../client/append/create.ts";
import { isDeletion, toRequestError } from "../../client/common/errors.ts";
import { whenAdmitted } from "../../client/common/retry.ts";
import { fenceStream as fence } from "../../client/index.ts";
import { inOrder, orderOf } from "../../client/list.ts";
import { byId } from "../../client/transport/guards.ts";
import { systemClock } from "../../host/clock.ts";
import { closedAs, type GivenCloseReason } from "../../model/close-reason.ts";
import { closeReasonIn, toCloseReason, unlessDone } from "../../wire/close-reason.ts";
import {
  type Branch,
  type ForkOrigin,
  type Stream,
  type StreamArchive,
  StreamState,
} from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { settingsMessage } from "../../wire/settings.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { noticeIfStale } from "../common/connection-notices.ts";
import { noticeNoneReadable } from "../common/credentials.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { isoOf, shortTime } from "../common/iso-of.ts";
import { notice } from "../common/notice.ts";
import { onOneLine, terminalSafeJson } from "../common/one-line.ts";
import { jsonLine, printResult, standardOutput } from "../common/output.ts";
import { jsonOfSettings, type SettingsOptions, settingLines, settingsOfFlags } from "../common/stream-settings.ts";
import { textOrBase64 } from "../read/json-printer.ts";
import { jsonOfSnapshot, snapshotText } from "./snapshots.ts";

export interface ListOptions extends ClientOptions {
  readonly prefix?: string;
  readonly order?: "name" | "newest";
  readonly limit?: number;
  readonly pageToken?: string;
  /** Milliseconds. */
  readonly interval?: number;
}

const pageStreamsMax = 100;

/** Prints each page as it arrives. */
export async function listStreams(options: ListOptions): Promise<void> {
  const { server, prefix = "", json, limit = Number.POSITIVE_INFINITY } = options;
  if (limit === 0) throw new CommandError("--limit must be 1 or more.", exitCodes.usage);
  const order = orderOf(options.order);
  let { pageToken = "" } = options;
  let head = `${tableHead()}\n`;
  let count = 0;
  let isStale = false;
  await withCluster(server, async (client) => {
    do {
      const pageSize = Math.min(limit - count, pageStreamsMax);
      const page = inOrder(order, await client.streams.listStreams({ prefix, order, pageSize, pageToken }));
      const { streams } = page;
      if (!isStale) isStale = noticeIfStale(page);
      const lines = streams.map((stream) => (json ? jsonLine(jsonOf(stream)) : `${tableRow(stream)}\n`)).join("");
      await standardOutput().write(json ? lines : head + lines);
      head = "";
      count += streams.length;
      pageToken = page.nextPageToken;
    } while (pageToken !== "" && count < limit);
  });
  if (count === 0) noticeNoneReadable("stream");
  if (pageToken !== "") notice(`there are more streams: continue with --page-token ${onOneLine(pageToken)}`);
}

export async function createStream(name: string, options: ClientOptions & SettingsOptions): Promise<void> {
  const settings = settingsMessage(settingsOfFlags(options));
  const { stream, created } = await withCluster(options.server, (client) =>
    whenAdmitted(() => createChecked(client, name, settings)),
  );
  const line = `${created ? "created" : "already exists:"} ${name} (id ${stream?.id})`;
  await printResult(options, { isNew: created, ...(stream && jsonOf(stream)) }, line);
}

interface ForkOptions extends ClientOptions, SettingsOptions {
  readonly at?: number;
}

export async function forkStream(
  { source, name }: { source: string; name: string },
  options: ForkOptions,
): Promise<void> {
  const settings = settingsMessage(settingsOfFlags(options));
  const request = { name, source, settings, endOffset: options.at === undefined ? undefined : BigInt(options.at) };
  const { stream, created, endOffset } = await withCluster(options.server, ({ streams }) =>
    whenAdmitted(() => streams.forkStream(request)),
  );
  const facts = { isNew: created, endOffset: toPosition(endOffset, "end_offset"), ...(stream && jsonOf(stream)) };
  const line = `${created ? "created" : "already exists:"} ${name} (id ${stream?.id}): fork of ${source} at offset ${endOffset}`;
  await printResult(options, facts, line);
}

export async function describeStream(name: string, options: ClientOptions): Promise<void> {
  const response = await withCluster(options.server, ({ streams }) => streams.getStream({ name }));
  noticeIfStale(response);
  const stream = present(response.stream, "the response has no stream");
  await printResult(options, jsonOf(stream), description(stream));
}

interface SetOptions extends ClientOptions, SettingsOptions {
  readonly expectVersion?: number;
}

export async function setStream(name: string, options: SetOptions): Promise<void> {
  const given = settingsOfFlags(options);
  if (Object.keys(given).length === 0) {
    throw new CommandError("no setting was given. Add --help to see the settings.", exitCodes.usage);
  }
  const { server, expectVersion } = options;
  const settings = settingsMessage(given);
  const expected = expectVersion === undefined ? {} : { expectedSettingsVersion: BigInt(expectVersion) };
  const response = await withCluster(server, ({ streams }) =>
    byId((streamId) => streams.updateStream({ name, streamId, settings, ...expected })),
  );
  const stream = present(response.stream, "the response has no stream");
  if (ignoresLocalRetention(settings, stream)) {
    const why = "the node is too old. It has changed the other settings";
    throw new CommandError(`cannot give "${name}" a local retention: ${why}. Upgrade all nodes.`);
  }
  const version = isHidden(stream) ? "" : `: settings version ${stream.settingsVersion}`;
  await printResult(options, jsonOf(stream), `set ${name} (id ${stream.id})${version}`);
}

/** @param token An empty token clears the fence. */
export async function fenceStream(name: string, token: Uint8Array, options: ClientOptions): Promise<void> {
  const { streamId, nextOffset } = await withCluster(options.server, (client) => fence(client, name, token));
  const facts = { name, id: toPosition(streamId, "stream_id"), nextOffset };
  const verb = token.length > 0 ? "fenced" : "cleared the fence of";
  await printResult(options, facts, `${verb} ${name} (id ${facts.id}): from offset ${nextOffset} on`);
}

interface CloseOptions extends ClientOptions {
  readonly reason: GivenCloseReason;
  readonly expectedOffset?: number;
  readonly fence?: Uint8Array;
}

export async function closeStream(name: string, options: CloseOptions): Promise<void> {
  const { server, fence, expectedOffset } = options;
  const request = {
    name,
    fence,
    closeReason: unlessDone(options.reason),
    expectedOffset: expectedOffset === undefined ? undefined : BigInt(expectedOffset),
  };
  const response = await withCluster(server, ({ streams }) =>
    byId((streamId) => streams.closeStream({ ...request, streamId })),
  );
  const { streamId, nextOffset, duplicate } = response;
  const closeReason = toCloseReason(response.closeReason);
  if (!duplicate && closeReason !== options.reason) {
    throw new CommandError(`Stream "${name}" was closed as done, because the node ignores --reason. Upgrade the node.`);
  }
  const how = closeReason === "done" ? "" : ` as ${closeReason}`;
  const facts = { name, id: toPosition(streamId, "stream_id"), nextOffset: toPosition(nextOffset, "next_offset") };
  const line = `${duplicate ? "already closed:" : "closed"} ${name} (id ${facts.id})${how}: ends at offset ${nextOffset}`;
  await printResult(options, { ...facts, wasClosed: duplicate, closeReason }, line);
}

interface TrimOptions extends ClientOptions {
  readonly dropSnapshot?: boolean;
}

export async function trimStream(name: string, offset: number, options: TrimOptions): Promise<void> {
  const request = { name, logStart: BigInt(offset), dropSnapshot: options.dropSnapshot === true };
  const { streamId, logStart } = await withCluster(options.server, ({ streams }) =>
    byId((id) => streams.trimStream({ ...request, streamId: id })),
  );
  const facts = { name, id: toPosition(streamId, "stream_id"), logStart: toPosition(logStart, "log_start") };
  const why = facts.logStart < offset ? ", because its snapshot needs that record (--drop-snapshot deletes both)" : "";
  await printResult(options, facts, `trimmed ${name} (id ${facts.id}): begins at ${facts.logStart}${why}`);
}

/** Stops at the first failure. */
export async function deleteStreams(names: readonly string[], options: ClientOptions): Promise<void> {
  await withCluster(options.server, async ({ streams }) => {
    for (const name of names) {
      const { streamId } = await byId((id) =>
        streams.deleteStream({ name, streamId: id }).catch((error: unknown) => {
          // An earlier try may have deleted the stream.
          if (!id || !isDeletion(toRequestError(error))) throw error;
          return { streamId: id };
        }),
      );
      await printResult(options, { name, id: toPosition(streamId, "stream_id") }, `deleted ${name} (id ${streamId})`);
    }
  });
}

interface ResumeOptions extends ClientOptions {
  readonly dryRun?: boolean;
}

export async function resumeRetention(patterns: string[], options: ResumeOptions): Promise<void> {
  const { server, dryRun = false } = options;
  const request = { streams: patterns.length > 0 ? patterns : ["*", "_*"], dryRun };
  const { count, streams, remaining } = await withCluster(server, (client) => client.streams.resumeRetention(request));
  const lines = [
    `${dryRun ? "would resume" : "resumed"} the retention of ${counted(count, "paused stream")}`,
    ...streams.map((name) => `  ${onOneLine(name)}`),
    ...(count > streams.length ? [`  and ${formatCount(count - streams.length)} more`] : []),
    ...(remaining > 0 ? [`still paused: ${counted(remaining, "other stream")}`] : []),
  ];
  await printResult(options, { count, streams, remaining, dryRun }, lines.join("\n"));
}

/** The node knows that the stream exists, but not its current state. */
export function isUnavailable({ state }: Stream): boolean {
  return state === StreamState.UNAVAILABLE;
}

/** Whether the response omits the stream's state and settings, because the caller has no permission to read it. */
function isHidden({ settingsVersion }: Stream): boolean {
  return settingsVersion === 0n;
}

/** Number of records kept. */
function recordsIn({ logStart, highWatermark }: Stream): number {
  return toPosition(highWatermark - logStart, "high_watermark");
}

export function tableHead(withTime = true): string {
  return aligned(["RECORDS", "STORED", "LAST APPEND", "NAME"], withTime);
}

/** @param withTime Whether to include the time of the last append. */
export function tableRow(stream: Stream, withTime = true): string {
  const { closed, archive } = stream;
  const notes = [
    ...(closed ? [closedAs(toCloseReason(stream.closeReason))] : []),
    ...(stream.retentionPaused ? ["retention paused"] : []),
    ...(archive ? [`${formatBytes(Number(archive.bytes))} archived`] : []),
  ];
  const cells = [
    isUnavailable(stream) ? "?" : formatCount(recordsIn(stream)),
    isUnavailable(stream) ? "?" : formatBytes(Number(stream.storedBytes)),
    shortTime(stream.lastAppendTime),
    `${onOneLine(stream.name)}${notes.length > 0 ? ` (${notes.join(", ")})` : ""}`,
  ];
  return aligned(cells, withTime);
}

function aligned([records = "", stored = "", last = "", name = ""]: readonly string[], withTime: boolean): string {
  return [records.padStart(13), stored.padStart(9), ...(withTime ? [last.padEnd(20)] : []), name].join("  ");
}

/**
 * Returns a note if the time is in the future. Append times never decrease, so if a node once ran with a wrong clock,
 * the last append time may be years ahead.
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
    [
      "state",
      stream.closed && stream.state === StreamState.UNSPECIFIED
        ? closedAs(toCloseReason(stream.closeReason))
        : stateOf(stream.state),
    ],
    ["created", stream.created ? isoOf(stream.created) : "-"],
    ...(stream.keptUntil ? [["kept until", isoOf(stream.keptUntil)] satisfies [string, string]] : []),
    ...(stream.forkedFrom ? [["forked from", originText(stream.forkedFrom)] satisfies [string, string]] : []),
    ...branchLines(stream),
    ["records", formatCount(recordsIn(stream))],
    ["log start", String(stream.logStart)],
    ["high watermark", String(stream.highWatermark)],
    ["first append", firstAppendTime ? isoOf(firstAppendTime) : "-"],
    ["last append", lastAppendTime ? `${isoOf(lastAppendTime)}${aheadOfClock(lastAppendTime)}` : "-"],
    ["stored", formatBytes(Number(stream.storedBytes))],
    ...(stream.archive ? archiveLines(stream.archive) : []),
    ...(stream.snapshot ? [["snapshot", snapshotText(stream.snapshot)] satisfies [string, string]] : []),
    ["next index", String(stream.nextIndex)],
    ["digest", hex(stream.digest)],
    ["fence", fenceText(stream.fence)],
    ["settings version", String(stream.settingsVersion)],
    ...settingLines(settings),
  ];
  return lines.map(([name, value]) => `${name.padEnd(21)} ${value}`).join("\n");
}

function branchLines({ branches, retentionPaused }: Stream): [string, string][] {
  const lines = branches.map(({ offset, time }): [string, string] => [
    "branch",
    `at offset ${offset}, ${time ? isoOf(time) : "-"}`,
  ]);
  if (retentionPaused) lines.push(["retention and expiry", 'paused until "tailrace streams resume-retention"']);
  return lines;
}

function archiveLines({ bytes, endOffset, localStart, totalBytes }: StreamArchive): [string, string][] {
  return [
    ["local start", String(localStart)],
    ["archived", `${formatBytes(Number(bytes))}, below offset ${endOffset}`],
    ["total size", formatBytes(Number(totalBytes))],
  ];
}

/** A stream for JSON output: positions as numbers, times in ISO 8601, the digest in hexadecimal. */
export function jsonOf(stream: Stream): object {
  const { name, created, firstAppendTime, lastAppendTime } = stream;
  const id = toPosition(stream.id, "id");
  if (isHidden(stream)) return { name, id };
  const state = stateOf(stream.state);
  const settingsVersion = toPosition(stream.settingsVersion, "settings_version");
  const settings = jsonOfSettings(stream.settings);
  if (isUnavailable(stream)) return { name, id, state, settingsVersion, settings };
  return {
    name,
    id,
    state,
    closed: stream.closed,
    closeReason: closeReasonIn(stream),
    created: created && isoOf(created),
    keptUntil: stream.keptUntil && isoOf(stream.keptUntil),
    forkedFrom: stream.forkedFrom && jsonOfOrigin(stream.forkedFrom),
    branches: stream.branches.length > 0 ? stream.branches.map(jsonOfBranch) : undefined,
    retentionPaused: stream.retentionPaused,
    records: recordsIn(stream),
    logStart: toPosition(stream.logStart, "log_start"),
    highWatermark: toPosition(stream.highWatermark, "high_watermark"),
    firstAppendTime: firstAppendTime && isoOf(firstAppendTime),
    lastAppendTime: lastAppendTime && isoOf(lastAppendTime),
    storedBytes: toPosition(stream.storedBytes, "stored_bytes"),
    archive: stream.archive && jsonOfArchive(stream.archive),
    snapshot: stream.snapshot && jsonOfSnapshot(stream.snapshot),
    nextIndex: toPosition(stream.nextIndex, "next_index"),
    digest: hex(stream.digest),
    ...(stream.fence.length > 0 ? textOrBase64("fence", stream.fence) : {}),
    settingsVersion,
    settings,
  };
}

function jsonOfBranch({ offset, time }: Branch): object {
  return { offset: toPosition(offset, "offset"), time: time && isoOf(time) };
}

function jsonOfArchive({ bytes, endOffset, localStart, totalBytes }: StreamArchive): object {
  return {
    bytes: toPosition(bytes, "bytes"),
    endOffset: toPosition(endOffset, "end_offset"),
    localStart: toPosition(localStart, "local_start"),
    totalBytes: toPosition(totalBytes, "total_bytes"),
  };
}

function originText({ source, sourceId, endOffset, partialBytes }: ForkOrigin): string {
  const partial = partialBytes === 0 ? "" : `, with ${counted(partialBytes, "byte")} of that record`;
  return `${source} (id ${sourceId}) at offset ${endOffset}${partial}`;
}

function jsonOfOrigin({ source, sourceId, endOffset, partialBytes }: ForkOrigin): object {
  return {
    source,
    sourceId: toPosition(sourceId, "source_id"),
    endOffset: toPosition(endOffset, "end_offset"),
    partialBytes,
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
