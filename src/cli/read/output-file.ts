/**
 * The file of `read --output`, which a later run continues.
 * - `FILE.tailrace` holds a checkpoint: how many bytes of the file are durable, their CRC-32, and where to resume. The
 *   checkpoint is written before the first byte of output. It is never deleted: if the command were killed just after
 *   deleting it, a rerun would reject the finished file.
 * - The file is never truncated or overwritten. Bytes after the checkpoint are compared with the expected output.
 * @module
 */
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { crc32 } from "node:zlib";
import { shellWord } from "../../base/shell-word.ts";
import type { FolderLock } from "../../host/disk.ts";
import { lockFile } from "../../host/folder-lock.ts";
import { codeOf, diskFailure } from "../../host/system-errors.ts";
import { CommandError } from "../common/exit.ts";
import { replaceFiles } from "../common/whole-files.ts";

/** Where the file's contents come from. A later run can continue the file only if its origin is the same. */
export interface Origin {
  readonly stream: string;
  /** The stream's id and creation time. The id alone is not unique across clusters. */
  readonly identity: string;
  /** The flags that determine the output, as the user typed them. */
  readonly flags: string;
}

/** The progress of a read. */
export interface ReadProgress {
  readonly nextOffset: number;
  /** Records that were printed. */
  readonly records: number;
  /** `--until` as an absolute time. An age, such as `10m`, is relative to the first run. */
  readonly untilMicros?: number | undefined;
  /** See `RecordPrinter`. */
  readonly owesNewline?: boolean | undefined;
  /** Digest of the batch with the last record, in hexadecimal. */
  readonly digest?: string | undefined;
}

interface Checkpoint extends Origin, ReadProgress {
  readonly format: typeof format;
  readonly bytes: number;
  readonly crc32: number;
}

const format = "tailrace read --output 1";
const checkpointEveryMs = 1_000;
const checkpointMaxBytes = 4096;
const checkedAtOnceBytes = 1 << 20;
const startOver = "Nothing was overwritten: choose another file, or remove this one to start over";

export class OutputFile {
  readonly #path: string;
  readonly #origin: Origin;
  readonly #handle: fs.FileHandle;
  readonly #lock: FolderLock;
  /** Size of the file when it was opened. */
  #foundBytes = 0;
  /**
   * The checkpoint after the latest write, which may not be saved yet. Undefined until a new file gets its first
   * checkpoint.
   */
  #latest: Checkpoint | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** Checkpoints are saved one at a time, concurrently with the writes. */
  #saving: Promise<void> = Promise.resolve();
  #failure: unknown;

  private constructor(file: string, origin: Origin, handle: fs.FileHandle, lock: FolderLock) {
    this.#path = file;
    this.#origin = origin;
    this.#handle = handle;
    this.#lock = lock;
  }

  /**
   * Opens a new or empty file, or one that an earlier run with the same origin wrote.
   * @throws {CommandError} The file has other contents.
   */
  static async open(file: string, origin: Origin): Promise<OutputFile> {
    const found = await fs.stat(file).catch(() => undefined);
    if (found?.isFile() === false) {
      throw new CommandError(`cannot write to ${file}: it is not a regular file. Redirect the output with > instead.`);
    }
    const handle = await fs.open(file, fs.constants.O_RDWR | fs.constants.O_CREAT).catch(failed("open", file));
    const lock = await lockFile(file).catch(failed("lock", file));
    if (lock === undefined) {
      await handle.close();
      throw new CommandError(
        `cannot write to ${file}: another command is writing it. Wait until that command has ended.`,
      );
    }
    const output = new OutputFile(file, origin, handle, lock);
    try {
      await output.#resume();
    } catch (error) {
      await output.close();
      throw error;
    }
    return output;
  }

  /** Undefined for a new file. */
  get progress(): ReadProgress | undefined {
    return this.#latest;
  }

  get bytes(): number {
    return this.#latest?.bytes ?? 0;
  }

  /** Makes the start position of a new file durable: `--from -10` must mean the same records in a later run. */
  async begin(progress: ReadProgress): Promise<void> {
    if (this.#latest !== undefined) return;
    this.#latest = { format, ...this.#origin, ...progress, bytes: 0, crc32: 0 };
    await this.#save();
  }

  /** @param progress The progress once these pieces are written. */
  async write(pieces: readonly Uint8Array[], progress: ReadProgress): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure;
    if (this.#latest === undefined || pieces.length === 0) return;
    let { bytes, crc32: sum } = this.#latest;
    for (const piece of pieces) {
      await this.#put(piece, bytes);
      bytes += piece.length;
      sum = crc32(piece, sum);
    }
    this.#latest = { format, ...this.#origin, ...progress, bytes, crc32: sum };
    this.#timer ??= setTimeout(() => {
      this.#saving = this.#saving
        .then(() => this.#save())
        .catch((error: unknown) => {
          this.#failure ??= error;
        });
      this.#timer = undefined;
    }, checkpointEveryMs);
  }

  /** Call this after the last record. @throws {CommandError} The existing file is longer than the expected output. */
  checkComplete(): void {
    if (this.bytes < this.#foundBytes) throw this.#foreignEnd();
  }

  /** Makes all writes durable, and closes the file. */
  async close(): Promise<void> {
    clearTimeout(this.#timer);
    try {
      await this.#saving;
      // Don't retry a failed sync: the retry may succeed even though data was lost.
      if (this.#failure !== undefined) throw this.#failure;
      if (this.#timer !== undefined) await this.#save();
    } finally {
      await this.#handle.close();
      await this.#lock.release();
    }
  }

  get #checkpointPath(): string {
    return `${this.#path}.tailrace`;
  }

  async #resume(): Promise<void> {
    this.#foundBytes = (await this.#handle.stat()).size;
    const checkpoint = await readCheckpoint(this.#checkpointPath);
    const why = checkpoint
      ? await this.#whyNot(checkpoint)
      : `it exists, but has no progress file ${this.#checkpointPath}`;
    if (why === undefined) this.#latest = checkpoint;
    else if (this.#foundBytes > 0) throw new CommandError(`cannot continue ${this.#path}: ${why}. ${startOver}.`);
    await removeDrafts(this.#checkpointPath);
  }

  async #whyNot({ stream, identity, flags, bytes, crc32: expected }: Checkpoint): Promise<string | undefined> {
    const origin = this.#origin;
    if (stream !== origin.stream) return `it has the records of stream "${stream}"`;
    if (identity !== origin.identity) return `it has the records of another stream that was named "${stream}"`;
    if (flags !== origin.flags) return `it was started with "${flags}", not "${origin.flags}"`;
    if (this.#foundBytes < bytes) return `it has ${this.#foundBytes} bytes, but ${bytes} were written to it`;
    let sum = 0;
    for (let at = 0; at < bytes; at += checkedAtOnceBytes) {
      sum = crc32(await this.#read(at, Math.min(checkedAtOnceBytes, bytes - at)), sum);
    }
    return sum === expected ? undefined : "it was changed or replaced since it was written";
  }

  async #put(piece: Uint8Array, position: number): Promise<void> {
    let done = Math.min(Math.max(this.#foundBytes - position, 0), piece.length);
    if (done > 0 && !(await this.#read(position, done)).equals(piece.subarray(0, done))) throw this.#foreignEnd();
    while (done < piece.length) {
      const writing = this.#handle.write(piece, done, piece.length - done, position + done);
      done += (await writing.catch(failed("write", this.#path))).bytesWritten;
    }
  }

  async #read(position: number, length: number): Promise<Buffer> {
    const reading = this.#handle.read(Buffer.allocUnsafe(length), 0, length, position);
    const { buffer, bytesRead } = await reading.catch(failed("read", this.#path));
    return buffer.subarray(0, bytesRead);
  }

  async #save(): Promise<void> {
    const text = `${JSON.stringify(this.#latest)}\n`;
    await this.#handle.datasync().catch(failed("sync", this.#path));
    await replaceFiles([{ path: this.#checkpointPath, text, mode: 0o666 }]);
  }

  #foreignEnd(): CommandError {
    return new CommandError(
      `cannot continue ${this.#path}: its contents after byte ${this.bytes} differ from the stream. Nothing was overwritten. ` +
        `If a power failure left these bytes, run "truncate -s ${this.bytes} ${shellWord(this.#path)}", then this command again.`,
    );
  }
}

/** Returns undefined if the file doesn't exist. @throws {CommandError} It is not a checkpoint. */
async function readCheckpoint(file: string): Promise<Checkpoint | undefined> {
  const found = await fs
    .stat(file)
    .catch((error) => (codeOf(error) === "ENOENT" ? undefined : failed("read", file)(error)));
  if (found === undefined) return undefined;
  const isSmall = found.isFile() && found.size <= checkpointMaxBytes;
  const text = isSmall ? await fs.readFile(file, "utf8").catch(failed("read", file)) : "";
  try {
    const read: Checkpoint = JSON.parse(text.trim());
    const numbers = [read.nextOffset, read.records, read.bytes, read.crc32];
    if (read.format === format && numbers.every((each) => Number.isSafeInteger(each) && each >= 0)) return read;
  } catch {
    // The error below says what to do.
  }
  throw new CommandError(
    `cannot use ${file}: it is not a progress file of tailrace read. Choose another file for --output.`,
  );
}

/** Removes the temporary files that `replaceFiles` left behind when an earlier run was killed. */
async function removeDrafts(file: string): Promise<void> {
  const [folder, base] = [path.dirname(file), path.basename(file)];
  for (const name of await fs.readdir(folder).catch(() => [])) {
    const isDraft = name.startsWith(base) && /^\.[0-9a-f]{8}\.tmp$/.test(name.slice(base.length));
    if (isDraft) await fs.rm(path.join(folder, name), { force: true });
  }
}

function failed(verb: string, file: string): (error: unknown) => never {
  return (error) => {
    const { message } = diskFailure(`cannot ${verb}`, file, error);
    throw new CommandError(`${message}. Check the path, its permissions and free space, then run the command again.`);
  };
}
