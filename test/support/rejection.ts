import assert from "node:assert/strict";
import { type ErrorFacts, type Reason, TailraceError } from "../../src/model/errors.ts";

/** The expected fields of an error. Absent ones can have any value. */
export interface ExpectedRejection {
  readonly reason: Reason;
  readonly message?: RegExp;
  readonly facts?: ErrorFacts;
}

/** Checks that a promise rejects with the expected error, which must have a message and a hint. */
export async function assertRejectsWith(work: Promise<unknown>, expected: ExpectedRejection): Promise<void> {
  await assert.rejects(work, (error) => isExpectedRejection(error, expected));
}

/** Checks that a call throws the expected error, which must have a message and a hint. */
export function assertThrowsWith(work: () => unknown, expected: ExpectedRejection): void {
  assert.throws(work, (error) => isExpectedRejection(error, expected));
}

function isExpectedRejection(error: unknown, { reason, message, facts }: ExpectedRejection): boolean {
  assert.ok(error instanceof TailraceError, `expected a TailraceError, got ${String(error)}`);
  assert.equal(error.reason, reason);
  assert.notEqual(error.todo, "");
  if (message !== undefined) assert.match(error.message, message);
  if (facts !== undefined) assert.deepEqual({ ...error.facts, ...facts }, error.facts);
  return true;
}
