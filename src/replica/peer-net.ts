/**
 * The interface through which a node sends to its peers. Incoming messages go to the driver (`raft-driver.ts`).
 * @module
 */
import type { Hello } from "../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId, RaftCall } from "../raft/types.ts";

/** Batches of another node's log. */
export interface StoredRange {
  /** The stored batches, concatenated. Empty if the node doesn't have them. */
  readonly batches: Uint8Array;
  /** First index of that node's log. Earlier batches were dropped by a committed trim. */
  readonly baseIndex: number;
}

/** Sends messages to other nodes. Each call returns at once. Messages may be lost, but arrive unchanged. */
export interface PeerNet {
  /** Opens a session to a leader's node. */
  open(to: NodeId, hello: Hello): void;
  /** Ends a session that this node has opened. */
  closeSession(to: NodeId, number: number): void;
  /** Ends a session that another node opened. */
  end(hello: Hello): void;
  /** Messages of a session arrive in the order in which they were sent. If one is lost, so are all later ones. */
  toLeader(to: NodeId, number: number, messages: readonly FollowerMessage[]): void;
  /** Batches arrive in the order in which they were sent. Other messages may overtake them. */
  toFollower(hello: Hello, messages: readonly LeaderMessage[]): void;
  call(to: NodeId, calls: readonly RaftCall[]): void;
  /**
   * Reads stored batches of another node's log, from index `from` on. The first batch may exceed `maxBytes`.
   * @throws {Error}
   */
  range(to: NodeId, group: number, from: number, maxBytes: number): Promise<StoredRange>;
}
