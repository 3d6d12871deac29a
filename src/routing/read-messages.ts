/**
 * Encodes the requests and decodes the responses of reads that another node serves.
 * @module
 */

import { clone, create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { atOnce } from "../base/steps.ts";
import { BatchKind } from "../model/batch.ts";
import { invalidField } from "../model/errors.ts";
import type { BatchSlice, Start } from "../stream/types.ts";
import { toCloseReason } from "../wire/close-reason.ts";
import {
  Consistency,
  Form,
  PositionSchema,
  ReadRequestSchema,
  ReadResponseSchema,
} from "../wire/gen/tailrace/v1/log_pb.ts";
import { type Batch, RecordsSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { splitRecords } from "../wire/split-records.ts";
import { fromMicros, toMicros } from "../wire/timestamp.ts";
import type { PeerRead, PeerReadResponse, StreamRef } from "./peers.ts";

/**
 * Serializes a ReadRequest for another node. If the response will go to the client unchanged, the request is the
 * client's own, with some fields replaced. Otherwise the request asks for payloads, or for stored batches if control
 * batches are needed.
 */
export function readRequest({ name, id }: StreamRef, read: PeerRead): Uint8Array {
  const { start, endOffset, startIndex, maxRecords, maxBytes, controlBatches, atLeastOffset, forClient } = read;
  const request = forClient === undefined ? create(ReadRequestSchema) : clone(ReadRequestSchema, forClient.request);
  const fields = {
    stream: name,
    streamId: fromPosition(id),
    start: create(PositionSchema, { at: startPosition(start) }),
    maxBytes,
    form: forClient?.request.form ?? (controlBatches ? Form.STORED : Form.PAYLOAD),
    ...(endOffset === undefined ? {} : { endOffset: fromPosition(endOffset) }),
    ...(startIndex === undefined ? {} : { startIndex: fromPosition(startIndex) }),
    ...(maxRecords === undefined ? {} : { maxRecords }),
    ...(atLeastOffset === undefined ? {} : { atLeastOffset: fromPosition(atLeastOffset) }),
    ...(read.wantsDigest && { previousDigest: new Uint8Array(0) }),
    waitMs: read.waitMs ?? 0,
    consistency: read.linearizable ? Consistency.LINEARIZABLE : Consistency.UNSPECIFIED,
  };
  return toBinary(ReadRequestSchema, Object.assign(request, fields));
}

function startPosition(start: Start): NonNullable<MessageInitShape<typeof PositionSchema>["at"]> {
  switch (start.at) {
    case "offset":
      return { case: "offset", value: fromPosition(start.offset) };
    case "time":
      return { case: "appendTime", value: fromMicros(start.micros) };
    case "before_end":
      return { case: "beforeEnd", value: fromPosition(start.count) };
    case "earliest":
    case "latest":
      return { case: start.at, value: true };
  }
}

/** Decodes all fields of a serialized ReadResponse except its batches. */
export function readEnds(response: Uint8Array): Omit<PeerReadResponse, "batches"> {
  const { nextOffset, logStart, highWatermark, lagMs, digest, unchecked, closed, closeReason, stale } = fromBinary(
    ReadResponseSchema,
    atOnce(splitRecords(response)).rest,
  );
  return {
    nextOffset: toPosition(nextOffset, "next_offset"),
    logStart: toPosition(logStart, "log_start"),
    highWatermark: toPosition(highWatermark, "high_watermark"),
    lagMs,
    ...(digest && { digest }),
    ...(unchecked && { unchecked }),
    ...(closed && { closeReason: toCloseReason(closeReason) }),
    ...(stale && { stale }),
  };
}

/** The batches of a serialized ReadResponse. */
export function readBatches(response: Uint8Array, group: number): BatchSlice[] {
  return fromBinary(ReadResponseSchema, response).batches.map((batch) => sliceOf(batch, group));
}

/**
 * Converts a batch to the type that a local read returns. The batch has a header only if it was read in the form
 * STORED.
 */
function sliceOf(message: Batch, group: number): BatchSlice {
  const { recordCount, records, header, digest, skip, take, kind, codec, appendTime } = message;
  const payload = records.length > 0 ? toBinary(RecordsSchema, create(RecordsSchema, { records })) : message.payload;
  if (appendTime === undefined) throw invalidField("append_time", "it is missing", "Use another node");
  const batch = {
    kind: kindOf(kind),
    codec,
    payloadBytes: payload.length,
    group,
    recordCount,
    digest,
    header,
    payload,
    index: toPosition(message.index, "index"),
    baseOffset: toPosition(message.startOffset, "start_offset"),
    term: toPosition(message.term, "term"),
    appendTimeMicros: toMicros(appendTime, "append_time"),
  };
  return { batch, skip, take: take === 0 ? recordCount - skip : take };
}

/** @throws {TailraceError} if the kind was added by a later version. */
function kindOf(number: number): BatchKind {
  const kind = Object.values(BatchKind).find((known) => known === number);
  if (kind === undefined)
    throw invalidField("kind", `this version of tailrace doesn't know batch kind ${number}`, "Use another node");
  return kind;
}
