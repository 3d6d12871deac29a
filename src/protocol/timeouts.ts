/**
 * Deadlines in request headers.
 * @module
 */
import { parseTimeout as parseConnectTimeout } from "@connectrpc/connect/protocol-connect";
import { parseTimeout as parseGrpcTimeout } from "@connectrpc/connect/protocol-grpc";
import { invalidField, type TailraceError } from "../model/errors.ts";
import type { RpcProtocol } from "./protocols.ts";

const grpc = {
  header: "grpc-timeout",
  parse: parseGrpcTimeout,
  hint: "Use up to 8 digits and a unit: H, M, S, m, u or n",
};
const connect = { header: "connect-timeout-ms", parse: parseConnectTimeout, hint: "Use milliseconds, up to 10 digits" };

/** How each protocol states a deadline. */
export const timeoutFormats = { grpc, "grpc-web": grpc, connect };

/** The milliseconds until a deadline, or the error if the header's value is malformed. */
export function parseTimeout(protocol: RpcProtocol, value: string): number | TailraceError {
  const { header, parse, hint } = timeoutFormats[protocol];
  // Accept any timeout, however long. `Call` ignores deadlines that are too far away for a timer.
  const { timeoutMs, error } = parse(value, Number.MAX_SAFE_INTEGER);
  if (error === undefined && timeoutMs !== undefined) return timeoutMs;
  return invalidField(header, `${JSON.stringify(value.slice(0, 40))} is not a valid timeout`, hint);
}
