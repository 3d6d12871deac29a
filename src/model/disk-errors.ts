/**
 * The two kinds of disk failure (docs/internals/disk.md). They are separate classes because they are handled in
 * opposite ways: a node that runs out of space rejects the append and keeps running, whereas any other failure stops
 * the node.
 * @module
 */
import { HintedError } from "../base/hinted-error.ts";

/** A write ran out of a resource before it was acknowledged. Its partial data can be truncated. */
export class NoSpaceError extends Error {
  override readonly name: string = "NoSpaceError";
  /**
   * The system's code, such as `ENOSPC` (volume full) or `EMFILE` (too many open files), or the node's own limit, such
   * as `free_space_reserve`.
   */
  readonly code: string | undefined;
  constructor(message: string, code?: string) {
    super(message);
    this.code = code;
  }
}

/**
 * Fatal: a write or sync failed, so the disk's content is unknown. It is never retried, and no later write is
 * acknowledged.
 */
export class DiskError extends Error {
  override readonly name = "DiskError";
  /** The system's error code, such as `EIO`, `EACCES` or `EROFS`. Undefined if the system reported no code. */
  readonly code: string | undefined;
  constructor(message: string, code?: string) {
    super(message);
    this.code = code;
  }
}

/** Whether a system error code of a read means that the stored bytes are lost, as on a bad sector. */
export function isBadMedium(code: string | undefined): boolean {
  return code === "EIO" || code === "EBADMSG" || code === "EUCLEAN";
}

/** The data folder is unusable: locked, not writable, corrupt or of another version. */
export class DataFolderError extends HintedError {
  override readonly name = "DataFolderError";
}
