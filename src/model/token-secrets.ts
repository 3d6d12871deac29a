/**
 * Hides token secrets in output. A user may paste a token in place of an id or a name, and an error message would then
 * quote the token.
 * @module
 */

/** Matches the public part of an access token or a JWT, followed by all or part of its secret or signature. */
const secrets = /(tailrace_[0-9a-f]{8,}_|(?<![\w-])eyJ[\w-]*\.eyJ[\w-]*\.)[\w-]+/gi;

/** Replaces each secret with `…`. */
export function withoutTokenSecrets(text: string): string {
  return text.replace(secrets, "$1…");
}
