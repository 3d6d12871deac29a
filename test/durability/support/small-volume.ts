/**
 * A small file system in memory, which can be filled to its last byte. Requires permission to mount.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after } from "node:test";

/** A volume is filled in pieces of this size, then byte by byte. */
const pieceBytes = 64 << 10;

export class SmallVolume {
  readonly folder: string;
  readonly #bytes: number;
  readonly #filler: string;

  private constructor(folder: string, bytes: number) {
    this.folder = folder;
    this.#bytes = bytes;
    this.#filler = path.join(folder, "filler");
  }

  /**
   * Mounts a volume for the duration of the test file, or returns why it can't.
   * @param inodes Maximum number of files.
   */
  static mount(bytes: number, inodes?: number): SmallVolume | string {
    const limits = `size=${bytes}${inodes === undefined ? "" : `,nr_inodes=${inodes}`}`;
    return SmallVolume.#mount(bytes, (folder) => run("mount", "-t", "tmpfs", "-o", limits, "tailrace-test", folder));
  }

  /** Like `mount`, but with a new ext4 file system in an image file. */
  static mountExt4(bytes: number): SmallVolume | string {
    return SmallVolume.#mount(bytes, (folder) => {
      const image = `${folder}.img`;
      try {
        fs.writeFileSync(image, "");
        fs.truncateSync(image, bytes);
        run("mkfs.ext4", "-q", "-F", image);
        run("mount", "-o", "loop", image, folder);
      } finally {
        // The loop device keeps the deleted image open as long as it is mounted.
        fs.rmSync(image, { force: true });
      }
    });
  }

  static #mount(bytes: number, mountAt: (folder: string) => void): SmallVolume | string {
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-volume-"));
    try {
      mountAt(folder);
    } catch (error) {
      fs.rmdirSync(folder);
      return error instanceof Error ? error.message.trim().replaceAll("\n", " ") : String(error);
    }
    let isMounted = true;
    const unmount = () => {
      if (!isMounted) return;
      isMounted = false;
      // Unmount lazily: a process left by a failed test may still have files open.
      execFileSync("umount", ["-l", folder], { stdio: "ignore" });
      // Such a process may also have created files at the mount point since.
      fs.rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
    };
    after(unmount);
    process.once("exit", unmount);
    return new SmallVolume(folder, bytes);
  }

  /** Removes all files. */
  clear(): void {
    for (const name of fs.readdirSync(this.folder)) fs.rmSync(path.join(this.folder, name), { recursive: true });
  }

  /** Uses up all free space. @throws {Error} More was written than the volume holds, so it is no longer mounted. */
  fill(): void {
    const file = fs.openSync(this.#filler, "a");
    try {
      for (const bytes of [pieceBytes, 1]) writeUntilFull(file, Buffer.alloc(bytes, 1), this.#bytes);
    } finally {
      fs.closeSync(file);
    }
  }

  /** Frees the space that `fill` used. */
  empty(): void {
    fs.rmSync(this.#filler);
  }
}

function run(command: string, ...args: readonly string[]): void {
  execFileSync(command, args, { stdio: "pipe" });
}

function writeUntilFull(file: number, piece: Buffer, volumeBytes: number): void {
  try {
    for (let written = 0; written <= volumeBytes;) written += fs.writeSync(file, piece);
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOSPC") return;
    throw error;
  }
  // A test that keeps running after the unmount would fill the machine's own disk.
  fs.ftruncateSync(file, 0);
  throw new Error(`more than the ${volumeBytes} bytes of the small volume were written: it is not mounted any more`);
}
