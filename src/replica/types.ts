/**
 * Types shared within `replica/` and with `stream/`.
 *
 * Positions are numbers below 2^53. Ends are exclusive. Times are microseconds since 1970.
 * @module
 */

import type { BatchHeader } from "../base/batch.ts";
import type { VersionedSettings } from "../base/stream-settings.ts";
import type { AppendedBatch, GroupLog, LogPosition, Proposal } from "../log/types.ts";
import type { StoredCreation, StoredStream } from "../wire/catalogue.ts";
import type { CheckpointState, StoredProducer, StoredReplica } from "../wire/checkpoint.ts";
import { initialFacts } from "../wire/control-kinds.ts";
import type { Replica } from "./replica.ts";

export type {
  AppendedBatch,
  LogMetrics,
  LogPosition,
  LogReadRequest,
  Proposal,
  ScrubMetrics,
  SegmentSize,
} from "../log/types.ts";

/** A checkpoint's state without the Raft fields, which the replica adds. */
export type GroupState = Omit<CheckpointState, "voters" | "termStarts">;

/** State of an empty stream, apart from its name and settings. */
export const emptyState = { ...initialFacts, producers: [] } as const;

/** The state machine of a group's log: a stream's state, or the catalogue. */
export interface GroupMachine {
  /** Whether the state depends on record batches. If not, loading reads only control batches. */
  readonly needsRecords: boolean;
  /** The settings at the end of the log, which determine when segments roll. */
  readonly settings: VersionedSettings;
  /** First readable offset. */
  readonly logStart: number;
  /** Restores the state of the checkpoint at `index`. `apply` follows for the batches after it. */
  restore(checkpoint: CheckpointState, index: number): void;
  /** This method and the next four are documented in `StateMachine` (`log/types.ts`). */
  admit(proposal: Proposal, at: LogPosition): Error | undefined;
  apply(batch: BatchHeader, payload: Uint8Array): void;
  truncate(index: number): void;
  committed(index: number): void;
  snapshot(at: LogPosition): GroupState;
  /** Restores a checkpoint's producers, which only a leader needs. `addProduced` follows for later batches. */
  restoreProducers(producers: readonly StoredProducer[]): void;
  addProduced(batch: BatchHeader): void;
  /** This replica has stopped leading. */
  forgetProducers(): void;
  /** The log was closed because of corruption. The machine has no log until the rebuild. */
  logClosed?(): void;
}

/** The node that accepts the appends of a group, as far as this node knows. */
export type Leadership =
  | { readonly kind: "here" }
  | { readonly kind: "elsewhere"; readonly node: string }
  | { readonly kind: "unknown" }
  /** The leader is unknown, and waiting won't help: an observer may fetch from any voter, and isn't told the leader. */
  | { readonly kind: "observing" };

/**
 * Manages the terms and commits of one group. Implemented by `replica-group.ts` in a cluster, and by `standalone.ts` on
 * a standalone node.
 */
export interface Consensus {
  readonly log: GroupLog;
  readonly leadership: Leadership;
  /** The term that this replica leads; undefined if it doesn't lead. */
  readonly leadingTerm: number | undefined;
  /** Whether all batches of earlier terms are durable. */
  readonly isTermDurable: boolean;
  /** Time since this replica last had all batches that the leader reported as committed. Undefined without a leader. */
  readonly lagMs: number | undefined;
  /** The commit index of the group. Undefined until a leader has reported it. */
  readonly committedEnd: number | undefined;
  /** The group was closed, and rejects all requests. */
  readonly hasEnded: boolean;
  /** Whether another node can repair a corrupt log. */
  readonly canRepair: boolean;
  /** Registers the replica that receives the `ReplicaMachine` callbacks. */
  attach(replica: ReplicaMachine): void;
  /** Requests a leader for a later append. An idle sole voter campaigns only when a leader is requested. */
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
  linearize(): Promise<number>;
  /** Drops the files below a committed checkpoint. @throws {NoSpaceError} The files are kept. */
  truncatePrefix(baseIndex: number): Promise<void>;
  /** The state machine was loaded. Drops files below `logStart` that remained after a crash. */
  loaded(logStart: number): Promise<void>;
  /** Transfers leadership because the local disk is full. Another voter may have space. */
  transferAway(): void;
  /** An operation on the log failed. If the log is corrupt, its repair begins. */
  logFailed(error: unknown): void;
  /** The error for requests that only the leader can serve. */
  notLeader(): Error;
}

/** The callbacks that a replica gets from its `Consensus`, in log order. */
export interface ReplicaMachine {
  admit(proposal: Proposal, at: LogPosition): Error | undefined;
  apply(batch: BatchHeader, payload: Uint8Array): void;
  truncate(index: number): void;
  committed(index: number): void;
  snapshot(at: LogPosition): CheckpointState;
  /** This replica gained or lost leadership, or its group has ended. */
  roleChanged(): void;
}

/** A group to create, with its catalogue entry and the append time of that entry. */
export interface NewLog {
  readonly group: number;
  readonly creation: StoredCreation;
  readonly appendTimeMicros: number;
}

/** The catalogue's entry for a new stream. */
export interface NewStream {
  readonly creation: StoredCreation;
  /** The nodes that hold the stream, with the preferred leader first. Empty on a standalone node. */
  readonly nodes: readonly string[];
}

/** The replicas of this node. */
export interface Replicas {
  /** If true, no other node creates groups, so a group that is missing from the catalogue will never appear in it. */
  readonly isStandalone: boolean;
  /** Groups that have a log on this node. */
  groups(): Iterable<number>;
  /** Rebuilds the corrupt logs of these streams, if other nodes have replicas. The logs must not be open. */
  prepare(streams: Iterable<StoredStream>): Promise<void>;
  /** Whether a group has a log on this node, in any state. */
  isHere(group: number): boolean;
  /** Opens a group's local log. Undefined if the log can't be opened yet, for example until `prepare` rebuilds it. */
  open(stream: Pick<StoredStream, "id" | "nodes">, machine: GroupMachine): Replica | undefined;
  /**
   * Chooses the voters of a new stream.
   * @param pending Streams that are placed, but not in the catalogue yet. They count towards the load of their nodes.
   */
  describeNew(state: GroupState, startOffset: number, pending?: readonly NewStream[]): NewStream;
  /** Whether this node should hold the stream's log. False for a missing log while the catalogue may be outdated. */
  holds(stream: Pick<StoredStream, "id" | "nodes" | "creation">): boolean;
  /**
   * Creates a group. The group accepts appends at once, and they share a journal frame with its creation. `made`
   * resolves when the creation is durable. If `made` rejects, the group doesn't exist and may be created again.
   */
  create(log: NewLog, machine: GroupMachine): { replica: Replica; made: Promise<void> };
  /** Closes a log to appends, whichever node leads it. Idempotent. */
  close(group: number): Promise<void>;
  /** Removes a group permanently. Resolves when the removal is durable. */
  remove(group: number): Promise<void>;
  /**
   * Removes the local log of a stream that moved to other nodes. The replica leaves replication at once. Resolves when
   * its files are removed. If the stream is placed here again, the replica starts with an empty log and catches up.
   * @throws {NoSpaceError} The log is unchanged, and may be opened again.
   */
  leave(stream: StoredStream): Promise<void>;
  /**
   * Makes this node's replica the only voter of a stream, as recorded in the catalogue. The group is closed meanwhile.
   * Resolves when the change is durable and the log may be opened again.
   * @throws {NoSpaceError} The log is unchanged, and may be opened again.
   */
  forceSoleVoter(stream: StoredStream): Promise<void>;
  /**
   * Reports that this node knows the catalogue (`_meta`) below this index. A group's id is the index of the catalogue
   * batch that created it. So if a group with a lower id has no log here, it was deleted or is placed on other nodes.
   */
  known(belowIndex: number): void;
}
