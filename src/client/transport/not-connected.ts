import { isPermanent, tlsProblem } from "../../base/http2-errors.ts";
import { NotConnectedError } from "../common/errors.ts";

/** The error of an HTTP/2 client that could not connect. It is classified here, so that pages don't load TLS codes. */
export function notConnectedError(message: string, cause: unknown): NotConnectedError {
  const error = new NotConnectedError(message, { cause });
  const problem = tlsProblem(cause);
  // A load balancer without a node may end a handshake, too.
  const isMismatch = problem !== "closed" && problem !== "no agreement";
  const todo =
    problem === "closed"
      ? "Check that the node is running, and that any proxy in front of it accepts this client"
      : "Check the URL's scheme, and the certificates passed to http2()";
  if (problem) error.tls = { isMismatch, isPermanent: isPermanent(problem), todo };
  return error;
}
