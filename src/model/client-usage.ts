import { TokenBucket } from "../base/token-bucket.ts";
import type { Limits } from "./limits.ts";

const clientLimits = {
  calls: "clientCallsMax",
  requests: "clientRequestsMaxPerS",
  appendedBytes: "clientAppendsMaxBytesPerS",
} as const;
const userLimits = {
  calls: "userCallsMax",
  requests: "userRequestsMaxPerS",
  appendedBytes: "userAppendsMaxBytesPerS",
} as const;

/** Names the limit that applies to each resource of a client. */
export type AppliedLimits = {
  readonly [Resource in keyof typeof clientLimits]: (typeof clientLimits | typeof userLimits)[Resource];
};

/** A user never gets more than another client. */
export function limitsOfUsers(limits: Limits): AppliedLimits {
  const most = (limit: keyof Limits) => limits[limit] || Number.POSITIVE_INFINITY;
  const lower = (resource: keyof AppliedLimits) =>
    most(userLimits[resource]) < most(clientLimits[resource]) ? userLimits : clientLimits;
  return {
    calls: lower("calls").calls,
    requests: lower("requests").requests,
    appendedBytes: lower("appendedBytes").appendedBytes,
  };
}

/** The resources that one client uses on a node. */
export class ClientUsage {
  /** Its subject, or else its network. */
  readonly name: string;
  readonly applied: AppliedLimits;
  connections = 0;
  /** Open calls, tails included. */
  calls = 0;
  tails = 0;
  /** Memory of its open calls, without their bodies and responses. */
  callBytes = 0;
  readonly requests: TokenBucket;
  readonly appendedBytes: TokenBucket;

  constructor(name: string, limits: Limits, nowMs: number, applied: AppliedLimits = clientLimits) {
    this.name = name;
    this.applied = applied;
    this.requests = new TokenBucket(limits[applied.requests], nowMs);
    this.appendedBytes = new TokenBucket(limits[applied.appendedBytes], nowMs);
  }

  /** Whether the client has nothing open and its whole allowance, like one that the node has never seen. */
  isUnused(nowMs: number): boolean {
    if (this.connections + this.calls + this.tails > 0) return false;
    return this.requests.isFull(nowMs) && this.appendedBytes.isFull(nowMs);
  }
}
