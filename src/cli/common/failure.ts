/**
 * Turns an error into a one-line message and an exit code.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { isRefused, type TlsProblem, tlsProblem } from "../../base/http2-errors.ts";
import { RequestError } from "../../client/index.ts";
import { type Credentials, givenCredentials, shownCredential } from "./credentials.ts";
import { exitCodes } from "./exit.ts";
import { onOneLine } from "./one-line.ts";
import { BodyTooLargeError, causeOf } from "./proxy-limit.ts";

/** How a command ends: its line on stderr (may be empty) and its exit code. */
export interface Ending {
  readonly message: string;
  readonly exitCode: number;
  /** Why a node rejected the request, as docs/reference/errors.md names it. */
  readonly reason?: string | undefined;
}

/** The message and exit code for an error that ended a command, other than the errors of `exit.ts`. */
export function explainFailure(error: unknown): Ending {
  if (error instanceof RequestError)
    return { message: requestMessage(error), exitCode: requestExitCode(error), reason: error.reason };
  if (hasHint(error)) return { message: sentences(error.message, error.todo), exitCode: exitCodes.failed };
  const stack = error instanceof Error ? (error.stack ?? error.message) : String(error);
  return { message: `this is a bug in tailrace, please report it: ${stack}`, exitCode: exitCodes.failed };
}

/** Whether the error has a hint in `todo`, as the errors about an unusable data folder or port do. */
export function hasHint(error: unknown): error is Error & { readonly todo: string } {
  return error instanceof Error && "todo" in error && typeof error.todo === "string";
}

/** A request's failure and its hint, in one line. */
export function requestMessage(error: RequestError, credentials = givenCredentials()): string {
  return sentences(whatFailed(error), hintOf(error, credentials));
}

/** Describes the failure, without a hint on what to do. */
export function whatFailed(error: RequestError): string {
  if (isUnknownServer(error)) return `the server is not the API port of a tailrace node: ${error.message}`;
  if (causeOf(error, BodyTooLargeError)) return error.message;
  if (isWebPage(error)) return `the server answered with a web page (${error.message})`;
  switch (error.kind) {
    case "unreachable":
      return `cannot connect to a node: ${error.message}`;
    case "lost":
      return `lost the connection to the node (${error.message})`;
    case "refused":
    case "aborted":
      return error.message;
  }
}

function hintOf(error: RequestError, credentials: Credentials): string {
  if (isUnknownServer(error)) return "Give the address of a node with --server";
  if (error.reason === "TRIM_PAST_SNAPSHOT") return "Trim less, save a later snapshot first, or add --drop-snapshot";
  if (isWebPage(error)) {
    if (error.code === Code.Unavailable) return "Check that the nodes behind the proxy are running";
    return "Check the address in --server. A proxy in front of the node may require another certificate (--cert, --key)";
  }
  switch (error.kind) {
    case "unreachable":
      // Only a refused connection shows that no node is running. Otherwise a node may hang, or a proxy may be at fault.
      if (isRefused(error))
        return 'Start a node with "tailrace serve", or give the address of a running node with --server';
      return (
        tlsHintOf(tlsProblem(error), credentials) ??
        "Check the address in --server, the node, and any proxy in front of it"
      );
    case "lost":
      return "A change may have taken effect all the same. Try again when the node is back";
    case "refused":
    case "aborted":
      return error.code === Code.Unauthenticated ? credentialHint(error.todo, credentials) : error.todo;
  }
}

function credentialHint(hint: string, credentials: Credentials): string {
  const shown = shownCredential(credentials);
  return shown === undefined ? hint : sentences(hint, `This command presented ${shown}`);
}

/** The hint for a TLS failure. */
export function tlsHintOf(problem: TlsProblem | undefined, { ca, cert } = givenCredentials()): string | undefined {
  switch (problem) {
    case "untrusted":
      if (ca === undefined) return "Give the file of the node's certificate authority with --ca";
      return `Check that ${ca} (--ca) contains the node's CA certificate, and that no certificate has expired`;
    case "expired":
      return 'Renew the certificate on the node with "tailrace certs renew"';
    case "not valid yet":
      return "Check the clocks of this machine and of the node";
    case "not for servers":
      return 'Start the node with a server certificate, which "tailrace certs issue server" creates';
    case "other host":
      return 'In --server, use a host that "tailrace certs show" lists, or issue a new server certificate with --host';
    case "client has none":
      return "Give your certificate with --cert and --key";
    case "client expired":
      return `Renew the certificate with "tailrace certs renew ${cert}"`;
    case "client rejected":
      if (cert === undefined) return "The server may require a client certificate: give yours with --cert and --key";
      return `Run "tailrace certs show ${cert}", and check that it is a valid client certificate from an authority that the server trusts`;
    case "closed":
      // A node never hangs up because of a client's certificate: it responds with an error.
      return "The node may have stopped: try again. If a proxy terminates TLS, check its backends, and whether it requires other --cert and --key";
    case "no agreement":
      return "Check which versions of TLS the server accepts, and whether it requires a certificate (--cert, --key)";
    case "no HTTP/2":
      return 'In nginx, add "http2" to the listen line ("http2 on;" since 1.25.1), and forward with grpc_pass';
    case "server has none":
      return "Use http:// in --server or TAILRACE_SERVER, or start the node with --tls-cert and --tls-key";
    case "server requires it":
      return "Use https:// in --server";
    case undefined:
      return undefined;
  }
}

/** Whether the server doesn't know the RPC: it is the peer port of a node, or not a node at all. */
export function isUnknownServer({ kind, detail, code }: RequestError): boolean {
  return kind === "refused" && detail === undefined && code === Code.Unimplemented;
}

/** Whether a node has answered that it doesn't know the RPC. */
export function isOlderNode(error: unknown): error is RequestError {
  return error instanceof RequestError && error.code === Code.Unimplemented && error.detail !== undefined;
}

/** Whether the response is a web page, from a proxy or another server. */
function isWebPage({ detail, cause }: RequestError): boolean {
  if (detail !== undefined || !(cause instanceof ConnectError)) return false;
  return cause.metadata.get("content-type")?.startsWith("text/html") === true;
}

export function requestExitCode(error: RequestError): number {
  if (isUnknownServer(error)) return exitCodes.failed;
  if (error.isPassing || error.kind === "unreachable") return exitCodes.unreachable;
  return error.code === Code.NotFound ? exitCodes.notFound : exitCodes.failed;
}

/** Joins sentences into one line, and adds missing full stops. */
export function sentences(...parts: readonly string[]): string {
  const stopped = parts.filter((part) => part !== "").map((part) => (/[.!?]$/.test(part) ? part : `${part}.`));
  return onOneLine(stopped.join(" "));
}
