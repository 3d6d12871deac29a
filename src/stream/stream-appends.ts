/**
 * Appends records to one stream: validates them, checks the limits, and builds the response.
 * - The conditions of an append are checked when it gets its position (`stream-machine.ts`), after all earlier appends.
 * - A rejection or a duplicate may be based on uncommitted state. The response waits until that state is committed.
 * @module
 */
import { TailraceError } from "../base/errors.ts";
import { checkRecords } from "../base/records.ts";
import { OutcomeUnknownError } from "../replica/replica-errors.ts";
import type { AppendedBatch } from "../replica/types.ts";
import type { ProducedBatch } from "./producers.ts";
import { breakPipeline, NotAdmitted, RecordsProposal } from "./records-proposal.ts";
import { explainNoRoom, systemStream, withUnknownOutcome } from "./stream-errors.ts";
import type { StreamLog } from "./stream-log.ts";
import type { AppendAnswer, AppendOptions, PipelineState } from "./types.ts";

const noRecords = new Uint8Array(0);

/** Appends of one stream. */
export class StreamAppends {
  readonly #log: StreamLog;

  constructor(log: StreamLog) {
    this.#log = log;
  }

  append(payload: Uint8Array, options: AppendOptions): Promise<AppendAnswer> {
    return options.pipeline
      ? this.#appendPipelined(payload, options, options.pipeline)
      : this.#append(payload, options, 0);
  }

  async #appendPipelined(payload: Uint8Array, options: AppendOptions, pipeline: PipelineState): Promise<AppendAnswer> {
    const number = (pipeline.begun ?? 0) + 1;
    pipeline.begun = number;
    try {
      return await this.#append(payload, options, number);
    } catch (error) {
      breakPipeline(pipeline, number);
      throw error;
    }
  }

  /** @param number Position of the append in its pipeline. */
  async #append(payload: Uint8Array, options: AppendOptions, number: number): Promise<AppendAnswer> {
    const log = this.#log;
    const { field = "batch", pipeline } = options;
    // The stream's own limits are stored in its log, which after a restart is not read until the first append. Until
    // then, check the records against the node's limits.
    const isKnown = log.replica?.ready() === undefined;
    const limits = isKnown ? log.machine.limits : log.context.limits;
    const { usage } = log.context;
    let recordCount: number;
    try {
      log.checkServed();
      if (log.isSystem && options.bySystem !== true) throw systemStream(log.name, "stream", "appended to");
      recordCount = checkRecords(payload, limits, field);
      if (options.isUnlimited !== true) usage.check(payload.length, this.#what, log.name);
    } catch (error) {
      if (this.#mayBeDuplicate(error, options)) return await this.#checkDuplicate(error, options, number);
      // Break the pipeline synchronously: the log could accept later appends before the caller sees this rejection.
      if (pipeline) breakPipeline(pipeline, number);
      throw error;
    }
    let appended: AppendedBatch | undefined;
    usage.reserve(payload.length);
    try {
      appended = await this.#send(new RecordsProposal(payload, recordCount, { options, number, limits }));
    } catch (error) {
      const rejection = explainNoRoom(error, this.#what, { stream: log.name });
      if (this.#mayBeDuplicate(rejection, options)) return await this.#checkDuplicate(rejection, options, number);
      return await this.#answerFailed(error, options);
    } finally {
      usage.release(payload.length, appended === undefined || log.isDeleted ? undefined : log);
    }
    const { baseOffset, nextOffset, index, appendTimeMicros, digest } = appended;
    log.times.appended(nextOffset, appendTimeMicros);
    return { streamId: log.stored.id, startOffset: baseOffset, nextOffset, index, appendTimeMicros, digest };
  }

  async #send(proposal: RecordsProposal): Promise<AppendedBatch> {
    const { conditions, number } = proposal;
    const { pipeline } = conditions;
    const appending = this.#log.opened().append(proposal);
    // Break the pipeline before the log admits later appends. Nothing after a rejected append may be stored.
    if (pipeline) {
      appending.catch((error: unknown) => {
        if (!(error instanceof NotAdmitted)) breakPipeline(pipeline, number);
      });
    }
    return await appending;
  }

  /**
   * Whether an append that was rejected by a limit or a full disk may be a duplicate. Temporary limits don't count,
   * because the client retries an append that they reject.
   */
  #mayBeDuplicate(error: unknown, { producer }: AppendOptions): error is TailraceError {
    if (!(error instanceof TailraceError) || producer === undefined || this.#log.replica === undefined) return false;
    return error.reason === "disk_full" || (error.reason === "limit" && error.facts.retryAfterMs === undefined);
  }

  /**
   * Answers a rejected append that may be a duplicate. The log checks it after all earlier appends, but never stores
   * it.
   */
  async #checkDuplicate(rejection: TailraceError, options: AppendOptions, number: number): Promise<AppendAnswer> {
    const { limits } = this.#log.context;
    try {
      await this.#send(new RecordsProposal(noRecords, 0, { options, number, limits, rejection }));
    } catch (error) {
      return await this.#answerFailed(error, options);
    } finally {
      if (rejection.reason === "disk_full") this.#log.replica?.transferAway();
    }
    throw new Error("a rejected append was stored");
  }

  async #answerFailed(error: unknown, options: AppendOptions): Promise<AppendAnswer> {
    const log = this.#log;
    if (log.isDeleted)
      throw error instanceof OutcomeUnknownError ? withUnknownOutcome(log.deletedError()) : log.deletedError();
    if (error instanceof NotAdmitted) return await this.#answer(error);
    const known = this.#committedDuplicate(options);
    if (known) return known;
    throw explainNoRoom(error, this.#what, { stream: log.name });
  }

  /** The response reveals the state that the append was checked against, so it waits until that state is committed. */
  async #answer({ denial, basis }: NotAdmitted): Promise<AppendAnswer> {
    const { name, stored, replica } = this.#log;
    try {
      // rule answer-from-committed-state
      await basis;
      // rule rejection-is-a-read: a rejection reports state, and another node may lead by now
      if (denial.kind === "rejected") await replica?.confirm();
    } catch (error) {
      throw explainNoRoom(error, this.#what, { stream: name });
    }
    if (denial.kind === "rejected") throw denial.error;
    const { first } = denial;
    return first === undefined ? { streamId: stored.id, duplicate: true } : this.#receiptOf(first);
  }

  /** A committed duplicate is answered even if the log rejects appends. */
  #committedDuplicate({ producer }: AppendOptions): AppendAnswer | undefined {
    const { replica, machine } = this.#log;
    const verdict = producer && machine.classifyProducer(producer);
    if (replica === undefined || verdict?.kind !== "duplicate") return undefined;
    const { first } = verdict;
    return first !== undefined && first.index < replica.commit.index ? this.#receiptOf(first) : undefined;
  }

  #receiptOf({ startOffset, recordCount, index, appendTimeMicros, digest }: ProducedBatch): AppendAnswer {
    const nextOffset = startOffset + recordCount;
    const streamId = this.#log.stored.id;
    return { streamId, startOffset, nextOffset, index, appendTimeMicros, digest, duplicate: true };
  }

  get #what(): string {
    return `Cannot append to stream "${this.#log.name}"`;
  }
}
