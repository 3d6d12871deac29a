/** A store or a backup can't be used. The message says what failed, why, and what to do. */
export class ArchiveError extends Error {
  override readonly name = "ArchiveError";
  /**
   * - `configuration`: the store's address, credentials or authorities are invalid, so no request was made.
   * - `denied`: the server has rejected the credentials.
   * - `location`: the store doesn't have this cluster's archive.
   */
  readonly kind: "failure" | "configuration" | "denied" | "location";

  constructor(message: string, kind: ArchiveError["kind"] = "failure") {
    super(message);
    this.kind = kind;
  }
}
