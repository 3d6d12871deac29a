/** Thrown when an invariant does not hold. It is always a bug, never a user's error. */
export class AssertionError extends Error {
  override readonly name = "AssertionError";
}

/** Checks an invariant, in production too. Don't catch the error: a bug should crash. */
export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

/** Asserts that `value` is defined, and returns it. `message` names the invariant. */
export function present<T>(value: T | undefined, message: string): T {
  if (value === undefined) throw new AssertionError(message);
  return value;
}

/** Makes the compiler reject a `switch` that misses a case. */
export function unreachable(value: never): never {
  throw new AssertionError(`unreachable: ${String(value)}`);
}

/** Whether an error is a bug rather than an external failure. A bug ends the process instead of becoming a response. */
export function isBug(error: unknown): boolean {
  return error instanceof AssertionError || error instanceof TypeError || error instanceof RangeError;
}
