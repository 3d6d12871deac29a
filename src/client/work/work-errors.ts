/**
 * The errors of a worker.
 * @module
 */

/**
 * Throw this from a handler of `work` if another try is pointless. The record goes to the dead letters at once. Without a
 * dead-letter stream, it is acknowledged once `onError` has succeeded.
 */
export class PermanentError extends Error {
  override readonly name = "PermanentError";
}

/**
 * - `leaseLost`: the lease has expired, and another worker gets the record.
 * - `notAcknowledged`: the handler has succeeded, but the node didn't confirm that. `cause` says why.
 * - `timedOut`: the handler has exceeded `handlerTimeoutMs`.
 * - `stopped`: the handler was still running at the deadline of a stop.
 */
export type WorkErrorKind = keyof typeof problems;

const problems = {
  leaseLost:
    "its lease was lost. Unless its stream was deleted, handlers blocked or no node answered for too long: raise leaseMs",
  notAcknowledged: "its handler succeeded, but the acknowledgement failed",
  timedOut: "its handler exceeded handlerTimeoutMs",
  stopped: "its handler was still running at the deadline of the stop",
};

/** Passed to a worker's `onError` for a problem other than an error of the handler. The record may run again. */
export class WorkError extends Error {
  override readonly name = "WorkError";
  readonly kind: WorkErrorKind;

  constructor(kind: WorkErrorKind, cause?: unknown) {
    super(`The record may run again: ${problems[kind]}`, { cause });
    this.kind = kind;
  }
}
