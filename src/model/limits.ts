/**
 * All limits of a node that a client can hit, under the names that errors use.
 * @module
 */
import { settingName } from "./setting-name.ts";
import { defaultThresholds } from "./thresholds.ts";

/** Limits of one node. Each name ends with its unit, such as `Bytes` or `Ms`. Counts have no unit. */
export interface Limits {
  /**
   * Size of a batch's payload. With the default, a response with the largest batch fits into a gRPC message of 4 MiB.
   */
  readonly batchMaxBytes: number;
  /** Encoded size of a record: key, value, headers and time. */
  readonly recordMaxBytes: number;
  readonly batchMaxRecords: number;
  /**
   * Replaces `batchMaxRecords` in streams of JSON, if it is higher. The clients of Durable Streams fill batches of 1 MiB
   * with any number of messages, and can't split a batch that is rejected.
   */
  readonly jsonBatchMaxRecords: number;
  readonly recordMaxHeaders: number;
  /** Upper bound on a read's `max_bytes`, which is the total size of the stored batches in one response. */
  readonly readMaxBytes: number;
  /** How long a read may wait for its first record. */
  readonly readMaxWaitMs: number;
  /**
   * Total bytes of batches in responses that clients have not read yet, across all reads. Tails have a separate budget
   * of the same size.
   */
  readonly answersMaxBytes: number;
  /** A client that reads no byte of a response for this long is disconnected. */
  readonly answerStallMaxMs: number;
  /** Streams that one tail follows. */
  readonly tailMaxStreams: number;
  /** The longest that a tail stays idle before it sends a heartbeat. */
  readonly tailHeartbeatMs: number;
  /** Size of a request body, both on the wire and decompressed. */
  readonly requestMaxBytes: number;
  /** Beyond `formerStreamsMax`, the memory and the inodes of the voters may allow fewer. */
  readonly streamsMax: number;
  /** Streams that one client creates per second; 0: no limit. */
  readonly streamCreationsMaxPerS: number;
  /** Standing delay of an event loop above which new streams are rejected; 0: no limit. */
  readonly overloadDelayMs: number;
  /** Connections from one client's address; 0: no limit. */
  readonly clientConnectionsMax: number;
  /** Open calls of one client; 0: no limit. */
  readonly clientCallsMax: number;
  /** Open tails of one client; 0: no limit. */
  readonly clientTailsMax: number;
  /** Requests of one client per second; 0: no limit. */
  readonly clientRequestsMaxPerS: number;
  /** Bytes that one client appends per second; 0: no limit. */
  readonly clientAppendsMaxBytesPerS: number;
  /** Like `clientCallsMax`, for a subject of the JWT settings' `userIssuers`. The lower of the two applies. */
  readonly userCallsMax: number;
  /** The same for `clientRequestsMaxPerS`. */
  readonly userRequestsMaxPerS: number;
  /** The same for `clientAppendsMaxBytesPerS`. */
  readonly userAppendsMaxBytesPerS: number;
  /** One authenticated client's share of the cursors, groups, delayed records, subscriptions and access tokens. */
  readonly clientShareMaxPercent: number;
  /** Stored bytes of all streams together; 0: no limit. */
  readonly storedMaxBytes: number;
  /** Total bytes of appends that are waiting to be written, across the whole node. */
  readonly appendQueueMaxBytes: number;
  /** Unanswered requests of one AppendStream call. */
  readonly appendStreamMaxInFlight: number;
  /** How long a request waits for its stream to have a leader. */
  readonly leaderMaxWaitMs: number;
  /** How long a forwarded request waits for the other node's response. */
  readonly forwardMaxMs: number;
}

export const defaultLimits: Limits = {
  batchMaxBytes: (4 << 20) - (64 << 10),
  recordMaxBytes: 1 << 20,
  batchMaxRecords: 10_000,
  jsonBatchMaxRecords: 250_000,
  recordMaxHeaders: 100,
  readMaxBytes: 4 << 20,
  readMaxWaitMs: 30_000,
  answersMaxBytes: 96 << 20,
  answerStallMaxMs: 60_000,
  tailMaxStreams: 100,
  tailHeartbeatMs: 5_000,
  requestMaxBytes: (8 << 20) + (64 << 10),
  streamsMax: 1_000_000,
  streamCreationsMaxPerS: 100,
  overloadDelayMs: 40,
  clientConnectionsMax: 5_000,
  clientCallsMax: 20_000,
  clientTailsMax: 10_000,
  clientRequestsMaxPerS: 100_000,
  clientAppendsMaxBytesPerS: 1 << 30,
  userCallsMax: 1_000,
  userRequestsMaxPerS: 500,
  userAppendsMaxBytesPerS: 16 << 20,
  clientShareMaxPercent: 25,
  storedMaxBytes: 0,
  appendQueueMaxBytes: 256 << 20,
  appendStreamMaxInFlight: 64,
  leaderMaxWaitMs: 5_000,
  forwardMaxMs: 10_000,
};

/** Upper bounds. Memory, backups and the replacement of a node grow with the streams, and a batch can be at most 8 MiB. */
export const limitsAtMost: Partial<Limits> = {
  streamsMax: 2_000_000,
  batchMaxBytes: (8 << 20) - 128,
  clientShareMaxPercent: 100,
};

/** The highest `streams_max` of the releases without `packed_streams`. */
const formerStreamsAtMost = 200_000;

/**
 * The streams that a release without `packed_streams` holds with this setting. The journal lists that many, so its size
 * follows from this number, and an upgrade needs no larger volume.
 */
export function formerStreamsMax(streamsMax: number): number {
  return streamsMax <= formerStreamsAtMost ? streamsMax : defaultThresholds.formerStreamsMax;
}

/** The hint for when the number of streams reaches `streamsMax`. */
export function streamsMaxHint(streamsMax: number): string {
  const remedy =
    streamsMax === limitsAtMost.streamsMax
      ? "use a second cluster: this limit can't be raised"
      : `raise the limit on all nodes, up to ${limitsAtMost.streamsMax} if their memory and inodes allow`;
  return `Delete streams that you don't need, or ${remedy}`;
}

/** Limits that can be disabled by setting them to 0. */
export const optionalLimits: readonly (keyof Limits)[] = [
  "streamCreationsMaxPerS",
  "overloadDelayMs",
  "clientConnectionsMax",
  "clientCallsMax",
  "clientTailsMax",
  "clientRequestsMaxPerS",
  "clientAppendsMaxBytesPerS",
  "userCallsMax",
  "userRequestsMaxPerS",
  "userAppendsMaxBytesPerS",
  "storedMaxBytes",
];

/** The name of a limit as users see it: `batchMaxBytes` is `batch_max_bytes`. */
export function limitName(limit: keyof Limits): string {
  return settingName(limit);
}

/** A stream remembers a producer until this many others have appended, or this much time has passed. */
export const producerMemory = { producersMax: 10_000, forgetAfterMs: 604_800_000 } as const;
