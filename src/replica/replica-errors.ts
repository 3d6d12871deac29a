/**
 * Errors of requests to a replica.
 * @module
 */
import { DiskError, NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";

export { isCorruption } from "../log/state/corruption-errors.ts";

/** This node doesn't lead the group. Nothing was written. */
export class NotLeaderError extends Error {
  override readonly name = "NotLeaderError";
  readonly leader: ReplicaId | null;
  /** The leader's node, if it is known. */
  readonly leaderNode: NodeId | undefined;

  constructor(group: number, leader: ReplicaId | null) {
    super(`This node is not the leader of group ${group}${leader === null ? "" : `: the leader is ${leader}`}`);
    this.leader = leader;
    this.leaderNode = leader === null ? undefined : nodeOf(leader);
  }
}

/** The request may have taken effect, or may still do so. */
export class OutcomeUnknownError extends Error {
  override readonly name = "OutcomeUnknownError";
}

/** The request had no effect, and never will. */
export class RejectedError extends Error {
  override readonly name = "RejectedError";
}

/** The stream's log is closed. This becomes final once everything below `end` is committed. */
export class ClosedError extends Error {
  override readonly name = "ClosedError";
  readonly end: number;

  constructor(group: number, end: number) {
    super(`Group ${group} is closed: its stream was deleted`);
    this.end = end;
  }
}

/** Whether a request failed because of a leader change or a closed group, rather than a local error. */
export function isLeadershipError(error: unknown): boolean {
  return [NotLeaderError, OutcomeUnknownError, RejectedError, ClosedError].some((kind) => error instanceof kind);
}

/**
 * Whether background work may fail with this error. A later attempt or the next leader overcomes it, or the data folder
 * reports it. Any other error is a bug, and stops the node.
 */
export function isExpectedError(error: unknown): error is Error {
  return [TailraceError, NoSpaceError, DiskError].some((kind) => error instanceof kind) || isLeadershipError(error);
}
