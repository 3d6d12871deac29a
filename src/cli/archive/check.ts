/**
 * `tailrace archive check`.
 * @module
 */
import { strandedHint } from "../../archive/stranded.ts";
import { counted, formatBytes } from "../../base/units.ts";
import { isDeletion, toRequestError } from "../../client/common/errors.ts";
import { backoffMs, pause } from "../../client/common/retry.ts";
import { systemClock } from "../../host/clock.ts";
import type { ArchiveFault, CheckArchiveResponse } from "../../wire/gen/tailrace/v1/archive_pb.ts";
import { type CommandClient, pagesOf } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { exitCodes } from "../common/exit.ts";
import { requestMessage } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";
import { printResult } from "../common/output.ts";
import { loggedProgress, openBar, type Progress } from "../common/progress.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { withArchive } from "./call.ts";
import { type ReportedRun, reportStranded } from "./stranded.ts";

type Client = CommandClient["archive"];

interface Target {
  readonly name: string;
  /** Undefined for a stream that the user has named. */
  readonly id: bigint | undefined;
  readonly bytes: bigint;
}

interface Checked {
  readonly name: string;
  objects: number;
  bytes: number;
  readonly faults: { key: string | undefined; startOffset: number; endOffset: number; why: string }[];
  /** Why the check is incomplete. */
  error?: string;
  deleted?: true;
}

/** A check takes hours, so it must outlast an election. */
const triesMax = 6;
const slowNoticeMs = 10_000;
const faultsHint =
  "Objects whose records are still on the disks are replaced before those leave. Copy the others from a backup, which has them under the same keys, and check again. " +
  'For one object, run "aws s3 cp BACKUP/KEY ARCHIVE/KEY". For all missing ones of a stream, run "rclone copy --ignore-existing BACKUP/archive/ID ARCHIVE/archive/ID". ' +
  'Without a backup, trim the streams past those offsets. That deletes the earlier records too, so first save them with "tailrace read"';
const gapsHint =
  'A gap closes by itself if the archive has all its objects, and this cluster owns it. If "tailrace archive status" reports a loss, copy the missing objects from an earlier backup. ' +
  'Or run "tailrace archive salvage", save the records before the gap with "tailrace read", and trim the stream past the gap';

/** Resolves with the exit code. */
export function checkArchive(
  names: readonly string[],
  options: ClientOptions & { readonly prefix: string },
): Promise<number> {
  exitOnSignals();
  return withArchive(options.server, async (client, services) => {
    const total = { streams: 0, objects: 0, bytes: 0, faults: 0, gaps: 0, incomplete: 0 };
    for await (const target of targetsOf(client, names)) {
      total.streams += 1;
      const checked = await checkStream(client, target);
      await printResult(options, checked, textOf(checked));
      total.objects += checked.objects;
      total.bytes += checked.bytes;
      for (const { key } of checked.faults) total[key === undefined ? "gaps" : "faults"] += 1;
      total.incomplete += Number(checked.error !== undefined);
    }
    const { runs, outcome } = await reportStranded(services, options.prefix, names);
    if (runs.length > 0) notice(`${strandedHint}.`);
    for (const run of options.json ? runs : []) await printResult(options, strandedFacts(run), "");
    const found = [
      ...(total.faults > 0 ? [counted(total.faults, "fault")] : []),
      ...(total.gaps > 0 ? [counted(total.gaps, "gap")] : []),
      ...(runs.length > 0 ? [counted(runs.flatMap(({ keys }) => keys).length, "stranded object")] : []),
    ];
    const scope = `${counted(total.objects, "object")} (${formatBytes(total.bytes)}) of ${counted(total.streams, "stream")}`;
    const incomplete = total.incomplete === 0 ? "" : `; ${counted(total.incomplete, "stream")} could not be checked`;
    const hints = [...(total.faults > 0 ? [faultsHint] : []), ...(total.gaps > 0 ? [gapsHint] : [])];
    const hint = hints.length === 0 ? "" : `. ${hints.join(". ")}.`;
    if (!options.json)
      notice(
        `checked ${scope}: ${found.join(", ") || "0 faults"}${incomplete}${outcome === "complete" ? "" : "; stranded objects may be missed"}${hint}`,
      );
    return found.length + total.incomplete > 0 || outcome === "incomplete" ? exitCodes.failed : exitCodes.ok;
  });
}

function targetsOf(client: Client, names: readonly string[]): Iterable<Target> | AsyncIterable<Target> {
  if (names.length === 0) return archivedStreams(client, loggedProgress(systemClock, notice));
  return [...new Set(names)].map((name) => ({ name, id: undefined, bytes: 0n }));
}

/** Shows its progress, because among a million streams, many minutes may pass between two archived ones. */
export async function* archivedStreams(
  client: Pick<Client, "listArchivedStreams">,
  progress: Progress,
): AsyncIterable<Target> {
  const countPage = progress.step("checked pages of the list of streams");
  try {
    for await (const { streams } of pagesOf((pageToken) => retried(() => client.listArchivedStreams({ pageToken })))) {
      yield* streams;
      countPage();
    }
  } finally {
    progress.stop();
  }
}

/** @throws {RequestError} The node is unreachable, or rejects the caller or a name that the user gave. */
async function checkStream(client: Client, { name, id, bytes }: Target): Promise<Checked> {
  const checked: Checked = { name, objects: 0, bytes: 0, faults: [] };
  const bar = await openBar(bytes === 0n ? Number.NaN : Number(bytes), false, { hasRecords: false });
  let streamId = id;
  try {
    for (let startIndex: bigint | undefined = 0n; startIndex !== undefined;) {
      const request = { name, streamId, startIndex };
      const response: CheckArchiveResponse = await retried(() => client.checkArchive(request));
      checked.objects += Number(response.objects);
      checked.bytes += Number(response.bytes);
      checked.faults.push(...response.faults.map(faultOf));
      bar.update(checked.bytes, 0);
      ({ streamId, nextIndex: startIndex } = response);
    }
    return checked;
  } catch (thrown) {
    const error = toRequestError(thrown);
    if (streamId !== undefined && isDeletion(error)) return { ...checked, faults: [], deleted: true };
    const isAboutStream = error.kind === "refused" && (error.isPassing || error.reason === "CLUSTER_REFUSED");
    if (!isAboutStream) throw error;
    return { ...checked, error: requestMessage(error) };
  } finally {
    bar.stop();
  }
}

async function retried<T>(call: () => Promise<T>): Promise<T> {
  const slow = 'The check has made no progress for 10 s, and is still trying. "tailrace archive status" may show why.';
  const timer = setTimeout(() => notice(slow), slowNoticeMs);
  try {
    for (let tries = 1; ; tries++) {
      try {
        return await call();
      } catch (error) {
        if (tries === triesMax || !toRequestError(error).isPassing) throw error;
        await pause(backoffMs(tries));
      }
    }
  } finally {
    clearTimeout(timer);
  }
}

function strandedFacts({
  name,
  keys,
  bytes,
  startOffset,
  endOffset,
  salvaged,
}: ReportedRun): Checked & Pick<ReportedRun, "salvaged"> {
  return {
    name,
    objects: keys.length,
    bytes,
    faults: [{ key: keys[0], startOffset, endOffset, why: "stranded" }],
    salvaged,
  };
}

function faultOf({ key, startOffset, endOffset, why }: ArchiveFault): Checked["faults"][number] {
  return { key: key || undefined, startOffset: Number(startOffset), endOffset: Number(endOffset), why };
}

function textOf({ name, objects, bytes, faults, error, deleted }: Checked): string {
  const lines = faults.map(({ key, startOffset, endOffset, why }) => {
    const records =
      endOffset > startOffset ? `offsets ${startOffset} to ${endOffset - 1}` : `before offset ${endOffset}`;
    return key === undefined ? `${records} are ${why}` : `${records}: ${key} is ${why}`;
  });
  if (deleted) lines.push("deleted during the check");
  else if (error !== undefined) lines.push(`not checked completely. ${error}`);
  else if (faults.length === 0) lines.push(`${counted(objects, "object")} verified, ${formatBytes(bytes)}`);
  return lines.map((line) => onOneLine(`${name}: ${line}`)).join("\n");
}
