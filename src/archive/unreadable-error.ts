import { formatBytes } from "../base/units.ts";
import { ArchiveError, type ArchiveWords } from "./archive-error.ts";

/** S3's code for an intact object whose storage class can't be read directly. */
export const coldCode = "InvalidObjectState";
/** The `fault` of such an object. */
export const coldFault: string = `unreadable: ${coldCode}`;
export const coldHint =
  'Bring such objects back with "aws s3api restore-object", and remove the lifecycle rule that moves them to a cold storage class';

/** An error that concerns only one object of a store. The other objects may be readable. */
export class UnreadableError extends ArchiveError {
  /** The code of the system or the server. */
  readonly why: string;

  constructor(words: ArchiveWords, why: string) {
    super(words);
    this.why = why;
  }

  get isCold(): boolean {
    return this.why === coldCode;
  }

  /** Continues the sentence "The object is". */
  get fault(): string {
    return this.isCold ? coldFault : `unreadable: ${this.why}`;
  }
}

/** @param location A path or a URL. */
export function tooLarge(location: string, maxBytes: number): UnreadableError {
  const why = `it is larger than the limit of ${formatBytes(maxBytes)}`;
  return new UnreadableError(
    { why: `Cannot read ${location}: ${why}`, hint: "Check whether another program wrote it" },
    "EFBIG",
  );
}
