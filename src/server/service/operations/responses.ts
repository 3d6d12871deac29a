/**
 * Converts the results of the handlers to messages of the API.
 * @module
 */

import { create, toBinary } from "@bufbuild/protobuf";
import type { AppendResult } from "../../../stream/types.ts";
import { encodeAppendResponse } from "../../../wire/append-response.ts";
import { encodeReadBatches, encodeTailBatch } from "../../../wire/batch-responses.ts";
import { closedFields, fromCloseReason } from "../../../wire/close-reason.ts";
import {
  type AppendResponse,
  AppendResponseSchema,
  type ReadResponse,
  ReadResponseSchema,
  TailEndReason,
  type TailResponse,
  TailResponseSchema,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import type { ReadOutput } from "./read.ts";
import type { ResponseForm } from "./requests.ts";
import type { BatchesFrame, TailFrame } from "./tail-frames.ts";

/** How a response is encoded. JSON needs decoded records; protobuf takes the stored bytes. */
export type Encoding = "json" | "protobuf";

const uint32Max = 2 ** 32 - 1;

export function appendResponse(receipt: AppendResult): AppendResponse {
  const streamId = fromPosition(receipt.streamId);
  const closed = closedFields(receipt.closeReason);
  const lastSequence = receipt.lastSequence === undefined ? undefined : fromPosition(receipt.lastSequence);
  if (receipt.startOffset === undefined) {
    return create(AppendResponseSchema, { streamId, duplicate: true, ...closed, lastSequence });
  }
  return create(AppendResponseSchema, {
    streamId,
    startOffset: fromPosition(receipt.startOffset),
    nextOffset: fromPosition(receipt.nextOffset),
    index: fromPosition(receipt.index),
    appendTime: fromMicros(receipt.appendTimeMicros),
    digest: receipt.digest,
    duplicate: receipt.duplicate ?? false,
    ...closed,
    lastSequence,
  });
}

/** A serialized AppendResponse. */
export function appendResponseBytes(result: AppendResult): Uint8Array {
  return result.duplicate || result.closeReason
    ? toBinary(AppendResponseSchema, appendResponse(result))
    : encodeAppendResponse(result);
}

/** The fields of a ReadResponse besides its batches, which are serialized separately. */
export function readResponse(result: ReadOutput): ReadResponse {
  return create(ReadResponseSchema, {
    streamId: fromPosition(result.streamId),
    nextOffset: fromPosition(result.nextOffset),
    digest: result.digest,
    unchecked: result.unchecked,
    logStart: fromPosition(result.logStart),
    highWatermark: fromPosition(result.highWatermark),
    lagMs: result.lagMs === undefined ? undefined : Math.min(Math.ceil(result.lagMs), uint32Max),
    ...closedFields(result.closeReason),
    stale: result.isStale || undefined,
    betterNodes: result.betterUrls && { urls: result.betterUrls },
  });
}

const endReasons = {
  reached_end: TailEndReason.REACHED_END,
  closed: TailEndReason.CLOSED,
  deleted: TailEndReason.DELETED,
  reconnect: TailEndReason.RECONNECT,
};

export function statusResponse(frame: Exclude<TailFrame, BatchesFrame>): TailResponse {
  switch (frame.kind) {
    case "heartbeat": {
      const { streamId, nextOffset, highWatermark, caughtUp, logStart, digest, unchecked, stale, live } =
        frame.heartbeat;
      const value = {
        streamId: fromPosition(streamId),
        nextOffset: fromPosition(nextOffset),
        highWatermark: fromPosition(highWatermark),
        caughtUp,
        logStart: fromPosition(logStart),
        digest,
        unchecked,
        stale,
        live,
      };
      return create(TailResponseSchema, { stream: frame.stream, frame: { case: "heartbeat", value } });
    }
    case "unavailable": {
      const streamId = fromPosition(frame.streamId ?? 0);
      const nextOffset = fromPosition(frame.nextOffset);
      const value = { streamId, nextOffset, highWatermark: nextOffset, caughtUp: false, stale: true };
      return create(TailResponseSchema, { stream: frame.stream, frame: { case: "heartbeat", value } });
    }
    case "absent":
      return create(TailResponseSchema, {
        stream: frame.stream,
        frame: { case: "heartbeat", value: { stale: frame.stale } },
      });
    case "gap": {
      const value = { startOffset: fromPosition(frame.startOffset), nextOffset: fromPosition(frame.nextOffset) };
      return create(TailResponseSchema, { stream: frame.stream, frame: { case: "gap", value } });
    }
    case "end": {
      const value = {
        reason: endReasons[frame.reason],
        closeReason: fromCloseReason(frame.closeReason),
        nextOffset: fromPosition(frame.nextOffset),
      };
      return create(TailResponseSchema, { stream: frame.stream, frame: { case: "end", value } });
    }
    case "end_all": {
      const { retryAfterMs, retryUrl } = frame;
      const value = { reason: TailEndReason.RECONNECT, all: true, retryAfterMs, retryUrl };
      return create(TailResponseSchema, { stream: 0, frame: { case: "end", value } });
    }
  }
}

/** A serialized ReadResponse, in parts. */
export function readResponseParts(result: ReadOutput, form: ResponseForm): Uint8Array[] {
  const parts = encodeReadBatches(result.batches, form);
  parts.push(toBinary(ReadResponseSchema, readResponse(result)));
  return parts;
}

/** The serialized messages of a frame, each in parts. */
export function tailResponseParts(frame: TailFrame, form: ResponseForm): Uint8Array[][] {
  if (frame.kind === "batches") return frame.slices.map((slice) => encodeTailBatch(frame.stream, slice, form));
  return [[toBinary(TailResponseSchema, statusResponse(frame))]];
}
