/**
 * Turns an error into a one-line message and an exit code.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { type TlsProblem, tlsProblem } from "../base/http2-errors.ts";
import { RequestError } from "../client/index.ts";
import { givenCredentials, shownCredential } from "./credentials.ts";
import { CommandError, exitCodes, OutputClosedError } from "./exit.ts";
import { onOneLine } from "./one-line.ts";

/** How a command ends: its line on stderr (may be empty) and its exit code. */
export interface Ending {
  readonly message: string;
  readonly exitCode: number;
  /** Why a node rejected the request, as docs/errors.md names it. */
  readonly reason?: string | undefined;
}

/** The message and exit code for an error that ended a command. */
export function endingOf(error: unknown): Ending {
  if (error instanceof OutputClosedError) return { message: "", exitCode: exitCodes.ok };
  if (error instanceof CommandError) return { message: error.message, exitCode: error.exitCode };
  if (error instanceof RequestError)
    return { message: requestMessage(error), exitCode: requestExitCode(error), reason: error.reason };
  if (hasHint(error)) return { message: sentences(error.message, error.todo), exitCode: exitCodes.failed };
  const stack = error instanceof Error ? (error.stack ?? error.message) : String(error);
  return { message: `this is a bug in tailrace, please report it: ${stack}`, exitCode: exitCodes.failed };
}

/** Whether the error has a hint in `todo`, as the errors about an unusable data folder or port do. */
function hasHint(error: unknown): error is Error & { readonly todo: string } {
  return error instanceof Error && "todo" in error && typeof error.todo === "string";
}

/** A request's failure and its hint, in one line. */
export function requestMessage(error: RequestError): string {
  return sentences(whatFailed(error), hintOf(error));
}

/** Describes the failure, without a hint on what to do. */
export function whatFailed(error: RequestError): string {
  if (isUnknownServer(error)) return `the server is not the API port of a tailrace node: ${error.message}`;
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

function hintOf(error: RequestError): string {
  if (isUnknownServer(error)) return "Give the address of a node with --server";
  if (isWebPage(error)) {
    if (error.code === Code.Unavailable) return "Check that the nodes behind the proxy are running";
    return "Check the address that --server gives, and any proxy in front of the node: it may require another certificate (--cert, --key)";
  }
  switch (error.kind) {
    case "unreachable":
      return (
        tlsHintOf(tlsProblem(error)) ??
        'Start one with "tailrace serve", or give the address of another one with --server'
      );
    case "lost":
      return "Try again when the node is back";
    case "refused":
    case "aborted":
      return error.code === Code.Unauthenticated ? credentialHint(error.todo) : error.todo;
  }
}

function credentialHint(todo: string): string {
  const shown = shownCredential();
  return shown === undefined ? todo : sentences(todo, `This command showed ${shown}`);
}

/** The hint for a TLS failure. */
export function tlsHintOf(problem: TlsProblem | undefined): string | undefined {
  const { ca, cert } = givenCredentials();
  switch (problem) {
    case "untrusted":
      if (ca === undefined) return "Give the file of the node's certificate authority with --ca";
      return `Check that ${ca} (--ca) has the node's authority, and that the certificate has not expired`;
    case "expired":
      return 'Renew it on the node with "tailrace certs renew"';
    case "not valid yet":
      return "Check the clocks of this machine and of the node";
    case "not for servers":
      return 'Start the node with one for servers: "tailrace certs issue server" makes it';
    case "other host":
      return 'Use one of those in --server: "tailrace certs show" lists them. Or make a certificate with --host';
    case "client has none":
      return "Give yours with --cert and --key";
    case "client expired":
      return `Renew it with "tailrace certs renew ${cert}"`;
    case "client rejected":
    case "closed":
      if (cert === undefined) return "It may serve only clients with a certificate: give yours with --cert and --key";
      return `Check with "tailrace certs show ${cert}" whether it is valid, for a client, and from an authority that the server trusts`;
    case "no agreement":
      return "Check which versions of TLS the server accepts, and whether it requires a certificate (--cert, --key)";
    case "no HTTP/2":
      return 'In nginx, add "http2" to the listen line ("http2 on;" since 1.25.1), and forward with grpc_pass';
    case "server has none":
      return "Use http:// in --server, or start the node with --tls-cert and --tls-key";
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
