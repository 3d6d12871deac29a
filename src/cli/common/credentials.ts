import type { TlsPaths } from "../../base/tls-options.ts";
import type { BearerToken } from "./bearer-token.ts";

/** The credentials that the command line presents to nodes, and the authorities that it trusts. */
export interface Credentials extends Partial<TlsPaths> {
  readonly token?: BearerToken | undefined;
}

let given: Credentials = {};

/** Sets the credentials for all later connections. */
export function useCredentials(credentials: Credentials): void {
  given = credentials;
}

export function givenCredentials(): Credentials {
  return given;
}

/** Describes the certificate or token in use, for messages. Undefined if there is none. */
export function shownCredential(): string | undefined {
  const { token, cert } = given;
  return token === undefined ? cert : `the token in ${token.source}`;
}
