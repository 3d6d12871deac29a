/**
 * Why a stream was closed.
 * @module
 */

/** The reasons that a caller may give. Only the cluster closes a stream as abandoned. */
export const givenCloseReasons = ["done", "stopped", "failed"] as const;

/** In the order of their numbers, in a batch's flags and in `tailrace.v1.CloseReason`. */
export const closeReasons = ["done", "stopped", "failed", "abandoned"] as const;

/** How a stream has ended: complete, stopped on purpose, after an error of its writer, or after its writer timeout. */
export type CloseReason = (typeof closeReasons)[number];
export type GivenCloseReason = (typeof givenCloseReasons)[number];

/** For messages: "closed" if the stream is done, otherwise for example "closed as failed". */
export function closedAs(reason: CloseReason): string {
  return reason === "done" ? "closed" : `closed as ${reason}`;
}
