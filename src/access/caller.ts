import type { Clock } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import { anonymous, nodeItself, type Subject } from "./subject.ts";

/** The authenticated subject of a request, and the expiry of its credential. */
export interface Caller {
  readonly subject: Subject;
  /** The credential is rejected from this wall time on. */
  readonly expiresAtMicros: number;
  /** The expiry stated in the credential, without the clock tolerance. Absent if no tolerance applies. */
  readonly statedExpiryMicros?: number;
}

/**
 * The latest time at which a cookie or access token derived from the caller's credential may expire. This is the
 * credential's expiry without the tolerance for clock skew.
 * @throws {TailraceError} `unauthenticated`: that time has passed.
 */
export function grantsEndMicros(caller: Caller, clock: Clock): number {
  const { statedExpiryMicros = caller.expiresAtMicros } = caller;
  if (statedExpiryMicros > clock.nowMicros()) return statedExpiryMicros;
  throw new TailraceError("unauthenticated", {
    what: "Cannot serve the request",
    why: "the caller's token has expired, so it can't be used to begin a session or to create an access token",
    todo: "Get a new token from the issuer",
  });
}

/** Caches encoded callers, because all requests of a connection with a client certificate share one `Caller`. */
const encoded = new WeakMap<Caller, string>();

/** An older node would ignore a scope. It sees this subject instead, which may do nothing, and renews no call. */
const powerless: Subject = {
  name: "scoped",
  roles: [],
  isAdministrator: false,
  limits: { operations: [], streams: [] },
};

/** Encodes a caller as a header value for another node. The credential is not included. */
export function encodeCaller(caller: Caller): string {
  const known = encoded.get(caller);
  if (known !== undefined) return known;
  const { subject } = caller;
  const json = JSON.stringify(
    subject.scope === undefined ? caller : { ...caller, subject: powerless, scoped: subject },
  );
  // Escaping punctuation too could triple the size of a scope.
  const value = json.replace(/[^!-~]+|%/g, (text) => encodeURIComponent(text));
  encoded.set(caller, value);
  return value;
}

/** @param value The result of `encodeCaller` on a node of this cluster. */
export function decodeCaller(value: string): Caller {
  const { scoped, ...caller }: Caller & { readonly scoped?: Subject } = JSON.parse(decodeURIComponent(value));
  return scoped === undefined ? caller : { ...caller, subject: scoped };
}

/** The identity of a node's own requests to other nodes. */
export const nodeIdentity = encodeCaller({ subject: nodeItself, expiresAtMicros: Number.MAX_SAFE_INTEGER });

/** A caller without a credential. */
export const anonymousCaller: Caller = { subject: anonymous, expiresAtMicros: Number.MAX_SAFE_INTEGER };
