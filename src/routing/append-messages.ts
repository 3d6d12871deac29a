/**
 * Converts appends to requests for another node, and reads its responses.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { varintBytes, writeVarint } from "../base/varint.ts";
import { TailraceError } from "../model/errors.ts";
import type { AppendOptions, AppendResult } from "../stream/types.ts";
import { decodeAppendResponse } from "../wire/append-response.ts";
import { toCloseReason, unlessDone } from "../wire/close-reason.ts";
import { AppendRequestSchema, type AppendResponse, AppendResponseSchema } from "../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { toMicros } from "../wire/timestamp.ts";
import { FieldWriter } from "../wire/write-fields.ts";
import type { LeaderRequest } from "./served-stream.ts";

export const appendPath = "/tailrace.v1.LogService/Append";

interface Append {
  readonly stream: string;
  readonly payload: Uint8Array;
  /** The client's serialized AppendRequest, if it can be forwarded unchanged. */
  readonly message?: Uint8Array | undefined;
}

/** An append at the stream's leader. @param answer Receives the serialized AppendResponse of another node. */
export function appendAtLeader<T>(
  append: Append,
  options: AppendOptions,
  answer: (response: Uint8Array) => T,
): LeaderRequest<AppendResult | T> {
  const { stream, payload } = append;
  return {
    verb: "append to stream",
    here: (found) => found.append(payload, options),
    there: {
      path: appendPath,
      message: (id) => withStreamId(append.message ?? appendMessage(stream, payload, options), id),
      answer,
    },
    // Any other append would be stored twice if only its response was lost
    repeats: options.producer !== undefined || (options.close !== undefined && payload.length === 0),
  };
}

/**
 * Returns a serialized AppendRequest.
 * @param payload A serialized `Records` message.
 */
export function appendMessage(stream: string, payload: Uint8Array, options: AppendOptions): Uint8Array {
  const out = new FieldWriter();
  out.bytes(streamTag, encoder.encode(stream));
  writePayload(out, payload, options);
  const rest = conditions(options);
  if (Object.keys(rest).length > 0) out.raw(toBinary(AppendRequestSchema, create(AppendRequestSchema, rest)));
  return out.finish();
}

/** Uses the same field as the client, because errors name it. AppendStreamRequest has the same field numbers. */
export function writePayload(out: FieldWriter, payload: Uint8Array, { field }: AppendOptions): void {
  if (field === "records") out.raw(payload);
  else if (payload.length > 0) out.bytes(batchTag, payload);
}

/** The leader gets the body of an HTTP request as `batch`. Its error must name what the client has sent. */
export function withClientField(error: unknown, { field = "batch" }: AppendOptions): unknown {
  if (!(error instanceof TailraceError) || error.facts.field !== "batch") return error;
  const { reason, what, why, todo, facts } = error;
  return new TailraceError(reason, { what: what.replace(/batch$/, field), why, todo }, { ...facts, field });
}

const encoder = new TextEncoder();
const streamTag = (AppendRequestSchema.field.stream.number << 3) | 2;
const batchTag = (AppendRequestSchema.field.batch.number << 3) | 2;
const streamIdTag = AppendRequestSchema.field.streamId.number << 3;

/** Adds the id of the resolved stream, so that a retry can't reach a later stream of the same name. */
export function withStreamId(append: Uint8Array, streamId: number): Uint8Array {
  const bytes = new Uint8Array(append.length + 1 + varintBytes(streamId));
  bytes.set(append);
  bytes[append.length] = streamIdTag;
  writeVarint(streamId, bytes, append.length + 1);
  return bytes;
}

/** The conditions of an append as fields of its request. */
export function conditions({ producer, fence, expectedOffset, writerSequence, close }: AppendOptions) {
  return {
    ...(producer === undefined ? {} : { producer: { ...producer, sequence: fromPosition(producer.sequence) } }),
    ...(fence === undefined ? {} : { fence }),
    ...(expectedOffset === undefined ? {} : { expectedOffset: fromPosition(expectedOffset) }),
    ...(writerSequence && { writerSequence }),
    ...(close && { close: true, closeReason: unlessDone(close) }),
  };
}

/** @param response A serialized AppendResponse. */
export function readAppendResponse(response: Uint8Array): AppendResult {
  return decodeAppendResponse(response) ?? appendAnswer(fromBinary(AppendResponseSchema, response));
}

export function appendAnswer(answer: AppendResponse): AppendResult {
  const streamId = toPosition(answer.streamId, "stream_id");
  const { startOffset, nextOffset, index, appendTime, digest, duplicate } = answer;
  const state = {
    ...(answer.closed && { closeReason: toCloseReason(answer.closeReason) }),
    ...(answer.lastSequence !== undefined && { lastSequence: toPosition(answer.lastSequence, "last_sequence") }),
  };
  if (startOffset === undefined || nextOffset === undefined || index === undefined || appendTime === undefined) {
    return { streamId, duplicate: true, ...state };
  }
  return {
    streamId,
    startOffset: toPosition(startOffset, "start_offset"),
    nextOffset: toPosition(nextOffset, "next_offset"),
    index: toPosition(index, "index"),
    appendTimeMicros: toMicros(appendTime, "append_time"),
    digest,
    ...(duplicate ? { duplicate } : {}),
    ...state,
  };
}
