/**
 * Reads committed batches, up to the high watermark as it was when the read began.
 * @module
 */

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { byteLengthOf } from "../../base/bytes.ts";
import { stalledAfterMs } from "../../model/client-share.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { toCloseReason } from "../../wire/close-reason.ts";
import { ErrorDetailSchema, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { Consistency, Form, PositionSchema, type ReadResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { fromPosition } from "../../wire/position.ts";
import type { TailraceClient } from "../common/client.ts";
import { RequestError, toRequestError } from "../common/errors.ts";
import { toPosition } from "../common/position.ts";
import { either, pause, responseMaxMs, whenAdmitted, whenAnswered } from "../common/retry.ts";
import { EncodingChoice, uncompressed } from "./encoding-choice.ts";

/** Where to start reading: one case of the protobuf oneof `Position.at`. */
export type StartPosition = NonNullable<MessageInitShape<typeof PositionSchema>["at"]>;

/** How fresh a read must be. By default it returns what the node knows to be committed. */
export interface Freshness {
  /** Return all records that any node acknowledged before the read began. */
  readonly linearizable?: boolean | undefined;
  /** First wait until all records below this offset are committed. Typically the `next_offset` of an append. */
  readonly atLeastOffset?: number | undefined;
}

export interface ReadOptions extends Freshness {
  readonly stream: string;
  readonly start: StartPosition;
  /** Read only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  /**
   * The `digest` of the part that ended at `start`. If a restore or a recovery has replaced the records before `start`,
   * the read fails with the reason HISTORY_CHANGED.
   */
  readonly previousDigest?: Uint8Array | undefined;
  /** Above this offset, fail rather than continue at a position that can't be checked. */
  readonly checkedAbove?: number | undefined;
  /** With false, never ask for compressed responses. */
  readonly compress?: boolean | undefined;
  /** At most this many records. */
  readonly maxRecords?: number | undefined;
  /**
   * After the first response, retry requests for about a minute while the connection fails or nodes aren't ready. Wait
   * as long for the archive, even before the first response.
   */
  readonly isPatient?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** A part of a read: consecutive batches of one stream. */
export interface ReadPart {
  /** The batches, in `Form.PAYLOAD`. Only the records that `skip` and `take` select belong to the part. */
  readonly batches: readonly Batch[];
  readonly streamId: bigint;
  /** Offset of the first record. In an empty part, the offset at which reading continues. */
  readonly startOffset: number;
  /** The offset at which reading continues. */
  readonly nextOffset: number;
  /** The `previousDigest` for continuing at `nextOffset`. */
  readonly digest?: Uint8Array | undefined;
  /** The stream is closed, and this part reaches its end. */
  readonly isClosed?: true;
  /** With `isClosed`: why the stream was closed. */
  readonly closeReason?: CloseReason;
}

/** Asks a node for the digest of a position, without a check. */
export const noDigest: Uint8Array = new Uint8Array(0);

/** How long a node may wait for an offset that it doesn't have yet. */
const offsetMaxWaitMs = 10_000;
/** The size of responses after one has timed out. It arrives in time at 20 kbit/s. */
const slowLinkMaxBytes = 64 << 10;
/** Their deadline. A batch is never split, so such a response may still have megabytes. */
export const slowLinkMaxMs = 300_000;
/** If such a response arrives within this time, the link is fast enough for the default size. */
const fastResponseMs = 1_000;
/** The only stream whose id is 0. */
const metaStream = "_meta";
/** The largest value that a request's `max_records` field can hold. */
const requestMaxRecords = 2 ** 32 - 1;

/**
 * Reads from `start` to the high watermark of the first response, then ends. The next part is requested while the
 * caller processes the current part. The first part may be empty: it says where reading begins.
 * @throws {RequestError}
 */
export async function* readParts(client: TailraceClient, options: ReadOptions): AsyncGenerator<ReadPart, void> {
  const abort = new AbortController();
  const signal = either(options.signal, abort.signal);
  let left = options.maxRecords ?? Infinity;
  let digest = options.previousDigest ?? noDigest;
  let maxBytes = 0;
  const encoding = new EncodingChoice();
  const ask = (start: StartPosition, streamId?: bigint, endOffset?: bigint): Promise<ReadResponse> => {
    const request = {
      stream: options.stream,
      start: create(PositionSchema, { at: start }),
      form: Form.PAYLOAD,
      maxRecords: left > requestMaxRecords ? 0 : left,
      streamId,
      previousDigest: digest,
      // Later requests wait for `endOffset`, because they may reach a node that lags behind the first node.
      ...(endOffset === undefined
        ? freshnessOf(options)
        : { endOffset, atLeastOffset: endOffset, waitMs: offsetMaxWaitMs }),
    };
    const send = async (): Promise<ReadResponse> => {
      try {
        const beginMs = Date.now();
        const timeoutMs = maxBytes > 0 ? slowLinkMaxMs : responseMaxMs;
        const headers = options.compress === false ? uncompressed : encoding.headers;
        const response = await client.log.read({ ...request, maxBytes }, { signal, timeoutMs, headers });
        encoding.received(byteLengthOf(response.batches.map(({ payload }) => payload)), Date.now() - beginMs);
        if (Date.now() - beginMs < fastResponseMs) maxBytes = 0;
        return checkComplete(response, options.stream);
      } catch (error) {
        if (maxBytes > 0 || toRequestError(error).code !== Code.DeadlineExceeded) throw error;
        maxBytes = slowLinkMaxBytes;
        return await send();
      }
    };
    const repeat = endOffset === undefined ? whenBegun : whenAnswered;
    const response = options.isPatient ? repeat(send, signal) : send();
    response.catch(() => {}); // Avoids an unhandled rejection if the caller stops before this is awaited.
    return response;
  };
  try {
    let response = await ask(options.start, options.streamId);
    const end = response.highWatermark;
    for (let isFirst = true; ; isFirst = false) {
      const { batches, streamId, nextOffset } = response;
      const records = batches.reduce((sum, batch) => sum + recordsOf(batch), 0);
      left -= records;
      const isLast = nextOffset >= end || left <= 0;
      if (records === 0 && !isLast && !isFirst) {
        const message = `the node sent no records from offset ${nextOffset} to ${end}`;
        throw new RequestError("refused", Code.Internal, message);
      }
      const next = toPosition(nextOffset, "next_offset");
      const isStrict = mustCheck(options, next - records, response);
      // An older node ignores `previousDigest`.
      if (isStrict || (isFirst && !response.digest && digest.length > 0)) {
        const read = { stream: options.stream, streamId, isPatient: options.isPatient, signal };
        response.digest = await checkByReading(client, read, next - records, digest).catch((error: RequestError) => {
          if (isStrict || error.reason !== "BELOW_LOG_START") throw error;
          return digest;
        });
      }
      // Copy the digest, so that it doesn't keep the response in memory.
      digest = new Uint8Array(batches.at(-1)?.digest ?? response.digest ?? digest);
      const following = isLast ? undefined : ask({ case: "offset", value: nextOffset }, streamId, end);
      yield {
        batches,
        streamId,
        startOffset: next - records,
        nextOffset: next,
        digest,
        ...(response.closed && { isClosed: true, closeReason: toCloseReason(response.closeReason) }),
      };
      if (following === undefined) return;
      response = await following;
    }
  } catch (error) {
    throw toRequestError(error, options.signal);
  } finally {
    abort.abort();
  }
}

/**
 * Sends the first request of a read. It fails fast, unless the node waits for the archive, or may have broken off a
 * response that this process was too busy to read.
 */
async function whenBegun(send: () => Promise<ReadResponse>, signal: AbortSignal): Promise<ReadResponse> {
  const beginMs = Date.now();
  try {
    return await whenAdmitted(send, signal);
  } catch (error) {
    const { kind, code, detail, isPassing, retryAfterMs } = toRequestError(error, signal);
    const mayHaveStalled = kind === "lost" && code !== Code.DeadlineExceeded && Date.now() - beginMs >= stalledAfterMs;
    if (mayHaveStalled) return await whenAdmitted(send, signal);
    if (!isPassing || !detail?.needsArchive) throw error;
    await pause(retryAfterMs, signal);
    return await whenAnswered(send, signal);
  }
}

/** Whether the reader must check a position itself: it may have records that a restore has replaced. */
export function mustCheck(
  { checkedAbove = Infinity }: Pick<ReadOptions, "checkedAbove">,
  offset: number,
  { unchecked, logStart }: Pick<ReadResponse, "unchecked" | "logStart">,
): boolean {
  return offset > checkedAbove && (unchecked || offset <= logStart);
}

/**
 * Checks a position by reading the record before it, which waits for the archive. Returns the position's digest.
 * @throws {RequestError}
 */
export async function checkByReading(
  client: TailraceClient,
  read: Pick<ReadOptions, "stream" | "streamId" | "isPatient" | "signal">,
  offset: number,
  expected: Uint8Array = noDigest,
): Promise<Uint8Array> {
  const request = { ...read, start: atOffset(offset - 1), atLeastOffset: offset, maxRecords: 1 };
  for await (const { digest = noDigest } of readParts(client, request)) {
    if (expected.every((byte, at) => byte === digest[at])) return digest;
  }
  const { stream } = read;
  const message = `Stream "${stream}" has lost records: it has a different record at offset ${offset - 1} than before`;
  const todo = "Describe the stream, and reread from the lowest branch since your last read";
  const detail = create(ErrorDetailSchema, { reason: Reason.HISTORY_CHANGED, stream, todo });
  throw new RequestError("refused", Code.DataLoss, message, detail);
}

/**
 * Rejects an incomplete response. A response that was truncated between two fields still parses, and so does an empty
 * response from a proxy. The high watermark reveals both cases: it is encoded after the batches, the stream id and the
 * next offset, and it is 0 only for an empty stream.
 * @throws {RequestError}
 */
function checkComplete(response: ReadResponse, stream: string): ReadResponse {
  const { batches, streamId, nextOffset, highWatermark } = response;
  const isEmptyStream = batches.length === 0 && nextOffset === 0n && (streamId !== 0n || stream === metaStream);
  if (highWatermark > 0n || isEmptyStream) return response;
  throw new RequestError("lost", Code.DataLoss, "the response to the read is incomplete");
}

/** The freshness fields of the first request. Later requests read up to the high watermark of the first response. */
function freshnessOf({ start, linearizable, atLeastOffset }: ReadOptions) {
  const consistency = linearizable ? { consistency: Consistency.LINEARIZABLE } : {};
  if (atLeastOffset === undefined) return consistency;
  const offset = fromPosition(atLeastOffset);
  // If the read starts at or after `atLeastOffset`, set an end offset. Otherwise a node that has reached
  // `atLeastOffset` would go on waiting until it has at least one record to return.
  const isBehind = start.case === "offset" && start.value >= offset;
  const endOffset = isBehind ? start.value : start.case === "latest" ? offset : undefined;
  return { ...consistency, atLeastOffset: offset, waitMs: offsetMaxWaitMs, endOffset };
}

/** The number of records in a batch that belong to the requested range. */
export function recordsOf(batch: Batch): number {
  return batch.take === 0 ? batch.recordCount - batch.skip : batch.take;
}

/** Converts an offset to a start position. */
export function atOffset(offset: number): StartPosition {
  return { case: "offset", value: fromPosition(offset) };
}
