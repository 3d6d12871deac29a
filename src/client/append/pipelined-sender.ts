/**
 * Sends the queued appends to a stream (see `outbox.ts`) as batches in one call, without waiting for each response.
 * Only `http2()` imports this module, so that browser bundles don't include it.
 * @module
 */
import { byteLengthOf, joinBytes } from "../../base/bytes.ts";
import { Waker } from "../../base/waker.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { TailraceClient } from "../common/client.ts";
import { type AppendBatch, type AppendError, Appender, type AppenderOptions } from "./appender.ts";

/** The appends that wait to be sent. */
export interface AppendQueue<Append extends AppendBatch> {
  /** Approximate size of the waiting appends, or 0 if there are none. */
  readonly bytes: () => number;
  /** Removes and returns the appends of the next batch. */
  readonly take: () => Append[];
  /** Sets the function that is called whenever an append is added. */
  readonly watch: (wake: (() => void) | undefined) => void;
  /** Aborts when no caller is waiting any more for the batches that `take` returned. */
  readonly abandoned: AbortSignal;
  /** Called for each batch, in order, once it is durable. */
  readonly stored: (batch: Append[], response: AppendResponse) => void;
}

export type PipelineOptions = Pick<
  AppenderOptions<AppendBatch>,
  "stream" | "producer" | "settings" | "streamId" | "triesMax" | "renewsCredential"
>;

/** Maximum number of batches in flight. */
const batchesMax = 8;
/** While a batch is in flight, the next batch is held back until it has reached this size. */
const batchMinBytes = 64 << 10;
/** Size of the reusable buffers in which batches are assembled. */
const memoryBytes = 1 << 20;

/** Resolves with undefined when all appends are stored, or with the error and the unacknowledged batches. */
export async function sendPipelined<Append extends AppendBatch>(
  client: TailraceClient,
  queue: AppendQueue<Append>,
  options: PipelineOptions,
): Promise<{ readonly error: AppendError; readonly batches: Append[][] } | undefined> {
  const sent: Append[][] = [];
  /** Buffers of acknowledged batches, for reuse: allocating a buffer takes longer than filling it. */
  const spare: ArrayBuffer[] = [];
  const waker = new Waker();
  let hasEnded = false;
  const appender = new Appender<AppendBatch & { readonly memory?: ArrayBuffer }>(client, {
    ...options,
    maxInFlight: batchesMax,
    onAppended: ({ memory }, response) => {
      if (memory !== undefined) spare.push(memory);
      queue.stored(sent.shift() ?? [], response);
      if (sent.length === 0) waker.wake();
    },
  });
  void appender.ended.then(() => {
    hasEnded = true;
    waker.wake();
  });
  const close = () => appender.close();
  queue.abandoned.addEventListener("abort", close);
  queue.watch(() => queue.bytes() >= batchMinBytes && waker.wake());
  try {
    while (!hasEnded && !queue.abandoned.aborted && queue.bytes() + sent.length > 0) {
      if (sent.length > 0 && queue.bytes() < batchMinBytes) {
        await waker.sleep();
        continue;
      }
      const batch = queue.take();
      sent.push(batch);
      await appender.send(joined(batch, spare));
    }
    await appender.finish();
    return undefined;
  } catch (error) {
    return { error: error as AppendError, batches: sent };
  } finally {
    queue.watch(undefined);
    queue.abandoned.removeEventListener("abort", close);
    close();
  }
}

function joined(
  appends: readonly AppendBatch[],
  spare: ArrayBuffer[],
): AppendBatch & { readonly memory?: ArrayBuffer } {
  const [first] = appends;
  if (first !== undefined && appends.length === 1) return first;
  const fence = first?.fence;
  const payloads = appends.map(({ payload }) => payload);
  const records = appends.reduce((sum, append) => sum + append.records, 0);
  if (byteLengthOf(payloads) > memoryBytes) return { payload: joinBytes(payloads), records, fence };
  const memory = spare.pop() ?? new ArrayBuffer(memoryBytes);
  return { payload: joinBytes(payloads, memory), records, fence, memory };
}
