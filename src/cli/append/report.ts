/**
 * The final report of `append`: which part of the input is in the stream, and what to do about the rest.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { formatBytes, formatCount, formatRecords, formatSeconds, hex } from "../../base/units.ts";
import { SilenceError } from "../../client/common/errors.ts";
import type { AppendError, RequestError } from "../../client/index.ts";
import type { FieldPaths, MissingFields } from "../../model/record-fields.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { requestExitCode, requestMessage, sentences, whatFailed } from "../common/failure.ts";
import { proxyLimitHint } from "../common/proxy-limit.ts";
import { originInFence } from "../copy/fence.ts";
import type { LineBatch } from "./line-batcher.ts";

/** The throughput is not printed for smaller inputs: it would be meaningless. */
const rateMinBytes = 1e6;
const rerunHint = "Run the same command again: it appends only what is missing";
const bufferingHint =
  "If there is a proxy in front of the node, it may hold the call back until the input ends. " +
  "In nginx, forward with grpc_pass instead of proxy_pass";

/** Counts the durable part of an input. */
export class Tally {
  readonly stream: string;
  /** With a producer, records of earlier runs are counted separately, and it is safe to run the command again. */
  readonly hasProducer: boolean;
  /** Records that this run appended. */
  records = 0;
  /** Input bytes that this run appended. */
  bytes = 0;
  /** Records that earlier runs appended. */
  recordsBefore = 0;
  /** The stream is known to be closed. */
  isClosed = false;
  /** Input bytes that earlier runs appended. */
  bytesBefore = 0;
  #first: AppendResponse | undefined;
  #last: AppendResponse | undefined;

  constructor(stream: string, hasProducer: boolean) {
    this.stream = stream;
    this.hasProducer = hasProducer;
  }

  /** The receipt of the last durable batch. */
  get last(): AppendResponse | undefined {
    return this.#last;
  }

  /** Counts a durable batch. */
  add(batch: LineBatch, appended: AppendResponse | undefined, wasThere: boolean): void {
    this.#last = appended ?? this.#last;
    this.isClosed ||= appended?.closed === true;
    if (wasThere) {
      this.recordsBefore += batch.records;
      this.bytesBefore += batch.inputBytes;
      return;
    }
    this.#first ??= appended;
    this.records += batch.records;
    this.bytes += batch.inputBytes;
  }

  /** Id of the stream that has the last batch. */
  get streamId(): bigint | undefined {
    return this.#last?.streamId;
  }

  /** The summary as text. */
  summary(elapsedMs: number): string {
    return `${this.#appended(elapsedMs)}${this.isClosed ? ". The stream is closed" : ""}`;
  }

  #appended(elapsedMs: number): string {
    const { stream, records, bytes, recordsBefore } = this;
    const before = this.hasProducer && recordsBefore > 0 ? `, ${this.#before()}` : "";
    const appended = `appended ${formatRecords(records)} to ${stream}${before}`;
    const [start, next] = [this.#first?.startOffset, this.#last?.nextOffset];
    if (start === undefined || next === undefined) return appended;
    // Other writers may have appended between this run's batches.
    const isDense = toPosition(next - start, "offset") === records;
    const [from, to] = [formatCount(Number(start)), formatCount(Number(next - 1n))];
    const offsets = records === 1 ? `offset ${from}` : `offsets ${from} to ${to}`;
    const place = isDense ? offsets : `between offsets ${from} and ${to}`;
    const size = formatBytes(bytes);
    if (bytes < rateMinBytes) return `${appended}: ${place}, ${size}`;
    const rate = `${formatBytes(Math.round((bytes / elapsedMs) * 1000))}/s`;
    return `${appended}: ${place}, ${size} in ${formatSeconds(elapsedMs)}, ${rate}`;
  }

  /** The summary for `--json`. It includes the digest, so `tailrace verify` accepts it as a receipt. */
  receipt(elapsedMs: number): object {
    const start = this.#first?.startOffset;
    const { nextOffset, streamId, index, digest } = this.#last ?? {};
    return {
      stream: this.stream,
      records: this.records,
      ...(this.hasProducer ? { recordsBefore: this.recordsBefore } : {}),
      bytes: this.bytes,
      seconds: Math.round(elapsedMs) / 1000,
      ...(start === undefined ? {} : { startOffset: Number(start) }),
      ...(nextOffset === undefined ? {} : { nextOffset: Number(nextOffset) }),
      ...(streamId === undefined ? {} : { streamId: Number(streamId) }),
      ...(index === undefined ? {} : { index: Number(index) }),
      ...(digest === undefined || digest.length === 0 ? {} : { digest: hex(digest) }),
      ...(this.isClosed ? { closed: true } : {}),
    };
  }

  /** One sentence on how much was appended, for a run that ended early. */
  soFar(): string {
    const { records, recordsBefore } = this;
    const before = recordsBefore > 0 ? ` (${this.#before()})` : "";
    if (records === 0) return `Nothing was appended${before}`;
    const next = this.#last?.nextOffset;
    const end = next === undefined ? "" : `, the last one at offset ${next - 1n}`;
    return `${formatRecords(records)} ${records === 1 ? "was" : "were"} appended${before}${end}`;
  }

  #before(): string {
    return `${formatCount(this.recordsBefore)} ${this.recordsBefore === 1 ? "was" : "were"} there already`;
  }
}

/** Reports the records whose value had no usable field for `--key-field` or `--time-field`. */
export function missingNotices(missing: MissingFields, { keyField, timeField }: FieldPaths): string[] {
  const fields = [
    { name: "key", path: keyField, count: missing.withoutKey ?? 0 },
    { name: "time", path: timeField, count: missing.withoutTime ?? 0 },
  ];
  return fields
    .filter(({ count }) => count > 0)
    .map(({ name, path, count }) => {
      const why = `the value is not a JSON object, or has no usable field ${JSON.stringify(path)}`;
      return `${formatRecords(count)} got no ${name}: ${why}.`;
    });
}

/**
 * The error for a failed append. It says which part of the input was stored, and whether the rest is missing or has an
 * unknown outcome.
 * @param place The first line that is not acknowledged.
 */
export function partialAppendError(error: AppendError, place: string | undefined, tally: Tally): CommandError {
  const { cause } = error;
  if (cause.kind === "unreachable" && error.acknowledged === 0) return requestFailed(cause, tally.stream);
  if (cause.conflict?.kind === "sequenceGap" && !tally.hasProducer) {
    const what = "the stream has lost records of this run, as after a restore";
    return new CommandError(sentences(what, tally.soFar(), "Read it to see which remain"), requestExitCode(cause));
  }
  if (error.nothingWritten) {
    const rest = place === undefined || tally.records === 0 ? "" : `The input from ${place} on was not appended`;
    return requestFailed(cause, tally.stream, sentences(tally.soFar(), rest));
  }
  const from = place === undefined ? "" : `, from ${place} on`;
  const those = error.unacknowledged === 1 ? "record was" : `${formatRecords(error.unacknowledged)} were`;
  const outcome = `It is not known whether the next ${those} appended${from}`;
  const byCause = hintOf(cause, tally.stream) ?? (cause.code === Code.FailedPrecondition ? cause.todo : undefined);
  const next = tally.last?.nextOffset;
  const byReading = `Read the stream${next === undefined ? "" : ` from offset ${next} on`} to see which of them arrived`;
  const hint = byCause ?? (tally.hasProducer ? rerunHint : byReading);
  const soFar = tally.records === 0 ? "" : tally.soFar();
  const mayBeBuffered = cause instanceof SilenceError && error.acknowledged === 0;
  const proxyHint = mayBeBuffered ? bufferingHint : proxyLimitHint(cause);
  const message = sentences(whatFailed(cause), soFar, outcome, hint, proxyHint);
  return new CommandError(message, exitCodes.outcomeUnknown);
}

/** The error if a signal stops a run while the node is unreachable. */
export function stoppedWhileDisconnected(tally: Tally, exitCode: number | undefined): CommandError {
  const soFar = tally.records === 0 ? "" : tally.soFar();
  const outcome = "Records that the node has not acknowledged may or may not be stored";
  const hint = tally.hasProducer ? rerunHint : "";
  return new CommandError(sentences("stopped while waiting for the node", soFar, outcome, hint), exitCode);
}

/** A request's failure, with a hint for this command line. */
export function requestFailed(cause: RequestError, stream: string, soFar = ""): CommandError {
  const hint = hintOf(cause, stream);
  const message = hint === undefined ? requestMessage(cause) : sentences(whatFailed(cause), hint);
  return new CommandError(sentences(message, soFar, proxyLimitHint(cause)), requestExitCode(cause));
}

/** The hint for an append whose condition failed. Unlike the node's own hint, it can name command-line flags. */
function hintOf({ conflict }: RequestError, stream: string): string | undefined {
  switch (conflict?.kind) {
    case undefined:
      return undefined;
    case "offsetTaken":
      return `See what was appended with "tailrace read ${stream}", then append only the missing lines with --expected-offset ${conflict.nextOffset} (and a new --producer, if you use one)`;
    case "fenced":
      if (originInFence(conflict))
        return 'The stream is a copy, so append to its source. To switch over, finish the copy with "tailrace copy --release"';
      return conflict.fence.length === 0
        ? 'Leave out --fence, or set the token first with "tailrace streams fence"'
        : 'Stop if another writer owns the stream now. To take it over, set a token with "tailrace streams fence" and give it with --fence';
    case "staleEpoch":
      return `Stop if another writer has taken over. Otherwise, to resume the producer's latest input, give --epoch ${conflict.expected.epoch}`;
    case "sequenceGap":
      return "Run the same command again: it resumes after the last batch in the stream";
    case "unknownProducer":
      return "The stream is new, or has forgotten the producer. Check what the stream contains before you retry: the same command would append the whole input";
  }
}
