/**
 * `tailrace append`: lines in, records out.
 * @module
 */

import type { AppendOptions } from "../../client/append/append.ts";
import { keepAlive, keepAliveAfterMs } from "../../client/append/keep-alive.ts";
import { pause, whenAnswered } from "../../client/common/retry.ts";
import { AppendError, appendBatch, RequestError, type TailraceClient, toRequestError } from "../../client/index.ts";
import type { GivenCloseReason } from "../../model/close-reason.ts";
import { type DueTime, type FieldPaths, RecordFields } from "../../model/record-fields.ts";
import { checkStreamName, isSystemName } from "../../model/stream-name.ts";
import { settingsMessage } from "../../wire/settings.ts";
import { connectToCluster, reachableFirst } from "../common/cluster-connection.ts";
import { connectionNotices } from "../common/connection-notices.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { isUnknownServer, sentences } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { openBar } from "../common/progress.ts";
import { stopSignal } from "../common/stop-signal.ts";
import type { SettingsOptions } from "../common/stream-settings.ts";
import { settingsOfFlags } from "../common/stream-settings.ts";
import { findEarlierRun, OtherInputError } from "./earlier-run.ts";
import type { SentBatch } from "./fitting-appender.ts";
import { LongLineError } from "./line-batcher.ts";
import { LineFeed } from "./line-feed.ts";
import { type LineSource, openSources } from "./line-source.ts";
import { findLongLine, placeOf } from "./long-line.ts";
import type { Rate } from "./rate.ts";
import { missingNotices, partialAppendError, requestFailed, stoppedWhileDisconnected, Tally } from "./report.ts";

interface AppendCommandOptions extends ClientOptions, FieldPaths, SettingsOptions {
  /** Whether each input becomes a single record, instead of one record per line. */
  readonly whole?: boolean;
  /** In milliseconds. */
  readonly delay?: number;
  /** In milliseconds since 1970. */
  readonly due?: number;
  readonly rate?: Rate;
  /** The producer's id, 16 bytes. */
  readonly producer?: Uint8Array;
  /** The producer's epoch. */
  readonly epoch?: number;
  /** Maximum number of retries for each batch. */
  readonly retries?: number;
  readonly expectedOffset?: number;
  readonly fence?: Uint8Array;
  readonly writerSequence?: Uint8Array;
  readonly close?: boolean;
  readonly closeReason?: GivenCloseReason;
  readonly routing?: "pass-on" | "refuse";
  readonly quiet?: boolean;
}

const retriesByDefault = 10;
/** A run that ends within this time has no use for other nodes. */
const shortRunMs = 1_000;
/** After a stop signal, the command checks at this interval whether the node is unreachable, and gives up if it is. */
const stopGraceMs = 2_000;

/** Runs the command; resolves with the exit code. */
export async function append(stream: string, files: readonly string[], options: AppendCommandOptions): Promise<number> {
  checkFlags(options);
  const sources = openSources(files);
  const addresses = await reachableFirst(options.server);
  const stop = stopSignal();
  const startedMs = performance.now();
  const tally = new Tally(stream, options.producer !== undefined);
  const totalBytes = sources.reduce((sum, { bytes }) => sum + (bytes ?? Number.NaN), 0);
  const progress = await openBar(totalBytes, options.quiet === true);
  const connection = connectToCluster(addresses, { discovers: true, afterMs: options.producer ? 0 : shortRunMs });
  const notices = options.quiet ? undefined : connectionNotices();
  const { fence, expectedOffset, retries = retriesByDefault } = options;
  const producer = options.producer && { id: options.producer, epoch: options.epoch };
  const triesMax = 1 + retries;
  const fields = RecordFields.of(options, dueTimeOf(options));
  const given = settingsOfFlags(options);
  const settings = Object.keys(given).length === 0 ? undefined : settingsMessage(given);
  let inputError: CommandError | undefined;
  let feed: LineFeed | undefined;
  // True at first if there is a producer, because `findEarlierRun` retries while the node is unreachable.
  let isWaitingForNode = producer !== undefined;
  const givenUp = stop.requested.then(async (): Promise<never> => {
    do await pause(stopGraceMs);
    while (!isWaitingForNode);
    throw stoppedWhileDisconnected(tally, stop.exitCode);
  });
  const unlessGivenUp = <T>(work: T) => Promise.race([work, givenUp]);
  const finished = new AbortController();
  const kept = { name: stream, settings, fence, mayCreate: !expectedOffset && fence === undefined };
  void pause(keepAliveAfterMs, finished.signal).then(() => keepAlive(connection.client, kept, finished.signal));
  try {
    const earlier = await unlessGivenUp(producer && findEarlierRun(connection.client, { stream, producer, triesMax }));
    isWaitingForNode = false;
    feed = new LineFeed(connection.client, {
      stream,
      earlier,
      resumes: true,
      fence,
      expectedOffset,
      writerSequence: options.writerSequence,
      settings,
      triesMax,
      refuseElsewhere: options.routing === "refuse",
      format: { isWhole: options.whole, fields },
      onWarning: notice,
      rate: options.rate,
      hasNewCredential: connection.hasNewCredential,
      onThrottled: notices?.onThrottled,
      onDisconnected(why) {
        isWaitingForNode = true;
        notices?.onDisconnected(why);
      },
      onReconnected() {
        isWaitingForNode = false;
        notices?.onReconnected();
      },
      onAppended(batch, appended, wasThere) {
        tally.add(batch, appended, wasThere);
        progress.update(tally.bytes + tally.bytesBefore, tally.records + tally.recordsBefore);
      },
    });
    inputError = await unlessGivenUp(takeInputs(feed, sources, stop.signal));
    const mayClose = options.close === true && inputError === undefined && !feed.isCutShort && !stop.signal.aborted;
    const { closeReason = "done" } = options;
    await unlessGivenUp(feed.finish(mayClose ? closeReason : undefined));
    if (mayClose && !tally.isClosed) {
      const end = expectedOffset === undefined ? undefined : expectedOffset + tally.records + tally.recordsBefore;
      const close = { stream, closeReason, fence, settings, expectedOffset: end, streamId: tally.streamId };
      await closeAfter(connection.client, close, tally);
    }
  } catch (error) {
    if (!(error instanceof AppendError)) throw error instanceof RequestError ? requestFailed(error, stream) : error;
    const sent = feed?.firstUnacknowledged;
    const longLine = sent && findLongLine(error, sent.batch);
    if (longLine === undefined) throw await explained(error, sent, tally, connection.client);
    const { before } = longLine;
    if (before.records > 0) {
      const identity = producer && { ...producer, sequence: sent?.number ?? 0 };
      const append = {
        stream,
        fence,
        settings,
        writerSequence: sent?.batch.writerSequence,
        triesMax,
        producer: identity,
        expectedOffset: sent?.batch.expectedOffset,
      };
      const appended = await appendBatch(connection.client, { ...append, ...before }).catch((failure: unknown) => {
        const unfinished = new AppendError(toRequestError(failure), tally.records, before.records);
        throw partialAppendError(unfinished, placeOf(before, 0), tally);
      });
      tally.add(before, appended, false);
    }
    inputError = longLine.error;
  } finally {
    finished.abort();
    progress.stop();
    feed?.close();
    connection.close();
  }
  if (inputError instanceof LongLineError)
    throw new CommandError(sentences(inputError.message, splitHint(options), tally.soFar()));
  if (inputError !== undefined) throw new CommandError(sentences(inputError.message, tally.soFar()));
  // With empty input nothing was sent, so no node has validated the stream name.
  if (tally.records === 0) checkName(stream);
  const elapsedMs = performance.now() - startedMs;
  const missing = fields?.missing ?? {};
  if (options.json || !options.quiet) {
    await printResult(options, { ...tally.receipt(elapsedMs), ...missing }, tally.summary(elapsedMs));
  }
  if (!options.json && !options.quiet) for (const text of missingNotices(missing, options)) notice(text);
  if (tally.hasProducer && feed?.isCutShort && !options.quiet) {
    notice("stopped before the end of the input. Run the same command again to append the rest.");
  }
  if (options.close && !tally.isClosed) notice("stopped before the end of the input, so the stream stays open.");
  return stop.exitCode ?? exitCodes.ok;
}

/** A delay begins when the line is read, because a pipe may be open for days. */
function dueTimeOf({ delay, due }: AppendCommandOptions): DueTime | undefined {
  if (due !== undefined) return () => due;
  return delay === undefined ? undefined : () => Date.now() + delay;
}

/** Closes the stream without records, because the last lines were sent before the input had ended. */
async function closeAfter(
  client: TailraceClient,
  request: Omit<AppendOptions, "payload">,
  tally: Tally,
): Promise<void> {
  try {
    await whenAnswered(() => appendBatch(client, { ...request, payload: new Uint8Array(0), close: true }));
    tally.isClosed = true;
  } catch (error) {
    throw requestFailed(toRequestError(error), request.stream, sentences(tally.soFar(), "The close was not confirmed"));
  }
}

function checkName(stream: string): void {
  checkStreamName(stream, "stream");
  if (isSystemName(stream)) throw new CommandError(`${stream} is a system stream, which can't be appended to.`);
}

function splitHint({ producer, whole }: AppendCommandOptions): string {
  if (whole) return "Split the input, or leave out --whole to append one record per line";
  if (producer !== undefined) return "Split the line, then run the same command again";
  return "Split the line, then append the input from this line on";
}

/**
 * Explains a failed append. If the server doesn't seem to be a node, this also sends it a unary call: the server may be
 * a node's peer port, which rejects unary calls with a readable message.
 */
async function explained(
  error: AppendError,
  sent: SentBatch | undefined,
  tally: Tally,
  client: TailraceClient,
): Promise<CommandError> {
  if (error.acknowledged === 0 && isUnknownServer(error.cause)) {
    const response = await client.streams.getStream({ name: tally.stream }).catch((failure) => toRequestError(failure));
    if (response instanceof RequestError && isUnknownServer(response)) return requestFailed(response, tally.stream);
  }
  return partialAppendError(error, sent && placeOf(sent.batch, 0), tally);
}

function checkFlags({ producer, epoch }: AppendCommandOptions): void {
  if (producer === undefined && epoch !== undefined)
    throw new CommandError("--epoch needs --producer. Add it, or leave out --epoch.", exitCodes.usage);
}

/** Returns an input error instead of throwing it: the lines before it are valid, and must still be appended. */
async function takeInputs(
  feed: LineFeed,
  sources: readonly LineSource[],
  signal: AbortSignal,
): Promise<CommandError | undefined> {
  try {
    for (const source of sources) await feed.takeAll(source, signal, source === sources.at(-1));
    return undefined;
  } catch (error) {
    if (error instanceof CommandError && !(error instanceof OtherInputError)) return error;
    throw error;
  }
}
