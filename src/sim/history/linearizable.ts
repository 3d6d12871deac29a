/**
 * Checks linearizability without a known order of writes: tries all orders that real time allows, until the sequential
 * log of `model.ts` gives every recorded answer. For small histories only.
 * The algorithm is from Wing and Gong, "Testing and verifying concurrent objects" (1993), with the cache of visited
 * states from Lowe, "Testing for linearizability" (2017).
 * @module
 */
import { assert } from "../../base/assert.ts";
import { isSameBatchId, type LogBatch, type Operation } from "./history.ts";
import { endOf, type State, step } from "./model.ts";

/** Maximum number of operations. More would take too long, and wouldn't fit into the bit set. */
const operationsMax = 24;

/** An operation, or a control batch that no client requested. Each item takes effect at most once. */
interface Item {
  /** The item's bit in the bit set of items that have taken effect. */
  readonly bit: number;
  readonly invoked: number;
  /** Infinite if the outcome is unknown: the operation may take effect at any later time, or never. */
  readonly returned: number;
  readonly step: (state: State) => State | undefined;
}

/**
 * Whether a history of one stream is linearizable.
 * @param finalLog The expected final log. Control batches that no client requested may occur at any time.
 */
export function linearizable(operations: readonly Operation[], finalLog?: readonly LogBatch[]): boolean {
  const items = itemsOf(operations, finalLog ?? []);
  const tried = new Set<string>();
  return canContinue(0, []);

  function canContinue(done: number, state: State): boolean {
    if (finalLog && !isPrefix(state, finalLog)) return false;
    const key = `${done} ${JSON.stringify(state)}`;
    if (tried.has(key)) return false;
    tried.add(key);
    const left = items.filter(({ bit }) => (done & bit) === 0);
    const firstReturn = Math.min(...left.map(({ returned }) => returned));
    if (firstReturn === Infinity && (!finalLog || state.length === finalLog.length)) return true;
    return left.some((item) => {
      if (item.invoked > firstReturn) return false;
      const next = item.step(state);
      return next !== undefined && canContinue(done | item.bit, next);
    });
  }
}

function itemsOf(operations: readonly Operation[], finalLog: readonly LogBatch[]): Item[] {
  const effective = operations.filter(({ outcome }) => outcome.kind !== "failed");
  const steps = [
    ...effective.map((operation) => {
      const { invoked, outcome } = operation;
      const returned = outcome.kind === "unknown" ? Infinity : outcome.returned.order;
      return { invoked: invoked.order, returned, step: (state: State) => step(state, operation) };
    }),
    ...finalLog.filter(isControl).map(({ index, fence }) => ({
      invoked: Number.NEGATIVE_INFINITY,
      returned: Infinity,
      step: (state: State) => (state.length === index ? withControl(state, fence) : undefined),
    })),
  ];
  assert(steps.length <= operationsMax, `${steps.length} operations are too many to try every order`);
  return steps.map((item, i) => ({ ...item, bit: 2 ** i }));
}

/** Whether this is a control batch that no client requested. */
function isControl({ value, count }: LogBatch): boolean {
  return value === undefined && count === 0;
}

function withControl(state: State, fence: string | undefined): State {
  const batch = { index: state.length, baseOffset: endOf(state), count: 0 };
  return [...state, { ...batch, ...(fence !== undefined && { fence }) }];
}

/** Whether a state is a prefix of the final log. No other state can lead to the final log, because a log only grows. */
function isPrefix(state: State, finalLog: readonly LogBatch[]): boolean {
  return state.every((batch, i) => {
    const last = finalLog[i];
    const isSamePlace = batch.index === last?.index && batch.baseOffset === last.baseOffset;
    const isSameBatch = batch.count === last?.count && batch.value === last.value && batch.fence === last.fence;
    return isSamePlace && isSameBatch && isSameBatchId(batch.producer, last.producer);
  });
}
