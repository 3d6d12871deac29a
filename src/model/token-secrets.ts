/**
 * Hides the secrets of tokens and subscriptions in output. A user may paste one in place of an id or a name, and an
 * error message would then quote it.
 * @module
 */

/** Matches the public part of an access token or a JWT, followed by all or part of its secret or signature. */
const secrets = /(tailrace_[0-9a-f]{8,}_|(?<![\w-])eyJ[\w-]*\.eyJ[\w-]*\.)[\w-]+/gi;

/** Matches a subscription's signing secret. It has at least 32 characters, so a name such as `whsec_events` is none. */
const signingSecrets = /whsec_[A-Za-z0-9+/]{32,}=*/g;

/** Replaces each secret with `…`. */
export function withoutTokenSecrets(text: string): string {
  return text.replace(secrets, "$1…").replace(signingSecrets, "whsec_…");
}
