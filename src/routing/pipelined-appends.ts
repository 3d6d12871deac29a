/**
 * Pipelined appends to a stream whose leader may be another node, or change at any time. The appends stay in order, and
 * no append is stored after an earlier append was rejected.
 * - Appends are sent without waiting for responses, through a pipeline that keeps their order.
 * - If the leader is lost, the unanswered appends wait. The first of them is sent alone to the next leader. Once it is
 *   answered, the others follow through a new pipeline. So no append overtakes an earlier append that may still be
 *   stored.
 * @module
 */
import { pipelineBroken } from "../stream/stream-errors.ts";
import type { AppendOptions, AppendResult, PipelineState } from "../stream/types.ts";
import type { Failure } from "./leader-route.ts";
import { afterUnknownOutcome, hasReason, type RequestLabel } from "./rejections.ts";

/** Sends appends to one leader, in order. After a rejected append it accepts no more. */
export interface AppendPipeline {
  /** Whether its node is still the leader. */
  readonly isCurrent: boolean;
  append(payload: Uint8Array, options: AppendOptions): Promise<AppendResult>;
  /** Classifies the error of an append. */
  failure(error: unknown): Failure["kind"];
  /** Converts an error for the client. */
  explain(error: unknown): unknown;
  /** Ends the pipeline once all appends are answered. */
  end(): void;
}

export interface PipelinedAppendsOptions {
  readonly label: RequestLabel;
  /** Opens a pipeline to the current leader. Undefined if no leader is known. */
  readonly open: () => AppendPipeline | undefined;
  /** Sends one append to the leader, whichever node that is or becomes. */
  readonly appendOne: (payload: Uint8Array, options: AppendOptions) => Promise<AppendResult>;
}

interface Entry {
  readonly payload: Uint8Array;
  readonly options: AppendOptions;
  readonly resolve: (response: AppendResult) => void;
  readonly reject: (error: unknown) => void;
  attempt: { readonly pipeline: AppendPipeline; readonly outcome: Promise<AppendResult> } | undefined;
  /** Whether an earlier attempt may have stored the append. Such an append has a producer, so it can be retried. */
  mayBeDone: boolean;
}

export class PipelinedAppends {
  readonly #options: PipelinedAppendsOptions;
  readonly #state: PipelineState;
  /** Unanswered appends in order. */
  readonly #waiting: Entry[] = [];
  #pipeline: AppendPipeline | undefined;
  #isRunning = false;
  #isEnded = false;
  /** True while appends must be retried because their leader was lost. Later appends wait for them. */
  #isRetrying = false;

  /** @param state The pipeline's state. Both the caller and this object update it. */
  constructor(options: PipelinedAppendsOptions, state: PipelineState) {
    this.#options = options;
    this.#state = state;
    state.ended = () => {
      this.#isEnded = true;
      if (this.#waiting.length === 0) this.#pipeline?.end();
    };
  }

  append(payload: Uint8Array, options: AppendOptions): Promise<AppendResult> {
    return new Promise((resolve, reject) => {
      const entry: Entry = { payload, options, resolve, reject, attempt: undefined, mayBeDone: false };
      const isFirst = this.#waiting.push(entry) === 1;
      if (!this.#isRetrying && !this.#state.isBroken) this.#start(entry, isFirst);
      if (!this.#isRunning) void this.#run();
    });
  }

  /**
   * Sends an append. A new pipeline is opened only when all earlier appends are answered, so that later appends can't
   * overtake them.
   */
  #start(entry: Entry, isFirst: boolean): void {
    if (this.#pipeline?.isCurrent !== true && isFirst) this.#reopen();
    if (this.#pipeline?.isCurrent === true) this.#send(entry, this.#pipeline);
    else this.#isRetrying = true;
  }

  #reopen(): void {
    this.#pipeline?.end();
    this.#pipeline = this.#options.open();
  }

  #send(entry: Entry, pipeline: AppendPipeline): void {
    const outcome = pipeline.append(entry.payload, entry.options);
    // The outcome is handled when all earlier appends are answered.
    outcome.catch(() => {});
    entry.attempt = { pipeline, outcome };
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    for (let entry = this.#waiting[0]; entry !== undefined; entry = this.#waiting[0]) {
      try {
        entry.resolve(await this.#outcomeOf(entry));
      } catch (error) {
        this.#state.isBroken = true;
        entry.reject(entry.mayBeDone ? afterUnknownOutcome(this.#options.label, error) : error);
      }
      this.#waiting.shift();
      if (this.#isRetrying && !this.#state.isBroken) await this.#resume();
    }
    this.#isRunning = false;
    if (this.#isEnded) this.#pipeline?.end();
  }

  async #outcomeOf(entry: Entry): Promise<AppendResult> {
    const { payload, options, attempt } = entry;
    if (attempt !== undefined) {
      try {
        return await attempt.outcome;
      } catch (error) {
        if (!this.#canRetry(entry, attempt.pipeline, error)) throw attempt.pipeline.explain(error);
        this.#isRetrying = true;
      }
    }
    if (this.#state.isBroken) throw pipelineBroken(this.#options.label.stream);
    return await this.#options.appendOne(payload, options);
  }

  /** Resends all waiting appends, once the outcome of each earlier attempt is known. */
  async #resume(): Promise<void> {
    const done = new Set<Entry>();
    for (const entry of this.#waiting) {
      const { attempt } = entry;
      if (attempt === undefined) continue;
      try {
        await attempt.outcome;
        done.add(entry);
      } catch (error) {
        // An append that can't be retried breaks the pipeline when it reaches the head of the queue.
        if (!this.#canRetry(entry, attempt.pipeline, error)) return;
      }
    }
    this.#reopen();
    if (this.#pipeline === undefined && this.#waiting.length > 0) return;
    for (const entry of this.#waiting) if (!done.has(entry) && this.#pipeline) this.#send(entry, this.#pipeline);
    this.#isRetrying = false;
  }

  /** Whether an append can be retried: it had no effect because the leader was lost, or it is idempotent. */
  #canRetry(entry: Entry, pipeline: AppendPipeline, error: unknown): boolean {
    switch (pipeline.failure(error)) {
      case "no effect":
        return true;
      case "unknown":
        entry.mayBeDone = entry.options.producer !== undefined;
        return entry.mayBeDone;
      case "rejected":
        // An append that was rejected only because an earlier one lost its leader can be retried too.
        return (this.#isRetrying || this.#state.isBroken) && hasReason(error, "not_ready");
    }
  }
}
