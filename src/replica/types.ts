/**
 * Types shared within `replica/` and with `stream/`.
 *
 * Positions are numbers below 2^53. Ends are exclusive. Times are microseconds since 1970.
 * @module
 */

import type { AppendedBatch, GroupLog, LogPosition, Proposal } from "../log/state/types.ts";
import type { BatchHeader } from "../model/batch.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import type { Witness } from "../raft/types.ts";
import type { CheckpointState, StoredProducer, StoredReplica } from "../wire/checkpoint.ts";
import { initialFacts } from "../wire/control-kinds.ts";

export type {
  AppendedBatch,
  LogMetrics,
  LogPosition,
  LogReadRequest,
  Proposal,
  ScrubMetrics,
  SegmentSize,
} from "../log/state/types.ts";

/** A checkpoint's state without the Raft fields, which the replica adds. */
export type GroupState = Omit<CheckpointState, "voters" | "termStarts">;

/** State of an empty stream, apart from its name and settings. */
export const emptyState = { ...initialFacts, producers: [] } as const;

/** The state machine of a group's log: a stream's state, or the catalogue. */
export interface GroupMachine {
  /** The stream's name. */
  readonly name?: string;
  /** Whether the state depends on record batches. If not, loading reads only control batches. */
  readonly needsRecords: boolean;
  /** The settings at the end of the log, which determine when segments roll. */
  readonly settings: VersionedSettings;
  /** First readable offset. */
  readonly logStart: number;
  /** Whether the stream has neither a trim, a snapshot nor an archive, which all remove whole segments. */
  readonly keepsSegments?: boolean;
  /** Whether the stream's close is committed. False until the machine is loaded. */
  readonly isClosed?: boolean;
  /** Whether the log lacks pages of the restored checkpoint. Only `_meta` has pages. */
  readonly lacksPages?: boolean;
  /** Whether the log lacks pages of its newest checkpoint. */
  readonly isPaging?: boolean;
  /** Restores the state of the checkpoint at `index`. `apply` follows for the batches after it. */
  restore(checkpoint: CheckpointState, index: number): void;
  /** This method and the next four are documented in `StateMachine` (`log/state/types.ts`). */
  admit(proposal: Proposal, at: LogPosition): Error | undefined;
  apply(batch: BatchHeader, payload: Uint8Array): void;
  truncate(index: number): void;
  committed(index: number): void;
  snapshot(at: LogPosition): GroupState;
  /** Absent for `_meta`, which has no producers and is never closed. */
  readonly records?: RecordsMachine;
  /** This replica has stopped leading. */
  forgetProducers?(): void;
  /** The log was closed because of corruption. The machine has no log until the rebuild. */
  logClosed?(): void;
}

/** The state that depends on batches of records. Loading skips those batches, and reads only their headers. */
export interface RecordsMachine {
  /** Restores a checkpoint's producers, which only a leader needs. `addProduced` follows for later batches. */
  restoreProducers(producers: readonly StoredProducer[]): void;
  addProduced(batch: BatchHeader): void;
  /** Restores the last writer sequence, after the producers. Only a leader needs it. */
  restoreWriterSequence(sequence: Uint8Array | undefined): void;
  /** This batch closes the stream. */
  applyClose(batch: BatchHeader): void;
}

/** The node that accepts the appends of a group, as far as this node knows. */
export type Leadership =
  | { readonly kind: "here" }
  | { readonly kind: "elsewhere"; readonly node: string }
  /** `expected` will probably win the first election of a new group, but may be down. */
  | { readonly kind: "unknown"; readonly expected?: string | undefined }
  /** The leader is unknown, and waiting won't help: an observer may fetch from any voter, and isn't told the leader. */
  | { readonly kind: "observing" };

/** A replica's place in its group. The values are live, so the object may be kept. */
export interface ReplicaStatus {
  readonly leadership: Leadership;
  /** The term that this replica leads; undefined if it doesn't lead. */
  readonly leadingTerm: number | undefined;
  /** Defined for a follower. It saves the leader a heartbeat, if it is taken after the read has begun. */
  readonly witness?: Witness | undefined;
  /** How long this replica has been awake without word from a leader. */
  readonly leaderlessMs: number;
  readonly isSoleVoter: boolean;
  /** Whether the group has a leader only while one is needed (`raft/dormancy.ts`). */
  readonly isOnDemand: boolean;
  readonly isDormant: boolean;
  /** Whether this follower has stopped at a batch for which its disk has no space. Other nodes may have more. */
  readonly isStuck: boolean;
}

/** The facts about a replica's log that need no commit. */
export type ReplicaStorage = Pick<
  GroupLog,
  | "base"
  | "durableEnd"
  | "storedBytes"
  | "segmentSizes"
  | "corruption"
  | "dataFolder"
  | "rejectIfIncomplete"
  | "mayHaveFiles"
  | "knownCommit"
  | "hints"
  | "setHints"
>;

/**
 * Manages the terms and commits of one group. Implemented by `replica-group.ts` in a cluster, and by `standalone.ts` on
 * a standalone node.
 */
export interface Consensus extends ReplicaStatus {
  readonly log: GroupLog;
  /** Whether all batches of earlier terms are durable. */
  readonly isTermDurable: boolean;
  /** Time since this replica last had all batches that the leader reported as committed. Undefined without a leader. */
  readonly lagMs: number | undefined;
  /** Called when the stream was recovered. A replica without a vote may have been left out of the comparison. */
  recovered(): void;
  /** True from then on, until such a replica has followed a leader. */
  readonly mayHaveLostBatches: boolean;
  /** The commit index of the group. Undefined until a leader has reported it. */
  readonly committedEnd: number | undefined;
  /** The group was closed, and rejects all requests. */
  readonly hasEnded: boolean;
  /** Whether another node can repair a corrupt log. */
  readonly canRepair: boolean;
  /** Requests a leader for a later read, if the group has one only on demand. */
  seekLeader(): void;
  /** Like `seekLeader`. Resolves when a leader is known, the replica is dormant again, or the search takes too long. */
  findLeader(): Promise<void>;
  /** Registers the replica that receives the `ReplicaMachine` callbacks. */
  attach(replica: ReplicaMachine): void;
  /** Requests a leader for a later append. A sole voter or a dormant replica campaigns only on such a request. */
  requestLeader(): void;
  /**
   * Begins the term of a leader; resolves when the term's `leaderChange` batch is durable. Undefined if the term has
   * begun already.
   * @param voters The voters according to the log.
   * @throws {TailraceError} `not_built`: this node can't lead the log.
   */
  begin(voters: readonly StoredReplica[]): Promise<unknown> | undefined;
  /** Appends a batch; resolves when it is committed. */
  append(proposal: Proposal): Promise<AppendedBatch>;
  /** Resolves with a read index, which is above every batch that any node acknowledged before the call. */
  linearize(witness?: Witness): Promise<number>;
  /** Drops the files below a committed checkpoint. @throws {NoSpaceError} The files are kept. */
  truncatePrefix(baseIndex: number): Promise<void>;
  /** The state machine was loaded. Drops files below `logStart` that remained after a crash. */
  loaded(logStart: number): Promise<void>;
  /** Transfers leadership because the local disk is full. Another voter may have space. */
  transferAway(): void;
  /** An operation on the log failed. If the log is corrupt, its repair begins. */
  logFailed(error: unknown): void;
  /** Whether `drop` would lose nothing, and interrupt nothing. */
  readonly mayDrop: boolean;
  /**
   * Lets go of the log, and rejects all further requests. The log may be opened again at once.
   * @param isComplete See `Replica.isIncomplete`.
   */
  drop(isComplete: boolean): void;
  /** The error for requests that only the leader can serve. */
  notLeader(): Error;
}

/** The callbacks that a replica gets from its `Consensus`, in log order. */
export interface ReplicaMachine {
  readonly isClosed: boolean;
  /** Whether the leader moves the log's segments to the archive. */
  readonly isArchiving: boolean;
  admit(proposal: Proposal, at: LogPosition): Error | undefined;
  apply(batch: BatchHeader, payload: Uint8Array): void;
  truncate(index: number): void;
  committed(index: number): void;
  snapshot(at: LogPosition): CheckpointState;
  /** This replica gained or lost leadership, or its group has ended. */
  roleChanged(): void;
  /** Whether anybody has read batches or waited for a commit since the last call. */
  wasRead?(): boolean;
}

/** Why a log is still corrupt after the other voters were asked for its batches. */
export interface FailedRepair {
  /** The first corrupt offset. */
  readonly offset: number;
  readonly why: string;
  /** Whether a majority of the voters has caught up with this log, and its batches still don't fit. */
  readonly isHopeless: boolean;
}
