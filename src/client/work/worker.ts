/**
 * Processes records together with other workers: those of a stream's consumer group, or of a pattern's subscription.
 * Each record is leased to one worker.
 * - A record takes one of `concurrency` slots until it is acknowledged, which bounds the unacknowledged records. With
 *   the order "stream", a whole lease takes one slot, and its handlers don't overlap.
 * - A response has records of one stream. So a busy worker of a pattern has several calls open, which divide its slots.
 * - Handlers start one after the other, each on a fresh lease, because any of them may block the event loop.
 * - A record that reached no handler is given back without counting as delivered.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { errorTextOf } from "../../base/error-text.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { toCloseReason } from "../../wire/close-reason.ts";
import type { ReceiveRecordsResponse } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { checkWhole } from "../common/arguments.ts";
import { hasTooManyOpen, isDiskFull, isTokenFailure, type RequestError, toRequestError } from "../common/errors.ts";
import { isRejection } from "../common/rejection.ts";
import { backoffMs, patientTriesMax, pause, responseMaxMs, stopMaxMs, whenAnswered } from "../common/retry.ts";
import type { PendingWork, SharedAbort } from "../common/sharing.ts";
import { dateOf, RecordReader, type StoredRecord } from "../read/stored-record.ts";
import { type From, type ReadContext, startOf, waitForStream } from "../read/stream-read.ts";
import {
  findGroup,
  findSubscription,
  type GroupName,
  type GroupSettings,
  type SubscriptionSettings,
  setUpGroup,
  setUpSubscription,
  workerError,
} from "./group-setup.ts";
import { type HeldRecord, Leases, leaseMinMs, startMicrotasks } from "./lease.ts";
import { PermanentError, WorkError } from "./work-errors.ts";

/** A record that is leased to this worker. */
export interface LeasedRecord<Out> extends StoredRecord<Out> {
  readonly stream: string;
  /** With the offset, it identifies the record: a stream that is deleted and created again has a higher id. */
  readonly streamId: bigint;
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
  readonly onError?: ((error: unknown, offset: number, stream: string) => void) | undefined;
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

export interface PatternWorkOptions
  extends Omit<WorkOptions, "from" | "ifMissing" | keyof GroupSettings>,
    SubscriptionSettings {
  /** Maximum number of streams in progress, or of records with the order "key". Up to 1,000. Default: 10. */
  readonly concurrency?: number | undefined;
}

export interface WorkContext<Out> extends ReadContext<Out> {
  /** Aborts when the client begins to close. */
  readonly closing: SharedAbort;
  /** Running workers. Closing the client waits for them. */
  readonly working: PendingWork;
  /** Present if `name` is a pattern. */
  readonly subscription?: SubscriptionSettings;
}

type Options = WorkOptions & Partial<BatchWorkOptions>;
/** Takes a record, or an array of records if there is a `batchSize`. */
type Handler = (input: never) => unknown;

/** How long a node waits for records before it sends an empty response. */
const waitMs = 10_000;
/** The same, while the worker has yet to find out whether it has caught up. */
const shortWaitMs = 250;
/** The wait on a pattern. If a call takes twice as long, the client leaves its node, which may be frozen. */
const patternWaitMs = 3_000;
/** Limit on the open receive calls of a pattern's worker. */
const callsMax = 8;
/** From this many open receive calls on, each worker of a client gets only one: Bun's `fetch` allows 256 requests. */
const clientCallsMax = 64;
/** The size of a lease with the order "stream", unless batches are larger. A crash counts against all its records. */
const orderedLeaseRecords = 32;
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
/** A pattern's worker tries that often while it runs, in short tries: a load balancer may send some to a frozen node. */
const patternUndosMax = 4;
const patternUndoTryMs = 1_000;

/** The open receive calls of each client, by its `working`. */
const clientCalls = new WeakMap<PendingWork, Set<Call>>();

/** Resolves when the worker has stopped, or the group has finished a closed stream. @throws {RequestError} */
export async function runWorker<Out>(
  context: WorkContext<Out>,
  group: string,
  handler: Handler,
  options: Options,
): Promise<void> {
  const { batchSize = 1, leaseMs = 0, retryDelayMs = 0 } = options;
  const batchSlots = context.subscription?.order === "stream" ? 1 : batchSize;
  const { concurrency = Math.max(10, batchSlots) } = options;
  checkWhole(batchSize, "batchSize", { min: 1, max: concurrencyMax });
  checkWhole(concurrency, "concurrency", { min: 1, max: concurrencyMax });
  checkWhole(batchSlots, "batchSize, which can't exceed concurrency,", { min: 1, max: concurrency });
  checkWhole(options.deliveriesMax ?? 1, "deliveriesMax", { min: 1, max: deliveriesLimit });
  checkWhole(options.handlerTimeoutMs ?? 1, "handlerTimeoutMs", { min: 1, max: timeMaxMs });
  checkWhole(options.stopTimeoutMs ?? 0, "stopTimeoutMs", { max: timeMaxMs });
  // 0 stands for the group's setting.
  if (leaseMs !== 0) checkWhole(leaseMs, "leaseMs", { min: leaseMinMs, max: timeMaxMs });
  if (typeof retryDelayMs !== "function") checkWhole(retryDelayMs, "retryDelayMs", { max: timeMaxMs });
  await new Worker(context, group, handler, options, { concurrency, batchSlots }).run();
}

class Worker<Out> {
  readonly #context: WorkContext<Out>;
  readonly #name: GroupName;
  readonly #handler: Handler;
  readonly #options: Options;
  readonly #concurrency: number;
  readonly #batchSlots: number;
  readonly #isInOrder: boolean;
  readonly #leases: Leases;
  /** Aborts when no more handlers may start. */
  readonly #stop = new AbortController();
  /** Aborts when the worker makes no more requests. */
  readonly #ended = new AbortController();
  /** The records whose handlers are running. */
  readonly #handlers = new Map<HeldRecord, { controller: AbortController; giveUp: (kind: "stopped") => void }>();
  /** A stop waits for these tasks. */
  readonly #tasks = new Set<Promise<void>>();
  /** The receive calls that are open, or whose records have yet to start. */
  readonly #calls = new Set<Call>();
  /** The call whose record may have crashed a worker. Nothing else starts until that record is finished. */
  #isolated: Call | undefined;
  /** Number of slots in use. */
  #running = 0;
  /** The current limit on `#running`. It drops when handlers endanger their leases by blocking, and then grows again. */
  #limit: number;
  #longStalls = 0;
  /** 0 until a node has named it. Older nodes never do. */
  #groupId = 0n;
  /** Absent for a pattern, and until a node has named it. */
  #streamId: bigint | undefined;
  #hasResponse = false;
  #failedTries = 0;
  /** Whether the latest call has brought records. */
  #isBusy = false;
  /** Whether `onCaughtUp` is due at the next idle moment. */
  #isBehind = true;
  readonly #waiters: (() => void)[] = [];
  #failure: Failure | undefined;

  constructor(context: WorkContext<Out>, group: string, handler: Handler, options: Options, slots: Slots) {
    this.#context = context;
    this.#name = { stream: context.name, group };
    this.#handler = handler;
    this.#options = options;
    this.#limit = this.#concurrency = slots.concurrency;
    this.#batchSlots = slots.batchSlots;
    this.#isInOrder = context.subscription?.order === "stream";
    this.#leases = new Leases({
      ...this.#name,
      client: context.client,
      signal: this.#ended.signal,
      isInOrder: this.#isInOrder,
      onLost: (record) => {
        const error = new WorkError("leaseLost");
        this.#handlers.get(record)?.controller.abort(error);
        void this.#report(error, record);
      },
      onLongStall: () => {
        this.#limit = slots.batchSlots;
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
    this.#spawn(this.#receiveAll());
    if (!this.#stop.signal.aborted) await stopped;
    closing.signal.removeEventListener("abort", stop);
    closing.stop();

    this.#interrupt();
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
    while (!holds() && !this.#stop.signal.aborted) await new Promise<void>((resolve) => this.#waiters.push(resolve));
  }

  #wake(): void {
    for (const wake of this.#waiters.splice(0)) wake();
  }

  /** Ends the open receive calls, which then undo themselves. */
  #interrupt(): void {
    for (const { abort } of this.#calls) abort.abort();
    this.#wake();
  }

  async #receiveAll(): Promise<void> {
    const { working, subscription } = this.#context;
    const { signal } = this.#stop;
    await this.#setUp().catch((error: unknown) => {
      if (!signal.aborted) throw error;
    });
    const ofClient = clientCalls.get(working) ?? new Set();
    clientCalls.set(working, ofClient);
    const calls = this.#calls;
    const nextSlots = () => {
      const mayAdd = subscription && this.#isBusy && calls.size < callsMax && ofClient.size < clientCallsMax;
      if (this.#isolated || (calls.size > 0 && !mayAdd)) return 0;
      let free = this.#limit - this.#running;
      for (const { slots } of calls) free -= slots;
      const share = this.#isInOrder ? 1 : Math.max(this.#batchSlots, Math.ceil(this.#limit / callsMax));
      return subscription ? Math.min(free, share) : free;
    };
    while (!signal.aborted) {
      const call = { slots: nextSlots(), abort: new AbortController() };
      if (call.slots <= 0) {
        await this.#until(() => nextSlots() > 0);
        continue;
      }
      const isIdle = this.#running + calls.size === 0;
      calls.add(call);
      ofClient.add(call);
      this.#spawn(this.#receive(call, isIdle), () => {
        calls.delete(call);
        ofClient.delete(call);
        if (this.#isolated === call) this.#isolated = undefined;
        this.#wake();
      });
    }
  }

  async #setUp(): Promise<void> {
    const { client, subscription } = this.#context;
    const { from = "earliest", ifMissing } = this.#options;
    const { signal } = this.#stop;
    if (subscription) return await setUpSubscription(client, this.#name, subscription, signal);
    let origin = from === "earliest" ? undefined : startOf(from);
    if (ifMissing === "wait" && origin?.streamId === undefined && (await waitForStream(this.#context, signal))) {
      // All records of the new stream were appended after the worker began.
      if (origin?.start.case === "latest" || origin?.start.case === "beforeEnd") origin = undefined;
    }
    await setUpGroup(client, this.#name, this.#options, origin, signal);
  }

  /** Makes one call, and starts its records. @param isIdle Whether the worker has no other call or record. */
  async #receive(call: Call, isIdle: boolean): Promise<void> {
    const { client, subscription } = this.#context;
    const { leaseMs = 0, batchSize = 1, onCaughtUp } = this.#options;
    const { signal } = call.abort;
    // Polyfills for React Native reject arrays of 64-bit numbers.
    const receiveId = new DataView(crypto.getRandomValues(new Uint8Array(8)).buffer).getBigUint64(0);
    const [sentAtMs, streamId, mustExist, failedTries] = [
      Date.now(),
      this.#streamId,
      this.#hasResponse,
      this.#failedTries,
    ];
    const maxRecords = this.#isInOrder ? Math.max(batchSize, orderedLeaseRecords) : call.slots;
    const request = { ...this.#name, streamId, receiveId, mustExist, leaseMs, maxRecords, waitMs };
    if (subscription) request.waitMs = patternWaitMs;
    // The allowance grows, because the link may just be slow. But a load balancer may have sent a few tries to a frozen node.
    const lateMs = Math.min(subscription ? patternWaitMs * 2 ** Math.floor(failedTries / 3) : Infinity, responseMaxMs);
    const timeoutMs = request.waitMs + lateMs;
    // The first call doesn't wait, so that the worker knows its group before that can be deleted. Nor does a
    // retry, so that the client is online again at once.
    if (!mustExist || failedTries > 0 || (this.#isBehind && onCaughtUp)) request.waitMs = isIdle ? 0 : shortWaitMs;
    let response: ReceiveRecordsResponse;
    try {
      response = await client.consumers.receiveRecords(request, { signal, timeoutMs });
    } catch (error) {
      const why = toRequestError(error, signal);
      const undone = why.nothingWritten ? undefined : this.#undo(receiveId, streamId);
      if (why.kind === "aborted") return await undone;
      if (undone) this.#spawn(undone);
      const canWait = mustExist || (failedTries + 1 < patientTriesMax && !isTokenFailure(why));
      // After a failed try, a "too many open calls" error is retried too: the calls of a lost connection may still
      // count toward the node's limit. The same goes for the further calls of a pattern's worker.
      const isThrottled = why.isThrottled || ((failedTries > 0 || (subscription && mustExist)) && hasTooManyOpen(why));
      if (!isThrottled && !((why.isPassing || isDiskFull(why)) && canWait)) throw why;
      this.#failedTries = failedTries + 1;
      this.#isBusy = false;
      return await pause(Math.max(why.retryAfterMs, backoffMs(failedTries)), signal);
    }
    this.#hasResponse = true;
    this.#failedTries = 0;
    this.#isBusy = response.records.length > 0;
    if (!subscription) this.#streamId = response.streamId;
    this.#groupId ||= response.groupId;
    if (response.groupId !== 0n && response.groupId !== this.#groupId) this.#fail(groupReplaced(this.#name));
    if (this.#isBusy) {
      this.#isBehind = true;
      await this.#accept(call, response, sentAtMs);
    } else if (this.#isBehind && ((isIdle && this.#running === 0) || response.finished) && !this.#stop.signal.aborted) {
      this.#isBehind = false;
      this.#spawn(Promise.resolve(onCaughtUp?.()));
    }
    if (response.finished) this.#stop.abort();
  }

  /** Gives back the records of a call whose response didn't arrive. Never rejects. */
  async #undo(receiveId: bigint, streamId: bigint | undefined): Promise<void> {
    const request = { ...this.#name, streamId, receiveId };
    const { client, subscription } = this.#context;
    for (let left = subscription ? patternUndosMax : 1; left > 0; left--) {
      const signal = AbortSignal.any([this.#ended.signal, AbortSignal.timeout(undoMaxMs)]);
      const options = { signal, ...(subscription && { timeoutMs: patternUndoTryMs }) };
      await whenAnswered(() => client.consumers.releaseRecords(request, options), signal).catch(() => {});
      if (!signal.aborted || this.#stop.signal.aborted) return;
    }
  }

  /** Starts the records of a lease. Resolves when another call may take the place of this one. */
  async #accept(call: Call, response: ReceiveRecordsResponse, sentAtMs: number): Promise<void> {
    const { batchSize = 1 } = this.#options;
    const stream = response.stream || this.#name.stream;
    const reader = new RecordReader(stream, this.#context.codec);
    const closeReason = response.closeReason === undefined ? undefined : toCloseReason(response.closeReason);
    const held = this.#leases.add({ ...response, stream }, sentAtMs);
    if (response.alone && !this.#isolated) {
      this.#isolated = call;
      this.#interrupt();
    }
    const decoded = await Promise.allSettled(
      response.records.map(({ record, offset, appendTime }) =>
        record
          ? (closeReason ?? reader.recordOf(record, Number(offset), dateOf(appendTime)))
          : Promise.reject(new TypeError("the node sent no record")),
      ),
    );
    const batches: Job<Out>[][] = [];
    // Records that are delivered again run separately, so that a bad one doesn't keep failing the others.
    const mayShare = (job?: Job<Out>) => job?.record.deliveries === 1 && job.decoded.status === "fulfilled";
    for (const [at, record] of held.entries()) {
      const job = { record, decoded: decoded[at] as Job<Out>["decoded"] };
      const last = batches.at(-1) ?? [];
      if (job.decoded.status === "rejected" && !this.#isInOrder)
        this.#count(1, this.#failed(record, job.decoded.reason));
      else if (mayShare(last[0]) && mayShare(job) && last.length < batchSize) last.push(job);
      else batches.push([job]);
    }

    const untilAlone = () => this.#until(() => this.#running === 0 && this.#calls.size === 1);
    if (this.#isolated === call) await untilAlone();
    const started = this.#startAll(call, batches);
    if (this.#isInOrder) this.#count(1, started);
    else await started;
    if (this.#isolated === call) await untilAlone();
  }

  /** With the order "stream", this also waits for each handler, and for the acknowledgements. */
  async #startAll(call: Call, batches: readonly Job<Out>[][]): Promise<void> {
    const isHeld = ({ record }: Job<Out>) => record.lease.open.has(record.offset);
    const unstarted: HeldRecord[] = [];
    const ends: Promise<unknown>[] = [];
    let hasGap = false;
    const mayStart = () => !hasGap && !this.#stop.signal.aborted && (this.#isolated ?? call) === call;
    for (const batch of batches) {
      for (let first = batch.find(isHeld); first && mayStart(); first = batch.find(isHeld)) {
        const refreshing = this.#leases.refresh(first.record.lease);
        if (refreshing === undefined) break;
        await refreshing;
      }
      const jobs = batch.filter(isHeld);
      const first = jobs[0]?.record;
      hasGap ||= this.#isInOrder && jobs.length < batch.length;
      if (!first || !mayStart()) {
        unstarted.push(...jobs.map(({ record }) => record));
      } else if (this.#isInOrder) {
        const failure = await this.#handle(jobs);
        hasGap = failure !== undefined;
        const end = this.#finish(jobs, failure).catch((error: unknown) => this.#fail(error));
        ends.push(end);
        // The next record may be the one that has crashed a worker.
        if (first.deliveries > 1) await end;
      } else {
        this.#count(
          jobs.length,
          this.#handle(jobs).then((failure) => this.#finish(jobs, failure)),
        );
        // If the handler is about to block, let it do so before the next one starts.
        for (let left = startMicrotasks; left > 0 && this.#handlers.has(first); left--) await undefined;
      }
    }
    await Promise.all([...ends, this.#leases.release(unstarted, { undelivered: true })]);
  }

  /** Uses slots until the work has settled. */
  #count(slots: number, work: Promise<void>): void {
    const longStalls = this.#longStalls;
    this.#running += slots;
    const end = () => {
      this.#running -= slots;
      if (longStalls === this.#longStalls) this.#limit = Math.min(this.#limit + slots, this.#concurrency);
      this.#wake();
    };
    this.#spawn(work, end);
  }

  /** Runs the handler. Never rejects. */
  async #handle(jobs: readonly Job<Out>[]): Promise<Failure | undefined> {
    const { batchSize, handlerTimeoutMs } = this.#options;
    const controller = new AbortController();
    const { signal } = controller;
    const records = jobs.map(({ record }) => record);
    let timer: ReturnType<typeof setTimeout> | undefined;
    let failure: Failure | undefined;
    try {
      let run = () => this.#handler((batchSize === undefined ? inputs[0] : inputs) as never);
      const inputs: LeasedRecord<Out>[] = [];
      for (const { record, decoded } of jobs) {
        if (decoded.status === "rejected") throw decoded.reason;
        const [{ value }, { stream }, { streamId }] = [decoded, record.lease, record.lease.name];
        if (typeof value === "string") run = () => this.#context.subscription?.onClose?.(stream, value);
        else inputs.push({ ...value, stream, streamId, deliveries: record.deliveries, signal });
      }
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
        Promise.resolve(run()).then(resolve, reject);
      });
    } catch (error) {
      failure = { error };
    }
    clearTimeout(timer);
    for (const record of records) this.#handlers.delete(record);
    return failure;
  }

  /** Acknowledges or releases the records of a handler. */
  async #finish(jobs: readonly Job<Out>[], failure: Failure | undefined): Promise<void> {
    const ends = jobs.map(({ record }) =>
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
      if (!(await this.#leases.acknowledge(record)) && isHeld) void this.#report(new WorkError("leaseLost"), record);
    } catch (error) {
      void this.#report(new WorkError("notAcknowledged", error), record);
      // Otherwise each record would run again and again. The next receive call reports a deleted stream or group.
      const failure = toRequestError(error);
      if (isRejection(failure) && failure.code !== Code.NotFound) this.#fail(failure);
    }
  }

  /** @param isCause False if the error may be due to another record of the batch. */
  async #failed(record: HeldRecord, error: unknown, isCause = true): Promise<void> {
    const { retryDelayMs = (deliveries) => Math.min(1_000 * 2 ** (deliveries - 1), retryMaxMs) } = this.#options;
    const isReported = error instanceof WorkError && error.kind === "leaseLost";
    const reporting = isReported ? undefined : this.#report(error, record);
    if (error instanceof WorkError && error.kind === "stopped") return await this.#leases.expire(record);
    const dead = isCause && error instanceof PermanentError;
    if (dead) {
      const { client, subscription } = this.#context;
      const find = subscription ? findSubscription : findGroup;
      const group = await find(client, this.#name, this.#ended.signal).catch(() => undefined);
      const hasNoDeadLetters = group?.deadLetterStream === "" && !group.deadLetterStreamHidden;
      // The report is then the only trace of the failure, so it must succeed before the record is given up.
      if (hasNoDeadLetters && (await reporting)) return await this.#succeeded(record);
    }
    const askedMs = typeof retryDelayMs === "number" ? retryDelayMs : retryDelayMs(record.deliveries);
    const delayMs = Math.min(Math.max(Math.ceil(askedMs) || 0, 0), timeMaxMs);
    await this.#leases.release([record], { delayMs, dead, error: errorTextOf(error) });
  }

  /** Resolves with whether `onError` has succeeded. Never rejects. */
  #report(error: unknown, { offset, lease: { stream } }: HeldRecord): Promise<boolean> {
    const { group } = this.#name;
    const log = () => console.error(`Record ${offset} of "${stream}" in group "${group}":`, error);
    const { onError = log } = this.#options;
    const report = new Promise((resolve) => resolve(onError(error, Number(offset), stream)));
    this.#spawn(report);
    return report.then(
      () => true,
      () => false,
    );
  }
}

interface Slots {
  readonly concurrency: number;
  /** The slots that a full batch takes. */
  readonly batchSlots: number;
}

/** A receive call, and the slots that are reserved for its records. */
interface Call {
  readonly slots: number;
  readonly abort: AbortController;
}

interface Job<Out> {
  readonly record: HeldRecord;
  /** A reason stands for the close of the stream. */
  readonly decoded: PromiseSettledResult<StoredRecord<Out> | CloseReason>;
}

interface Failure {
  readonly error: unknown;
}

function groupReplaced({ stream, group }: GroupName): RequestError {
  const todo = "Start the worker again to join the new group";
  const detail = { reason: Reason.GROUP_NOT_FOUND, stream, todo };
  return workerError(Code.NotFound, `Group "${group}" of "${stream}" was deleted`, detail);
}
