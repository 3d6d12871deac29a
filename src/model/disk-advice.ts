/** Explains a failed disk operation, and what to do about it. Shared by errors, log lines and the command line. */
export interface DiskAdvice {
  /** Completes "Cannot ...: ". It never contains a path of the node's machine. */
  readonly why: string;
  readonly todo: string;
}

/** Code of a `NoSpaceError` when a volume has no free inode. The system reports that as ENOSPC, like a full disk. */
export const noInodes = "ENOSPC_INODES";

/** Code of a `NoSpaceError` when appends would use the space that is reserved for deletions and restarts. */
export const freeSpaceReserve = "free_space_reserve";

/** Code of a `NoSpaceError` when a leader could only commit an append by using that space on its followers. */
export const votersAtReserve = "voters_at_reserve";

/** Code of a `NoSpaceError` when the journal's snapshots have no room for another log, and none could be packed. */
export const snapshotRoom = "journal_snapshot_max_bytes";

/** Code of a `DiskError` when the program that locks a data folder is not installed. */
export const noFlock = "no_flock";

const freeUpSpace =
  "Free up space on the volume of the node's data folder, then try again. Reads and deletions still work";

/**
 * @param code The `code` of a `NoSpaceError` or `DiskError`: the system's error code, or the name of a tailrace limit.
 */
export function diskAdvice(code: string | undefined): DiskAdvice {
  switch (code) {
    case freeSpaceReserve:
      return { why: "the node's disk has less free space than the limit free_space_reserve", todo: freeUpSpace };
    case votersAtReserve:
      return {
        why: "no majority of the stream's voters is reachable and has more free space than the limit free_space_reserve",
        todo: "Free up space on the full nodes, then try again. Reads and deletions still work",
      };
    case snapshotRoom:
      return {
        why: "more streams are in use than the node's journal has room for (journal_snapshot_max_bytes)",
        todo: "Try again. If this persists, check the node's free space and inodes, or raise its journal_file_bytes",
      };
    case "ENOSPC":
      return { why: "the node's disk is full (ENOSPC)", todo: freeUpSpace };
    case noInodes:
      return {
        why: "the node's disk has no free inodes for new files (ENOSPC)",
        todo:
          "Delete files or streams on the volume of the node's data folder, or use a file system with more inodes: " +
          "df -i shows how many are free",
      };
    case "EDQUOT":
      return {
        why: "the disk quota of the user that runs the node is used up (EDQUOT)",
        todo: "Raise the quota, or delete files of that user on the volume of the node's data folder",
      };
    case "EFBIG":
      return {
        why: "a file has reached the size limit of the node's process (EFBIG)",
        todo: "Raise the node's limit on file sizes: ulimit -f, or LimitFSIZE in systemd",
      };
    case "EMFILE":
      return {
        why: "the node has too many files open (EMFILE)",
        todo: "Raise the node's limit on open files: ulimit -n, or LimitNOFILE in systemd",
      };
    case "ENFILE":
      return {
        why: "the node's machine has too many files open (ENFILE)",
        todo: "Raise fs.file-max on that machine, or stop the programs that hold many files open",
      };
    case "EROFS":
      return {
        why: "the node's disk is mounted read-only (EROFS)",
        todo: "Remount it read-write. Linux also makes a disk read-only after errors: see dmesg, and check the file system",
      };
    case "EACCES":
    case "EPERM":
      return {
        why: `the user that runs the node lacks write permission (${code})`,
        todo: "Give the user that runs the node read and write access to the data folder, or choose another folder",
      };
    case noFlock:
      return {
        why: "the node's machine doesn't have the flock program",
        todo: "Install the package util-linux or busybox, and check that flock is in the PATH of this process",
      };
    case "EIO":
      return {
        why: "the node's disk reported an error (EIO)",
        todo: "See dmesg, and replace the disk if it fails again. No write after the error was acknowledged",
      };
    case undefined:
      return { why: "the node's disk is full", todo: freeUpSpace };
    default:
      return { why: `the disk operation failed (${code})`, todo: "Check the disk of the node's data folder" };
  }
}
