/**
 * When a subscription tries again. Pure: times and jitter are arguments.
 * @module
 */
import type { PostOutcome } from "./types.ts";

const backoffMinMs = 5_000;
const backoffMaxMs = 3_600_000;
/** Jitter shortens a delay by up to this fraction. */
const jitterMax = 0.1;

/**
 * The meaning of a request's outcome.
 * - `failed`: the records may be the cause, so the delivery counts.
 * - `outage`: the endpoint takes no records at all. Counting would empty the backlog into the dead letters.
 * - `gone`: the endpoint wants no more requests.
 */
export type Verdict = "delivered" | "failed" | "outage" | "gone";

export function verdictOf(outcome: PostOutcome): Verdict {
  switch (outcome.kind) {
    case "unreachable":
      return "outage";
    case "unanswered":
      return "failed";
    case "response": {
      const { status } = outcome;
      if (status >= 200 && status < 300) return "delivered";
      if (status === 429 || status === 503) return "outage";
      return status === 410 ? "gone" : "failed";
    }
  }
}

/** The delay after some failures in a row. @param jitter From 0 to 1. */
export function backoffMs(failures: number, outcome: PostOutcome, jitter: number): number {
  const doubled = Math.min(backoffMinMs * 2 ** (failures - 1), backoffMaxMs) * (1 - jitter * jitterMax);
  const asked = outcome.kind === "response" ? (outcome.retryAfterMs ?? 0) : 0;
  return Math.ceil(Math.max(doubled, Math.min(asked, backoffMaxMs)));
}

/** The endpoint takes no records, so the subscription sends only probes. */
export interface Outage {
  readonly failures: number;
  readonly probeAtMs: number;
}

/** The outage after a request has ended. Only a probe tells whether an outage is over, or has lasted. */
export function outageAfter(
  outage: Outage | undefined,
  { outcome, isProbe }: { readonly outcome: PostOutcome; readonly isProbe: boolean },
  nowMs: number,
  jitter: number,
): Outage | undefined {
  if (verdictOf(outcome) !== "outage") return isProbe ? undefined : outage;
  const failures = outage === undefined ? 1 : outage.failures + Number(isProbe);
  return { failures, probeAtMs: Math.max(outage?.probeAtMs ?? 0, nowMs + backoffMs(failures, outcome, jitter)) };
}

/** A slow response shows that the path is nearly full, so it raises the limit on requests by only this much. */
const slowGrowth = 0.05;

export interface EndedRequest {
  readonly outcome: PostOutcome;
  /** It has taken more than half of the timeout. */
  readonly isSlow: boolean;
  /** The requests in flight, with this one. */
  readonly inFlight: number;
}

/**
 * The limit on requests in flight after one has ended. Requests that share a slow link may all time out, although each
 * would succeed alone. A request that times out alone says nothing about the link.
 */
export function requestLimitAfter(limit: number, { outcome, isSlow, inFlight }: EndedRequest): number {
  if (outcome.kind === "response") return limit + (isSlow ? slowGrowth : 1);
  const isTimeout = outcome.kind === "unanswered" && isSlow;
  return isTimeout && inFlight > 1 ? Math.min(limit, inFlight / 2) : limit;
}
