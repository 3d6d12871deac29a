/**
 * The sequential log: a model that defines the answer to each operation when operations run one after the other without
 * any faults. It is as simple as possible: its state is the list of all batches, and everything else is computed from
 * that.
 * - The conditions of an append are checked in this order: producer, fence, expected offset.
 * - A local read may return any earlier state.
 * - An append may be a duplicate of itself: nodes forwarded it twice, and the first answer was lost.
 * - The model has no digests: a digest follows from the batches, and the batches are compared directly.
 * @module
 */
import type {
  AppendOperation,
  BatchId,
  FenceOperation,
  LogBatch,
  Operation,
  ReadOperation,
  ReadOutcome,
  SeenBatch,
  Shown,
} from "./history.ts";

/** A batch in the sequential log. */
export type ModelBatch = Omit<LogBatch, "digest">;

/** All batches of the log. */
export type State = readonly ModelBatch[];

/** The result of an append. */
export type Verdict =
  | { readonly kind: "taken" }
  | { readonly kind: "duplicate"; readonly first: ModelBatch }
  | { readonly kind: "refused"; readonly shown: Shown };

/**
 * Returns the state after an operation that takes effect now, or `undefined` if the operation can't have its recorded
 * answer. An append with an unknown outcome can take effect only in a state that accepts it.
 */
export function step(state: State, operation: Operation): State | undefined {
  switch (operation.kind) {
    case "append":
      return stepAppend(state, operation);
    case "fence": {
      const { outcome } = operation;
      if (outcome.kind === "failed") return state;
      return outcome.kind === "unknown" || outcome.nextOffset === endOf(state) ? written(state, operation) : undefined;
    }
    case "read": {
      const { outcome } = operation;
      return outcome.kind !== "ok" || isShown(state, operation, outcome) ? state : undefined;
    }
  }
}

/** The result of an append in this state. */
export function judge(state: State, { producer, fence = "", expectedOffset }: AppendOperation): Verdict {
  const verdict = producer && judgeProducer(state, producer);
  if (verdict && verdict.kind !== "taken") return verdict;
  const token = state.findLast((batch) => batch.fence !== undefined)?.fence ?? "";
  if (token !== fence) return { kind: "refused", shown: { kind: "fence", token } };
  const nextOffset = endOf(state);
  if (expectedOffset !== undefined && expectedOffset !== nextOffset) {
    return { kind: "refused", shown: { kind: "offset", nextOffset } };
  }
  return { kind: "taken" };
}

/** The state after a batch was written. */
export function written(state: State, write: AppendOperation | FenceOperation): State {
  const place = { index: state.length, baseOffset: endOf(state), value: write.value };
  if (write.kind === "fence") return [...state, { ...place, count: 0, fence: write.token }];
  const { count, producer } = write;
  return [...state, { ...place, count, ...(producer && { producer }) }];
}

/** The next offset of the log. */
export function endOf(state: State): number {
  return state.reduce((end, { count }) => end + count, 0);
}

/** The batches that an unlimited read from an offset returns. */
export function recordsOf(state: State, from: number): State {
  return state.filter(({ baseOffset, count }) => count > 0 && baseOffset + count > from);
}

function stepAppend(state: State, append: AppendOperation): State | undefined {
  const { outcome } = append;
  const verdict = judge(state, append);
  const index = state.length;
  const baseOffset = endOf(state);
  switch (outcome.kind) {
    case "ok": {
      const isHere = outcome.index === index && outcome.baseOffset === baseOffset;
      const isTaken = verdict.kind === "taken" && isHere && outcome.nextOffset === baseOffset + append.count;
      return isTaken ? written(state, append) : undefined;
    }
    case "duplicate": {
      if (verdict.kind === "refused" || !append.producer) return undefined;
      const first = verdict.kind === "duplicate" ? verdict.first : { index, baseOffset };
      const reported = outcome.first ?? first;
      if (reported.index !== first.index || reported.baseOffset !== first.baseOffset) return undefined;
      return verdict.kind === "duplicate" ? state : written(state, append);
    }
    case "refused":
      return verdict.kind === "refused" && isSame(verdict.shown, outcome.shown) ? state : undefined;
    case "failed":
      return state;
    case "unknown":
      return verdict.kind === "taken" ? written(state, append) : undefined;
  }
}

function judgeProducer(state: State, { id, epoch, sequence }: BatchId): Verdict {
  const last = state.findLast(({ producer }) => producer?.id === id)?.producer;
  const shows = (due: Omit<BatchId, "id">): Verdict => ({ kind: "refused", shown: { kind: "producer", ...due } });
  if (!last || epoch > last.epoch) return sequence === 0 ? { kind: "taken" } : shows({ epoch, sequence: 0 });
  const next = last.sequence + 1;
  if (epoch < last.epoch || sequence > next) return shows({ epoch: last.epoch, sequence: next });
  if (sequence === next) return { kind: "taken" };
  const first = state.find(
    ({ producer }) => producer?.id === id && producer.epoch === epoch && producer.sequence === sequence,
  );
  return first ? { kind: "duplicate", first } : shows({ epoch, sequence: next });
}

function isSame(one: Shown, other: Shown): boolean {
  switch (one.kind) {
    case "offset":
      return other.kind === "offset" && one.nextOffset === other.nextOffset;
    case "producer":
      return other.kind === "producer" && one.epoch === other.epoch && one.sequence === other.sequence;
    case "fence":
      return other.kind === "fence" && one.token === other.token;
  }
}

/** Whether a read may have its recorded answer now. */
function isShown(state: State, { from, consistency }: ReadOperation, outcome: ReadOutcome): boolean {
  const { highWatermark } = outcome;
  if (consistency.kind === "linearizable") return isAnswer(state, from, outcome);
  if (consistency.kind === "atLeast" && highWatermark < consistency.offset) return false;
  return [state.length, ...state.keys()].some((length) => isAnswer(state.slice(0, length), from, outcome));
}

function isAnswer(state: State, from: number, { batches, highWatermark, isLimited }: ReadOutcome): boolean {
  if (highWatermark !== endOf(state)) return false;
  const all = recordsOf(state, from);
  const isWhole = batches.length === all.length || (isLimited && batches.length > 0);
  return isWhole === true && batches.every((seen, i) => isBatch(seen, all[i]));
}

function isBatch(seen: SeenBatch, batch: ModelBatch | undefined): boolean {
  const { index, baseOffset, count, value } = seen;
  return index === batch?.index && baseOffset === batch.baseOffset && count === batch.count && value === batch.value;
}
