/** What a refused call to the disk means, and what to do about it: for errors, log lines and the command line alike. */
export interface DiskAdvice {
  /** Completes "Cannot ...: ". Names no path of the node's machine. */
  readonly why: string;
  readonly todo: string;
}

/** Code of a `NoRoomError` where a volume has no inode left for a new file. The system calls that ENOSPC, as a full disk. */
export const noInodes = "ENOSPC_INODES";

/** Code of a `NoRoomError` where appends would use the free space that is kept for deletions and restarts. */
export const freeSpaceReserve = "free_space_reserve";

/** Code of a `DiskError` where the program that locks a data folder is not installed. */
export const noFlock = "no_flock";

const freeSpace = "Free space on the volume of the node's data folder, then try again. Reads and deletions still work";

/** @param code What the system called it, or the name of a limit of ours; as `NoRoomError` and `DiskError` have it. */
export function diskAdvice(code: string | undefined): DiskAdvice {
  switch (code) {
    case freeSpaceReserve:
      return { why: "the node's disk has less free space than the limit free_space_reserve", todo: freeSpace };
    case "ENOSPC":
      return { why: "the node's disk is full (ENOSPC)", todo: freeSpace };
    case noInodes:
      return {
        why: "the node's disk has no free inodes for new files (ENOSPC)",
        todo:
          "Delete files on the volume of the node's data folder, streams too, or use a file system with more inodes: " +
          "df -i shows them",
      };
    case "EDQUOT":
      return {
        why: "the disk quota of the user that runs the node is used up (EDQUOT)",
        todo: "Raise the quota, or delete files of that user on the volume of the node's data folder",
      };
    case "EFBIG":
      return {
        why: "the node may not write such large files (EFBIG)",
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
        todo: "Raise fs.file-max on that machine, or stop what has them open",
      };
    case "EROFS":
      return {
        why: "the node's disk is mounted read-only (EROFS)",
        todo: "Mount it for writing. Linux also makes a disk read-only after errors: see dmesg, and check the file system",
      };
    case "EACCES":
    case "EPERM":
      return {
        why: `the user that runs the node may not write there (${code})`,
        todo: "Give the user that runs the node the right to read and write the data folder, or choose another folder",
      };
    case noFlock:
      return {
        why: "the node's machine lacks the program flock",
        todo: "Install the package util-linux or busybox, and check that flock is in the PATH of this process",
      };
    case "EIO":
      return {
        why: "the node's disk reported an error (EIO)",
        todo: "See dmesg, and replace the disk if it fails again. Nothing that was acknowledged was written after the error",
      };
    case undefined:
      return { why: "the node's disk is full", todo: freeSpace };
    default:
      return { why: `the node's disk refused it (${code})`, todo: "Check the disk of the node's data folder" };
  }
}
