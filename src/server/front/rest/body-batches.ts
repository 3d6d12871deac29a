/**
 * Turns a request body of any size into batches, in bounded memory.
 * - A batch ends only when the next record doesn't fit, or when its records have waited too long. So a body that fits
 *   into one batch and arrives in time becomes one batch, which is yielded only after the whole body is validated.
 * - The body is not read while the caller processes a batch. This applies backpressure to the client.
 * @module
 */

import type { RecordFields } from "../../../model/record-fields.ts";
import { RecordsWriter } from "../../../model/records-writer.ts";
import { tooSlow } from "../../../protocol/message-body.ts";
import { stopping } from "../../service/context.ts";
import { type BodyFormat, type OnValue, splitterFor } from "../body-splitters.ts";
import type { FrontContext, HttpCall } from "../context.ts";

/** In a `live` body (see `Pace`), how long a partly filled batch waits for more records. */
const lingerMs = 100;
/**
 * A body may pause indefinitely in the middle of a line, if the partial line is at most this size. Programs that buffer
 * their logs write partial lines.
 */
const idlePartialMaxBytes = 16 << 10;
const writerStartBytes = 4 << 10;
/** How long a stopping node waits for the end of a body that may have none. */
const stopMaxMs = 2_000;

export interface BodyBatch {
  readonly payload: Uint8Array;
  /** For each record, where it ends in the decompressed body. */
  readonly bodyEnds: readonly number[];
  /** The body is known to end with this batch. */
  readonly isLast: boolean;
}

/**
 * Determines when a partly filled batch is sealed and appended if the body arrives slowly.
 * - `sized`: never. The request fails after `body_timeout_ms`.
 * - `patient`: the first batch is sealed after `body_timeout_ms`. From then on, the body is treated as `live`.
 * - `live`: after `lingerMs`.
 */
export type Pace = "sized" | "patient" | "live";

/**
 * Yields the batches of a body, in order. A body without records yields nothing.
 * @throws {TailraceError} The body is invalid or too slow, there is no memory for it, or the node is stopping.
 */
export async function* bodyBatches(
  api: FrontContext,
  call: HttpCall,
  chunks: AsyncIterator<Uint8Array>,
  format: BodyFormat,
  pace: Pace,
): AsyncGenerator<BodyBatch, void> {
  const { clock, bodyTimeoutMs } = api;
  const memory = api.bodyMemory.of(call);
  const batcher = new Batcher(api, format.fields);
  const splitter = splitterFor(format, api.limits.recordMaxBytes, batcher.add);
  let waitMaxMs = pace === "live" ? lingerMs : bodyTimeoutMs;
  let heldBytes = 0;
  const reserve = (unsplitBytes: number) => {
    const bytes = unsplitBytes + batcher.bytes + splitter.partialBytes;
    if (bytes > heldBytes) memory.reserve(bytes - heldBytes);
    else memory.release(heldBytes - bytes);
    heldBytes = bytes;
  };
  /** The time at which the request times out, unless a batch is sealed first. */
  let timeoutAtMs = never;
  let stopAtMs = never;
  const stopWatching = api.drain.onDrain(() => {
    if (pace !== "sized") stopAtMs = clock.monotonicMs() + stopMaxMs;
  });
  let hasBegun = false;
  let next = chunks.next();
  try {
    for (;;) {
      const isLimited = pace === "sized" || splitter.partialBytes > idlePartialMaxBytes;
      timeoutAtMs = isLimited ? Math.min(timeoutAtMs, clock.monotonicMs() + bodyTimeoutMs) : never;
      const sealAtMs = pace === "sized" ? never : batcher.firstRecordAtMs + waitMaxMs;
      const chunk = await before(() => Math.min(sealAtMs, timeoutAtMs, stopAtMs), next, api);
      if (chunk?.done) break;
      const isStopNext = chunk === undefined && stopAtMs < Math.min(sealAtMs, timeoutAtMs);
      if (isStopNext || clock.monotonicMs() >= stopAtMs) throw stopping();
      if (chunk === undefined && sealAtMs === never) throw tooSlow(bodyTimeoutMs);
      const length = chunk?.value.length ?? 0;
      let at = 0;
      reserve(length);
      do {
        const turn = hasBegun ? call.turn(0, "bulk") : undefined;
        if (turn !== undefined) await turn;
        hasBegun = true;
        if (chunk === undefined) batcher.seal(false);
        else at = splitter.addStep(chunk.value, at);
        reserve(length - at);
        for (const batch of batcher.takeAll()) {
          yield batch;
          reserve(length - at);
          waitMaxMs = lingerMs;
          timeoutAtMs = never;
        }
      } while (at < length);
      if (chunk !== undefined) next = chunks.next();
    }
    splitter.finish();
    batcher.seal(true);
    yield* batcher.takeAll();
  } catch (error) {
    // Full batches before an invalid line are stored, whether or not they came in the same chunk.
    yield* batcher.takeAll();
    throw error;
  } finally {
    stopWatching();
    memory.release(heldBytes);
  }
}

const never = Number.POSITIVE_INFINITY;

/** Resolves with the outcome of `work`, or with undefined at `endMs`, which may move up when the node begins to stop. */
async function before<T>(endMs: () => number, work: Promise<T>, api: FrontContext): Promise<T | undefined> {
  const stops: (() => void)[] = [];
  try {
    return await new Promise<T | undefined>((resolve, reject) => {
      work.then(resolve, reject);
      const setTimer = () => {
        if (endMs() === never) return;
        const timer = api.clock.after(Math.max(0, endMs() - api.clock.monotonicMs()), () => resolve(undefined));
        stops.push(() => timer.cancel());
      };
      setTimer();
      stops.push(api.drain.onDrain(setTimer));
    });
  } finally {
    for (const stop of stops) stop();
  }
}

/** Collects values into batches within the node's limits. */
class Batcher {
  /** When the open batch got its first record. */
  firstRecordAtMs = never;
  readonly #api: FrontContext;
  readonly #fields: RecordFields | undefined;
  readonly #sealed: BodyBatch[] = [];
  #writer = new RecordsWriter(writerStartBytes);
  #bodyEnds: number[] = [];

  constructor(api: FrontContext, fields: RecordFields | undefined) {
    this.#api = api;
    this.#fields = fields;
  }

  get bytes(): number {
    return this.#sealed.reduce((sum, { payload }) => sum + payload.length, this.#writer.byteLength);
  }

  readonly add: OnValue = (bytes, start, end, bodyBytes) => {
    const { batchMaxBytes, batchMaxRecords } = this.#api.limits;
    const fields = this.#fields?.encode(bytes.subarray(start, end));
    const batchBytes = this.#writer.byteLength + RecordsWriter.addedBytes(end - start, fields?.length ?? 0);
    if (this.#writer.count === batchMaxRecords || batchBytes > batchMaxBytes) this.seal(false);
    if (this.#writer.count === 0) this.firstRecordAtMs = this.#api.clock.monotonicMs();
    this.#writer.add(bytes, start, end, fields);
    this.#bodyEnds.push(bodyBytes);
  };

  /** Ends the open batch, unless it is empty. */
  seal(isLast: boolean): void {
    if (this.#writer.count === 0) return;
    this.#sealed.push({ payload: this.#writer.take(), bodyEnds: this.#bodyEnds, isLast });
    this.#bodyEnds = [];
    // An idle request must not keep a large buffer.
    this.#writer = new RecordsWriter(writerStartBytes);
    this.firstRecordAtMs = never;
  }

  /** Yields the sealed batches, oldest first. Each batch counts toward `bytes` until it is taken. */
  *takeAll(): Generator<BodyBatch, void> {
    for (let batch = this.#sealed.shift(); batch !== undefined; batch = this.#sealed.shift()) yield batch;
  }
}
