/**
 * Processes the records of a stream together with the other workers of a consumer group. Each record is leased to one
 * worker.
 * - A record counts toward `concurrency` until it is acknowledged, which bounds the unacknowledged records.
 * - Handlers start one after the other, each on a fresh lease, because any of them may block the event loop.
 * - A record that reached no handler is given back without counting as delivered.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { errorTextOf } from "../../base/error-text.ts";
import type { ReceiveRecordsResponse } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { ErrorDetailSchema, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { checkWhole } from "../common/arguments.ts";
import { hasTooManyOpen, isDiskFull, isTokenFailure, RequestError, toRequestError } from "../common/errors.ts";
import { isRejection } from "../common/rejection.ts";
import { backoffMs, patientTriesMax, pause, responseMaxMs, stopMaxMs, whenAnswered } from "../common/retry.ts";
import type { PendingWork, SharedAbort } from "../common/sharing.ts";
import { dateOf, RecordReader, type StoredRecord } from "../read/stored-record.ts";
import { type From, type ReadContext, startOf, waitForStream } from "../read/stream-read.ts";
import { findGroup, type GroupName, type GroupSettings, setUpGroup } from "./group-setup.ts";
import { type HeldRecord, Leases, leaseMinMs, startMicrotasks } from "./lease.ts";
import { PermanentError, WorkError } from "./work-errors.ts";

/** A record that is leased to this worker of a consumer group. */
export interface LeasedRecord<Out> extends StoredRecord<Out> {
  /** Number of deliveries, including this one. If it is above 1, another worker may have started on the record. */
  readonly deliveries: number;
  /** Aborts with a `WorkError` if the lease is lost, at `handlerTimeoutMs`, and at the deadline of a stop. */
  readonly signal: AbortSignal;
}

export interface WorkOptions extends GroupSettings {
  /**
   * Maximum number of records in progress, up to 1,000. No two of them have the same key. Default: 10, or `batchSize`
   * if that is higher.
   */
  readonly concurrency?: number | undefined;
  /**
   * Time after which the records of a dead worker go to another worker. Default: the group's setting, initially 30,000.
   */
  readonly leaseMs?: number | undefined;
  /** Where the group starts if it doesn't exist yet. Default: "earliest". */
  readonly from?: From | undefined;
  /** With "wait", wait until a node is reachable and the stream exists. By default a missing stream is an error. */
  readonly ifMissing?: "wait" | undefined;
  /** Delay before a failed record is delivered again. Default: a second, doubled each time, up to 5 minutes. */
  readonly retryDelayMs?: number | ((deliveries: number) => number) | undefined;
  /** A handler that runs longer has failed: its signal aborts, and the worker stops waiting for it. Default: none. */
  readonly handlerTimeoutMs?: number | undefined;
  /** Stops the worker. No more handlers start, and `work` resolves when the running ones are finished. */
  readonly signal?: AbortSignal | undefined;
  /** How long a stop waits for running handlers and their acknowledgements. Default: 10,000. */
  readonly stopTimeoutMs?: number | undefined;
  /**
   * Called with the error of a handler or the codec, or with a `WorkError`. If it throws or rejects, the worker stops,
   * and `work` rejects with that error. Default: logs the error to the console.
   */
  readonly onError?: ((error: unknown, offset: number) => void) | undefined;
  /** Called each time the worker becomes idle: it has no record in progress, and the group has none for it now. */
  readonly onCaughtUp?: (() => void) | undefined;
}

export interface BatchWorkOptions extends WorkOptions {
  /**
   * The handler gets arrays of up to this many records, which succeed or fail together. The worker doesn't wait for a
   * batch to fill. A record that is delivered again comes in a batch of its own.
   */
  readonly batchSize: number;
}

export interface WorkContext<Out> extends ReadContext<Out> {
  /** Aborts when the client begins to close. */
  readonly closing: SharedAbort;
  /** Running workers. Closing the client waits for them. */
  readonly working: PendingWork;
}

type Options = WorkOptions & Partial<BatchWorkOptions>;
/** Takes a record, or an array of records if there is a `batchSize`. */
type Handler = (input: never) => unknown;

/** How long a node waits for records before it sends an empty response. */
const waitMs = 10_000;
/** The same, while the worker has yet to find out whether it has caught up. */
const shortWaitMs = 250;
/** Limit for leases, delays and timeouts. */
const timeMaxMs = 12 * 3_600_000;
const concurrencyMax = 1_000;
/** The highest `deliveriesMax` that a node accepts. */
const deliveriesLimit = 1_000;
/** The default redelivery delay starts at one second, and doubles up to this limit. */
const retryMaxMs = 5 * 60_000;
/** After the deadline of a stop, the worker has this long to release its records. */
const releaseMaxMs = 500;
/** How long to try undoing a receive call. After that, its records wait for their lease. */
const undoMaxMs = 3_000;

/** Resolves when the worker has stopped, or the group has finished a closed stream. @throws {RequestError} */
export async function runWorker<Out>(
  context: WorkContext<Out>,
  group: string,
  handler: Handler,
  options: Options,
): Promise<void> {
  const { batchSize = 1, concurrency = Math.max(10, batchSize), leaseMs = 0, retryDelayMs = 0 } = options;
  checkWhole(batchSize, "batchSize", { min: 1, max: concurrencyMax });
  checkWhole(concurrency, "concurrency", { min: 1, max: concurrencyMax });
  checkWhole(batchSize, "batchSize, which can't exceed concurrency,", { min: 1, max: concurrency });
  checkWhole(options.deliveriesMax ?? 1, "deliveriesMax", { min: 1, max: deliveriesLimit });
  checkWhole(options.handlerTimeoutMs ?? 1, "handlerTimeoutMs", { min: 1, max: timeMaxMs });
  checkWhole(options.stopTimeoutMs ?? 0, "stopTimeoutMs", { max: timeMaxMs });
  // 0 stands for the group's setting.
  if (leaseMs !== 0) checkWhole(leaseMs, "leaseMs", { min: leaseMinMs, max: timeMaxMs });
  if (typeof retryDelayMs !== "function") checkWhole(retryDelayMs, "retryDelayMs", { max: timeMaxMs });
  await new Worker(context, group, handler, options, concurrency).run();
}

class Worker<Out> {
  readonly #context: WorkContext<Out>;
  readonly #name: GroupName;
  readonly #handler: Handler;
  readonly #options: Options;
  readonly #concurrency: number;
  readonly #leases: Leases;
  /** Aborts when no more handlers may start. */
  readonly #stop = new AbortController();
  /** Aborts when the worker makes no more requests. */
  readonly #ended = new AbortController();
  /** The records whose handlers are running. */
  readonly #handlers = new Map<HeldRecord, { controller: AbortController; giveUp: (kind: "stopped") => void }>();
  /** A stop waits for these tasks. */
  readonly #tasks = new Set<Promise<void>>();
  /** Number of records in progress. */
  #running = 0;
  /** The current limit on `#running`. It drops when handlers endanger their leases by blocking, and then grows again. */
  #limit: number;
  #longStalls = 0;
  /** 0 until a node has named it. Older nodes never do. */
  #groupId = 0n;
  #wake = () => {};
  #failure: { readonly error: unknown } | undefined;

  constructor(context: WorkContext<Out>, group: string, handler: Handler, options: Options, concurrency: number) {
    this.#context = context;
    this.#name = { stream: context.name, group };
    this.#handler = handler;
    this.#options = options;
    this.#limit = this.#concurrency = concurrency;
    this.#leases = new Leases({
      ...this.#name,
      client: context.client,
      signal: this.#ended.signal,
      onLost: (record) => {
        const error = new WorkError("leaseLost");
        this.#handlers.get(record)?.controller.abort(error);
        this.#report(error, record);
      },
      onLongStall: () => {
        this.#limit = options.batchSize ?? 1;
        this.#longStalls += 1;
      },
    });
  }

  async run(): Promise<void> {
    const { signal, stopTimeoutMs = stopMaxMs } = this.#options;
    const closing = this.#context.closing.listen(signal);
    const stop = () => this.#stop.abort();
    closing.signal.addEventListener("abort", stop);
    if (closing.signal.aborted) stop();
    const stopped = new Promise((resolve) => this.#stop.signal.addEventListener("abort", resolve));
    this.#spawn(this.#receiveAll().then(stop));
    if (!this.#stop.signal.aborted) await stopped;
    closing.signal.removeEventListener("abort", stop);
    closing.stop();

    this.#wake();
    const closed = this.#context.closed.listen(this.#ended.signal);
    await Promise.race([this.#idle(), pause(stopTimeoutMs, closed.signal)]);
    closed.stop();
    for (const { giveUp } of this.#handlers.values()) giveUp("stopped");
    await Promise.race([this.#idle(), pause(releaseMaxMs, this.#ended.signal)]);
    this.#ended.abort();
    // Acknowledgements that were cut off are reported now. An `onError` that hangs must not hold up the stop.
    if (this.#tasks.size > 0) await Promise.race([this.#idle(), pause(releaseMaxMs)]);
    if (this.#failure) throw this.#failure.error;
  }

  /** Runs a task that a stop waits for. If it fails, so does the worker. */
  #spawn(work: Promise<unknown>, onEnd?: () => void): void {
    const end = () => {
      this.#tasks.delete(task);
      onEnd?.();
    };
    const task: Promise<void> = work.then(end, (error) => {
      this.#fail(error);
      end();
    });
    this.#tasks.add(task);
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#stop.abort();
  }

  async #idle(): Promise<void> {
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
  }

  /** Resolves when the condition holds, or the worker stops. */
  async #until(holds: () => boolean): Promise<void> {
    while (!holds() && !this.#stop.signal.aborted) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  async #receiveAll(): Promise<void> {
    const { client } = this.#context;
    const { leaseMs = 0, from = "earliest", ifMissing, onCaughtUp } = this.#options;
    const { signal } = this.#stop;
    let origin = from === "earliest" ? undefined : startOf(from);
    try {
      if (ifMissing === "wait" && origin?.streamId === undefined && (await waitForStream(this.#context, signal))) {
        // All records of the new stream were appended after the worker began.
        if (origin?.start.case === "latest" || origin?.start.case === "beforeEnd") origin = undefined;
      }
      await setUpGroup(client, this.#name, this.#options, origin, signal);
    } catch (error) {
      if (!signal.aborted) throw error;
    }

    let streamId: bigint | undefined;
    let isBehind = true;
    for (let failedTries = 0; ; ) {
      await this.#until(() => this.#running < this.#limit);
      if (signal.aborted) return;
      // Polyfills for React Native reject arrays of 64-bit numbers.
      const receiveId = new DataView(crypto.getRandomValues(new Uint8Array(8)).buffer).getBigUint64(0);
      const [isIdle, sentAtMs, mustExist] = [this.#running === 0, Date.now(), streamId !== undefined];
      const request = { ...this.#name, streamId, receiveId, mustExist, leaseMs, waitMs };
      // The first call doesn't wait, so that the worker knows its group before that can be deleted. Nor does a
      // retry, so that the client is online again at once.
      if (!mustExist || failedTries > 0 || (isBehind && onCaughtUp)) request.waitMs = isIdle ? 0 : shortWaitMs;
      const maxRecords = Math.max(this.#limit - this.#running, 1);
      let response: ReceiveRecordsResponse;
      try {
        const options = { signal, timeoutMs: waitMs + responseMaxMs };
        response = await client.consumers.receiveRecords({ ...request, maxRecords }, options);
      } catch (error) {
        const why = toRequestError(error, signal);
        if (!why.nothingWritten) this.#spawn(this.#undo(receiveId, streamId));
        const canWait = mustExist || (failedTries + 1 < patientTriesMax && !isTokenFailure(why));
        // After a failed try, a "too many open calls" error is retried too: the calls of a lost connection may still
        // count toward the node's limit.
        const isThrottled = why.isThrottled || (failedTries > 0 && hasTooManyOpen(why));
        const isPassing = why.isPassing || isDiskFull(why);
        if (!isThrottled && !(isPassing && canWait) && why.kind !== "aborted") throw why;
        await pause(Math.max(why.retryAfterMs, backoffMs(failedTries++)), signal);
        continue;
      }
      streamId = response.streamId;
      failedTries = 0;
      this.#groupId ||= response.groupId;
      if (response.groupId !== 0n && response.groupId !== this.#groupId) this.#fail(groupReplaced(this.#name));
      if (response.records.length > 0) {
        isBehind = true;
        await this.#startAll(response, sentAtMs);
      } else if (isBehind && (isIdle || response.finished) && !signal.aborted) {
        isBehind = false;
        this.#spawn(Promise.resolve(onCaughtUp?.()));
      }
      if (response.finished) return;
    }
  }

  /** Gives back the records of a call whose response didn't arrive. Never rejects. */
  async #undo(receiveId: bigint, streamId: bigint | undefined): Promise<void> {
    const request = { ...this.#name, streamId, receiveId };
    const signal = AbortSignal.any([this.#ended.signal, AbortSignal.timeout(undoMaxMs)]);
    await whenAnswered(() => this.#context.client.consumers.releaseRecords(request, { signal }), signal).catch(
      () => {},
    );
  }

  /** Resolves when the worker may receive more records. */
  async #startAll(response: ReceiveRecordsResponse, sentAtMs: number): Promise<void> {
    const { batchSize = 1 } = this.#options;
    const { signal } = this.#stop;
    const reader = new RecordReader(this.#name.stream, this.#context.codec);
    const held = this.#leases.add(response, sentAtMs);
    const decoded = await Promise.allSettled(
      response.records.map(({ record, offset, appendTime }) =>
        record
          ? reader.recordOf(record, Number(offset), dateOf(appendTime))
          : Promise.reject(new TypeError("the node sent no record")),
      ),
    );
    const batches: Job<Out>[][] = [];
    for (const [at, record] of held.entries()) {
      const result = decoded[at] as PromiseSettledResult<StoredRecord<Out>>;
      const last = batches.at(-1);
      if (result.status === "rejected") this.#count(1, this.#failed(record, result.reason));
      // Records that are delivered again run separately, so that a bad one doesn't keep failing the others.
      else if (last?.[0]?.record.deliveries === 1 && record.deliveries === 1 && last.length < batchSize) {
        last.push({ record, stored: result.value });
      } else batches.push([{ record, stored: result.value }]);
    }

    const unstarted: HeldRecord[] = [];
    if (response.alone) await this.#until(() => this.#running === 0);
    for (const batch of batches) {
      const isHeld = ({ record }: Job<Out>) => record.lease.open.has(record.offset);
      for (let first = batch.find(isHeld); first && !signal.aborted; first = batch.find(isHeld)) {
        const refreshing = this.#leases.refresh(first.record.lease);
        if (refreshing === undefined) break;
        await refreshing;
      }
      const jobs = batch.filter(isHeld);
      if (signal.aborted) unstarted.push(...jobs.map(({ record }) => record));
      else if (jobs.length > 0) this.#count(jobs.length, this.#process(jobs));
      // If the handler is about to block, let it do so before the next one starts.
      for (let left = startMicrotasks; left > 0 && jobs[0] && this.#handlers.has(jobs[0].record); left--)
        await undefined;
    }
    await this.#leases.release(unstarted, { undelivered: true });
    if (response.alone) await this.#until(() => this.#running === 0);
  }

  /** Counts records as in progress until the work has settled. */
  #count(records: number, work: Promise<void>): void {
    const longStalls = this.#longStalls;
    this.#running += records;
    const end = () => {
      this.#running -= records;
      if (longStalls === this.#longStalls) this.#limit = Math.min(this.#limit + records, this.#concurrency);
      this.#wake();
    };
    this.#spawn(work, end);
  }

  async #process(jobs: readonly Job<Out>[]): Promise<void> {
    const { batchSize, handlerTimeoutMs } = this.#options;
    const controller = new AbortController();
    const { signal } = controller;
    const records = jobs.map(({ record }) => record);
    const inputs = jobs.map(({ record, stored }) => ({ ...stored, deliveries: record.deliveries, signal }));
    let timer: ReturnType<typeof setTimeout> | undefined;
    let failure: { readonly error: unknown } | undefined;
    try {
      await new Promise((resolve, reject) => {
        // A lost lease only aborts the signal. These two also end the wait for the handler.
        const giveUp = (kind: "timedOut" | "stopped") => {
          const error = new WorkError(kind);
          reject(error);
          controller.abort(error);
        };
        for (const record of records) this.#handlers.set(record, { controller, giveUp });
        // Stalls don't count, because other handlers may have caused them.
        const limit = (leftMs: number) => {
          const dueMs = this.#awakeMs + leftMs;
          timer = setTimeout(
            () => (this.#awakeMs >= dueMs ? giveUp("timedOut") : limit(dueMs - this.#awakeMs)),
            leftMs,
          );
        };
        if (handlerTimeoutMs !== undefined) limit(handlerTimeoutMs);
        Promise.resolve(this.#handler((batchSize === undefined ? inputs[0] : inputs) as never)).then(resolve, reject);
      });
    } catch (error) {
      failure = { error };
    }
    clearTimeout(timer);
    for (const record of records) this.#handlers.delete(record);
    const ends = records.map((record) =>
      failure ? this.#failed(record, failure.error, jobs.length === 1) : this.#succeeded(record),
    );
    // Another handler may block before any timer fires.
    this.#leases.check();
    await (ends.length === 1 ? ends[0] : Promise.all(ends));
  }

  /** A clock that stands still while the event loop is blocked. */
  get #awakeMs(): number {
    return Date.now() - this.#leases.stalledMs;
  }

  async #succeeded(record: HeldRecord): Promise<void> {
    // A loss has been reported already. The acknowledgement still counts if no other worker has got the record yet.
    const isHeld = record.lease.open.has(record.offset);
    try {
      if (!(await this.#leases.acknowledge(record)) && isHeld) this.#report(new WorkError("leaseLost"), record);
    } catch (error) {
      this.#report(new WorkError("notAcknowledged", error), record);
      // Otherwise each record would run again and again. The next receive call reports a deleted stream or group.
      const failure = toRequestError(error);
      if (isRejection(failure) && failure.code !== Code.NotFound) this.#fail(failure);
    }
  }

  /** @param isCause False if the error may be due to another record of the batch. */
  async #failed(record: HeldRecord, error: unknown, isCause = true): Promise<void> {
    const { retryDelayMs = (deliveries) => Math.min(1_000 * 2 ** (deliveries - 1), retryMaxMs) } = this.#options;
    if (!(error instanceof WorkError && error.kind === "leaseLost")) this.#report(error, record);
    if (error instanceof WorkError && error.kind === "stopped") return await this.#leases.expire(record);
    const dead = isCause && error instanceof PermanentError;
    if (dead) {
      const group = await findGroup(this.#context.client, this.#name, this.#ended.signal).catch(() => undefined);
      if (group?.deadLetterStream === "" && !group.deadLetterStreamHidden) return await this.#succeeded(record);
    }
    const askedMs = typeof retryDelayMs === "number" ? retryDelayMs : retryDelayMs(record.deliveries);
    const delayMs = Math.min(Math.max(Math.ceil(askedMs) || 0, 0), timeMaxMs);
    await this.#leases.release([record], { delayMs, dead, error: errorTextOf(error) });
  }

  #report(error: unknown, { offset }: HeldRecord): void {
    const { stream, group } = this.#name;
    const log = () => console.error(`Record ${offset} of "${stream}" in group "${group}":`, error);
    const { onError = log } = this.#options;
    this.#spawn(new Promise((resolve) => resolve(onError(error, Number(offset)))));
  }
}

interface Job<Out> {
  readonly record: HeldRecord;
  readonly stored: StoredRecord<Out>;
}

function groupReplaced({ stream, group }: GroupName): RequestError {
  const todo = "Start the worker again to join the new group";
  const detail = create(ErrorDetailSchema, { reason: Reason.GROUP_NOT_FOUND, stream, todo });
  return new RequestError("refused", Code.NotFound, `Group "${group}" of "${stream}" was deleted`, detail);
}
