/**
 * Every limit of a node that a client can meet, by the name that a refusal gives.
 * @module
 */

/** Limits of one node. Bytes, milliseconds or counts, as the name ends. */
export interface Limits {
  /** Largest payload of a batch. The default leaves room for the fields of an answer: see `answer-size.ts` of the server. */
  readonly batchMaxBytes: number;
  /** Largest record: key, value, headers and time, encoded. */
  readonly recordMaxBytes: number;
  /** Most records in a batch. */
  readonly batchMaxRecords: number;
  /** Most headers of a record. */
  readonly recordMaxHeaders: number;
  /** The largest `max_bytes` of a read: most bytes of stored batches in one answer. */
  readonly readMaxBytes: number;
  /** Longest wait of a read for a first record. */
  readonly readMaxWaitMs: number;
  /** Most bytes of batches in answers that clients have yet to take, all reads together. Tails have as much again. */
  readonly answersMaxBytes: number;
  /** A client that takes no byte of an answer for so long is cut off. */
  readonly answerStallMaxMs: number;
  /** Most streams that one tail follows. */
  readonly tailMaxStreams: number;
  /** Longest silence of a tail. */
  readonly tailHeartbeatMs: number;
  /** Largest body of a request, on the wire and decompressed. */
  readonly requestMaxBytes: number;
  /** Most streams of a node. */
  readonly streamsMax: number;
  /** Most streams that one client creates in a second; 0: no limit. */
  readonly streamCreationsMaxPerS: number;
  /** Most connections from the address of one client; 0: no limit. */
  readonly clientConnectionsMax: number;
  /** Most open calls of one client; 0: no limit. */
  readonly clientCallsMax: number;
  /** Most open tails of one client; 0: no limit. */
  readonly clientTailsMax: number;
  /** Most requests of one client in a second; 0: no limit. */
  readonly clientRequestsMaxPerS: number;
  /** Most bytes that one client appends in a second; 0: no limit. */
  readonly clientAppendsMaxBytesPerS: number;
  /** Most bytes of all streams together, as they are stored; 0: no limit. */
  readonly storedMaxBytes: number;
  /** Most bytes of appends that wait to be written, whole node. */
  readonly appendQueueMaxBytes: number;
  /** Most requests of one append stream that are taken and not yet answered. */
  readonly appendStreamMaxInFlight: number;
  /** Longest wait of a request for a node that leads its stream. */
  readonly leaderMaxWaitMs: number;
  /** Longest wait for another node's answer to a request that was passed on. */
  readonly forwardMaxMs: number;
}

/** Limits of a node by default. */
export const defaultLimits: Limits = {
  batchMaxBytes: (4 << 20) - (64 << 10),
  recordMaxBytes: 1 << 20,
  batchMaxRecords: 10_000,
  recordMaxHeaders: 100,
  readMaxBytes: 4 << 20,
  readMaxWaitMs: 30_000,
  answersMaxBytes: 96 << 20,
  answerStallMaxMs: 60_000,
  tailMaxStreams: 100,
  tailHeartbeatMs: 5_000,
  requestMaxBytes: (8 << 20) + (64 << 10),
  streamsMax: 10_000,
  streamCreationsMaxPerS: 100,
  clientConnectionsMax: 5_000,
  clientCallsMax: 20_000,
  clientTailsMax: 10_000,
  clientRequestsMaxPerS: 100_000,
  clientAppendsMaxBytesPerS: 1 << 30,
  storedMaxBytes: 0,
  appendQueueMaxBytes: 256 << 20,
  appendStreamMaxInFlight: 64,
  leaderMaxWaitMs: 5_000,
  forwardMaxMs: 10_000,
};

/** Largest values of limits that formats depend on: a checkpoint of `_meta` holds all streams, and a batch its payload. */
export const limitsAtMost: Partial<Limits> = { streamsMax: 10_000, batchMaxBytes: (8 << 20) - 128 };

/** Limits that a node can be without. */
export const optionalLimits: readonly (keyof Limits)[] = [
  "streamCreationsMaxPerS",
  "clientConnectionsMax",
  "clientCallsMax",
  "clientTailsMax",
  "clientRequestsMaxPerS",
  "clientAppendsMaxBytesPerS",
  "storedMaxBytes",
];

/** The name of a limit as users see it: `batchMaxBytes` is `batch_max_bytes`. */
export function limitName(limit: keyof Limits): string {
  return limit.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}
