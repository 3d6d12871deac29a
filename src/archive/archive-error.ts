/** The parts of a message, each without its final full stop. */
export interface ArchiveWords {
  /** What failed, and why. */
  readonly why: string;
  readonly hint?: string;
}

export function sentencesOf({ why, hint }: ArchiveWords): string {
  return hint === undefined ? `${why}.` : `${why}. ${hint}.`;
}

/** A store or a backup can't be used. The message says what failed, why, and what to do. */
export class ArchiveError extends Error {
  override readonly name = "ArchiveError";
  /**
   * - `configuration`: the store's address, credentials or authorities are invalid, so no request was made.
   * - `denied`: the server has rejected the credentials.
   * - `location`: the store doesn't have this cluster's archive.
   */
  readonly kind: "failure" | "configuration" | "denied" | "location";
  readonly words: ArchiveWords;

  constructor(words: ArchiveWords, kind: ArchiveError["kind"] = "failure") {
    super(sentencesOf(words));
    this.words = words;
    this.kind = kind;
  }
}
