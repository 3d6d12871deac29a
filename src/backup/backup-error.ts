import { ArchiveError } from "../archive/archive-error.ts";

/** A backup can't be made or restored. The message says what failed, why, and what to do. */
export class BackupError extends Error {
  override readonly name = "BackupError";
  readonly kind: "failed" | "usage" | "unreachable" | "notFound";

  constructor(message: string, kind: BackupError["kind"] = "failed") {
    super(message);
    this.kind = kind;
  }
}

/** Whether a backup or its store has failed, as opposed to a bug. */
export function isBackupFailure(error: unknown): error is BackupError | ArchiveError {
  return error instanceof BackupError || error instanceof ArchiveError;
}
