/**
 * A position in the numbered changes of a node, from which a peer continues its poll. The numbers start again with each
 * process, so a node answers the cursor of another process with everything.
 */
export interface ChangeCursor {
  /** When the process started. */
  readonly startedMicros: number;
  readonly change: number;
}
