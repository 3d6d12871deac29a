/**
 * The `Retry-After` header of a proxy or load balancer, whose errors have no `ErrorDetail`.
 * @module
 */
import { ConnectError } from "@connectrpc/connect";

/** Caps the wait that a proxy can ask for, so that a writer doesn't stall for hours. */
export const retryAfterMaxMs = 5 * 60_000;

/** The wait in milliseconds that the error's response asks for, or 0. */
export function retryAfterMsOf(error: unknown): number {
  if (!(error instanceof ConnectError)) return 0;
  return readRetryAfter(error.metadata.get("retry-after") ?? "", Date.now());
}

/** @param text Seconds or an HTTP date; anything else counts as 0. */
export function readRetryAfter(text: string, nowMs: number): number {
  const waitMs = /^\s*\d+\s*$/.test(text) ? Number(text) * 1000 : Date.parse(text) - nowMs;
  return Number.isNaN(waitMs) ? 0 : Math.min(Math.max(waitMs, 0), retryAfterMaxMs);
}
