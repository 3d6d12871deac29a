/**
 * When a stream expires. Times are microseconds since 1970, by the clock on which the voters agree.
 *
 * An idle lifetime T restarts with each renewal, which is a record in the catalogue. Not every use is recorded:
 * - a use within T/20 of the last renewal needs none;
 * - a later use asks for one in the background;
 * - an append that comes more than T/10 and half a second after the last renewal waits for the next one.
 * The stream expires 1.1 T and a second after its last renewal, so a record is always kept for T after its append.
 * Outages since that renewal defer the expiry: see `uptime.ts`.
 * @module
 */
import type { StreamSettings } from "./stream-settings.ts";

export interface Lifetime {
  /** 0 for an idle lifetime, unless a quota bounds it. The earlier end then counts. */
  readonly expiresAtMicros: number;
  /** 0 for a fixed time. */
  readonly idleTtlS: number;
  /** 0 if unknown: the stream doesn't expire before its next renewal. */
  readonly renewedMicros: number;
  /** The catalogue has recorded the expiry, and the stream is being deleted. */
  readonly hasExpired: boolean;
}

/** Time for a renewal to reach the catalogue's leader, and for an append to be committed. */
const transitMicros = 1e6;
const never = Number.POSITIVE_INFINITY;

/** The lifetime of a new stream. Undefined if it never expires. */
export function lifetimeOf({ expiresAt, idleTtlS }: StreamSettings, nowMicros = 0): Lifetime | undefined {
  if (expiresAt === 0 && idleTtlS === 0) return undefined;
  return { expiresAtMicros: expiresAt, idleTtlS, renewedMicros: idleTtlS === 0 ? 0 : nowMicros, hasExpired: false };
}

/** Whether a stream's own settings suggest that it ends soon. */
export function isShortLived({ idleTtlS, expiresAt, writerTimeoutS }: Partial<StreamSettings>): boolean {
  return Boolean(idleTtlS || expiresAt || writerTimeoutS);
}

/** When the catalogue's leader deletes the stream, unless it is renewed. Undefined if that is not known. */
export function deadlineOf(lifetime: Lifetime, lostMicros = 0): number | undefined {
  const keptUntil = keptUntilOf(lifetime, lostMicros);
  if (keptUntil === undefined || lifetime.idleTtlS === 0) return keptUntil;
  // rule deadline-covers-unrecorded-uses: otherwise a use soon after a renewal would not count
  return Math.min(keptUntil + lifetime.idleTtlS * 1e5 + transitMicros, lifetime.expiresAtMicros || never);
}

/** The time until which clients can count on the stream. Undefined if that is not known. */
export function keptUntilOf(
  { expiresAtMicros, idleTtlS, renewedMicros }: Lifetime,
  lostMicros: number,
): number | undefined {
  if (idleTtlS === 0) return expiresAtMicros;
  return renewedMicros === 0
    ? undefined
    : Math.min(renewedMicros + lostMicros + idleTtlS * 1e6, expiresAtMicros || never);
}

/** Whether the stream is gone for clients, although its deletion may not be complete. */
export function isOver({ hasExpired, expiresAtMicros }: Lifetime, nowMicros = 0): boolean {
  return hasExpired || (expiresAtMicros > 0 && expiresAtMicros <= nowMicros);
}

/** How urgently a use at `nowMicros` needs a renewal. If the time is unknown, it needs one at once. */
export function renewalNeed(lifetime: Lifetime, nowMicros: number | undefined): "none" | "soon" | "now" {
  const { idleTtlS, renewedMicros } = lifetime;
  if (idleTtlS === 0) return "none";
  if (nowMicros === undefined || renewedMicros === 0) return "now";
  const ageMicros = nowMicros - renewedMicros;
  if (nowMicros <= renewalDueMicros(lifetime)) return "none";
  return ageMicros <= idleTtlS * 1e5 + transitMicros / 2 ? "soon" : "now";
}

/** Up to this time, a use needs no renewal. */
export function renewalDueMicros({ idleTtlS, renewedMicros }: Lifetime): number {
  return renewedMicros + idleTtlS * 5e4;
}

/**
 * The lifetime after a renewal. The time never decreases, because an append may have relied on it. It always changes,
 * which voids an expiry that was decided before the renewal.
 */
export function renewed(lifetime: Lifetime, nowMicros: number): Lifetime {
  return { ...lifetime, renewedMicros: nowMicros === 0 ? 0 : Math.max(nowMicros, lifetime.renewedMicros + 1) };
}
