/**
 * `tailrace read`: prints the records of a stream, or writes them to a file.
 * @module
 */

import { present } from "../../base/assert.ts";
import { recycle } from "../../base/buffer-pool.ts";
import { formatBytes, formatCount, formatRecords, hex } from "../../base/units.ts";
import type { NodeClient } from "../../client/common/client.ts";
import { atOffset, type ReadPart, RequestError, recordsOf } from "../../client/index.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { connectToCluster } from "../common/cluster-connection.ts";
import { type Connection, requestFailure } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { isoOf } from "../common/iso-of.ts";
import { notice } from "../common/notice.ts";
import { standardOutput } from "../common/output.ts";
import { openBar, type Progress } from "../common/progress.ts";
import { exitOnSignals, stopSignal } from "../common/stop-signal.ts";
import { noticeClose } from "./close-notice.ts";
import { JsonPrinter } from "./json-printer.ts";
import { LinePrinter } from "./line-printer.ts";
import type { OutputFile, ReadProgress } from "./output-file.ts";
import { RawPrinter } from "./raw-printer.ts";
import { partsOf, type ReadRange } from "./read-parts.ts";
import type { RecordPrinter } from "./record-printer.ts";
import { endOf, notBeforeOf, startOf } from "./start-position.ts";
import { TerminalText } from "./terminal-text.ts";

interface ReadCommandOptions extends ClientOptions {
  /** The flag's value, not parsed yet. */
  readonly from: string;
  /** The flag's value, not parsed yet. */
  readonly until?: string;
  readonly follow?: boolean;
  readonly count: number | undefined;
  readonly consistency?: "local" | "linearizable";
  readonly atLeastOffset?: number;
  readonly raw?: boolean;
  readonly output?: string;
  readonly quiet?: boolean;
}

/** Where the printed records go. */
interface Destination {
  /** Called once, before the first write, when the first offset is known. */
  begin?(progress: ReadProgress): Promise<void>;
  /** @param progress The progress once these pieces are written. */
  write(pieces: readonly Uint8Array[], progress: ReadProgress): Promise<void>;
}

/** Output is written when this much is buffered, or when no more records are ready. */
const writeBytes = 256 << 10;
/** A node accepts no longer digest, and the checkpoint file may have been edited. */
const digestBytes = 32;

/** Runs the command; resolves with the exit code. */
export async function read(stream: string, options: ReadCommandOptions): Promise<number> {
  const { output, atLeastOffset } = options;
  const range = rangeOf(stream, options);
  const connection = connectToCluster(options.server, { discovers: true });
  try {
    if (output !== undefined && output !== "-") return await readToFile(connection, range, output, options);
    exitOnSignals();
    const stdout = standardOutput();
    const terminal = process.stdout.isTTY ? new TerminalText() : undefined;
    await print(partsOf(connection, range), range, printerOf(options), {
      async write(pieces) {
        for (const piece of terminal ? [terminal.of(pieces)] : pieces) await stdout.write(piece);
      },
    });
    return exitCodes.ok;
  } catch (error) {
    throw atLeastOffset === undefined ? error : explainTooShort(error, stream, atLeastOffset);
  } finally {
    connection.close();
  }
}

function rangeOf(stream: string, options: ReadCommandOptions): ReadRange {
  const nowMs = Date.now();
  const start = startOf(options.from, nowMs);
  const end = options.until === undefined ? {} : endOf(options.until, nowMs);
  const isReversed =
    (start.case === "offset" && start.value > (end.untilOffset ?? Number.POSITIVE_INFINITY)) ||
    (start.case === "appendTime" && Number(start.value.seconds) * 1e6 > (end.untilMicros ?? Number.POSITIVE_INFINITY));
  if (isReversed) {
    throw new CommandError(`--until ${options.until} is before --from ${options.from}. Swap them.`, exitCodes.usage);
  }
  return {
    stream,
    start,
    notBeforeMicros: notBeforeOf(options.from),
    untilOffset: end.untilOffset,
    untilMicros: end.untilMicros,
    maxRecords: options.count,
    follows: options.follow === true,
    linearizable: options.consistency === "linearizable",
    atLeastOffset: options.atLeastOffset,
  };
}

function printerOf({ json, raw }: ReadCommandOptions, earlier?: ReadProgress): RecordPrinter {
  if (json) return new JsonPrinter();
  return raw ? new RawPrinter() : new LinePrinter(earlier?.owesNewline);
}

/**
 * Writes a new output file, or resumes an existing one. On SIGINT or SIGTERM, it saves a final checkpoint and returns.
 */
async function readToFile(
  connection: Connection<NodeClient>,
  whole: ReadRange,
  path: string,
  options: ReadCommandOptions,
): Promise<number> {
  const { stream } = whole;
  const { client } = connection;
  const response = await client.streams
    .getStream({ name: stream })
    .catch((error) => Promise.reject(requestFailure(error)));
  const { id: streamId, created, highWatermark } = present(response.stream, "the response has no stream");
  const { OutputFile } = await import("./output-file.ts");
  const identity = `${streamId} ${created && isoOf(created)}`;
  const file = await OutputFile.open(path, { stream, identity, flags: flagsOf(options) });
  const earlier = file.progress;
  const stop = stopSignal();
  const { signal } = stop;
  const range = { ...(earlier ? restOf(whole, earlier) : whole), streamId, signal };
  const shown = withProgress(file, range, Number(highWatermark), options.quiet === true);
  try {
    await print(partsOf(connection, range), range, printerOf(options, earlier), shown, earlier);
    if (!signal.aborted) file.checkComplete();
  } catch (error) {
    if (!signal.aborted || !(error instanceof RequestError)) throw explainTrimmed(error, path, file.progress);
  } finally {
    shown.stop();
    await file.close();
  }
  const { records = 0 } = file.progress ?? {};
  const added = earlier?.records ? `, ${formatCount(records - earlier.records)} of them from this run` : "";
  const rest = signal.aborted ? ". Run the same command again to continue" : "";
  if (!options.quiet) notice(`${path} has ${formatRecords(records)} (${formatBytes(file.bytes)})${added}${rest}`);
  return stop.exitCode ?? exitCodes.ok;
}

/** The flags that determine the bytes of the output. */
function flagsOf({ from, until, count, json, raw }: ReadCommandOptions): string {
  const flags = [
    `--from ${from}`,
    until && `--until ${until}`,
    count && `--count ${count}`,
    json && "--json",
    raw && "--raw",
  ];
  return flags.filter(Boolean).join(" ");
}

function restOf(whole: ReadRange, { nextOffset, records, untilMicros, digest }: ReadProgress): ReadRange {
  const maxRecords = whole.maxRecords === undefined ? undefined : whole.maxRecords - records;
  const previousDigest = Buffer.from(digest ?? "", "hex").subarray(0, digestBytes);
  return { ...whole, start: atOffset(nextOffset), previousDigest, untilMicros, maxRecords };
}

/** Wraps the file as a `Destination` that also shows a progress bar on a terminal. */
function withProgress(file: OutputFile, range: ReadRange, highWatermark: number, isQuiet: boolean) {
  const { follows, untilOffset = Number.POSITIVE_INFINITY, untilMicros, maxRecords = Number.POSITIVE_INFINITY } = range;
  let bar: Progress | undefined;
  return {
    async begin(progress: ReadProgress) {
      await file.begin(progress);
      const left = Math.min(Math.min(highWatermark, untilOffset) - progress.nextOffset, maxRecords);
      const total = follows || untilMicros !== undefined ? Number.NaN : progress.records + left;
      bar = await openBar(total, isQuiet, { unit: "records", doneBytes: file.bytes });
    },
    async write(pieces: readonly Uint8Array[], progress: ReadProgress) {
      await file.write(pieces, progress);
      bar?.update(file.bytes, progress.records);
    },
    stop: () => bar?.stop(),
  };
}

/**
 * Explains the failure if the stream did not reach `atLeastOffset` in time. The node reports that as `NOT_READY`, with
 * the stream's next offset.
 */
function explainTooShort(error: unknown, stream: string, atLeastOffset: number): unknown {
  const { reason, nextOffset } = (error instanceof RequestError && error.detail) || {};
  if (reason !== Reason.NOT_READY || nextOffset === undefined) return error;
  return new CommandError(
    `Cannot read stream "${stream}" as of offset ${atLeastOffset}: after 10 s its next offset on this node is ${nextOffset}. ` +
      "Check the offset, or run the command again to wait longer.",
  );
}

function explainTrimmed(error: unknown, path: string, progress: ReadProgress | undefined): unknown {
  const { reason, logStart } = (error instanceof RequestError && error.detail) || {};
  if (reason !== Reason.BELOW_LOG_START || progress === undefined) return error;
  return new CommandError(
    `cannot continue ${path} at offset ${progress.nextOffset}: the records below ${logStart} were trimmed. ` +
      "The file stays as it is. Write the rest to another file.",
  );
}

/**
 * Prints the records that are in the range.
 * @param earlier The progress of an earlier run.
 */
async function print(
  parts: AsyncGenerator<ReadPart>,
  range: ReadRange,
  printer: RecordPrinter,
  destination: Destination,
  earlier?: ReadProgress,
): Promise<void> {
  const { untilMicros, untilOffset = Number.POSITIVE_INFINITY } = range;
  let left = range.maxRecords ?? Number.POSITIVE_INFINITY;
  let { nextOffset = 0, records = 0 } = earlier ?? {};
  let lastDigest: Uint8Array | undefined;
  let closeReason: CloseReason | undefined;
  const progress = (): ReadProgress => {
    const digest = lastDigest === undefined ? earlier?.digest : hex(lastDigest);
    return { nextOffset, records, untilMicros, owesNewline: printer.owesNewline, digest };
  };
  const flush = async () => {
    const pieces = printer.takeAll();
    await destination.write(pieces, progress());
    for (const piece of pieces) recycle(piece);
  };
  if (earlier !== undefined && nextOffset >= untilOffset) return;
  try {
    for (let isFirst = true; left > 0; isFirst = false) {
      const next = parts.next();
      next.catch(() => {}); // The `await` below throws the error, unless the write fails first.
      if (printer.byteLength >= writeBytes || !(await isSettled(next))) await flush();
      const { done, value: part } = await next;
      if (done) break;
      if (isFirst) {
        nextOffset = part.startOffset;
        if (part.batches.length === 0 && part.digest?.length) lastDigest = part.digest;
        left = Math.min(left, untilOffset - nextOffset);
        await destination.begin?.(progress());
      }
      for (const batch of part.batches) {
        // Append times never decrease within a stream.
        const micros = batch.appendTime === undefined ? 0 : toMicros(batch.appendTime, "append_time");
        if (untilMicros !== undefined && micros >= untilMicros) return;
        const isEarly = micros < range.notBeforeMicros;
        const take = Math.min(recordsOf(batch), isEarly ? untilOffset - nextOffset : left);
        if (take <= 0) continue;
        lastDigest = batch.digest.slice();
        nextOffset += take;
        if (isEarly) {
          left = Math.min(left, untilOffset - nextOffset);
          continue;
        }
        printer.add(batch, batch.skip, take);
        left -= take;
        records += take;
      }
      for (const { payload } of part.batches) recycle(payload);
      if (nextOffset === part.nextOffset) closeReason = part.closeReason;
    }
  } finally {
    await flush();
  }
  noticeClose(range.stream, closeReason);
}

/** Whether the promise settles in this iteration of the event loop. */
function isSettled(promise: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve) => {
    setImmediate(() => resolve(false));
    promise.then(
      () => resolve(true),
      () => resolve(true),
    );
  });
}
