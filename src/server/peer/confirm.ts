/**
 * Helpers for peer RPCs that only a group's leader can serve, such as the read index for a linearizable read.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, type ConnectError } from "@connectrpc/connect";
import { NotLeaderError, RejectedError } from "../../replica/replica-errors.ts";
import type { ReplicaGroup } from "../../replica/replica-group.ts";
import { type ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { withDetail } from "../api/errors.ts";

/** Returns the read index: the log below it has everything acknowledged before the call. @throws {ConnectError} */
export async function readIndex(group: ReplicaGroup | undefined): Promise<number> {
  if (group === undefined) throw rejection("this node does not have the stream", { reason: Reason.NOT_READY });
  return await asLeader(() => group.linearize());
}

/** Runs work that only a leader can do. @throws {ConnectError} if it was rejected, or another node leads. */
export async function asLeader<T>(work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (error instanceof RejectedError) throw rejection(error.message, { reason: Reason.NOT_READY });
    if (!(error instanceof NotLeaderError)) throw error;
    const { leaderNode } = error;
    const leader = leaderNode === undefined ? {} : { leader: { nodeId: leaderNode } };
    throw rejection(error.message, { reason: Reason.NOT_LEADER, ...leader });
  }
}

function rejection(why: string, detail: MessageInitShape<typeof ErrorDetailSchema>): ConnectError {
  const todo = "Send the request to the leader";
  return withDetail(Code.Unavailable, `Only the leader of the stream can do this: ${why}`, {
    todo,
    fate: Fate.NOTHING_WRITTEN,
    ...detail,
  });
}
