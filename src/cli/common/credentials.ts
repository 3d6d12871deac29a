import type { TlsPaths } from "../../base/tls-options.ts";
import type { BearerToken } from "./bearer-token.ts";
import { notice } from "./notice.ts";

/** The credentials that the command line presents to nodes, and the authorities that it trusts. */
export interface Credentials extends Partial<TlsPaths> {
  readonly token?: BearerToken | undefined;
  /** No address of the command uses TLS, so the certificate is never presented. */
  readonly isWithoutTls?: boolean;
}

let given: Credentials = {};

/** Sets the credentials for all later connections. */
export function useCredentials(credentials: Credentials): void {
  given = credentials;
}

export function givenCredentials(): Credentials {
  return given;
}

/** Explains an empty list, because a node omits the items that the caller may not read. */
export function noticeNoneReadable(noun: string): void {
  if (shownCredential() !== undefined) notice(`found no ${noun} that you have permission to read`);
}

/** Describes the certificate or token in use, for messages. Undefined if there is none. */
export function shownCredential({ token, cert, isWithoutTls } = given): string | undefined {
  if (token !== undefined) return `the token in ${token.source}`;
  return cert !== undefined && isWithoutTls ? `no credential, because ${cert} needs https:// in --server` : cert;
}
