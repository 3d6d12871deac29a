/**
 * An entry of the catalogue, in either form of a checkpoint.
 * @module
 */
import type { Branch } from "../model/branch.ts";
import type { Fork } from "../model/fork.ts";
import type { Lifetime } from "../model/lifetime.ts";

/** The creation of a stream, with everything that batch 0 of its log needs. */
export interface StoredCreation {
  readonly name: string;
  /** Offset of the first record. */
  readonly startOffset: number;
  /** Payload of batch 0, which is a checkpoint. Includes the 40-byte prefix (term and digest of the previous batch). */
  readonly checkpoint: Uint8Array;
}

/** One stream of the catalogue. */
export interface StoredStream {
  /** Index of the batch in `_meta` that created the stream. */
  readonly id: number;
  /** Append time of that batch. */
  readonly createdMicros: number;
  readonly creation: StoredCreation;
  /** Nodes that hold the stream, the preferred leader first. Empty on a standalone node. */
  readonly nodes: readonly string[];
  /** Whether its deletion has started. */
  readonly isDeleting: boolean;
  /** The most recent recovery decision that makes one replica the stream's only voter. */
  readonly soleVoter?: SoleVoter;
  /** Absent if the stream never expires. */
  readonly lifetime?: Lifetime;
  /** Absent if the stream is not a fork. */
  readonly fork?: Fork;
  /**
   * The replication factor is still that of batch 0. Absent if the entry is *marked*: the factor may have changed, or the
   * stream is older than the feature `many_streams`.
   */
  readonly hasInitialFactor?: true;
  /** Oldest first. Absent if the stream was never shortened. */
  readonly branches?: readonly Branch[];
  /** Neither retention nor expiry deletes anything. Each branch sets this, and an operator clears it. */
  readonly isRetentionPaused?: true;
}

/**
 * A replica that must become the only voter of its stream, because a majority is permanently lost. Once that replica
 * leads, this decision is superseded by one whose `replica` is empty. Without that step, a node whose data folder is
 * restored from an older copy would apply the decision again.
 */
export interface SoleVoter {
  /** `NODE/DISK/GENERATION`. Empty if there is nothing to do. */
  readonly replica: string;
  /**
   * The end of the replica's log at the time of the decision. A longer log means that the replica has already become
   * the only voter.
   */
  readonly endIndex: number;
  /** The decisions for a stream are numbered from 1. A decision takes effect only if it has the next number. */
  readonly number: number;
}
