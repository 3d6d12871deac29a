import { TokenBucket } from "../base/token-bucket.ts";
import type { Limits } from "./limits.ts";

/** The resources that one client uses on a node. */
export class ClientUsage {
  connections = 0;
  /** Open calls, tails included. */
  calls = 0;
  tails = 0;
  /** Memory held by responses that the client has not read yet. */
  responseBytes = 0;
  readonly requests: TokenBucket;
  readonly appendedBytes: TokenBucket;

  constructor(limits: Limits, nowMs: number) {
    this.requests = new TokenBucket(limits.clientRequestsMaxPerS, nowMs);
    this.appendedBytes = new TokenBucket(limits.clientAppendsMaxBytesPerS, nowMs);
  }
}
