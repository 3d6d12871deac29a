/**
 * The recorded history of a run, as a linearizability checker needs it: the operations of all clients with their
 * answers, and the final log. `check.ts` checks it against the sequential log of `model.ts`.
 * - An operation is one call of a client, even if nodes forwarded it several times. If any attempt had an unknown
 *   outcome, the operation's outcome is unknown too.
 * - Each batch has a unique value. Retries of a producer's batch share that value, and are equal in all other fields
 *   too.
 * - Indexes and offsets count from 0, ends are exclusive, times are virtual milliseconds.
 * @module
 */

/** The time of an event. */
export interface Moment {
  readonly ms: number;
  /** Position among all events of the run. Unique. */
  readonly order: number;
}

/** Identifies a batch of a producer. */
export interface BatchId {
  readonly id: string;
  readonly epoch: number;
  readonly sequence: number;
}

/** Whether both identify the same batch, or both are undefined. */
export function isSameBatchId(one: BatchId | undefined, other: BatchId | undefined): boolean {
  return one?.id === other?.id && one?.epoch === other?.epoch && one?.sequence === other?.sequence;
}

/** A call of a client. */
interface ClientCall {
  readonly client: number;
  readonly stream: string;
  readonly invoked: Moment;
}

export interface AppendOperation extends ClientCall {
  readonly kind: "append";
  readonly value: string;
  /** Number of records, at least 1. */
  readonly count: number;
  readonly producer?: BatchId;
  /** The append must get this offset. */
  readonly expectedOffset?: number;
  /** The fence token that must be in force. If absent, no token may be in force. */
  readonly fence?: string;
  readonly outcome: AppendOutcome;
}

/** The outcome of an append, as its client knows it. */
export type AppendOutcome =
  | {
      readonly kind: "ok";
      readonly returned: Moment;
      readonly index: number;
      readonly baseOffset: number;
      readonly nextOffset: number;
      readonly digest: string;
    }
  /**
   * A duplicate. `first` is the position of the original batch, if known. If nodes forwarded the call twice, the
   * original may have been written by the first attempt of this same call.
   */
  | {
      readonly kind: "duplicate";
      readonly returned: Moment;
      readonly first?: BatchPlace;
    }
  /** Rejected because a condition of the append did not hold. `shown` is what the error reported about the log. */
  | { readonly kind: "refused"; readonly returned: Moment; readonly shown: Shown }
  | Failed
  | Unknown;

/** The position of a batch. */
export interface BatchPlace {
  readonly index: number;
  readonly baseOffset: number;
}

/** The state that a rejection reports. */
export type Shown =
  | { readonly kind: "offset"; readonly nextOffset: number }
  /** The next batch that would be accepted from the producer. */
  | { readonly kind: "producer"; readonly epoch: number; readonly sequence: number }
  /** The fence token in force. Empty if there is none. */
  | { readonly kind: "fence"; readonly token: string };

/** The operation failed without any effect. */
interface Failed {
  readonly kind: "failed";
  readonly returned: Moment;
}

/**
 * The operation may take effect at any time after its call, or never. `returned` is when the client stopped waiting.
 */
interface Unknown {
  readonly kind: "unknown";
  readonly returned?: Moment;
}

/** Sets the fence token. After an empty token is set, only appends without a token are accepted. */
export interface FenceOperation extends ClientCall {
  readonly kind: "fence";
  /** Identifies the control batch that this operation writes. */
  readonly value: string;
  readonly token: string;
  readonly outcome: { readonly kind: "ok"; readonly returned: Moment; readonly nextOffset: number } | Failed | Unknown;
}

export interface ReadOperation extends ClientCall {
  readonly kind: "read";
  /** First offset to read. If it falls inside a batch, the whole batch is returned. */
  readonly from: number;
  readonly consistency: Consistency;
  readonly outcome: ReadOutcome | Failed | Unknown;
}

/** The consistency of a read. */
export type Consistency =
  | { readonly kind: "linearizable" }
  /** A local read, which may lag. */
  | { readonly kind: "local" }
  /** A local read that includes all records below this offset. */
  | { readonly kind: "atLeast"; readonly offset: number };

/** The answer of a read. A rejection that reports the end of the log counts as an answer without batches. */
export interface ReadOutcome {
  readonly kind: "ok";
  readonly returned: Moment;
  /** Batches of records, in order. */
  readonly batches: readonly SeenBatch[];
  readonly highWatermark: number;
  /** The size limit was reached, so later batches are missing. At least one batch is returned if there is any. */
  readonly isLimited?: true;
}

/** A batch as returned to a client. */
export interface SeenBatch {
  readonly index: number;
  readonly baseOffset: number;
  readonly count: number;
  readonly value: string;
  readonly digest: string;
}

export type Operation = AppendOperation | FenceOperation | ReadOperation;

/** A batch of the final log. */
export interface LogBatch {
  readonly index: number;
  readonly baseOffset: number;
  /** Number of records, 0 in control batches. */
  readonly count: number;
  readonly digest: string;
  /** Absent in control batches that no client requested. */
  readonly value?: string;
  readonly producer?: BatchId;
  /** The fence token that this batch sets. An empty token removes the fence. */
  readonly fence?: string;
}
