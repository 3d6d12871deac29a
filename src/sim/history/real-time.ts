/**
 * Checks the order of the log against real time: an operation that ended before another one began must take effect
 * before it. A *state* is identified by the number of batches in the log (see `final-log.ts`). The check visits each
 * operation's call and return in time order, and lets the operation take effect in the earliest possible state. A later
 * state would only restrict later operations. So a valid order exists if and only if every operation finds a state.
 * @module
 */
import { assert, present } from "../../base/assert.ts";
import type { FinalLog, States } from "./final-log.ts";
import type { Operation } from "./history.ts";
import type { Effect } from "./responses.ts";
import { nameOf, type Report } from "./violations.ts";

/** An operation with its effect. */
export interface Effective {
  readonly operation: Operation;
  readonly effect: Effect;
}

/** The call or the return of an operation. */
interface Event extends Effective {
  readonly order: number;
  readonly isReturn: boolean;
}

/** A completed operation that proves that the log had reached a state. */
interface Shown extends Effective {
  readonly state: number;
}

/** Reports the operations that can't have taken effect between their call and their return. */
export function checkRealTime(log: FinalLog, effective: readonly Effective[], report: Report): void {
  let over: Shown | undefined;
  const tookEffect = new Map<Operation, number>();
  for (const { operation, effect, isReturn } of inOrder(effective)) {
    const least = over?.state ?? 0;
    if (isReturn) {
      const state = tookEffect.get(operation) ?? 0;
      if (state > least) over = { operation, effect, state };
      continue;
    }
    const state = firstState(log, effect, least);
    tookEffect.set(operation, state ?? least);
    if (state === undefined && over) reportLate(log, { operation, effect }, over, report);
  }
}

function inOrder(effective: readonly Effective[]): Event[] {
  const events: Event[] = [];
  for (const { operation, effect } of effective) {
    const { invoked, outcome } = operation;
    events.push({ operation, effect, order: invoked.order, isReturn: false });
    // An operation with an unknown outcome may take effect after its client has gone.
    if (outcome.kind === "unknown" || outcome.kind === "failed") continue;
    events.push({ operation, effect, order: outcome.returned.order, isReturn: true });
  }
  events.sort((a, b) => a.order - b.order);
  for (const [i, { order }] of events.entries()) {
    assert(order !== events[i + 1]?.order, `two events of a run have the same order, ${order}`);
  }
  return events;
}

/**
 * The state of the log after the operation, if it takes effect as early as possible but not before the state `least`.
 * Undefined if it can't take effect that late.
 */
function firstState(log: FinalLog, effect: Effect, least: number): number | undefined {
  if (effect.kind === "written") return effect.place >= least ? effect.place + 1 : undefined;
  const { states, fence } = effect;
  const left: States = { from: Math.max(states.from, least), to: states.to };
  if (left.from > left.to) return undefined;
  return fence === undefined ? left.from : log.firstFenced(left, fence);
}

function reportLate(log: FinalLog, late: Effective, over: Effective, report: Report): void {
  const rule =
    late.effect.kind === "written" ? "real time" : over.effect.kind === "written" ? "invariant 8" : "invariant 7";
  report(rule, `${saying(log, late)}; but ${saying(log, over)}, and had returned before the first operation began`);
}

function saying(log: FinalLog, { operation, effect }: Effective): string {
  if (effect.kind === "shown") return `${nameOf(operation)} ${effect.says}`;
  const { index, baseOffset, count } = present(log.batches[effect.place], "a written batch is in the log");
  return `${nameOf(operation)} is at index ${index}, offsets ${baseOffset} to ${baseOffset + count}`;
}
