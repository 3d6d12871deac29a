/**
 * Conformance cases that tailrace fails, with the reason. A run fails if one of them passes, or does not exist.
 * @module
 */

export interface Exception {
  /** Names of cases, as a run prints them. */
  readonly names: readonly string[];
  readonly reason: string;
  /** Whether the cases fail depends on timing, so it is enough that one of them does. */
  readonly isRace?: true;
}

export const h2specExceptions: readonly Exception[] = [
  {
    names: ["http2/3.5: Sends invalid connection preface"],
    reason:
      "The port speaks HTTP/1.1 as well. A connection that doesn't begin with the preface of HTTP/2 gets status 400 of HTTP/1.1 " +
      "before it is closed, and h2spec expects the connection to close without a response",
  },
];

export const connectExceptions: readonly Exception[] = [
  {
    names: [
      "Connect Unexpected Requests/HTTPVersion:1/TLS:false/unexpected-codec",
      "Connect Unexpected Requests/HTTPVersion:1/TLS:false/unexpected-verb",
      "Connect Unexpected Requests/HTTPVersion:2/TLS:false/unexpected-codec",
      "Connect Unexpected Requests/HTTPVersion:2/TLS:false/unexpected-verb",
      "Unexpected Requests/HTTPVersion:1/Protocol:PROTOCOL_CONNECT/TLS:false/unexpected-content-type",
      "Unexpected Requests/HTTPVersion:2/Protocol:PROTOCOL_CONNECT/TLS:false/unexpected-content-type",
    ],
    reason:
      "tailrace returns 405 and 415 with a Connect error, which says what to do and has a code. The suite expects the status " +
      "alone, for which a client makes up the code `unknown`",
  },
  {
    names: [
      "Unexpected Requests/HTTPVersion:1/Protocol:PROTOCOL_GRPC_WEB/TLS:false/unexpected-content-type",
      "Unexpected Requests/HTTPVersion:2/Protocol:PROTOCOL_GRPC/TLS:false/unexpected-content-type",
      "Unexpected Requests/HTTPVersion:2/Protocol:PROTOCOL_GRPC_WEB/TLS:false/unexpected-content-type",
      "gRPC Unexpected Requests/HTTPVersion:2/TLS:false/unexpected-codec",
      "gRPC Unexpected Requests/HTTPVersion:2/TLS:false/unexpected-verb",
      "gRPC-Web Unexpected Requests/HTTPVersion:1/TLS:false/unexpected-codec",
      "gRPC-Web Unexpected Requests/HTTPVersion:1/TLS:false/unexpected-verb",
      "gRPC-Web Unexpected Requests/HTTPVersion:2/TLS:false/unexpected-codec",
      "gRPC-Web Unexpected Requests/HTTPVersion:2/TLS:false/unexpected-verb",
    ],
    reason:
      "The same errors. The suite's gRPC clients don't wait for the error's body, so the suite may see an empty body",
    isRace: true,
  },
];

export const durableStreamsExceptions: readonly Exception[] = [];
