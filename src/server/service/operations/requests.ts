/**
 * Converts requests to the form that the operations use: validated, and with numbers instead of bigints.
 * @module
 */

import { allZero } from "../../../base/bytes.ts";
import type { ProducerPosition } from "../../../model/batch.ts";
import { type GivenCloseReason, givenCloseReasons } from "../../../model/close-reason.ts";
import { invalidField, limitExceeded, TailraceError } from "../../../model/errors.ts";
import { type Limits, limitName } from "../../../model/limits.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import { checkedWriterSequence } from "../../../model/writer-sequence.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { AppendOptions, Start } from "../../../stream/types.ts";
import {
  type AppendRequest,
  type AppendStreamRequest,
  Consistency,
  Form,
  type Position,
  type Producer,
  type ReadRequest,
  Routing,
  type TailRequest,
  type TailStart,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { optionalPosition, toPosition } from "../../../wire/position.ts";
import { givenSettings } from "../../../wire/settings.ts";
import { toMicros } from "../../../wire/timestamp.ts";
import { previousDigestOf } from "../history.ts";

/** A batch to append. */
export interface AppendCommand {
  /** May be empty after the first request of an AppendStream call. */
  readonly stream: string;
  readonly streamId?: number | undefined;
  /** A serialized Records, not validated. */
  readonly payload: Uint8Array;
  /** The serialized AppendRequest, if the append arrived in that form. It can be forwarded unchanged. */
  readonly message?: Uint8Array | undefined;
  /** Whether to reject the append instead of forwarding it, if another node is the leader. */
  readonly isRefusedElsewhere: boolean;
  /** The conditions of the append, and the name of the request field that held the payload. */
  readonly options: AppendOptions;
  /** Settings of the stream, if this append creates it. */
  readonly settings?: Partial<StreamSettings> | undefined;
  /** The append never creates its stream. */
  readonly mustExist?: true;
  /** The append fails unless this is the stream's media type. */
  readonly mediaType?: string | undefined;
}

/** How a response carries records. The form `stored` includes control batches too. */
export type ResponseForm = "records" | "payload" | "stored";

/** A read of one stream. */
export interface ReadQuery {
  readonly stream: string;
  readonly streamId?: number | undefined;
  /** The stream, from an earlier read of the same call. A stopping node finds no streams, but completes such a call. */
  readonly found?: ServedStream | undefined;
  readonly start: Start;
  readonly endOffset?: number | undefined;
  readonly maxRecords?: number | undefined;
  readonly maxBytes: number;
  readonly waitMs: number;
  readonly form: ResponseForm;
  /** Whether the response has the batches as they are stored, or encodes their records. */
  readonly sending: "stored" | "encoded";
  /** The read must see everything that was acknowledged before it. */
  readonly isLinearizable: boolean;
  /** Wait until this node has the records below this offset. */
  readonly atLeastOffset?: number | undefined;
  /** Batches below this index are left out. */
  readonly startIndex?: number | undefined;
  /** The digest to check at the start. Empty if the caller only wants to learn the digest. */
  readonly previousDigest?: Uint8Array | undefined;
  /** The nodes to which the client may be referred. */
  readonly knownUrls?: readonly string[];
  /** Set if the caller needs a serialized ReadResponse. A response from another node is then returned unchanged. */
  readonly message?: ReadRequest;
}

/** One stream of a tail (a call that follows streams). */
export interface TailedStream {
  readonly stream: string;
  readonly streamId?: number | undefined;
  readonly start: Start;
  readonly endOffset?: number | undefined;
  /** As in `ReadQuery`. */
  readonly previousDigest?: Uint8Array | undefined;
  /**
   * Whether trimmed records are skipped and reported in a gap frame, instead of causing an error. A tail that starts at
   * the earliest record always skips them.
   */
  readonly skipsGaps?: boolean;
  /**
   * The behaviour if the stream doesn't exist: fail (the default), follow it from its first record once it is created, or
   * report it as deleted.
   */
  readonly ifMissing?: "fail" | "wait" | "end";
}

/** A tail of one or more streams. */
export interface TailQuery {
  readonly streams: readonly TailedStream[];
  readonly form: ResponseForm;
  readonly maxBytes: number;
  readonly heartbeatMs: number;
  /** Whether only sent records renew a stream's idle lifetime. Otherwise the open tail does. */
  readonly isPassive?: boolean;
}

const producerIdBytes = 16;
const fenceTokenMaxBytes = 64;

/**
 * Limit on the records of a JSON response. Such a response is encoded in one step, and needs far more memory than the
 * stored batches.
 */
export const jsonMaxRecords = 10_000;

/** The size limit for a response if the request doesn't specify a limit. */
const defaultMaxBytes = 1 << 20;
const tailHeartbeatMinMs = 100;

/**
 * @param request The request. Its `records` field is ignored: the parameter `records` is used instead.
 * @param records The records as a serialized Records; empty if there are none.
 * @param message The serialized AppendRequest, if there was one.
 */
export function appendCommand(
  request: AppendRequest | AppendStreamRequest,
  records: Uint8Array,
  message?: Uint8Array,
): AppendCommand {
  if (request.codec !== 0) throw unsupportedField("codec");
  if (request.routing > Routing.REFUSE) throw unsupportedField("routing");
  const { stream, batch } = request;
  if (batch.length > 0 && records.length > 0) {
    throw invalidField("batch", "the request has records too", "Send either records or batch");
  }
  const isBatch = batch.length > 0;
  const payload = isBatch ? batch : records;
  const options = { ...conditionsOf(request), field: isBatch ? "batch" : "records" };
  const isRefusedElsewhere = request.routing === Routing.REFUSE;
  const settings = request.settings && givenSettings(request.settings);
  return { stream, streamId: requestedStreamId(request), payload, message, isRefusedElsewhere, options, settings };
}

const unconditional: AppendOptions = {};

/** Extracts the conditions of an append from its request. */
export function conditionsOf(request: AppendRequest | AppendStreamRequest): AppendOptions {
  const { producer, expectedOffset, fence, writerSequence } = request;
  const close = closeOf(request);
  if ((producer ?? expectedOffset ?? fence ?? writerSequence) === undefined && !close) return unconditional;
  return {
    ...(producer === undefined ? {} : { producer: producerOf(producer) }),
    ...(expectedOffset === undefined ? {} : { expectedOffset: toPosition(expectedOffset, "expected_offset") }),
    ...(fence === undefined ? {} : { fence: fenceToken(fence, "fence") }),
    ...(writerSequence && { writerSequence: checkedWriterSequence(writerSequence) }),
    ...(close && { close }),
  };
}

function closeOf({ close, closeReason }: AppendRequest | AppendStreamRequest): GivenCloseReason | undefined {
  if (!closeReason) return close ? "done" : undefined;
  if (!close) throw invalidField("close_reason", "the request doesn't close the stream", "Set close too");
  const reason = givenCloseReasons[closeReason - 1];
  if (reason !== undefined) return reason;
  throw invalidField("close_reason", "a caller can't give this reason", "Use done, stopped or failed");
}

function producerOf({ id, epoch, sequence, retryAgeMs, wantLastSequence }: Producer): ProducerPosition {
  const hint = "Choose 16 random bytes once, and send them with every append";
  if (id.length !== producerIdBytes) throw invalidField("producer.id", `it has ${id.length} bytes, not 16`, hint);
  if (allZero(id)) throw invalidField("producer.id", "it is all zeros", hint);
  const position = { id, epoch, sequence: toPosition(sequence, "producer.sequence") };
  if (retryAgeMs === 0 && !wantLastSequence) return position;
  return { ...position, ...(retryAgeMs > 0 && { retryAgeMs }), ...(wantLastSequence && { wantLastSequence }) };
}

/** Validates a fence token. An empty token means no fence. */
export function fenceToken(token: Uint8Array, field: string): Uint8Array {
  if (token.length <= fenceTokenMaxBytes) return token;
  const why = `it has ${token.length} bytes, more than ${fenceTokenMaxBytes}`;
  throw invalidField(field, why, `Use a token of ${fenceTokenMaxBytes} bytes or less`);
}

export function readQuery(request: ReadRequest, limits: Limits, sending: ReadQuery["sending"]): ReadQuery {
  if (request.consistency > Consistency.LINEARIZABLE) throw unsupportedField("consistency");
  checkStreamName(request.stream, "stream");
  const waitMs = waitMsOf(request.waitMs, limits);
  const start = startOf(request.start, { at: "earliest" }, "start");
  return {
    stream: request.stream,
    streamId: requestedStreamId(request),
    start,
    endOffset: endOf(request.endOffset, start, "end_offset"),
    maxRecords: request.maxRecords === 0 ? undefined : request.maxRecords,
    maxBytes: maxBytesOf(request.maxBytes, limits),
    waitMs,
    form: formOf(request.form),
    sending,
    isLinearizable: request.consistency === Consistency.LINEARIZABLE,
    atLeastOffset: optionalPosition(request.atLeastOffset, "at_least_offset"),
    startIndex: optionalPosition(request.startIndex, "start_index"),
    previousDigest: previousDigestOf(request.previousDigest, start.at === "offset", "previous_digest"),
    knownUrls: request.knownUrls,
  };
}

export function tailQuery(request: TailRequest, limits: Limits): TailQuery {
  const count = request.streams.length;
  if (count === 0) throw invalidField("streams", "it is empty", "Name at least one stream");
  if (count > limits.tailMaxStreams) throw overLimit("tailMaxStreams", count, "streams", limits);
  const streams = request.streams.map((stream, at) => tailedStream(stream, `streams[${at}]`));
  const seen = new Set<string>();
  for (const [at, { stream }] of streams.entries()) {
    if (seen.has(stream)) {
      throw invalidField(`streams[${at}].stream`, `"${stream}" is listed twice`, "Name each stream once");
    }
    seen.add(stream);
  }
  const heartbeatMs = heartbeatMsOf(request, limits);
  const maxBytes = maxBytesOf(request.maxBytes, limits);
  return { streams, form: formOf(request.form), maxBytes, heartbeatMs, ...(request.passive && { isPassive: true }) };
}

/** The heartbeat interval of a tail or a watch. @throws {TailraceError} `invalid_field`, `limit` */
export function heartbeatMsOf(request: { readonly heartbeatMs: number }, limits: Limits): number {
  const heartbeatMs = request.heartbeatMs === 0 ? limits.tailHeartbeatMs : request.heartbeatMs;
  if (heartbeatMs > limits.tailHeartbeatMs) throw overLimit("tailHeartbeatMs", heartbeatMs, "heartbeat_ms", limits);
  if (heartbeatMs < Math.min(tailHeartbeatMinMs, limits.tailHeartbeatMs)) {
    throw invalidField("heartbeat_ms", `it is less than ${tailHeartbeatMinMs}`, "Use 0 for the default");
  }
  return heartbeatMs;
}

function tailedStream(request: TailStart, field: string): TailedStream {
  checkStreamName(request.stream, `${field}.stream`);
  const start = startOf(request.start, { at: "latest" }, `${field}.start`);
  return {
    stream: request.stream,
    streamId: optionalPosition(request.streamId, `${field}.stream_id`),
    start,
    endOffset: endOf(request.endOffset, start, `${field}.end_offset`),
    previousDigest: previousDigestOf(request.previousDigest, start.at === "offset", `${field}.previous_digest`),
    ...(request.waitForStream && request.streamId === undefined && { ifMissing: "wait" }),
  };
}

/** The id that the stream must still have. Undefined if the request has none. */
export function requestedStreamId({ streamId }: { readonly streamId?: bigint | undefined }): number | undefined {
  return optionalPosition(streamId, "stream_id");
}

function startOf(position: Position | undefined, absent: Start, field: string): Start {
  if (position === undefined) return absent;
  const { at } = position;
  switch (at.case) {
    case "offset":
      return { at: "offset", offset: toPosition(at.value, `${field}.offset`) };
    case "appendTime":
      return { at: "time", micros: toMicros(at.value, `${field}.append_time`) };
    case "earliest":
    case "latest":
      if (!at.value)
        throw invalidField(`${field}.${at.case}`, "it is false", "Set it to true, or use another position");
      return { at: at.case };
    case "beforeEnd":
      return { at: "before_end", count: toPosition(at.value, `${field}.before_end`) };
    case undefined:
      throw invalidField(field, "it is empty", "Set offset, append_time, earliest, latest or before_end");
  }
}

function endOf(endOffset: bigint | undefined, start: Start, field: string): number | undefined {
  const end = optionalPosition(endOffset, field);
  if (end !== undefined && start.at === "offset" && end < start.offset) {
    throw invalidField(field, `${end} is before the start, ${start.offset}`, "Use the start offset or a higher one");
  }
  return end;
}

export function waitMsOf(waitMs: number, limits: Limits): number {
  if (waitMs > limits.readMaxWaitMs) throw overLimit("readMaxWaitMs", waitMs, "wait_ms", limits);
  return waitMs;
}

export function maxBytesOf(maxBytes: number, limits: Limits): number {
  if (maxBytes > limits.readMaxBytes) throw overLimit("readMaxBytes", maxBytes, "max_bytes", limits);
  return maxBytes === 0 ? Math.min(defaultMaxBytes, limits.readMaxBytes) : maxBytes;
}

export function formOf(form: Form | number): ResponseForm {
  switch (form) {
    case Form.UNSPECIFIED:
      return "records";
    case Form.PAYLOAD:
      return "payload";
    case Form.STORED:
      return "stored";
    default:
      throw invalidField(
        "form",
        `this version of tailrace does not support form ${form}`,
        "Use RECORDS, PAYLOAD or STORED",
      );
  }
}

/** The error for an unsupported field. Ignoring the field would carry out only part of the request. */
function unsupportedField(field: string): TailraceError {
  const words = {
    what: `Cannot use ${field}`,
    why: "this version of tailrace does not support it",
    todo: `Leave ${field} out`,
  };
  return new TailraceError("not_built", words, { field });
}

function overLimit(limit: keyof Limits, actual: number, field: string, limits: Limits): TailraceError {
  const facts = { name: limitName(limit), value: limits[limit], actual };
  return limitExceeded(`Cannot accept ${field}`, facts, `Use ${limits[limit]} or less`, { field });
}
