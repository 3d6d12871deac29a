/**
 * Tells which session errors mean that the peer is no node of this cluster, or has an incompatible version. A broken
 * connection means neither.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { TailraceError } from "../../base/errors.ts";

const strangeCodes: ReadonlySet<Code> = new Set([
  ...[Code.InvalidArgument, Code.FailedPrecondition, Code.Unimplemented, Code.OutOfRange, Code.DataLoss],
  ...[Code.PermissionDenied, Code.Unauthenticated],
]);

/** Whether an error should be reported. */
export function isStrange(error: unknown): boolean {
  return error instanceof TailraceError || (error instanceof ConnectError && strangeCodes.has(error.code));
}
