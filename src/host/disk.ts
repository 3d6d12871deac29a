/**
 * The file system operations that the log needs. docs/internals/disk.md lists what they guarantee, and what they don't.
 * Paths are absolute. Every call may throw `DiskError`, which is fatal. Calls that need space may throw `NoSpaceError`
 * (model/disk-errors.ts).
 * @module
 */

export interface OpenOptions {
  /** Whether to create the file if it is missing. If false, opening a missing file returns `undefined`. */
  readonly create: boolean;
}

/** Free space of the volume that holds a path. */
export interface DiskSpace {
  readonly freeBytes: number;
  readonly totalBytes: number;
  /** How many files can still be created; undefined if the file system has no fixed number. */
  readonly freeInodes?: number;
  readonly totalInodes?: number;
}

/** A lock on a folder. It is also released when its process ends. */
export interface FolderLock {
  release(): Promise<void>;
}

export interface FolderOptions {
  /** Only the node's user may open the folder. Parent folders get the default mode. */
  readonly isPrivate: boolean;
}

/** The file system. */
export interface Disk {
  /** Opens a file for reading and writing. Returns `undefined` if it is missing and `create` is false. */
  open(path: string, options: OpenOptions): Promise<DiskFile | undefined>;
  /** The names in a folder, unordered. Returns `undefined` if the folder is missing. */
  list(path: string): Promise<string[] | undefined>;
  /** Creates a folder and any missing parents. An existing folder keeps its mode. */
  makeFolder(path: string, options?: FolderOptions): Promise<void>;
  /** Moves a file or folder within the volume, replacing an existing file. */
  rename(from: string, to: string): Promise<void>;
  /** Removes a file, or a folder recursively. A missing path is not an error. */
  remove(path: string): Promise<void>;
  /** Makes the names in a folder durable, but not the contents of its files. */
  syncFolder(path: string): Promise<void>;
  space(path: string): Promise<DiskSpace>;
  /** Locks a folder. Returns `undefined` if it is already locked. */
  lock(path: string): Promise<FolderLock | undefined>;
}

/** The part of a file system that readers need. */
export type DiskReads = Pick<Disk, "open" | "list">;

/** An open file. */
export interface DiskFile {
  /** The file's size in bytes. */
  size(): Promise<number>;
  /**
   * Fills `into` from position `at`. Returns the number of bytes read, which is less than `into.length` only at the end
   * of the file.
   */
  read(into: Uint8Array, at: number): Promise<number>;
  /**
   * Like `read`, but runs on the calling thread. Use it for recently written bytes: they are in the page cache, so
   * handing the read to another thread would cost more than the read itself.
   */
  readRecent(into: Uint8Array, at: number): Promise<number>;
  /** Writes all `parts` in order from position `at`, or throws. */
  write(parts: readonly Uint8Array[], at: number): Promise<void>;
  /** Makes all writes through this handle durable, including the file's size. Never retry a failed sync. */
  sync(): Promise<void>;
  /** Truncates the file to `size` bytes. Durable after the next `sync`. */
  truncate(size: number): Promise<void>;
  close(): Promise<void>;
}
