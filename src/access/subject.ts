import { holderOf } from "../model/holder.ts";
import { isOperation } from "./operations.ts";
import type { Scope, ScopeEntry } from "./scope.ts";

/** The caller of a request, as identified by its credential. Immutable. */
export interface Subject {
  /**
   * Starts with the kind of credential, so that a token can't impersonate a certificate: `cert:NAME`,
   * `jwt:ISSUER:SUBJECT` or `token:ID`. Only `anonymous` and `nodeItself` have no credential.
   */
  readonly name: string;
  /** Roles in the credential. The policy may give the subject more. */
  readonly roles: readonly string[];
  /**
   * Whether the subject's certificate has the administrator role. An administrator needs no rule, but can still be
   * blocked.
   */
  readonly isAdministrator: boolean;
  /** The certificate's serial number, as `serialNumberOf()` returns it. Absent for other credentials. */
  readonly serialNumber?: string;
  /**
   * Fingerprints of the keys that vouch for the credential: the key of a JWT, or those of a certificate's issuers. The
   * credential counts while any of them is trusted. Absent for other credentials, and if they were not recorded.
   */
  readonly signers?: readonly string[];
  /** The string claims of a JWT that the policy's patterns named when it was verified. Absent if there are none. */
  readonly claims?: Readonly<Record<string, string>>;
  /** The scope of a JWT. Absent if it has none, and for other credentials. */
  readonly scope?: Scope;
  /** The limits of an access token. Absent for other credentials. */
  readonly limits?: ScopeEntry;
  /**
   * The creator of an access token, as identified when the token was created. The token has the creator's rights,
   * restricted by `limits`.
   */
  readonly creator?: Omit<Subject, "limits" | "creator">;
}

/** A caller without a credential. */
export const anonymous: Subject = { name: "anonymous", roles: [], isAdministrator: false };

/** The subject of requests that a node makes for itself. No credential yields it, and no policy blocks it. */
export const nodeItself: Subject = { name: "node", roles: [], isAdministrator: true };

/** An estimate of the memory that a cache needs for a subject. Scopes and roles make it vary a hundredfold. */
export function subjectBytes(subject: Subject): number {
  return 512 + 2 * JSON.stringify(subject).length;
}

/** A later version may have stored operations that this one doesn't know. */
interface StoredSubject extends Omit<Subject, "scope"> {
  readonly scope?: readonly Readonly<Record<keyof ScopeEntry, readonly string[]>>[];
}

/** The subject that has created a token, a subscription or a dead-letter route. */
export function storedSubject({ scope, ...identity }: StoredSubject): Subject {
  if (scope === undefined) return identity;
  return {
    ...identity,
    scope: scope.map(({ operations, streams }) => ({ operations: operations.filter(isOperation), streams })),
  };
}

export function isFromJwt({ name }: Pick<Subject, "name">): boolean {
  return name.startsWith("jwt:");
}

/**
 * The name under which a subject's requests are counted for per-client quotas. An access token counts under its
 * creator's name, so that creating more tokens doesn't multiply the quotas. Undefined for an anonymous caller.
 */
export function clientOf(subject: Subject): string | undefined {
  return subject.name === anonymous.name ? undefined : holderOf(subject.creator ?? subject);
}
