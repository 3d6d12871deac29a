/**
 * The context and errors of calls to the peer port. An invalid message is rejected, and reported to the port, which
 * knows the sender's address.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, createContextKey, type HandlerContext } from "@connectrpc/connect";
import { speaksFor } from "../certs/identity.ts";
import { TailraceError } from "../model/errors.ts";
import { codes, withDetail } from "../protocol/errors.ts";
import type { NodeId } from "../raft/types.ts";
import { NotLeaderError, RejectedError } from "../replica/replica-errors.ts";
import { type ErrorDetailSchema, Fate, Reason } from "../wire/gen/tailrace/v1/error_pb.ts";

export interface PeerCall {
  /** Whether the message was parsed. From then on, the RPC handler must report any problem with the message. */
  isRead: boolean;
  /** Reports an invalid message. */
  readonly onProtocolError: (why: string) => void;
  /** Reports a message that its sender is not authorized to send. */
  readonly denied: (failure: ConnectError) => void;
  /** The node id in the caller's certificate, or the wildcard `anyNode`. Undefined on a port without TLS. */
  readonly node?: NodeId | undefined;
}

export const peerCallKey = createContextKey<PeerCall>({ isRead: true, onProtocolError: () => {}, denied: () => {} });

/**
 * Checks that the caller's certificate, if there is one, is valid for the sender that the message names.
 * @throws {ConnectError} if it is not.
 */
export function checkSender({ node, denied }: PeerCall, sender: NodeId): void {
  if (node === undefined || speaksFor(node, sender)) return;
  const why = `the certificate of node ${node} is not valid for node ${sender}`;
  const failure = new ConnectError(`Cannot accept the message: ${why}`, Code.PermissionDenied);
  denied(failure);
  throw failure;
}

/** Decodes a message, and reports it to the port if it is invalid. @throws {ConnectError} if it is invalid. */
export function decodeRequest<T>(context: HandlerContext, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (error instanceof TailraceError) context.values.get(peerCallKey).onProtocolError(error.message);
    throw asPeerError(error);
  }
}

/**
 * Returns `component`, which the caller looked up by the request's cluster id.
 * @throws {ConnectError} if `component` is undefined, which means that this node is not in that cluster.
 */
export function inCluster<T>(component: T | undefined): T {
  if (component !== undefined) return component;
  throw new ConnectError("This node does not belong to that cluster, or has not joined it yet", Code.Unavailable);
}

/** Converts a rejection into an error for the calling node. */
export function asPeerError(error: unknown): unknown {
  return error instanceof TailraceError ? new ConnectError(error.message, codes[error.code]) : error;
}

/** Runs work that only a leader can do. @throws {ConnectError} if it was rejected, or another node leads. */
export async function asLeader<T>(work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (error instanceof RejectedError) throw leaderOnlyError(error.message, { reason: Reason.NOT_READY });
    if (!(error instanceof NotLeaderError)) throw error;
    const { leaderNode } = error;
    const leader = leaderNode === undefined ? {} : { leader: { nodeId: leaderNode } };
    throw leaderOnlyError(error.message, { reason: Reason.NOT_LEADER, ...leader });
  }
}

export function leaderOnlyError(why: string, detail: MessageInitShape<typeof ErrorDetailSchema>): ConnectError {
  const todo = "Send the request to the leader";
  return withDetail(Code.Unavailable, `Only the leader of the stream can do this: ${why}`, {
    todo,
    fate: Fate.NOTHING_WRITTEN,
    ...detail,
  });
}

const protocolErrorCodes: ReadonlySet<Code> = new Set([
  Code.InvalidArgument,
  Code.FailedPrecondition,
  Code.Unimplemented,
  Code.OutOfRange,
  Code.DataLoss,
  Code.PermissionDenied,
  Code.Unauthenticated,
]);

/**
 * Whether a session failed because a message was invalid or a node was rejected. For example, the peer belongs to
 * another cluster, has an incompatible version, or doesn't accept this node's certificate.
 */
export function isProtocolError(error: unknown): boolean {
  return error instanceof TailraceError || (error instanceof ConnectError && protocolErrorCodes.has(error.code));
}
