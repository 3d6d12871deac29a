/**
 * Inputs of the replication core. The driver passes them to `RaftNode.step()`.
 * @module
 */
import type { OpenedGroup } from "./group.ts";
import type {
  Batch,
  BatchInfo,
  FollowerMessage,
  LeaderMessage,
  NodeId,
  PreviousBatch,
  RaftCall,
  ReplicaId,
  Witness,
} from "./types.ts";

/**
 * Identifies a session that a follower opened to this node. A session with a higher (incarnation, number) replaces an
 * older session from the same disk.
 */
export interface Hello {
  readonly from: NodeId;
  readonly disk: string;
  readonly incarnation: number;
  readonly number: number;
}

/** Inputs for one group. */
export type GroupInput =
  /** The oldest pending `save` effect is durable. */
  | { readonly kind: "saved" }
  /** The leader's log assigned positions to these batches. They are written to disk together, in one journal frame. */
  | { readonly kind: "appended"; readonly batches: BatchInfo[] }
  /**
   * Batches below `end` are durable. `generation` is the log's generation when they were written. Each truncation or
   * replacement of the log starts a new generation.
   */
  | { readonly kind: "synced"; readonly generation: number; readonly end: number }
  /** The disk was full, so batches from `end` on were rolled back. */
  | { readonly kind: "rolledBack"; readonly end: number }
  /** The log rejected a `write` effect. `generation` is the value from that effect. */
  | { readonly kind: "writeRejected"; readonly generation: number }
  /** The batches that a `read` effect requested, with the generation from that effect. */
  | {
      readonly kind: "read";
      readonly to: ReplicaId;
      readonly id: number;
      readonly generation: number;
      readonly batches: readonly Batch[];
    }
  /** A request needs a leader, for example an append. */
  | { readonly kind: "leaderNeeded" }
  | { readonly kind: "linearize"; readonly read: number; readonly witness?: Witness | undefined }
  | { readonly kind: "change"; readonly voters: readonly ReplicaId[]; readonly force: boolean }
  | { readonly kind: "transfer"; readonly to: ReplicaId | undefined }
  /**
   * Suggests a replica to fetch from, on a node that may have the group. Observers use such hints, and so do voters
   * without a leader, because their own log may name only voters that no longer exist.
   */
  | { readonly kind: "hint"; readonly from: ReplicaId }
  /**
   * `leave`: the node is about to delete this observer, and needs the leader's consent. `stay`: the node keeps the
   * replica after all.
   */
  | { readonly kind: "leave" | "stay" }
  | { readonly kind: "cannotWrite" }
  /** The log was trimmed up to a committed checkpoint. */
  | { readonly kind: "baseMoved"; readonly index: number; readonly before: PreviousBatch }
  /** A read found corrupt bytes in this log. */
  | { readonly kind: "corruptionFound" }
  | { readonly kind: "logVerified"; readonly badAt: number | undefined }
  /**
   * The repair ended. `isWhole` is false if the corrupt range has been trimmed on all other replicas. The range then
   * stays corrupt until this replica trims it too. `digests` are the current digests of all batches from `from` on.
   */
  | {
      readonly kind: "repaired";
      readonly isWhole: boolean;
      readonly from: number;
      readonly digests: readonly Uint8Array[];
    };

/** Inputs for a node. */
export type Input =
  | { readonly kind: "tick" }
  | { readonly kind: "open"; readonly opened: OpenedGroup }
  /** The group is closed on this node for good. */
  | { readonly kind: "close"; readonly group: number }
  /** From now on groups may be dormant (`dormancy.ts`). */
  | { readonly kind: "allowDormancy" }
  /** The live nodes that observe every group. Their dormant replicas wake only if a leader calls them. */
  | { readonly kind: "observers"; readonly nodes: readonly NodeId[] }
  /** The replica becomes dormant, if `maySleep` allows it. `open` wakes it. */
  | { readonly kind: "sleep"; readonly group: number }
  /**
   * This node knows the catalogue up to the group number `below`, and has opened all its groups with lower numbers. So
   * a missing group with a lower number was deleted or is placed elsewhere. Any other one may still be created.
   */
  | { readonly kind: "known"; readonly below: number }
  | { readonly kind: "group"; readonly group: number; readonly input: GroupInput }
  /** The session that an `openSession` effect requested is open. */
  | { readonly kind: "sessionOpened"; readonly to: NodeId; readonly number: number }
  /** A session to `to` broke or failed to open. `refused`: the connection was refused, so that node isn't running. */
  | { readonly kind: "sessionClosed"; readonly to: NodeId; readonly number: number; readonly refused: boolean }
  /** A follower opened a session to this node. */
  | { readonly kind: "accepted"; readonly hello: Hello }
  /** A follower's session to this node ended. */
  | { readonly kind: "ended"; readonly hello: Hello }
  | { readonly kind: "fromFollower"; readonly hello: Hello; readonly messages: readonly FollowerMessage[] }
  | {
      readonly kind: "fromLeader";
      readonly node: NodeId;
      readonly number: number;
      readonly messages: readonly LeaderMessage[];
    }
  /** A part of a message from the upstream has arrived. That message began to arrive `forMs` ago. */
  | { readonly kind: "receiving"; readonly node: NodeId; readonly number: number; readonly forMs: number }
  | { readonly kind: "called"; readonly from: NodeId; readonly calls: readonly RaftCall[] };
