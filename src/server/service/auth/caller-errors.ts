/**
 * Errors for callers that are not admitted.
 * @module
 */
import { type ErrorFacts, TailraceError } from "../../../model/errors.ts";

const cannot = "Cannot serve the request";

const retryAfterMs = 1_000;

/** The kinds of credentials that a node is configured to verify. It can always verify the cluster's access tokens. */
export interface CheckedCredentials {
  readonly certificates: boolean;
  /** Whether the node verifies JWTs. */
  readonly tokens: boolean;
}

/** The error for a request without a credential. */
export function noCredential(checked: CheckedCredentials, facts: Pick<ErrorFacts, "stream"> = {}): TailraceError {
  if (!checked.certificates && !checked.tokens) {
    return unauthenticated(
      "this node can't authenticate callers, because it was started without --client-ca and --jwt-keys",
      "Restart it with --tls-cert, --tls-key and --client-ca, or with --jwt-keys. Until then, call another node",
      facts,
    );
  }
  const token = 'a token in the header "authorization: Bearer TOKEN" (tailrace --token-file)';
  const todo = checked.certificates
    ? `Connect with a client certificate (tailrace --cert and --key), or send ${token}`
    : `Send ${token}`;
  return unauthenticated("the caller is not authenticated", todo, facts);
}

/** The error for a direct request to a node that accepts requests only from proxies. */
export function proxiesBypassed(): TailraceError {
  return new TailraceError("denied", {
    what: cannot,
    why: "this node has no certificate, so it accepts requests only from its --trusted-proxies and its own machine",
    todo: "Call it through a proxy",
  });
}

/**
 * The error while the node can't authorize callers, because it may not have the access policy yet.
 * @param isOnCopy The node will never get the policy, because it runs on a copied data folder.
 */
export function policyUnknown(isOnCopy: boolean): TailraceError {
  const words = isOnCopy
    ? {
        // Keep the reason vague: this caller may not be an administrator.
        why: "the node cannot join its cluster",
        todo: "Call another node. This node's log gives the reason and the remedy",
      }
    : {
        why: "the node is starting or has found no leader, and may not know the access policy yet",
        todo: "Try again in a moment, or call another node. If this persists, see the node's log",
      };
  return cannotAuthenticateYet(words.why, words.todo);
}

/** The error for a credential that expired after it was accepted. */
export function expired(): TailraceError {
  return unauthenticated("the caller's credential has expired", "Retry with a new credential");
}

export function unauthenticated(why: string, todo: string, facts: ErrorFacts = {}): TailraceError {
  return new TailraceError("unauthenticated", { what: cannot, why, todo }, facts);
}

export function cannotAuthenticateYet(why: string, todo: string): TailraceError {
  return new TailraceError("not_ready", { what: cannot, why, todo }, { retryAfterMs });
}
