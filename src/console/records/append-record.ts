import { create, toBinary } from "@bufbuild/protobuf";
import { appendBatch } from "../../client/append/append.ts";
import { newThrowawayId } from "../../model/throwaway-id.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { type Header, type Record, RecordsSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { api } from "../core/api.ts";
import type { StreamName } from "./read-page.ts";

export interface AppendOptions {
  readonly signal: AbortSignal;
  /** The token of a fenced stream. */
  readonly fence?: Uint8Array | undefined;
  /** Calls with the same id store only one record between them. Default: a new id. */
  readonly producerId?: Uint8Array;
}

/** Appends a record once, even if a response is lost and the request is repeated. @throws {RequestError} */
export function appendRecord(stream: StreamName, record: Record, options: AppendOptions): Promise<AppendResponse> {
  const { signal, fence, producerId = newThrowawayId() } = options;
  const payload = toBinary(RecordsSchema, create(RecordsSchema, { records: [record] }));
  const producer = { id: producerId, sequence: 0 };
  // The id is 0 if the caller may not view the stream.
  const streamId = stream.id || undefined;
  return appendBatch(api, { stream: stream.name, streamId, payload, producer, fence, signal });
}

/** The record to append in order to send a stored one again. */
export function withoutReservedHeaders(record: Record): Record {
  return { ...record, headers: record.headers.filter((header) => !isReserved(header)) };
}

/** Nodes add such headers. They describe the original, and would be wrong in a copy. */
export function isReserved({ name }: Pick<Header, "name">): boolean {
  return name.startsWith("tailrace-");
}
