/**
 * Finds the states of the log in which an operation could have received its answer. In state n, the log has n batches.
 * - An operation that writes the batch at index n moves the log from state n to state n + 1.
 * - All other operations only report a state. Each answer is possible in a range of consecutive states, or in none.
 * - Answers contain committed data only. A local read may lag, but proves that its batches are committed.
 * @module
 */
import type { Authors } from "./authors.ts";
import { type FinalLog, inBoth, type States } from "./final-log.ts";
import type {
  AppendOperation,
  BatchPlace,
  LogBatch,
  Operation,
  ReadOperation,
  ReadOutcome,
  SeenBatch,
  Shown,
} from "./history.ts";
import { nameOf, type Report } from "./violations.ts";

/** The states of the log in which an operation may have taken effect. */
export type Effect =
  | { readonly kind: "written"; readonly place: number }
  | {
      readonly kind: "shown";
      readonly states: States;
      /** If set, only the states in which this fence token is in force count. */
      readonly fence?: string;
      /** The answer that the client got. */
      readonly says: string;
    };

/** The effect of an operation. Undefined if it proves nothing, or if a violation was reported. */
export function effectOf(log: FinalLog, operation: Operation, authors: Authors, report: Report): Effect | undefined {
  const place = authors.get(operation);
  const written: Effect | undefined = place === undefined ? undefined : { kind: "written", place };
  switch (operation.kind) {
    case "fence":
      return written;
    case "read":
      return operation.outcome.kind === "ok" ? readShows(log, operation, operation.outcome, report) : undefined;
    case "append": {
      const { outcome } = operation;
      if (outcome.kind === "refused") return rejectionShows(log, operation, outcome.shown, report);
      if (outcome.kind !== "duplicate") return written;
      const shown = duplicateShows(log, operation, outcome.first, report);
      return written ?? shown;
    }
  }
}

function readShows(
  log: FinalLog,
  read: ReadOperation,
  { batches, highWatermark, isLimited }: ReadOutcome,
  report: Report,
): Effect | undefined {
  const { from, consistency } = read;
  const states = log.ending(highWatermark);
  if (!states) {
    report("invariant 7", `${nameOf(read)} reports high watermark ${highWatermark}, but no batch ends there`);
    return undefined;
  }
  const expected = log.records(from, highWatermark);
  for (const [i, seen] of batches.entries()) {
    const batch = expected[i];
    if (batch && isSeenAs(batch, seen)) continue;
    const has = batch ? `the log has ${described(batch)}` : `the log has no more below ${highWatermark}`;
    report("invariant 7", `${nameOf(read)} returns ${described(seen)}, but ${has}`);
    return undefined;
  }
  const missing = expected[batches.length];
  if (missing && (!isLimited || batches.length === 0)) {
    report("invariant 7", `${nameOf(read)} omits ${described(missing)}, which is below its high watermark`);
  }
  if (consistency.kind === "atLeast" && highWatermark < consistency.offset) {
    report("invariant 7", `${nameOf(read)} was answered by a replica whose high watermark is only ${highWatermark}`);
  }
  const to = consistency.kind === "linearizable" ? states.to : log.states.to;
  return { kind: "shown", states: { from: states.from, to }, says: `ends at offset ${highWatermark}` };
}

function isSeenAs(batch: LogBatch, seen: SeenBatch): boolean {
  return (
    batch.index === seen.index &&
    batch.baseOffset === seen.baseOffset &&
    batch.count === seen.count &&
    batch.value === seen.value &&
    batch.digest === seen.digest
  );
}

function described({ index, baseOffset, count, value, digest }: SeenBatch | LogBatch): string {
  return `batch ${index} "${value}" (offsets ${baseOffset} to ${baseOffset + count}, digest ${digest})`;
}

function duplicateShows(
  log: FinalLog,
  append: AppendOperation,
  first: BatchPlace | undefined,
  report: Report,
): Effect | undefined {
  const { producer } = append;
  const states = producer && log.knowing(producer);
  const batch = states && log.batches[states.from - 1];
  if (!batch) {
    report("invariant 9", `${nameOf(append)} was reported as a duplicate, but is not in the log`);
    return undefined;
  }
  if (first && (first.index !== batch.index || first.baseOffset !== batch.baseOffset)) {
    const reported = `index ${first.index} and offset ${first.baseOffset}`;
    report(
      "invariant 9",
      `${nameOf(append)} was told that the original has ${reported}, but it is ${described(batch)}`,
    );
    return undefined;
  }
  return { kind: "shown", states, says: `was reported as a duplicate of batch ${batch.index}` };
}

/**
 * Conditions are checked in the order producer, fence, expected offset. So a rejection by one condition proves that the
 * earlier conditions held.
 */
function rejectionShows(log: FinalLog, append: AppendOperation, shown: Shown, report: Report): Effect | undefined {
  const { producer, fence = "", expectedOffset } = append;
  const says = `was told that ${wordsOf(shown)}`;
  const isTaken = producer ? log.taking(producer) : log.states;
  const rejectedIn = (states: States | undefined, inForce?: string): Effect | undefined => {
    const isSomeFenced = states && (inForce === undefined || log.firstFenced(states, inForce) !== undefined);
    if (isSomeFenced) return { kind: "shown", states, says, ...(inForce !== undefined && { fence: inForce }) };
    report("invariant 8", `${nameOf(append)} ${says}, which was never true`);
    return undefined;
  };
  const unjustified = (why: string): undefined => {
    report("condition", `${nameOf(append)} ${says}, but ${why}`);
  };
  switch (shown.kind) {
    case "producer": {
      const { epoch, sequence } = shown;
      if (!producer) return unjustified("it has no producer");
      const isStale = epoch > producer.epoch && sequence > 0;
      const isGap = epoch === producer.epoch && sequence < producer.sequence;
      if (!isStale && !isGap) return unjustified("that is no reason to reject it");
      return rejectedIn(log.taking({ id: producer.id, epoch, sequence }));
    }
    case "fence":
      return shown.token === fence ? unjustified("the append has that token") : rejectedIn(isTaken, shown.token);
    case "offset": {
      const { nextOffset } = shown;
      if (expectedOffset === undefined || expectedOffset === nextOffset)
        return unjustified("that does not violate its condition");
      return rejectedIn(inBoth(log.ending(nextOffset), isTaken), fence);
    }
  }
}

function wordsOf(shown: Shown): string {
  switch (shown.kind) {
    case "offset":
      return `the next offset is ${shown.nextOffset}`;
    case "producer":
      return `${shown.epoch}/${shown.sequence} is the producer's next batch`;
    case "fence":
      return shown.token === "" ? "no fence is in force" : `fence "${shown.token}" is in force`;
  }
}
