import { TokenError } from "./token-error.ts";

/** RFC 6750: the characters of a token, then padding. */
const credentials = /^bearer +([\w\-.~+/]+=*)$/i;

/**
 * Extracts the token from an `authorization` header.
 * @param header The header's value. If a request has several such headers, pass their values joined with commas.
 * @throws {TokenError} "malformed": several credentials, a scheme other than Bearer, or no token.
 */
export function bearerToken(header: string): string {
  // Reject multiple credentials: a proxy and the node might each pick a different one.
  if (header.includes(",")) {
    throw new TokenError(
      "malformed",
      "the request has several credentials",
      "Send one authorization header with one token",
    );
  }
  const token = credentials.exec(header)?.[1];
  if (token === undefined) {
    throw new TokenError(
      "malformed",
      "the authorization header has no bearer token",
      "Send `authorization: Bearer TOKEN`",
    );
  }
  return token;
}
