import { type StrandedRun, strandedLine } from "../../archive/stranded.ts";
import { counted } from "../../base/units.ts";
import { toRequestError } from "../../client/common/errors.ts";
import { streamNameMaxBytes } from "../../model/stream-name.ts";
import { StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { type CommandClient, pagesOf } from "../common/connection.ts";
import { isUnknownServer, requestMessage } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";

/** Of the first object's digest, to tell apart the histories of a stream. */
const digestDigits = 8;
const slowNoticeMs = 30_000;

export interface ReportedRun extends StrandedRun {
  /** The copies that exist now. Undefined if they can't be listed. */
  readonly salvaged: { readonly records: number; readonly streams: string[] } | undefined;
}

export interface Stranded {
  readonly runs: ReportedRun[];
  /** `unsupported`: the node is too old to know. */
  readonly outcome: "complete" | "incomplete" | "unsupported";
}

/**
 * Lists the stranded objects, and names them and any failure on standard error.
 * @param prefix Of the streams with salvaged records.
 * @param names Only of the streams that had these names. Empty for all.
 */
export async function reportStranded(
  client: CommandClient,
  prefix: string,
  names: readonly string[] = [],
): Promise<Stranded> {
  const runs: ReportedRun[] = [];
  const failures: string[] = [];
  const isChosen = (name: string) => names.length === 0 || names.includes(name);
  const slow = "Still searching for stranded objects. The node compares each archived stream with its objects.";
  const timer = setInterval(() => notice(slow), slowNoticeMs);
  try {
    for await (const page of pagesOf((pageToken) => client.archive.listStrandedObjects({ pageToken }))) {
      for (const { name, message } of page.failures) if (name === "" || isChosen(name)) failures.push(message);
      for (const { streamId, name, contentType, startOffset, endOffset, keys, bytes } of page.runs) {
        if (!isChosen(name)) continue;
        const run = {
          streamId: Number(streamId),
          name,
          contentType,
          startOffset: Number(startOffset),
          endOffset: Number(endOffset),
          keys,
          bytes: Number(bytes),
        };
        runs.push({ ...run, salvaged: await copiesOf(client, prefix, run) });
      }
    }
  } catch (thrown) {
    const error = toRequestError(thrown);
    if (isUnknownServer(error)) {
      notice(
        "The node is too old to find stranded objects, and its sweep deletes all streams that the cluster lacks. Upgrade all nodes.",
      );
      return { runs, outcome: "unsupported" };
    }
    if (error.kind !== "refused" || !(error.isPassing || error.reason === "CLUSTER_REFUSED")) throw error;
    failures.push(requestMessage(error));
  } finally {
    clearInterval(timer);
  }
  for (const line of [...runs.map((run) => `${strandedLine(run)}; ${salvageText(run, prefix)}`), ...failures])
    notice(onOneLine(line));
  return { runs, outcome: failures.length === 0 ? "complete" : "incomplete" };
}

/** The name of the stream for a run's records from `startOffset` on, which is in the object `key`. */
export function copyNameOf(prefix: string, run: StrandedRun, key: string, startOffset: number): string {
  const suffix = `/${startOffset}-${key.slice(-digestDigits)}`;
  const isUsable = run.name !== "" && (prefix + run.name + suffix).length <= streamNameMaxBytes;
  return prefix + (isUsable ? run.name : run.streamId) + suffix;
}

/** Asks the streams themselves, so that a copy that is incomplete, trimmed or deleted doesn't pass for a whole one. */
async function copiesOf(client: CommandClient, prefix: string, run: StrandedRun): Promise<ReportedRun["salvaged"]> {
  const folders = [run.startOffset, run.endOffset].map((offset) =>
    copyNameOf(prefix, run, run.keys[0] ?? "", offset).replace(/[^/]*$/, ""),
  );
  const copies: { name: string; start: number; end: number }[] = [];
  try {
    for (const folder of new Set(folders)) {
      for await (const page of pagesOf((pageToken) => client.streams.listStreams({ prefix: folder, pageToken }))) {
        for (const { name, state, logStart, highWatermark } of page.streams) {
          const first = Number.parseInt(name.slice(folder.length), 10);
          if (!run.keys.some((key) => copyNameOf(prefix, run, key, first) === name)) continue;
          if (state === StreamState.UNAVAILABLE) return undefined;
          copies.push({ name, start: first + Number(logStart), end: first + Number(highWatermark) });
        }
      }
    }
  } catch (error) {
    if (toRequestError(error).kind !== "refused") throw error;
    return undefined;
  }
  let [records, countedEnd] = [0, run.startOffset];
  for (const { start, end } of copies.sort((a, b) => a.start - b.start)) {
    records += Math.max(Math.min(end, run.endOffset) - Math.max(start, countedEnd), 0);
    countedEnd = Math.max(countedEnd, end);
  }
  return { records, streams: copies.map(({ name }) => name) };
}

function salvageText({ salvaged, startOffset, endOffset }: ReportedRun, prefix: string): string {
  if (salvaged === undefined) return `can't list the copies under ${prefix}`;
  if (salvaged.records === 0) return `not salvaged under ${prefix}`;
  const part = salvaged.records < endOffset - startOffset ? `only ${counted(salvaged.records, "record")} ` : "";
  return `${part}salvaged into ${salvaged.streams.join(", ")}`;
}
