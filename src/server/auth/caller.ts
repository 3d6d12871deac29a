import { nodeItself, type Subject } from "../../access/subject.ts";
import { TailraceError } from "../../base/errors.ts";
import type { Clock } from "../../host/clock.ts";

/** Who makes a request, and until when. */
export interface Caller {
  readonly subject: Subject;
  /** The credential is rejected from this wall time on. */
  readonly expiresAtMicros: number;
  /** When the credential itself says that it expires. Absent if that is no earlier. */
  readonly statedExpiryMicros?: number;
}

/**
 * Until when a cookie or access token may last that the caller gets for its credential. The clock tolerance is not passed on.
 * @throws {TailraceError} `unauthenticated`: that time is over.
 */
export function grantsEndMicros(caller: Caller, clock: Clock): number {
  const { statedExpiryMicros = caller.expiresAtMicros } = caller;
  if (statedExpiryMicros > clock.nowMicros()) return statedExpiryMicros;
  throw new TailraceError("unauthenticated", {
    what: "Cannot serve the request",
    why: "the caller's token has expired, and is only accepted for a moment because clocks differ",
    todo: "Get a new one from the issuer",
  });
}

/** Callers that were encoded: those of certificates make many requests. */
const encoded = new WeakMap<Caller, string>();

/** A caller as the value of a header, for another node. It has no credential. */
export function encodeCaller(caller: Caller): string {
  const known = encoded.get(caller) ?? encodeURIComponent(JSON.stringify(caller));
  encoded.set(caller, known);
  return known;
}

/** @param value From a node of the cluster, which `encodeCaller` has made. */
export function decodeCaller(value: string): Caller {
  return JSON.parse(decodeURIComponent(value));
}

/** The identity of a node's own requests to other nodes. */
export const nodeIdentity = encodeCaller({ subject: nodeItself, expiresAtMicros: Number.MAX_SAFE_INTEGER });
