/**
 * `tailrace streams ls --watch`: lists the streams repeatedly, with their growth rates.
 * @module
 */

import { counted, formatBytes, formatCount, formatRate } from "../../base/units.ts";
import { type RequestError, stalenessOf, toRequestError } from "../../client/common/errors.ts";
import { pause } from "../../client/common/retry.ts";
import { inOrder, orderOf } from "../../client/list.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { totalBytesOf } from "../../wire/stream-size.ts";
import { connectToCluster } from "../common/cluster-connection.ts";
import { pagesOf } from "../common/connection.ts";
import { connectionNotices } from "../common/connection-notices.ts";
import { CommandError } from "../common/exit.ts";
import { sentences, whatFailed } from "../common/failure.ts";
import { shortTime } from "../common/iso-of.ts";
import { jsonLine, standardOutput } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { isTerminal, redrawn } from "../common/terminal.ts";
import { isUnavailable, jsonOf, type ListOptions, tableHead, tableRow } from "./streams.ts";

/**
 * A stream at one point in time. Rates are measured since the previous sample, and are undefined if they can't be
 * computed.
 */
interface Sample {
  readonly stream: Stream;
  /** Read from the monotonic clock. */
  readonly atMs: number;
  readonly recordsPerS?: number | undefined;
  readonly bytesPerS?: number | undefined;
}

const defaultIntervalMs = 2_000;
const pageSize = 1_000;
/** Each round makes the nodes load every stream, and takes about 2 kB here for each. */
const streamsMax = 200_000;
/** After this time without a response, the connection counts as dead. */
const pageMaxMs = 30_000;

/**
 * Runs until a signal ends the process.
 * @throws {RequestError} The first request fails, or the node rejects the caller.
 */
export async function watchStreams(options: ListOptions): Promise<never> {
  const { prefix = "", json, interval: intervalMs = defaultIntervalMs } = options;
  exitOnSignals();
  const { client } = connectToCluster(options.server, { discovers: true });
  const order = orderOf(options.order);
  const requestPage = async (pageToken: string) =>
    inOrder(order, await client.streams.listStreams({ prefix, order, pageSize, pageToken }, { timeoutMs: pageMaxMs }));
  const output = standardOutput();
  const notices = connectionNotices();
  const isLive = isTerminal() && !json;
  let last: ReadonlyMap<bigint, Sample> | undefined;
  let isLost = false;
  for (; ; await pause(intervalMs)) {
    const samples = new Map<bigint, Sample>();
    let staleness: RequestError | undefined;
    try {
      for await (const page of pagesOf(requestPage)) {
        staleness ??= stalenessOf(page);
        const atMs = performance.now();
        for (const stream of page.streams) samples.set(stream.id, sampleOf(stream, atMs, last?.get(stream.id)));
        if (samples.size > streamsMax) break;
      }
    } catch (error) {
      const failure = toRequestError(error);
      if (!failure.isThrottled && (last === undefined || !failure.isPassing)) throw failure;
      if (isLive)
        await output.write(screen(sentences(whatFailed(failure), "Trying again"), [...(last?.values() ?? [])]));
      else notices.onDisconnected(failure);
      isLost = true;
      continue;
    }
    if (samples.size > streamsMax)
      throw new CommandError(`Cannot watch more than ${formatCount(streamsMax)} streams. Choose fewer with --prefix`);
    if (isLost && !isLive) notices.onReconnected();
    if (!isLive) notices.onStaleness(staleness);
    isLost = false;
    const time = new Date().toISOString();
    const listed = [...samples.values()];
    if (json) await output.write(listed.map((sample) => sampleJson(time, sample)).join(""));
    else if (isLive) await output.write(screen(staleness?.message ?? summary(time, listed), listed));
    else await output.write(lines(time, listed, last === undefined));
    last = samples;
  }
}

function sampleOf(stream: Stream, atMs: number, before: Sample | undefined): Sample {
  if (before === undefined || isUnavailable(stream) || isUnavailable(before.stream)) return { stream, atMs };
  const perS = (grown: bigint) =>
    grown < 0n ? undefined : Math.round((Number(grown) * 1e5) / (atMs - before.atMs)) / 100;
  const recordsPerS = perS(stream.highWatermark - before.stream.highWatermark);
  // The byte rate is derived from the stored size. A trim reduces that size, so the rate is unknown after a trim.
  const isTrimmed = stream.logStart !== before.stream.logStart;
  return {
    stream,
    atMs,
    recordsPerS,
    bytesPerS: isTrimmed ? undefined : perS(totalBytesOf(stream) - totalBytesOf(before.stream)),
  };
}

function sampleJson(time: string, { stream, recordsPerS, bytesPerS }: Sample): string {
  return jsonLine({ time, ...jsonOf(stream), recordsPerS: recordsPerS ?? null, bytesPerS: bytesPerS ?? null });
}

/** Formats samples for a pipe. Each line includes the time, so that the output can be filtered line by line. */
function lines(time: string, samples: readonly Sample[], withHead: boolean): string {
  const rows = samples.map((sample) => `${time}  ${row(sample)}\n`);
  return `${withHead ? `${"TIME".padEnd(time.length)}  ${head}\n` : ""}${rows.join("")}`;
}

/**
 * Formats samples for a terminal. If not all streams fit, only the busiest are shown, because lines that scroll or wrap
 * can't be redrawn.
 */
function screen(title: string, samples: readonly Sample[]): string {
  const [height, width] = [process.stdout.rows || 24, process.stdout.columns || 80];
  const rowsMax = Math.max(height - 4, 1);
  const busiest = new Set(samples.toSorted((a, b) => (b.recordsPerS ?? 0) - (a.recordsPerS ?? 0)).slice(0, rowsMax));
  // If the rows are too wide, drop the time of the last append: the stream's name matters more.
  const withTime = samples.every((sample) => row(sample).length < width);
  const rows = samples.filter((sample) => busiest.has(sample)).map((sample) => row(sample, withTime));
  const more =
    samples.length > rowsMax ? [`and ${formatCount(samples.length - rowsMax)} more (only the busiest are shown)`] : [];
  const all = [title, `${rateHead}${tableHead(withTime)}`, ...rows, ...more];
  return redrawn(all.map((line) => `${line.slice(0, width - 1)}\n`).join(""));
}

function summary(time: string, samples: readonly Sample[]): string {
  const sum = (rate: "recordsPerS" | "bytesPerS") => samples.reduce((total, sample) => total + (sample[rate] ?? 0), 0);
  const rates = `${formatRate(sum("recordsPerS"))} records/s, ${formatBytes(Math.round(sum("bytesPerS")))}/s`;
  return `${shortTime(new Date(time))}  ${counted(samples.length, "stream")}, ${rates}`;
}

const rateHead = "RECORDS/S   BYTES/S  ";
const head = `${rateHead}${tableHead()}`;

function row({ stream, recordsPerS, bytesPerS }: Sample, withTime = true): string {
  const records = recordsPerS === undefined ? "-" : formatRate(recordsPerS);
  const bytes = bytesPerS === undefined ? "-" : formatBytes(Math.round(bytesPerS));
  return `${records.padStart(9)}  ${bytes.padStart(8)}  ${tableRow(stream, withTime)}`;
}
