/**
 * Recognizes a proxy's limit on the size of request bodies. All batches of a streaming call form one body, so `append`
 * reaches nginx's default limit after the first megabyte.
 * @module
 */
import { CallResetError } from "../../http/http2-client.ts";

/** A proxy answered a streaming call with status 413. It may have forwarded the first batches. */
export class BodyTooLargeError extends Error {
  override readonly name = "BodyTooLargeError";

  constructor(url: string) {
    super(`a proxy at ${new URL(url).origin} rejected the request as too large (status 413)`);
  }
}

const nginxHint = 'In nginx, the limit is 1 MB by default: set "client_max_body_size 0;", and forward with grpc_pass';

/** The hint for a call that a proxy's limit has ended, or may have ended. Empty for other failures. */
export function proxyLimitHint(error: Error): string {
  if (causeOf(error, BodyTooLargeError)) return `Raise the proxy's limit on request bodies. ${nginxHint}`;
  // Once the response has begun, nginx enforces its limit by resetting the HTTP/2 stream. It also resets the stream
  // when it loses its connection to the node, so the cause is uncertain.
  if (!causeOf(error, CallResetError)) return "";
  return `If there is a proxy in front of the node, the call may have exceeded its limit on request bodies. ${nginxHint}`;
}

/** Finds an error of this type in the chain of causes. */
export function causeOf<T>(error: unknown, type: new (...args: never[]) => T): T | undefined {
  if (error instanceof type) return error;
  return error instanceof Error ? causeOf(error.cause, type) : undefined;
}
