/**
 * Appends records to one stream, or closes it: validates the records, checks the limits, and builds the response.
 * - The conditions of an append are checked when the append gets its position in the log (`stream-machine.ts`), after
 *   all earlier appends.
 * - A rejection or a duplicate may be based on uncommitted state. The response waits until that state is committed.
 * @module
 */

import { isJsonType } from "../model/content-type.ts";
import { TailraceError } from "../model/errors.ts";
import type { Limits } from "../model/limits.ts";
import { checkRecords } from "../model/records.ts";
import type { StreamSettings } from "../model/stream-settings.ts";
import { checkValues } from "../model/value-checks.ts";
import { withWriterSequence } from "../model/writer-sequence.ts";
import type { AppendedBatch } from "../replica/types.ts";
import { userProducersMax } from "./producer-shares.ts";
import type { ProducedBatch } from "./producers.ts";
import { breakPipeline, NotAdmitted, RecordsProposal } from "./records-proposal.ts";
import { explainNoSpace, streamExpired, systemStream } from "./stream-errors.ts";
import type { StreamLog } from "./stream-log.ts";
import type { AppendOptions, AppendResult, PipelineState } from "./types.ts";

const noRecords = new Uint8Array(0);

export function appendRecords(log: StreamLog, payload: Uint8Array, options: AppendOptions): Promise<AppendResult> {
  return options.pipeline
    ? appendPipelined(log, payload, options, options.pipeline)
    : appendOne(log, payload, options, 0);
}

/** Closes a stream for its writer timeout. No fence or quota prevents that, and it renews no lifetime. */
export function closeAbandoned(log: StreamLog): Promise<AppendResult> {
  return appendNow(log, noRecords, { close: "abandoned", fence: log.machine.latestFacts.fence }, 0, undefined);
}

async function appendPipelined(
  log: StreamLog,
  payload: Uint8Array,
  options: AppendOptions,
  pipeline: PipelineState,
): Promise<AppendResult> {
  const number = (pipeline.begun ?? 0) + 1;
  pipeline.begun = number;
  try {
    return await appendOne(log, payload, options, number);
  } catch (error) {
    breakPipeline(pipeline, number);
    throw error;
  }
}

/** @param number Position of the append in its pipeline. */
function appendOne(log: StreamLog, payload: Uint8Array, options: AppendOptions, number: number): Promise<AppendResult> {
  const { quotas, producerShares } = log.context;
  const append = (overQuota?: TailraceError) =>
    options.user === undefined
      ? appendRenewed(log, payload, options, number, overQuota)
      : producerShares.admit(log, options.user, options, (overShare) =>
          appendRenewed(log, payload, options, number, overShare ?? overQuota),
        );
  // rule every-append-meets-its-quotas
  if (!quotas.covers(log.stored.id)) return append();
  // A close without records is always admitted.
  return quotas.admit(log.stored.id, payload.length || undefined, append);
}

function appendRenewed(
  log: StreamLog,
  payload: Uint8Array,
  options: AppendOptions,
  number: number,
  overQuota?: TailraceError,
): Promise<AppendResult> {
  if (log.stored.lifetime === undefined) return appendNow(log, payload, options, number, overQuota);
  return new Promise((resolve, reject) => {
    const proceed = () => resolve(appendNow(log, payload, options, number, overQuota));
    const fail = (error: TailraceError) => {
      if (options.pipeline) breakPipeline(options.pipeline, number);
      reject(error);
    };
    if (log.hasExpired) fail(streamExpired(log.name));
    // A closed stream stores nothing, and a writer that keeps trying must not keep it alive.
    else if (log.isClosed) proceed();
    else log.context.renewals.admit(log.stored.id, { stream: log.name, proceed, fail });
  });
}

async function appendNow(
  log: StreamLog,
  given: Uint8Array,
  options: AppendOptions,
  number: number,
  overQuota: TailraceError | undefined,
): Promise<AppendResult> {
  const { pipeline } = options;
  // The stream's own limits are stored in its log. After a restart, the log is not read until the first append. Until
  // then, check the records against the node's limits.
  const isLoaded = log.replica?.ready() === undefined;
  const limits = isLoaded ? log.machine.limits : log.context.limits;
  const { usage } = log.context;
  let checked: CheckedRecords;
  try {
    log.checkServed();
    if (log.isSystem && options.bySystem !== true) throw systemStream(log.name, "stream", "appended to");
    checked = checkedRecords(given, options, limits, log.machine.settings);
    // A closed stream reports its close instead, unless that needs a load for which the user must wait.
    if (overQuota && (!log.isClosed || overQuota.facts.limit?.name === userProducersMax.name)) throw overQuota;
    const isExempt = options.isUnlimited === true || checked.recordCount === 0;
    if (!isExempt) usage.check(checked.payload.length, "append to", log.name);
  } catch (error) {
    if (mayBeDuplicate(log, error, options)) return await checkDuplicate(log, error, options, number);
    // Break the pipeline synchronously: the log could accept later appends before the caller sees this rejection.
    if (pipeline) breakPipeline(pipeline, number);
    throw error;
  }
  const { payload, recordCount, dueMs } = checked;
  const endMicros = log.stored.lifetime?.expiresAtMicros;
  const due = dueMs === 0 ? undefined : { latestMs: dueMs, endMicros, nowMicros: delayStartMicros(log) };
  let appended: AppendedBatch | undefined;
  usage.reserve(payload.length);
  try {
    appended = await send(log, new RecordsProposal(payload, recordCount, { options, number, limits, due }));
  } catch (error) {
    const rejection = explainNoSpace(error, cannotAppend(log), { stream: log.name });
    if (mayBeDuplicate(log, rejection, options)) return await checkDuplicate(log, rejection, options, number);
    return await resolveFailure(log, error, options);
  } finally {
    usage.release(payload.length, appended === undefined || log.isDeleted ? undefined : log);
  }
  const { baseOffset, nextOffset, index, appendTimeMicros, digest } = appended;
  if (recordCount > 0) log.times.appended(nextOffset, appendTimeMicros);
  const receipt = { streamId: log.stored.id, startOffset: baseOffset, nextOffset, index, appendTimeMicros, digest };
  if (options.close === undefined) return receipt;
  log.context.closedCount += 1;
  return { ...receipt, closeReason: options.close };
}

/** Without an agreed time, this is the time that the batch gets. Retention counts from it once the clocks agree. */
function delayStartMicros({ context: { time } }: StreamLog): number {
  return time.now()?.latestMicros ?? time.correctedMicros();
}

interface CheckedRecords {
  /** The payload as it is stored. */
  readonly payload: Uint8Array;
  /** 0 for a close without records. */
  readonly recordCount: number;
  /** The latest due time of the records. 0 if they have none. */
  readonly dueMs: number;
}

/**
 * The checks that don't depend on the log. The content type never changes, so it is known before the log is read.
 * @throws {TailraceError} `invalid_field` or `limit`.
 */
export function checkedRecords(
  given: Uint8Array,
  { close, writerSequence, field = "batch" }: AppendOptions,
  limits: Limits,
  { contentType }: StreamSettings,
): CheckedRecords {
  if (given.length === 0 && close) return { payload: given, recordCount: 0, dueMs: 0 };
  const isJson = isJsonType(contentType);
  const recordCount = checkRecords(given, limits, field, isJson);
  const dueMs = checkValues(given, field, isJson);
  if (writerSequence === undefined) return { payload: given, recordCount, dueMs };
  const payload = withWriterSequence(given, writerSequence);
  return { payload, recordCount: checkRecords(payload, limits, field, isJson), dueMs };
}

function send(log: StreamLog, proposal: RecordsProposal): Promise<AppendedBatch> {
  const { conditions, number } = proposal;
  const { pipeline } = conditions;
  const appending = log.ensureReplica().append(proposal);
  // Break the pipeline before the log admits later appends. Nothing after a rejected append may be stored.
  if (pipeline) {
    appending.catch((error: unknown) => {
      if (!(error instanceof NotAdmitted)) breakPipeline(pipeline, number);
    });
  }
  return appending;
}

/**
 * Whether an append that was rejected by a limit or a full disk needs a duplicate check. A temporary limit needs none,
 * because the client will retry the append anyway.
 */
function mayBeDuplicate(log: StreamLog, error: unknown, { producer }: AppendOptions): error is TailraceError {
  if (!(error instanceof TailraceError) || producer === undefined || log.replica === undefined) return false;
  return error.reason === "disk_full" || (error.reason === "limit" && error.facts.retryAfterMs === undefined);
}

/**
 * Checks whether a rejected append is a duplicate. The check is an empty proposal, which the log evaluates after all
 * earlier appends but never stores.
 */
async function checkDuplicate(
  log: StreamLog,
  rejection: TailraceError,
  options: AppendOptions,
  number: number,
): Promise<AppendResult> {
  const { limits } = log.context;
  try {
    await send(log, new RecordsProposal(noRecords, 0, { options, number, limits, rejection }));
  } catch (error) {
    return await resolveFailure(log, error, options);
  } finally {
    if (rejection.reason === "disk_full") log.replica?.transferAway();
  }
  throw new Error("a rejected append was stored");
}

/** Returns the receipt if a failed append is a duplicate. Otherwise throws the error for the client. */
async function resolveFailure(log: StreamLog, error: unknown, options: AppendOptions): Promise<AppendResult> {
  if (log.isDeleted) throw log.deletedDuringAppend(error);
  if (error instanceof NotAdmitted) return await resolveDenial(log, error);
  const duplicate = committedDuplicate(log, options);
  if (duplicate) return duplicate;
  throw explainNoSpace(error, cannotAppend(log), { stream: log.name });
}

/** Waits until the state that the append was checked against is committed, because the response reveals that state. */
async function resolveDenial(log: StreamLog, { denial, basis }: NotAdmitted): Promise<AppendResult> {
  const { name, stored, replica } = log;
  try {
    // rule answer-from-committed-state: otherwise a retry could be acknowledged, and its first copy then be lost
    await basis;
    // rule rejection-is-a-read: a rejection reports the stream's state, so confirm that no other node leads by now
    if (denial.kind === "rejected") await replica?.confirm();
  } catch (error) {
    throw explainNoSpace(error, cannotAppend(log), { stream: name });
  }
  if (denial.kind === "rejected") throw denial.error;
  const { first, lastSequence } = denial;
  const duplicate: AppendResult =
    first === undefined ? { streamId: stored.id, duplicate: true, ...closedIn(log) } : receiptOf(log, first);
  return lastSequence === undefined ? duplicate : { ...duplicate, lastSequence };
}

/** A committed duplicate gets its receipt even if the log rejects appends. */
function committedDuplicate(log: StreamLog, { producer }: AppendOptions): AppendResult | undefined {
  const { replica, machine } = log;
  const verdict = producer && machine.classifyProducer(producer);
  if (replica === undefined || verdict?.kind !== "duplicate") return undefined;
  const { first } = verdict;
  return first !== undefined && first.index < replica.commit.index ? receiptOf(log, first) : undefined;
}

function receiptOf(
  log: StreamLog,
  { startOffset, recordCount, index, appendTimeMicros, digest }: ProducedBatch,
): AppendResult {
  const nextOffset = startOffset + recordCount;
  const streamId = log.stored.id;
  return { streamId, startOffset, nextOffset, index, appendTimeMicros, digest, duplicate: true, ...closedIn(log) };
}

function closedIn({ closeReason }: StreamLog): Pick<AppendResult, "closeReason"> {
  return closeReason ? { closeReason } : {};
}

function cannotAppend(log: StreamLog): string {
  return `Cannot append to stream "${log.name}"`;
}
