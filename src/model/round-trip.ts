/**
 * How timeouts between nodes depend on the round-trip time. They are tuned for near nodes, and get *slack* for far ones.
 * @module
 */

/** Timeouts allow for this round-trip time without any slack. */
export const nearRoundTripMaxMs = 250;
/** The longest round trip that nodes are designed for: 1.5 s on the way, and some time in the queues of a busy link. */
export const roundTripMaxMs = 2_500;
/** Limit for the slack of a timeout. */
export const slackMaxMs = 10_000;

/** Returns the slack for a node at this distance. It covers a few retransmissions by TCP. */
export function slackMs(roundTripMs: number): number {
  return Math.min(4 * Math.max(roundTripMs - nearRoundTripMaxMs, 0), slackMaxMs);
}
