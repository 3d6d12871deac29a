/**
 * A stamp shows a leader that a request was not sent before the last change of its subject: see `stream/stamps.ts`.
 * @module
 */

/** The header of a request that has a stamp. */
export const stampHeader = "tailrace-stamp";
/** The stamp of a sender that has none yet. No leader accepts it. */
export const noStamp = "0";
/** Limit on the new stamps that a call tries. Each rejection after the first means that a rival's change has succeeded. */
export const stampTriesMax = 1_000;
/** No stream of a client has this id. So a request with it changes nothing, and its error has the stream's id. */
export const unknownStreamId = 0;
