import type { ConnectError } from "@connectrpc/connect";
import { setTrailerStatus } from "@connectrpc/connect/protocol-grpc";

/** Characters that gRPC percent-encodes in `grpc-message`: "%", and everything except printable ASCII. */
const encoded = /[^ -$&-~]+/g;

/**
 * Writes an error's status into trailers. The message is encoded here, because connect-es also percent-encodes
 * characters such as ":", which not all clients decode. For example, @grpc/grpc-js shows "%3A".
 */
export function setGrpcStatus(trailers: Headers, error: ConnectError): Headers {
  setTrailerStatus(trailers, error);
  trailers.set("grpc-message", error.rawMessage.replace(encoded, percentEncoded));
  return trailers;
}

/** The trailers of a gRPC call that failed. */
export function grpcTrailers(error: ConnectError): Record<string, string> {
  return Object.fromEntries(setGrpcStatus(new Headers(), error));
}

function percentEncoded(text: string): string {
  const hex = (byte: number) => `%${byte.toString(16).toUpperCase().padStart(2, "0")}`;
  return Array.from(new TextEncoder().encode(text), hex).join("");
}
