/**
 * Checks the clients' operations for linearizability (Herlihy and Wing 1990), using the final log of each stream. The
 * final log gives the order of writes, so the check takes O(n log n).
 * - A history is valid if its operations can be put into an order that respects real time, and in which the sequential
 *   log of `model.ts` gives every recorded answer and ends up equal to the final log. `linearizable.ts` decides the
 *   same question by trying all orders, but doesn't compare digests.
 * - These violations can only be found with the final log: acknowledged batches that are missing or have moved, writes
 *   at the wrong position, failed or repeated appends that were written, batches that no client appended, and reads of
 *   batches that the log lacks or has in another order.
 * - Reads at a replica may lag, but return only committed batches. A later linearizable read must include those
 *   batches.
 * - The model never forgets a producer and never trims a batch. So a simulation must not make a stream forget
 *   producers, and must save a copy of each batch before it is trimmed.
 * @module
 */

import { findAuthors } from "./authors.ts";
import { FinalLog } from "./final-log.ts";
import type { LogBatch, Operation } from "./history.ts";
import { checkRealTime } from "./real-time.ts";
import { effectOf } from "./responses.ts";
import type { Report, Violation } from "./violations.ts";

/**
 * Returns all violations in a history, stream by stream.
 * @param finalLogs All batches of each stream from index 0 on, by the stream's name. A missing stream has no batches.
 */
export function checkHistory(
  history: readonly Operation[],
  finalLogs: ReadonlyMap<string, readonly LogBatch[]>,
): Violation[] {
  const streams = new Map<string, Operation[]>([...finalLogs.keys()].map((stream) => [stream, []]));
  for (const operation of history) {
    const operations = streams.get(operation.stream);
    if (operations) operations.push(operation);
    else streams.set(operation.stream, [operation]);
  }
  // Streams are independent: the whole history is linearizable if each stream's history is.
  return [...streams].flatMap(([stream, operations]) =>
    checkStream(new FinalLog(stream, finalLogs.get(stream) ?? []), operations),
  );
}

function checkStream(log: FinalLog, operations: readonly Operation[]): Violation[] {
  const violations: Violation[] = [];
  const report: Report = (rule, sentence) => {
    violations.push({ rule, sentence: `${rule}: ${sentence}` });
  };
  const authors = findAuthors(log, operations, report);
  const effective = operations.flatMap((operation) => {
    const effect = effectOf(log, operation, authors, report);
    return effect ? [{ operation, effect }] : [];
  });
  checkRealTime(log, effective, report);
  return violations;
}
