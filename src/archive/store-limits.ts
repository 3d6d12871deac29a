/**
 * The limits of a store's calls. A command is patient, because giving up loses its work. A node gives up early, because
 * readers wait for it and it tries again anyway.
 * @module
 */

export interface StoreLimits {
  /** A request fails after this time without progress. An upload gets twice as long, since buffers hide its progress. */
  readonly silenceMaxMs: number;
  /** One try of a request to a bucket, or a call to a folder, fails after this time even if it makes progress. */
  readonly requestMaxMs: number;
  readonly triesMax: number;
  /** Retrying stops once this much time has passed since a request's first failure. */
  readonly retryingMaxMs: number;
  /** The largest object or response that is read into memory. */
  readonly responseMaxBytes: number;
  /** How many calls to a folder may be queued. */
  readonly waitingCallsMax: number;
}

export const defaultLimits: Readonly<Record<"command" | "node", StoreLimits>> = {
  command: {
    silenceMaxMs: 30_000,
    requestMaxMs: 3_600_000,
    triesMax: 10,
    retryingMaxMs: 30_000,
    responseMaxBytes: 1 << 30,
    waitingCallsMax: 65_536,
  },
  node: {
    silenceMaxMs: 10_000,
    requestMaxMs: 60_000,
    triesMax: 4,
    retryingMaxMs: 5_000,
    responseMaxBytes: 64 << 20,
    waitingCallsMax: 1_024,
  },
};
