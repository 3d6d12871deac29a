/**
 * Classifies failures of HTTP/2 requests. The main question is whether the request may have had an effect.
 * @module
 */
import { errorCodeOf } from "./thrown.ts";

/** No HTTP/2 connection could be established, so no byte of the request was sent. */
export class NotReachedError extends Error {
  override readonly name = "NotReachedError";
  /** The host is up, but refused the connection. */
  readonly isRefused: boolean;

  constructor(message: string, isRefused: boolean, cause?: unknown) {
    super(message, { cause });
    this.isRefused = isRefused;
  }
}

/** The host accepted the connection, but the server did not begin HTTP/2 in time. It may be frozen. */
export class SilentServerError extends Error {}

/** Whether an error or one of its causes is a `SilentServerError`. */
export function isSilentServer(error: unknown): boolean {
  return error instanceof SilentServerError || (error instanceof Error && isSilentServer(error.cause));
}

/** The server did not process the request, because the server is closing the connection or has too many requests. */
export class NotAcceptedError extends Error {
  override readonly name = "NotAcceptedError";
}

/** Whether an error or one of its causes is a refused connection. */
export function isRefused(error: unknown): boolean {
  if (error instanceof NotReachedError) return error.isRefused;
  return error instanceof Error && isRefused(error.cause);
}

/** Whether an error or one of its causes shows that the request was never sent, or never processed. */
export function wasNotProcessed(error: unknown): boolean {
  return hasNoConnection(error) || wasNotAccepted(error);
}

function hasNoConnection(error: unknown): boolean {
  return error instanceof NotReachedError || (error instanceof Error && hasNoConnection(error.cause));
}

/**
 * Whether an error or one of its causes shows that the server refused the request without processing it (RFC 9113,
 * section 8.7). Such a request certainly had no effect.
 */
export function wasNotAccepted(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  if (error instanceof NotAcceptedError) return true;
  // The remaining cases are errors of the runtimes' own clients.
  const code = errorCodeOf(error);
  const isRefused = code === "ERR_HTTP2_STREAM_ERROR" && error.message.includes("NGHTTP2_REFUSED_STREAM");
  // All runtimes report a request made after GOAWAY as ERR_HTTP2_GOAWAY_SESSION. Bun also uses it for a refused stream.
  return isRefused || code === "ERR_HTTP2_GOAWAY_SESSION" || wasNotAccepted(error.cause);
}

/** Describes a failure to connect, in a sentence that starts with the authority, such as "http://HOST:PORT". */
export function notConnected(authority: string, failure: unknown): { message: string; isRefused: boolean } {
  return { message: `${authority} ${whyNotConnected(failure)}`, isRefused: errorCodeOf(failure) === refusedCode };
}

/** Why a TLS handshake failed. The first five concern the server's certificate, the next three the client's. */
export type TlsProblem =
  | "untrusted"
  | "expired"
  | "not valid yet"
  | "not for servers"
  | "other host"
  | "client has none"
  | "client expired"
  | "client rejected"
  | "closed"
  | "no agreement"
  | "no HTTP/2"
  | "server has none"
  | "server requires it";

/** The TLS problem behind a connection error, if there is one. */
export function tlsProblem(error: unknown): TlsProblem | undefined {
  if (!(error instanceof Error)) return undefined;
  return problemOf(errorCodeOf(error)) ?? tlsProblem(error.cause);
}

/** Whether retrying is futile, even after certificates are renewed. */
export function isPermanent(problem: TlsProblem | undefined): boolean {
  return problem === "server has none" || problem === "server requires it" || problem === "no HTTP/2";
}

/** The server has rejected a connection without TLS. */
export class TlsRequiredError extends Error {
  override readonly name = "TlsRequiredError";
  readonly code = "ERR_TLS_REQUIRED";
}

/** The server closed the connection right after the TLS handshake, without giving a reason. */
export class ClosedAfterTlsError extends Error {
  override readonly name = "ClosedAfterTlsError";
  readonly code = "ERR_TLS_CLOSED";
}

const refusedCode = "ECONNREFUSED";
const noHttp2 =
  "does not speak HTTP/2. If it uses TLS, use https://. If it is a proxy, make it forward HTTP/2 (grpc_pass in nginx)";

function whyNotConnected(failure: unknown): string {
  const code = errorCodeOf(failure);
  const problem = problemOf(code);
  if (problem === "server requires it" || problem === "closed") return problemWords[problem];
  if (problem !== undefined) return `${problemWords[problem]} (${code})`;
  if (code === refusedCode) return "refuses connections";
  if (code === "ENOTFOUND" || code === "EAI_AGAIN") return "has a host name that can't be resolved";
  if (code === "EHOSTUNREACH" || code === "ENETUNREACH") return "can't be reached from here";
  if (code.startsWith("ERR_HTTP2")) return noHttp2;
  if (code !== "") return `failed with ${code}`;
  return failure instanceof Error && failure.message !== "" ? `failed: ${failure.message}` : noHttp2;
}

const problemWords: Record<TlsProblem, string> = {
  untrusted: "has a certificate that is not trusted here",
  expired: "has a certificate that has expired",
  "not valid yet": "has a certificate that is not valid yet",
  "not for servers": "has a certificate that is not for servers",
  "other host": "has a certificate for other host names and addresses",
  "client has none": "serves only clients with a certificate",
  "client expired": "rejects the client's certificate because it has expired",
  "client rejected": "rejects the client's certificate",
  closed: "ended the connection after the TLS handshake",
  "no agreement": "ended the TLS handshake",
  "no HTTP/2": "speaks TLS, but not HTTP/2",
  "server has none": "does not speak TLS",
  "server requires it": "accepts only connections with TLS",
};

/**
 * Maps the error codes of all runtimes to problems; the first match wins. TLS alerts come from the server, whereas the
 * other certificate errors come from the client's own checks.
 */
const problemCodes: readonly (readonly [RegExp, TlsProblem])[] = [
  [/^ERR_TLS_REQUIRED$/, "server requires it"],
  [/^ERR_TLS_CLOSED$/, "closed"],
  [/ALERT_NO_APPLICATION_PROTOCOL/, "no HTTP/2"],
  [/ALERT_CERTIFICATE_REQUIRED/, "client has none"],
  [/ALERT_CERTIFICATE_EXPIRED/, "client expired"],
  [/ALERT_.*(CERTIFICATE|UNKNOWN_CA)/, "client rejected"],
  [/ALERT_/, "no agreement"],
  [/EXPIRED/, "expired"],
  [/NOT_YET_VALID/, "not valid yet"],
  [/INVALID_PURPOSE/, "not for servers"],
  [/ALTNAME/, "other host"],
  [/CERT|VERIFY/, "untrusted"],
  [/^ERR_SSL/, "server has none"],
];

function problemOf(code: string): TlsProblem | undefined {
  return problemCodes.find(([pattern]) => pattern.test(code))?.[1];
}
