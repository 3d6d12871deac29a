import { ArchiveError } from "./archive-error.ts";

/** An error that concerns only one object of a store. The other objects may be readable. */
export class UnreadableError extends ArchiveError {
  /** The code of the system or the server. */
  readonly why: string;

  constructor(message: string, why: string) {
    super(message);
    this.why = why;
  }
}
