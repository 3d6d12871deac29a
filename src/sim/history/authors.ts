/**
 * Checks that the final log is internally consistent, and finds the author of each batch: the operation that wrote it.
 * The author is the acknowledged call. If no call was acknowledged, it is the earliest call that may have written the
 * batch, because that choice restricts the order of operations least.
 * @module
 */
import { assert } from "../../base/assert.ts";
import type { FinalLog } from "./final-log.ts";
import {
  type AppendOperation,
  type BatchId,
  type FenceOperation,
  isSameBatchId,
  type LogBatch,
  type Operation,
} from "./history.ts";
import { nameOf, type Report } from "./violations.ts";

type Write = AppendOperation | FenceOperation;

/** The index of the batch that each author wrote. */
export type Authors = ReadonlyMap<Operation, number>;

/** Finds the authors, and reports violations in the log and in the answers that the authors got. */
export function findAuthors(log: FinalLog, operations: readonly Operation[], report: Report): Authors {
  const writes = writesByValue(operations);
  const authors = new Map<Operation, number>();
  const placeOf = new Map<string, LogBatch>();
  checkShape(log, report);
  checkProducers(log, report);
  for (const [place, batch] of log.batches.entries()) {
    const { value } = batch;
    if (value === undefined) {
      if (batch.count > 0 || batch.producer)
        report("outcome", `${log.nameOf(batch)} is in the log, but no client appended it`);
      continue;
    }
    const earlier = placeOf.get(value);
    placeOf.set(value, batch);
    if (earlier) {
      report(batch.producer ? "invariant 9" : "outcome", `${log.nameOf(batch)} duplicates the batch ${at(earlier)}`);
      continue;
    }
    const author = authorOf(log, batch, writes.get(value) ?? [], report);
    if (!author) continue;
    authors.set(author, place);
    checkConditions(log, place, batch, author, report);
  }
  for (const sameValue of writes.values()) {
    for (const write of sameValue) checkAcknowledged(log, write, authors.get(write), placeOf.get(write.value), report);
  }
  return authors;
}

function writesByValue(operations: readonly Operation[]): Map<string, Write[]> {
  const writes = new Map<string, Write[]>();
  for (const operation of operations) {
    if (operation.kind === "read") continue;
    const tries = writes.get(operation.value);
    const first = tries?.[0];
    if (tries && first) {
      assert(
        isTryOf(operation, first),
        `${nameOf(operation)} has the value of ${nameOf(first)}, but is not a retry of it`,
      );
      tries.push(operation);
    } else writes.set(operation.value, [operation]);
  }
  return writes;
}

function isTryOf(write: Write, first: Write): boolean {
  if (write.kind !== "append" || first.kind !== "append" || !write.producer) return false;
  const isSameRequest =
    write.count === first.count && write.expectedOffset === first.expectedOffset && write.fence === first.fence;
  return isSameRequest && isSameBatchId(write.producer, first.producer);
}

function checkShape(log: FinalLog, report: Report): void {
  for (const [place, batch] of log.batches.entries()) {
    if (batch.index !== place) report("log", `${log.nameOf(batch)} is at position ${place} of the log`);
    const end = log.endIn(place);
    if (batch.baseOffset !== end) {
      report("log", `${log.nameOf(batch)} starts at offset ${batch.baseOffset}, but the previous batch ends at ${end}`);
    }
  }
}

function checkProducers(log: FinalLog, report: Report): void {
  const last = new Map<string, BatchId>();
  for (const batch of log.batches) {
    const { producer } = batch;
    if (!producer) continue;
    const before = last.get(producer.id);
    last.set(producer.id, producer);
    const isNext = before?.epoch === producer.epoch && producer.sequence === before.sequence + 1;
    const begins = producer.sequence === 0 && (before === undefined || producer.epoch > before.epoch);
    if (isNext || begins) continue;
    const follows = before ? `follows ${before.epoch}/${before.sequence}` : "is the first";
    const which = `${producer.epoch}/${producer.sequence} of producer ${producer.id}`;
    report("invariant 9", `${log.nameOf(batch)}, ${which}, ${follows}`);
  }
}

function authorOf(log: FinalLog, batch: LogBatch, tries: readonly Write[], report: Report): Write | undefined {
  const acknowledged = tries.filter(({ outcome }) => outcome.kind === "ok");
  const [one, other] = acknowledged;
  if (one && other) report("invariant 9", `both ${nameOf(one)} and ${nameOf(other)} were acknowledged as the original`);
  if (one) return acknowledged.find((write) => isAcknowledgedAt(write, batch));
  const possible = tries
    .filter(({ outcome }) => outcome.kind === "unknown" || outcome.kind === "duplicate")
    .sort((a, b) => a.invoked.order - b.invoked.order);
  if (possible[0]) return possible[0];
  const [last] = tries.slice(-1);
  const why = last ? `${nameOf(last)} was reported as not written` : "no client appended it";
  report("outcome", `${log.nameOf(batch)} is in the log, but ${why}`);
  return undefined;
}

function isAcknowledgedAt({ outcome }: Write, batch: LogBatch): boolean {
  return outcome.kind === "ok" && (!("index" in outcome) || outcome.index === batch.index);
}

/** Checks that a batch matches its append, and that the conditions of the append hold at its index. */
function checkConditions(log: FinalLog, place: number, batch: LogBatch, author: Write, report: Report): void {
  const name = () => `${nameOf(author)} is ${at(batch)}`;
  if (!isBatchOf(batch, author)) report("invariant 6", `${name()}, but that batch differs from the request`);
  if (author.kind === "fence") return;
  const { expectedOffset, fence = "" } = author;
  if (expectedOffset !== undefined && expectedOffset !== batch.baseOffset) {
    report("condition", `${name()}, at offset ${batch.baseOffset}, but its expected offset was ${expectedOffset}`);
  }
  const inForce = log.fenceIn(place);
  if (fence !== inForce)
    report("condition", `${name()}, where fence "${inForce}" is in force, but its token is "${fence}"`);
}

function isBatchOf(batch: LogBatch, write: Write): boolean {
  const { count, fence, producer } = batch;
  if (write.kind === "fence") return fence === write.token && count === 0 && producer === undefined;
  return fence === undefined && count === write.count && isSameBatchId(producer, write.producer);
}

/** Checks that an acknowledgement matches its batch. */
function checkAcknowledged(
  log: FinalLog,
  write: Write,
  place: number | undefined,
  found: LogBatch | undefined,
  report: Report,
): void {
  const { outcome } = write;
  if (outcome.kind !== "ok") return;
  const reported = "index" in outcome ? `at index ${outcome.index}` : `at offset ${outcome.nextOffset}`;
  const name = () => `${nameOf(write)} was acknowledged ${reported}`;
  const batch = place === undefined ? undefined : log.batches[place];
  if (!batch) {
    // Another call got the same acknowledgement, and `authorOf` has already reported that violation.
    if (found && isAcknowledgedAt(write, found)) return;
    report("invariant 6", `${name()}, but is ${found ? at(found) : "not in the log"}`);
    return;
  }
  const nextOffset = batch.baseOffset + batch.count;
  const isAsReported =
    outcome.nextOffset === nextOffset &&
    (!("index" in outcome) || (outcome.baseOffset === batch.baseOffset && outcome.digest === batch.digest));
  if (isAsReported) return;
  const has = `offsets ${batch.baseOffset} to ${nextOffset} and digest ${batch.digest}`;
  const says = "index" in outcome ? `${outcome.baseOffset} to ${outcome.nextOffset} and ${outcome.digest}` : reported;
  report("invariant 6", `${name()}, where it has ${has}, but the acknowledgement has ${says}`);
}

function at({ index }: LogBatch): string {
  return `at index ${index}`;
}
