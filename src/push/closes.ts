/**
 * In a subscription's group, the close of a stream is one more record, at the stream's end offset. So it is leased,
 * retried, counted and moved to the dead letters like any other.
 * @module
 */
import { create, toBinary } from "@bufbuild/protobuf";
import type { ConsumedStream, StoredRecord, Window } from "../consumer/group-reads.ts";
import { isFinal } from "../model/batch.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { RecordSchema } from "../wire/gen/tailrace/v1/record_pb.ts";

export interface Close {
  readonly reason: CloseReason;
  readonly endOffset: number;
}

/** Limit on each read that looks for the closing batch. */
const searchMaxBytes = 1 << 20;

export function closeJson({ reason, endOffset }: Close): string {
  return JSON.stringify({ reason, endOffset: `${endOffset}` });
}

/** The close as its dead letter has it. */
export function closeRecord(close: Close): StoredRecord {
  const headers = [{ name: "tailrace-closed", value: Buffer.from(close.reason) }];
  const payload = toBinary(RecordSchema, create(RecordSchema, { value: Buffer.from(closeJson(close)), headers }));
  return { payload, start: 0, end: payload.length, appendTimeMicros: 0 };
}

/** @param isExcluded The group passes over the close. */
export function closeWindow(close: Close, logStart: number, isExcluded: boolean): Window {
  const { endOffset: startOffset } = close;
  const record = closeRecord(close);
  const excluded = new Set(isExcluded ? [startOffset] : []);
  return {
    facts: { logStart, startOffset, keys: [0n], bytes: [record.end], dues: [0], excluded },
    records: new Map([[startOffset, record]]),
  };
}

/** When the stream was closed. Undefined if the closing batch was trimmed. */
export async function closeTimeMicros(
  stream: ConsumedStream,
  { endOffset }: Close,
  logStart: number,
): Promise<number | undefined> {
  // A close is a batch of its own, which may follow any number of snapshots, or a flag on the last records.
  const atEnd = { startOffset: endOffset, maxBytes: searchMaxBytes, controlBatches: true };
  for (let startIndex: number | undefined; ;) {
    const { batches } = await stream.read({ ...atEnd, startIndex });
    const closing = batches.find(({ batch }) => isFinal(batch));
    if (closing !== undefined) return closing.batch.appendTimeMicros;
    const last = batches.at(-1);
    if (last === undefined) break;
    startIndex = last.batch.index + 1;
  }
  if (endOffset <= logStart) return undefined;
  const { batches } = await stream.read({ startOffset: endOffset - 1, maxBytes: 1, controlBatches: false });
  return batches.find(({ batch }) => isFinal(batch))?.batch.appendTimeMicros;
}
