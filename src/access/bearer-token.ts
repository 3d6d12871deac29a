import { TokenError } from "./token-error.ts";

/** RFC 6750: the characters of a token, then padding. */
const credentials = /^bearer +([\w\-.~+/]+=*)$/i;

/**
 * The bearer token of a request; undefined if it has no `authorization` header.
 * @param headers Every value of `authorization`. Node's `IncomingMessage.headers` has only the first: use
 * `headersDistinct`.
 * @throws {TokenError} "malformed": several headers, several credentials in one, a scheme other than Bearer, or no
 * token.
 */
export function bearerToken(headers: readonly string[]): string | undefined {
  const [header] = headers;
  if (header === undefined) return undefined;
  // Reject multiple credentials: a proxy and the node might each pick a different one.
  if (headers.length > 1 || header.includes(",")) {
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
