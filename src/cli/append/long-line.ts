/**
 * Handles lines that exceed the maximum record size: the built-in limit, or a lower one of the node or the stream.
 * @module
 */

import type { AppendError } from "../../client/index.ts";
import { eachRecord, sliceRecords } from "../../model/records.ts";
import { type LineBatch, LongLineError } from "./line-batcher.ts";

/** The error for a line that is too long, and the batch's lines before that line. */
export interface LongLine {
  readonly error: LongLineError;
  readonly before: LineBatch;
}

/** Finds the first line that is too long, if the batch was rejected for that reason. */
export function findLongLine({ cause }: AppendError, batch: LineBatch): LongLine | undefined {
  const limit = cause.detail?.limit;
  if (limit?.name === "batch_max_bytes" && batch.records === 1) {
    const error = new LongLineError(placeOf(batch, 0), Number(limit.value), limit.name);
    return { error, before: { ...batch, records: 0 } };
  }
  if (limit?.name !== "record_max_bytes") return undefined;
  let records = 0;
  let inputBytes = 0;
  let isFound = false;
  eachRecord(batch.payload, (start, end) => {
    isFound ||= end - start > Number(limit.value);
    if (isFound) return;
    records++;
    inputBytes += end - start;
  });
  if (!isFound) return undefined;
  // A close can't be undone, and the rest of the input is still missing.
  const before = {
    ...batch,
    records,
    inputBytes,
    payload: sliceRecords(batch.payload, 0, records),
    close: false,
    closeReason: undefined,
  };
  return { error: new LongLineError(placeOf(batch, records), Number(limit.value)), before };
}

/** Describes where in the input a record came from, such as `app.log, line 17`. */
export function placeOf({ origins }: LineBatch, record: number): string {
  const origin = origins.findLast((begin) => begin.record <= record);
  if (origin?.line === undefined) return origin?.source ?? "the input";
  return `${origin.source}, line ${origin.line + record - origin.record}`;
}
