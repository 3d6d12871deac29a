/**
 * Identifies the session errors which mean that the peer belongs to another cluster or has an incompatible version. A
 * broken connection means neither.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { TailraceError } from "../../base/errors.ts";

const protocolErrorCodes: ReadonlySet<Code> = new Set([
  ...[Code.InvalidArgument, Code.FailedPrecondition, Code.Unimplemented, Code.OutOfRange, Code.DataLoss],
  ...[Code.PermissionDenied, Code.Unauthenticated],
]);

export function isProtocolError(error: unknown): boolean {
  return error instanceof TailraceError || (error instanceof ConnectError && protocolErrorCodes.has(error.code));
}
