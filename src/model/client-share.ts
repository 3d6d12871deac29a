/**
 * A client's share of a budget. It depends on how much is free, so one client can use most of an idle node, and busy
 * clients end up with equal parts (Choudhury and Hahne, "Dynamic queue length thresholds", 1998).
 * @module
 */

/** A call that holds memory gives way to others once its client has neither sent nor read for this long. */
export const stalledAfterMs = 2_000;

/**
 * Whether a client may hold `heldBytes` if that leaves `freeBytes`. The first client gets three quarters of a budget,
 * and the next one three quarters of the rest.
 */
export function isWithinShare(heldBytes: number, freeBytes: number): boolean {
  return heldBytes <= 3 * freeBytes;
}
