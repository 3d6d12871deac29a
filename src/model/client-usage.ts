import { TokenBucket } from "../base/token-bucket.ts";
import type { Limits } from "./limits.ts";

/** The resources that one client uses on a node. */
export class ClientUsage {
  /** Its subject, or else its network. */
  readonly name: string;
  connections = 0;
  /** Open calls, tails included. */
  calls = 0;
  tails = 0;
  /** Memory of its open calls, without their bodies and responses. */
  callBytes = 0;
  readonly requests: TokenBucket;
  readonly appendedBytes: TokenBucket;

  constructor(name: string, limits: Limits, nowMs: number) {
    this.name = name;
    this.requests = new TokenBucket(limits.clientRequestsMaxPerS, nowMs);
    this.appendedBytes = new TokenBucket(limits.clientAppendsMaxBytesPerS, nowMs);
  }

  /** Whether the client has nothing open and its whole allowance, like one that the node has never seen. */
  isUnused(nowMs: number): boolean {
    if (this.connections + this.calls + this.tails > 0) return false;
    return this.requests.isFull(nowMs) && this.appendedBytes.isFull(nowMs);
  }
}
