/**
 * Helpers for writing histories and logs. A moment is a small number: its position in the order, and its time in units
 * of 100 ms.
 * @module
 */
import { present } from "../../../base/assert.ts";
import type {
  AppendOperation,
  BatchId,
  Consistency,
  FenceOperation,
  LogBatch,
  Moment,
  ReadOperation,
  SeenBatch,
  Shown,
} from "../history.ts";

/** The times of the call, and of its answer or timeout. */
export type Times = readonly [invoked: number, returned: number];

/** Returns the outcome of an operation that was answered at this time. */
type OutcomeAt<Outcome> = (returned: Moment) => Outcome;

/** Describes a batch. A plain string stands for a batch of one record with that value. */
type Entry = string | (Pick<LogBatch, "value" | "producer" | "fence"> & { readonly count?: number });

/** A control batch that no client asked for. */
export const control: Entry = { count: 0 };

/** A log of these batches. */
export function logOf(...entries: readonly Entry[]): LogBatch[] {
  let [baseOffset, digest] = [0, ""];
  return entries.map((entry, index) => {
    const { count = 1, ...rest } = typeof entry === "string" ? { value: entry } : entry;
    digest += `/${rest.value ?? "-"}`;
    const batch: LogBatch = { index, baseOffset, count, digest, ...rest };
    baseOffset += count;
    return batch;
  });
}

export function moment(order: number): Moment {
  return { order, ms: order * 100 };
}

/** Identifies a producer's batch by epoch and sequence. */
export function batchId(id: string, epoch: number, sequence: number): BatchId {
  return { id, epoch, sequence };
}

export function append(
  value: string,
  [invoked, returned]: Times,
  outcomeAt: OutcomeAt<AppendOperation["outcome"]>,
  request: Partial<Pick<AppendOperation, "count" | "producer" | "expectedOffset" | "fence" | "client" | "stream">> = {},
): AppendOperation {
  const called = { stream: "s", client: 1, invoked: moment(invoked) };
  return { kind: "append", ...called, value, count: 1, ...request, outcome: outcomeAt(moment(returned)) };
}

export function fence(
  token: string,
  [invoked, returned]: Times,
  outcomeAt: OutcomeAt<FenceOperation["outcome"]>,
): FenceOperation {
  const called = { stream: "s", client: 2, invoked: moment(invoked) };
  return { kind: "fence", ...called, value: `fence ${token}`, token, outcome: outcomeAt(moment(returned)) };
}

export function read(
  [invoked, returned]: Times,
  outcomeAt: OutcomeAt<ReadOperation["outcome"]>,
  request: Partial<Pick<ReadOperation, "from" | "consistency" | "stream">> = {},
): ReadOperation {
  const consistency: Consistency = { kind: "linearizable" };
  const called = { stream: "s", client: 3, invoked: moment(invoked) };
  return { kind: "read", ...called, from: 0, consistency, ...request, outcome: outcomeAt(moment(returned)) };
}

export const failed = (returned: Moment) => ({ kind: "failed", returned }) as const;

export const unknown = (returned: Moment) => ({ kind: "unknown", returned }) as const;

/** The acknowledgement of the batch at `index` in this log. */
export function at(log: readonly LogBatch[], index: number) {
  const { baseOffset, count, digest } = batchAt(log, index);
  return (returned: Moment) =>
    ({ kind: "ok", returned, index, baseOffset, nextOffset: baseOffset + count, digest }) as const;
}

/** The acknowledgement of a fence, with the log's next offset at that time. */
export function set(nextOffset: number) {
  return (returned: Moment) => ({ kind: "ok", returned, nextOffset }) as const;
}

/** A duplicate of the batch of this log at `index`. */
export function duplicateOf(log: readonly LogBatch[], index: number) {
  const { baseOffset } = batchAt(log, index);
  return (returned: Moment) => ({ kind: "duplicate", returned, first: { index, baseOffset } }) as const;
}

/** A duplicate whose original position is no longer known. */
export const oldDuplicate = (returned: Moment) => ({ kind: "duplicate", returned }) as const;

/** A rejection that reports this state. */
export function refused(shown: Shown) {
  return (returned: Moment) => ({ kind: "refused", returned, shown }) as const;
}

/** A read of this log from offset `from` up to the high watermark. */
export function sees(log: readonly LogBatch[], highWatermark: number, from = 0) {
  const batches = log
    .filter(({ baseOffset, count }) => count > 0 && baseOffset < highWatermark && baseOffset + count > from)
    .map(seen);
  return (returned: Moment) => ({ kind: "ok", returned, batches, highWatermark }) as const;
}

/** A batch as it is read. */
export function seen({ index, baseOffset, count, value = "", digest }: LogBatch): SeenBatch {
  return { index, baseOffset, count, value, digest };
}

function batchAt(log: readonly LogBatch[], index: number): LogBatch {
  return present(log[index], `the log has a batch ${index}`);
}
