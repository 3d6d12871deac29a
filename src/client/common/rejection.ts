/**
 * Which failures to save its progress end a reader or a worker.
 * @module
 */
import { hasTooManyOpen, isDiskFull, mayBeStarting, type RequestError } from "./errors.ts";

/** Whether the request has failed for good: waiting for the end of an outage, or for room, won't help. */
export function isRejection(failure: RequestError): boolean {
  const { kind, isThrottled } = failure;
  const isBusy = isThrottled || hasTooManyOpen(failure) || isDiskFull(failure);
  return kind !== "aborted" && !isBusy && !mayBeStarting(failure);
}
