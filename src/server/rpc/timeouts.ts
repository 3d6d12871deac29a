/**
 * Deadlines in request headers.
 * @module
 */
import { parseTimeout as parseConnectTimeout } from "@connectrpc/connect/protocol-connect";
import { parseTimeout as parseGrpcTimeout } from "@connectrpc/connect/protocol-grpc";
import { invalidField, type TailraceError } from "../../base/errors.ts";

/** Header of gRPC and gRPC-Web: at most 8 digits and a unit. */
export const grpcTimeoutHeader = "grpc-timeout";
/** Header of Connect: at most 10 digits, milliseconds. */
export const connectTimeoutHeader = "connect-timeout-ms";

/** A deadline in milliseconds from now, or the error in its header. */
export interface Timeout {
  readonly timeoutMs?: number | undefined;
  readonly error?: TailraceError;
}

/** A deadline is never rejected for being too long. A deadline beyond the range of timers is ignored instead. */
const longest = Number.MAX_SAFE_INTEGER;

export function grpcTimeout(header: string): Timeout {
  const { timeoutMs, error } = parseGrpcTimeout(header, longest);
  if (error === undefined) return { timeoutMs };
  return { error: malformed(grpcTimeoutHeader, header, "Use up to 8 digits and a unit: H, M, S, m, u or n") };
}

export function connectTimeout(header: string): Timeout {
  const { timeoutMs, error } = parseConnectTimeout(header, longest);
  if (error === undefined) return { timeoutMs };
  return { error: malformed(connectTimeoutHeader, header, "Use milliseconds, up to 10 digits") };
}

function malformed(field: string, header: string, todo: string): TailraceError {
  return invalidField(field, `${JSON.stringify(header.slice(0, 40))} is not a deadline`, todo);
}
