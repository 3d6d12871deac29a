/**
 * Appends the batches of one request body in sequence, and tracks which part of the body is stored.
 * - All batches are pinned to the id of the stream that got the first batch. If that stream is deleted and recreated
 *   meanwhile, none goes to the new stream.
 * - With an expected offset, each batch must directly follow the previous one.
 * - Only the last batch closes the stream. If it was sent before the body had ended, a close without records follows.
 * - A stream may have a lower `batch_max_bytes` than the node. The upload learns that limit when the stream rejects a
 *   batch, and then splits its batches to fit.
 * @module
 */

import { clone, create, fromBinary } from "@bufbuild/protobuf";
import type { ConnectError } from "@connectrpc/connect";
import { present } from "../../../base/assert.ts";
import { sleep } from "../../../base/sleep.ts";
import { recordsWithin } from "../../../model/records.ts";
import { detailOf, withDetail } from "../../../protocol/errors.ts";
import { AppendedPartSchema, ErrorDetailSchema, Fate, Reason } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import { type AppendResponse, AppendResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { AppendCommand } from "../../service/operations/requests.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import type { BodyBatch } from "./body-batches.ts";

/** The stream and the conditions of an upload. */
export type UploadTarget = Omit<AppendCommand, "payload">;

export class BodyUpload {
  recordCount = 0;
  batchCount = 0;
  /** The receipt of the last batch, with the start offset of the first one. */
  receipt: AppendResponse | undefined;
  readonly #api: FrontContext;
  readonly #call: HttpCall;
  readonly #target: UploadTarget;
  #bodyBytes = 0;
  #batchMaxBytes = Number.POSITIVE_INFINITY;
  /** A batch whose append failed, but which may have been stored anyway. */
  #uncertain: BodyBatch | undefined;

  constructor(api: FrontContext, call: HttpCall, target: UploadTarget) {
    this.#api = api;
    this.#call = call;
    this.#target = target;
  }

  /** Resolves when the batch is durable. After a failure only `explain` may be called. */
  async append(batch: BodyBatch): Promise<void> {
    for (let rest: BodyBatch | undefined = batch; rest !== undefined;) {
      const [first, later] = divide(rest, this.#batchMaxBytes);
      try {
        this.#count(first, fromBinary(AppendResponseSchema, await this.#appendThrottled(first)));
        rest = later;
      } catch (error) {
        const limit = detailOf(this.#api.mapError(error, this.#call.context))?.limit;
        const isLower = limit?.name === "batch_max_bytes" && limit.value < this.#batchMaxBytes;
        if (!isLower || this.#uncertain !== undefined) throw error;
        this.#batchMaxBytes = Number(limit.value);
      }
    }
  }

  /** Call this when the whole body is appended. */
  async finish(): Promise<void> {
    if (!this.#target.options.close || this.receipt?.closed) return;
    await this.append({ payload: new Uint8Array(0), bodyEnds: [], isLast: true });
  }

  /** The error for the client. If the body has several batches, the error says which part of the body is stored. */
  explain(error: unknown): ConnectError {
    const failure = this.#api.mapError(error, this.#call.context);
    const { receipt, recordCount } = this;
    if (receipt === undefined && this.#uncertain === undefined) return failure;
    const detail = clone(ErrorDetailSchema, present(detailOf(failure), "a mapped error has a detail"));
    // Part of the body may be stored. Report the outcome as unknown, so that a client that checks only `fate` doesn't
    // resend the whole body.
    detail.fate = Fate.UNKNOWN;
    if (receipt === undefined && this.#uncertain?.isLast) return withDetail(failure.code, failure.rawMessage, detail);
    const uncertainCount = this.#uncertain?.bodyEnds.length ?? 0;
    detail.appended = create(AppendedPartSchema, {
      recordCount: BigInt(recordCount),
      bodyBytes: BigInt(this.#bodyBytes),
      uncertainCount: BigInt(uncertainCount),
      ...(receipt && { startOffset: receipt.startOffset, nextOffset: receipt.nextOffset }),
    });
    const stored = `Records stored: ${recordCount}, from the first ${this.#bodyBytes} bytes of the body`;
    const rest =
      uncertainCount === 0 ? "The rest is not stored" : `Further records that may be stored: ${uncertainCount}`;
    return withDetail(failure.code, `${failure.rawMessage}. ${stored}. ${rest}`, detail);
  }

  /**
   * Appends a batch. If the body has several batches, an append that hits a temporary limit waits and is retried,
   * because the client can't simply resend a partly stored body.
   */
  async #appendThrottled(batch: BodyBatch): Promise<Uint8Array> {
    const api = this.#api;
    const call = this.#call;
    const whole = call.span;
    const isOnly = batch.isLast && this.batchCount === 0;
    const endMs = api.clock.monotonicMs() + api.bodyTimeoutMs;
    for (;;) {
      call.authorize();
      // A body may have any number of batches. Each gets a span of its own, and the number of spans is limited as in
      // AppendStream.
      const span = isOnly ? undefined : whole?.nextAppend();
      if (!isOnly) call.span = span;
      let failure: unknown;
      try {
        return await api.pipeline.run(logService.append, this.#command(batch), call);
      } catch (error) {
        const mapped = api.mapError(error, call.context);
        failure = mapped;
        const detail = detailOf(mapped);
        // If the call ended meanwhile, the error doesn't come from the stream, so the outcome is unknown.
        const isAbandoned = call.ended !== undefined && call.fate === "unknown";
        if (detail?.fate !== Fate.NOTHING_WRITTEN || isAbandoned) this.#uncertain = batch;
        const waitMs = detail?.reason === Reason.LIMIT && !this.#uncertain ? detail.retryAfterMs : undefined;
        if (isOnly || waitMs === undefined || api.clock.monotonicMs() + waitMs > endMs) throw mapped;
        await call.race(sleep(api.clock, waitMs));
      } finally {
        call.fate = "nothing_written";
        call.span = whole;
        span?.end(failure);
      }
    }
  }

  #count({ bodyEnds }: BodyBatch, receipt: AppendResponse): void {
    this.receipt = {
      ...receipt,
      startOffset: present((this.receipt ?? receipt).startOffset, "a new batch has an offset"),
    };
    this.recordCount += bodyEnds.length;
    if (bodyEnds.length > 0) this.batchCount++;
    this.#bodyBytes = bodyEnds.at(-1) ?? this.#bodyBytes;
  }

  #command({ payload, isLast }: BodyBatch): AppendCommand {
    const { close, ...unclosed } = this.#target.options;
    const options = isLast ? this.#target.options : unclosed;
    const command = { ...this.#target, payload, options };
    if (this.receipt === undefined) return command;
    const follows = options.expectedOffset === undefined ? {} : { expectedOffset: Number(this.receipt.nextOffset) };
    return { ...command, streamId: Number(this.receipt.streamId), options: { ...options, ...follows } };
  }
}

/** Splits a batch into the first records that fit within `maxBytes` (at least one record), and the rest, if any. */
function divide(batch: BodyBatch, maxBytes: number): [BodyBatch, BodyBatch | undefined] {
  const { payload, bodyEnds, isLast } = batch;
  if (payload.length <= maxBytes || bodyEnds.length === 1) return [batch, undefined];
  const { records, bytes } = recordsWithin(payload, maxBytes);
  return [
    { payload: payload.subarray(0, bytes), bodyEnds: bodyEnds.slice(0, records), isLast: false },
    { payload: payload.subarray(bytes), bodyEnds: bodyEnds.slice(records), isLast },
  ];
}
