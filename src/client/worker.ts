/**
 * Processes the records of a stream together with the other workers of a consumer group. Each record is leased to one
 * worker.
 * - A record counts toward `concurrency` until it is acknowledged, which bounds the unacknowledged records.
 * - Leases are extended while the `work` callback runs. If extending fails for too long, another worker gets the
 *   record.
 * @module
 */
import type { ReceivedRecord } from "../wire/gen/tailrace/v1/consumer_pb.ts";
import { checkWhole } from "./arguments.ts";
import type { NodeClient } from "./client.ts";
import { hasTooManyOpen, isTokenFailure, toRequestError } from "./errors.ts";
import { backoffMs, patientTriesMax, pause, responseMaxMs, whenAnswered } from "./retry.ts";

export interface WorkOptions {
  /** Maximum number of records in progress, up to 1,000. No two of them have the same key. Default: 10. */
  readonly concurrency?: number | undefined;
  /**
   * Time after which the records of a dead worker go to another worker. Default: the group's setting, initially 30,000.
   */
  readonly leaseMs?: number | undefined;
  /**
   * Stops the worker. No more records are fetched, and `Stream.work` resolves when the records in progress are
   * finished.
   */
  readonly signal?: AbortSignal | undefined;
  /**
   * Called when the `work` callback fails for the record at this offset. The record will be delivered again. An error
   * thrown here stops the worker. Default: logs the error to the console.
   */
  readonly onError?: ((error: unknown, offset: number) => void) | undefined;
}

export interface WorkContext extends WorkOptions {
  readonly client: NodeClient;
  readonly stream: string;
  readonly group: string;
  /** @param signal Aborts when the record is no longer leased to this worker. */
  readonly work: (received: ReceivedRecord, signal: AbortSignal) => Promise<void>;
}

/** How long a node waits for records before it sends an empty response. */
const waitMs = 10_000;
const leaseMaxMs = 12 * 3_600_000;
/** Pause after a lease couldn't be extended. */
const retryDelayMs = 1_000;
/** The redelivery delay starts at one second, and doubles up to this limit. */
const releaseMaxMs = 5 * 60_000;

/**
 * Resolves when `context.signal` has aborted and the records in progress are finished, or when the group has finished a
 * closed stream.
 * @throws {RequestError} The node has rejected the worker.
 */
export async function runWorker(context: WorkContext): Promise<void> {
  const { client, stream, group, concurrency = 10, leaseMs = 0, signal = new AbortController().signal } = context;
  if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > 1_000) {
    throw new RangeError(`concurrency is ${concurrency}: it must be a whole number from 1 to 1,000`);
  }
  checkWhole(leaseMs, "leaseMs", leaseMaxMs);
  let running = 0;
  let wake = () => {};
  const ended = () =>
    new Promise<void>((resolve) => {
      wake = resolve;
    });
  let streamId: bigint | undefined;
  let failedTries = 0;
  const failed = new AbortController();
  // Abort the pending receive call on stop, so that the node leases the next records to other workers instead.
  const stop = AbortSignal.any([signal, failed.signal]);
  while (!stop.aborted) {
    if (running >= concurrency) {
      await ended();
      continue;
    }
    const request = { stream, streamId, group, maxRecords: concurrency - running, waitMs, leaseMs };
    try {
      const response = await client.consumers.receiveRecords(request, {
        signal: stop,
        timeoutMs: waitMs + responseMaxMs,
      });
      streamId = response.streamId;
      failedTries = 0;
      if (response.finished) break;
      if (response.records.length === 0) continue;
      const lease = new Lease(client, { stream, streamId, group, leaseId: response.leaseId }, response);
      for (const received of response.records) {
        running += 1;
        void workOn(context, lease, received)
          .catch((error) => failed.abort(error))
          .then(() => {
            running -= 1;
            wake();
          });
      }
    } catch (error) {
      const why = toRequestError(error, stop);
      const canWait = streamId !== undefined || (failedTries + 1 < patientTriesMax && !isTokenFailure(why));
      // After a failed try, a "too many open calls" error is retried too: the calls of a lost connection may still
      // count toward the node's limit.
      const isThrottled = why.isThrottled || (failedTries > 0 && hasTooManyOpen(why));
      if (isThrottled || (why.isPassing && canWait)) {
        await pause(Math.max(why.retryAfterMs, backoffMs(failedTries++)), stop);
      } else if (why.kind !== "aborted") failed.abort(why);
    }
  }
  while (running > 0) await ended();
  failed.signal.throwIfAborted();
}

/** Rejects only if `onError` throws. */
async function workOn(context: WorkContext, lease: Lease, received: ReceivedRecord): Promise<void> {
  const { offset, deliveries } = received;
  const { work, stream, group } = context;
  const log = (error: unknown) => console.error(`Record ${offset} of "${stream}" failed in group "${group}":`, error);
  const { onError = log } = context;
  try {
    await work(received, lease.signalOf(offset));
    await lease.acknowledge(offset);
    lease.end(offset);
  } catch (error) {
    lease.end(offset);
    const released = lease.release(offset, Math.min(1_000 * 2 ** (deliveries - 1), releaseMaxMs));
    try {
      onError(error, Number(offset));
    } finally {
      await released;
    }
  }
}

interface LeaseName {
  readonly stream: string;
  readonly streamId: bigint;
  readonly group: string;
  readonly leaseId: bigint;
}

/** Records that were leased together. */
class Lease {
  readonly #client: NodeClient;
  readonly #name: LeaseName;
  readonly #open: Map<bigint, AbortController>;
  readonly #ended = new AbortController();
  #done: bigint[] = [];
  #acknowledging: Promise<void> | undefined;

  constructor(
    client: NodeClient,
    name: LeaseName,
    { records, leaseMs }: { readonly records: readonly ReceivedRecord[]; readonly leaseMs: number },
  ) {
    this.#client = client;
    this.#name = name;
    this.#open = new Map(records.map(({ offset }) => [offset, new AbortController()]));
    void this.#extend(leaseMs);
  }

  signalOf(offset: bigint): AbortSignal {
    return (this.#open.get(offset) as AbortController).signal;
  }

  /** Stops extending the lease for this record. */
  end(offset: bigint): void {
    this.#open.delete(offset);
    if (this.#open.size === 0) this.#ended.abort();
  }

  /** Acknowledges a record. One call to the node covers all records that finish at about the same time. */
  acknowledge(offset: bigint): Promise<void> {
    this.#done.push(offset);
    this.#acknowledging ??= this.#acknowledge();
    return this.#acknowledging;
  }

  /** Never rejects: if the request fails, the record is delivered again anyway when its lease expires. */
  async release(offset: bigint, delayMs: number): Promise<void> {
    const request = { ...this.#name, offsets: [offset], delayMs };
    const options = { timeoutMs: responseMaxMs };
    await whenAnswered(() => this.#client.consumers.releaseRecords(request, options)).catch(() => {});
  }

  async #acknowledge(): Promise<void> {
    await Promise.resolve();
    try {
      while (this.#done.length > 0) {
        const request = { ...this.#name, offsets: this.#done.splice(0) };
        await whenAnswered(() => this.#client.consumers.acknowledgeRecords(request, { timeoutMs: responseMaxMs }));
      }
    } finally {
      this.#acknowledging = undefined;
    }
  }

  /** Extends the lease until all records are done. Never rejects. */
  async #extend(leaseMs: number): Promise<void> {
    const everyMs = Math.ceil(leaseMs / 3);
    // A short timeout leaves time for more tries before the lease expires.
    const timeoutMs = Math.ceil(everyMs / 2);
    let endMs = Date.now() + leaseMs;
    let delayMs = everyMs;
    for (;;) {
      await pause(delayMs, this.#ended.signal);
      if (this.#ended.signal.aborted) return;
      const [beginMs, offsets] = [Date.now(), [...this.#open.keys()]];
      try {
        const request = { ...this.#name, offsets, leaseMs };
        const response = await this.#client.consumers.extendLease(request, { timeoutMs });
        this.#lose(response.lostOffsets);
        endMs = beginMs + leaseMs;
        delayMs = everyMs;
      } catch {
        delayMs = Math.min(timeoutMs, retryDelayMs);
        if (Date.now() > endMs) this.#lose(offsets);
      }
    }
  }

  #lose(offsets: readonly bigint[]): void {
    for (const offset of offsets) {
      this.#open.get(offset)?.abort();
      this.end(offset);
    }
  }
}
