/**
 * Reads that are bounded in records and in bytes.
 * @module
 */
import { noDigest, type StartPosition } from "../../client/read/reader.ts";
import { Form } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { api } from "../core/api.ts";
import type { RequestOptions } from "../core/query.ts";
import { recordsIn, type StreamRecord } from "./record.ts";

export const pageMaxRecords = 50;

/** A soft limit: the node sends at least one batch. */
export const readMaxBytes = 1 << 20;

/** How long a node that lags behind may wait for `endOffset`. */
const lagMaxMs = 5_000;

/** With `id`, calls fail if the stream was deleted and created again. */
export interface StreamName {
  readonly name: string;
  readonly id?: bigint | undefined;
}

export interface PageRequest {
  readonly start: StartPosition;
  /** Default: `pageMaxRecords`. */
  readonly maxRecords?: number;
  /** Must not be beyond the end of the stream. */
  readonly endOffset?: number;
}

export interface RecordPage {
  /** In order. They share the memory of the response: see `StreamRecord.detached`. */
  readonly records: readonly StreamRecord[];
  readonly startOffset: number;
  readonly nextOffset: number;
  readonly logStart: number;
  readonly highWatermark: number;
  /** The `previousDigest` for continuing at `nextOffset`. */
  readonly digest: Uint8Array | undefined;
  /** The size of the batches that were transferred. */
  readonly bytes: number;
}

/** Makes one call. The page has fewer records than requested if they are large. */
export async function readPage(stream: StreamName, request: PageRequest, call: RequestOptions): Promise<RecordPage> {
  const { start, maxRecords = pageMaxRecords } = request;
  const endOffset = request.endOffset === undefined ? undefined : BigInt(request.endOffset);
  const response = await api.log.read(
    {
      stream: stream.name,
      streamId: stream.id,
      start: { at: start },
      form: Form.PAYLOAD,
      maxRecords,
      maxBytes: readMaxBytes,
      previousDigest: noDigest,
      endOffset,
      atLeastOffset: endOffset,
      waitMs: endOffset === undefined ? 0 : lagMaxMs,
    },
    call,
  );
  const records = recordsIn(response.batches);
  const nextOffset = Number(response.nextOffset);
  return {
    records,
    startOffset: nextOffset - records.length,
    nextOffset,
    logStart: Number(response.logStart),
    highWatermark: Number(response.highWatermark),
    digest: response.digest?.slice(),
    bytes: response.batches.reduce((sum, { payload }) => sum + payload.length, 0),
  };
}

/** An empty page at the end of the stream. */
export function readBounds(stream: StreamName, call: RequestOptions): Promise<RecordPage> {
  return readPage(stream, { start: { case: "latest", value: true } }, call);
}

/** The offset of a position, moved into the bounds if it is outside them. */
export async function offsetOf(
  stream: StreamName,
  start: StartPosition,
  bounds: RecordPage,
  call: RequestOptions,
): Promise<number> {
  const offset =
    start.case === "offset"
      ? Number(start.value)
      : (await readPage(stream, { start, maxRecords: 1 }, call)).startOffset;
  return Math.min(Math.max(offset, bounds.logStart), bounds.highWatermark);
}
