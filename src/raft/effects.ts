/**
 * Effects: the output of a step, for the driver to execute in order.
 * @module
 */
import type { LogFloor } from "./group.ts";
import type { Hello } from "./inputs.ts";
import type { Batch, ControlBatch, FollowerMessage, LeaderMessage, NodeId, RaftCall, ReplicaId } from "./types.ts";

/** Events of a replica: for logs, metrics, and the simulator's coverage counts. */
export const raftEvents = [
  "adopted a term",
  "requested pre-votes",
  "started an election",
  "granted a pre-vote",
  "rejected a pre-vote: a leader is alive",
  "rejected a pre-vote: the log is behind",
  "rejected a pre-vote: the term is old",
  "granted a vote",
  "voted unasked",
  "rejected a vote: given to another candidate",
  "rejected a vote: the log is behind",
  "rejected a vote: below the floor",
  "rejected a vote: the term is old",
  "rejected a vote: addressed to another replica",
  "became leader",
  "became leader without a batch",
  "stepped down: higher term",
  "stepped down: no majority follows",
  "stepped down: a majority left",
  "stepped down: cannot write",
  "stepped down: corrupt log",
  "stepped down: a follower recovered",
  "follows",
  "follows a replica that does not lead",
  "lost its leader",
  "diverged",
  "truncated its log",
  "must restart at a checkpoint",
  "restarted at a checkpoint",
  "a follower lost data",
  "committed",
  "answered a read",
  "rejected a read",
  "transferred leadership",
  "leadership transfer failed",
  "stepped up",
  "changed voters",
  "rejected a change of voters",
  "found a mismatch",
  "found its log corrupt",
  "repaired",
  "skipped corruption in trimmed batches",
  "needs no leader",
  "fell asleep",
  "stopped: the leader lost data",
  "stopped: two valid logs conflict",
  "stopped: two leaders of a term",
  "stopped: asked to truncate committed batches",
  "stopped: the catalogue is stopped",
  "stopped: the group was closed",
] as const;

export type RaftEvent = (typeof raftEvents)[number];

/** Effects of a step. The driver executes them in order. */
export type Effect =
  /** Persists term, vote and floor (see `LogFloor`). The group sends nothing until the input `saved` arrives. */
  | {
      readonly kind: "save";
      readonly group: number;
      readonly term: number;
      readonly votedFor: ReplicaId | null;
      readonly floor: LogFloor;
    }
  /** Appends a control batch of the leader's term. The input `appended` then reports the batch with its index. */
  | { readonly kind: "append"; readonly group: number; readonly term: number; readonly batch: ControlBatch }
  /**
   * Appends the leader's batches to a follower's log, byte for byte. The result arrives as the input `synced` or
   * `writeRejected`.
   */
  | { readonly kind: "write"; readonly group: number; readonly generation: number; readonly batches: readonly Batch[] }
  /** Truncates the log: removes batches from `index` on. `voters` is the set in force after the truncation. */
  | { readonly kind: "truncate"; readonly group: number; readonly index: number; readonly voters: readonly ReplicaId[] }
  /** Replaces the log with a checkpoint. The input `synced` reports when the checkpoint is durable. */
  | { readonly kind: "install"; readonly group: number; readonly generation: number; readonly checkpoint: Batch }
  /** Reads batches for a follower. The result arrives as the input `read`. */
  | {
      readonly kind: "read";
      readonly group: number;
      readonly to: ReplicaId;
      readonly id: number;
      /**
       * The log's generation, which each truncation or replacement raises. The result repeats it, so that the core can
       * discard a result that is out of date.
       */
      readonly generation: number;
      readonly from: number;
      readonly below: number;
      readonly maxBytes: number;
    }
  /** Batches below `index` are committed, and durable on this node. */
  | { readonly kind: "commit"; readonly group: number; readonly index: number }
  /** A linearizable read may now be served. `index` is its read index. */
  | { readonly kind: "answerRead"; readonly group: number; readonly read: number; readonly index: number }
  | { readonly kind: "rejectRead"; readonly group: number; readonly read: number; readonly why: string }
  /** A change of voters is committed, or failed. */
  | {
      readonly kind: "changed";
      readonly group: number;
      readonly rejection: string | undefined;
      readonly outcomeUnknown: boolean;
    }
  /** A leadership transfer has succeeded or failed. */
  | { readonly kind: "transferred"; readonly group: number; readonly rejection: string | undefined }
  /** Verifies the chain of digests from the start of the log. The result arrives as the input `logVerified`. */
  | { readonly kind: "verifyLog"; readonly group: number }
  /**
   * Replaces the corrupt range that begins at `index` with the bytes of another replica. The result arrives as the
   * input `repaired`.
   */
  | { readonly kind: "repair"; readonly group: number; readonly index: number }
  | { readonly kind: "event"; readonly group: number; readonly event: RaftEvent; readonly term: number }
  // Effects on sessions, and messages to send. A follower's node opens a session to exchange messages with a leader.
  | { readonly kind: "openSession"; readonly to: NodeId; readonly number: number }
  | { readonly kind: "closeSession"; readonly to: NodeId; readonly number: number }
  | { readonly kind: "endSession"; readonly hello: Hello }
  | {
      readonly kind: "toLeader";
      readonly to: NodeId;
      readonly number: number;
      readonly messages: readonly FollowerMessage[];
    }
  | { readonly kind: "toFollower"; readonly hello: Hello; readonly messages: readonly LeaderMessage[] }
  | { readonly kind: "call"; readonly to: NodeId; readonly calls: readonly RaftCall[] }
  /** The driver calls `step()` with a `tick` at this time. Infinity cancels the timer. */
  | { readonly kind: "wake"; readonly atMs: number };
