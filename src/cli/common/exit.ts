/**
 * Exit codes, and the errors that end a command. Every command loads this module, so it imports next to nothing.
 * @module
 */

import type { ArchiveError } from "../../archive/archive-error.ts";
import { BackupError, isBackupFailure } from "../../backup/backup-error.ts";

/** Scripts depend on these codes, so they must never change. `--help` lists them. */
export const exitCodes = {
  ok: 0,
  failed: 1,
  usage: 2,
  unreachable: 3,
  notFound: 4,
  outcomeUnknown: 5,
  interrupted: 130,
  terminated: 143,
} as const;

/** Ends a command with a one-line message: what failed, why, and what to do. */
export class CommandError extends Error {
  override readonly name = "CommandError";
  readonly exitCode: number;

  constructor(message: string, exitCode: number = exitCodes.failed) {
    super(message);
    this.exitCode = exitCode;
  }
}

/** Standard output was closed (`| head`). The command ends successfully, without a message. */
export class OutputClosedError extends Error {
  override readonly name = "OutputClosedError";
}

/** Whether the error's message is complete, and can be shown to the user as it is. */
export function isExplained(error: unknown): error is CommandError | BackupError | ArchiveError {
  return error instanceof CommandError || isBackupFailure(error);
}

export function exitCodeOf(error: CommandError | BackupError | ArchiveError): number {
  if (error instanceof CommandError) return error.exitCode;
  if (error instanceof BackupError) return exitCodes[error.kind];
  return error.kind === "configuration" ? exitCodes.usage : exitCodes.failed;
}
