/**
 * A group's outgoing messages, held until its term and vote are saved to disk. If the disk is full, the save can take
 * days, and meanwhile timers and requests from other nodes keep producing messages. So a new message removes the
 * earlier ones that it supersedes. What remains for each node is a few messages, plus the batches of one fetch, which
 * the flow-control window limits.
 * @module
 */
import type { FollowerMessage, LeaderMessage, NodeId, RaftCall } from "./types.ts";

/** A message to another node. */
export type OutgoingMessage =
  | { readonly lane: "leader"; readonly node: NodeId; readonly message: FollowerMessage }
  | { readonly lane: "follower"; readonly node: NodeId; readonly message: LeaderMessage }
  | { readonly lane: "call"; readonly node: NodeId; readonly message: RaftCall };

/** Messages that wait for a save, in order. */
export class UnsentMessages {
  #messages: OutgoingMessage[] = [];

  get count(): number {
    return this.#messages.length;
  }

  push(message: OutgoingMessage): void {
    if (this.#messages.length > 0) this.#messages = this.#messages.filter((earlier) => !isSuperseded(earlier, message));
    this.#messages.push(message);
  }

  /** Removes and returns all messages. */
  takeAll(): readonly OutgoingMessage[] {
    const messages = this.#messages;
    this.#messages = [];
    return messages;
  }
}

/** Whether the earlier message is no longer needed. */
function isSuperseded(earlier: OutgoingMessage, later: OutgoingMessage): boolean {
  if (earlier.node !== later.node) return false;
  if (earlier.lane === "leader" && later.lane === "leader") return isSupersededToLeader(earlier.message, later.message);
  if (earlier.lane === "follower" && later.lane === "follower")
    return isSupersededToFollower(earlier.message, later.message);
  return earlier.lane === "call" && later.lane === "call" && isSupersededCall(earlier.message, later.message);
}

function isSupersededToLeader(earlier: FollowerMessage, later: FollowerMessage): boolean {
  switch (later.kind) {
    case "unfetch":
      // An `unfetch` ends any earlier fetch. It carries the latest term, so a deposed leader still learns that term.
      return true;
    case "fetch":
      return earlier.kind !== "unfetch";
    case "ack":
    case "badBatch":
    case "heartbeatResponse":
      return earlier.kind === later.kind;
  }
}

function isSupersededToFollower(earlier: LeaderMessage, later: LeaderMessage): boolean {
  switch (later.kind) {
    case "following":
    case "diverged":
    case "restart":
    case "notLeader":
    case "notYet":
    case "gone":
      // These messages answer a newer fetch or end the current one, so all earlier messages are obsolete.
      return true;
    case "batches":
      return false;
    case "commit":
    case "disagree":
    case "heartbeat":
      return earlier.kind === later.kind;
  }
}

/**
 * A call is a message outside any session, such as a vote request. Only the latest call of each kind is kept: it
 * carries the current state, and calls may be lost anyway.
 */
function isSupersededCall(earlier: RaftCall, later: RaftCall): boolean {
  if (earlier.kind !== later.kind || earlier.to !== later.to) return false;
  const isVote = earlier.kind === "vote" || earlier.kind === "voted";
  return !isVote || ("pre" in later && earlier.pre === later.pre);
}
