/**
 * The context and errors of calls to the peer port. An invalid message is rejected, and reported to the port, which
 * knows the sender's address.
 * @module
 */
import { Code, ConnectError, createContextKey, type HandlerContext } from "@connectrpc/connect";
import { TailraceError } from "../../base/errors.ts";
import { speaksFor } from "../../certs/identity.ts";
import type { NodeId } from "../../raft/types.ts";
import { codes } from "../api/errors.ts";

export interface PeerCall {
  /** Whether the message was parsed. Once it is, the RPC handler is responsible for reporting any problem with it. */
  isRead: boolean;
  /** Reports an invalid message. */
  readonly onProtocolError: (why: string) => void;
  /** Reports a message that its sender is not authorized to send. */
  readonly denied: (failure: ConnectError) => void;
  /** Id of the node that the caller's certificate names, or `anyNode`. Undefined on a port without TLS. */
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
export function readCall<T>(context: HandlerContext, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (error instanceof TailraceError) context.values.get(peerCallKey).onProtocolError(error.message);
    throw asPeerError(error);
  }
}

export function notInCluster(): ConnectError {
  return new ConnectError("This node does not belong to that cluster, or has not joined it yet", Code.Unavailable);
}

/** Converts a rejection into an error for the calling node. */
export function asPeerError(error: unknown): unknown {
  return error instanceof TailraceError ? new ConnectError(error.message, codes[error.code]) : error;
}
