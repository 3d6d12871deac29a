import { HintedError } from "../base/hinted-error.ts";

/** Why a bearer token is rejected. All reasons except `key_set_unavailable` mean that the token itself is invalid. */
export type TokenErrorReason =
  | "expired"
  | "revoked"
  | "not_yet_valid"
  | "wrong_audience"
  | "wrong_issuer"
  | "unknown_key"
  | "bad_signature"
  | "malformed"
  | "key_set_unavailable";

/**
 * A rejected bearer token. The message and the hint are safe to log and to send to an unauthenticated caller: they may
 * name a claim, but never quote the token's contents or the node's settings.
 */
export class TokenError extends HintedError {
  override readonly name = "TokenError";
  readonly reason: TokenErrorReason;

  constructor(reason: TokenErrorReason, message: string, hint: string) {
    super(message, hint);
    this.reason = reason;
  }
}
