/**
 * The checks of an append that parse each record: JSON values and due times. A stream checks a batch in one step, to keep
 * appends in order. So a call does this part of a large batch's checks in advance, in steps.
 * @module
 */
import { atOnce, type Steps } from "../base/steps.ts";
import { checkJsonValues } from "./content-type.ts";
import { latestDueMs } from "./due-time.ts";
import { TailraceError } from "./errors.ts";
import type { Limits } from "./limits.ts";
import { checkRecords } from "./records.ts";

const checkedAhead = new WeakMap<Uint8Array, { readonly isJson: boolean; readonly outcome: number | TailraceError }>();

/**
 * Returns the latest due time, or 0.
 * @param payload Must have passed `checkRecords`.
 * @throws {TailraceError} `invalid_field`
 */
export function checkValues(payload: Uint8Array, field: string, isJson: boolean): number {
  const known = checkedAhead.get(payload);
  const outcome = known?.isJson === isJson ? known.outcome : atOnce(outcomeOf(payload, field, isJson));
  if (typeof outcome !== "number") throw outcome;
  return outcome;
}

/** Prepares the outcome of `checkValues`. It rejects nothing: only the stream knows which error comes first. */
export function* checkValuesAhead(payload: Uint8Array, limits: Limits, field: string, isJson: boolean): Steps<void> {
  if (checkedAhead.get(payload)?.isJson === isJson) return;
  try {
    checkRecords(payload, limits, field, isJson);
  } catch {
    return;
  }
  checkedAhead.set(payload, { isJson, outcome: yield* outcomeOf(payload, field, isJson) });
}

function* outcomeOf(payload: Uint8Array, field: string, isJson: boolean): Steps<number | TailraceError> {
  try {
    if (isJson) yield* checkJsonValues(payload, field);
    return yield* latestDueMs(payload, field);
  } catch (error) {
    if (error instanceof TailraceError) return error;
    throw error;
  }
}
