/**
 * The files of the journal: which one is being written, which are free, and how much of each is allocated on disk. A
 * *ring position* is the number of a journal file times the file size, plus the position in that file.
 *
 * - A *frame* is one write to the journal. Frames only overwrite bytes that are already allocated. Space is allocated
 *   in steps, by writing zeros ahead.
 * - A file is never synced by two calls at once, because the kernel reports a failed write to only one of them. So
 *   zeros that are written along with a frame get no sync of their own: the frame's sync covers them.
 * - A frame that was rejected for lack of space is rolled back, so that recovery never accepts it.
 * @module
 */
import { assert, present } from "../../base/assert.ts";
import { sameBytes } from "../../base/bytes.ts";
import type { Disk, DiskFile } from "../../host/disk.ts";
import { DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import { journalMaxBytes } from "../../model/journal-size.ts";
import { frameHeader } from "../format/format.ts";
import type { LogSettings } from "../state/settings.ts";
import type { SyncCounts } from "../state/types.ts";

/** A journal file. */
export interface RingFile {
  readonly slot: number;
  readonly file: DiskFile;
  /** Length of the allocated part of the file, which holds frames or zeros. */
  filledBytes: number;
  /** Number of the first frame; 0 if the file is free. */
  firstFrame: number;
  /**
   * Position of the file's first byte among all bytes written since the folder was opened. Negative for files that were
   * written before the folder was opened.
   */
  logicalPosition: number;
  /** End of the frames. Set when this process switches to the next file. */
  endPosition: number | undefined;
  /** Number of running reads. */
  readers: number;
  /** Called when the last read ends. */
  onReadsDone: () => void;
}

/** The journal's files as recovery found them. */
export interface RingState {
  readonly files: readonly { slot: number; file: DiskFile; filledBytes: number; firstFrame: number }[];
  /** Number of the file that the next frame goes to. */
  readonly slot: number;
  /** Position of the next frame in that file. */
  readonly head: number;
  /** Number of the next frame. */
  readonly nextNumber: number;
  readonly freed: number;
  readonly incarnation: number;
}

/** Dependencies of the journal's files. */
export interface RingContext {
  readonly folder: string;
  readonly disk: Disk;
  readonly settings: LogSettings;
  readonly syncs: SyncCounts;
}

/**
 * The zeros written ahead with one frame; a frame larger than this buffer gets more. Kept small, because the frame's
 * sync must flush the zeros too.
 */
const zeros = new Uint8Array(256 << 10);

/** The journal's files, and the position of the next frame. */
export class Ring {
  readonly #context: RingContext;
  readonly #files: RingFile[];
  /** Files in use, oldest first. */
  readonly #live: RingFile[];
  #current: RingFile;
  #head: number;
  /** The next file, if it is created ahead of its use. It is not among `#files` yet. */
  #prepared: Promise<RingFile | undefined> | undefined;

  constructor(context: RingContext, found: RingState) {
    this.#context = context;
    const { journalFileBytes } = context.settings;
    this.#files = found.files.map((file) =>
      ringFile(file, file.slot === found.slot ? 0 : -(file.slot + 1) * journalFileBytes),
    );
    this.#live = this.#files.filter(({ firstFrame }) => firstFrame > 0).sort((a, b) => a.firstFrame - b.firstFrame);
    this.#current = present(
      this.#files.find(({ slot }) => slot === found.slot),
      "the ring has no current file",
    );
    this.#head = found.head;
  }

  /** The file that is being written. */
  get current(): RingFile {
    return this.#current;
  }

  /** Number of files. */
  get files(): number {
    return this.#files.length;
  }

  /** Maps each file's number to the number of its first frame, or to 0 if the file is free. */
  get firstFrames(): Map<number, number> {
    return new Map(this.#files.map(({ slot, firstFrame }) => [slot, firstFrame]));
  }

  /** Position of the next frame in the current file. */
  get head(): number {
    return this.#head;
  }

  /** Bytes available for the next frame, rounded down to 4 KiB. Leaves `reservedBytes` free at the end of the file. */
  frameCapacity(reservedBytes: number): number {
    // rule frame-fits-file: bytes beyond the end of a file would have the ring positions of the next file
    const bytes = this.#context.settings.journalFileBytes - reservedBytes - this.#head;
    return Math.max(bytes - (bytes % frameHeader.border), 0);
  }

  /** Size of the files that are in use. */
  get usedBytes(): number {
    return (this.#live.length - 1) * this.#context.settings.journalFileBytes + this.#head;
  }

  /** Disk space that the files have so far. */
  get allocatedBytes(): number {
    return this.#files.reduce((sum, { filledBytes }) => sum + filledBytes, 0);
  }

  get freeFile(): RingFile | undefined {
    return this.#files.find((file) => file.firstFrame === 0);
  }

  /** Whether a free file has the space for any snapshot. A purge frees files that are not fully allocated. */
  get hasSpareFile(): boolean {
    const { journalFileBytes, reservedBytes } = this.#context.settings;
    return (this.freeFile?.filledBytes ?? 0) >= journalFileBytes / 4 + reservedBytes;
  }

  /** Files in use, oldest first. */
  get live(): readonly RingFile[] {
    return this.#live;
  }

  /** Frees files whose frames are all numbered `freed` or lower. A synced frame must have recorded `freed`. */
  release(freed: number): void {
    while ((this.#live[1]?.firstFrame ?? Number.POSITIVE_INFINITY) - 1 <= freed) {
      const oldest = this.#live.shift();
      if (oldest) oldest.firstFrame = 0;
    }
  }

  /** How many bytes of frames can still be written before the oldest file has to be reused. */
  get freeBytes(): number {
    const { journalFiles, journalFileBytes, reservedBytes } = this.#context.settings;
    const uncreated = Math.max(journalFiles - this.#files.length, 0);
    const free = uncreated + this.#files.length - this.#live.length;
    return (free + 1) * journalFileBytes - this.#head - reservedBytes;
  }

  /** Number of the file that contains a ring position. */
  slotOf(ringPosition: number): number {
    return Math.floor(ringPosition / this.#context.settings.journalFileBytes);
  }

  /** Ring position of a byte in the next frame. */
  position(atInFrame: number): number {
    return this.#current.slot * this.#context.settings.journalFileBytes + this.#head + atInFrame;
  }

  /** Converts a ring position to a journal file and a position in that file. */
  locate(ringPosition: number): { file: RingFile; position: number } {
    const { journalFileBytes } = this.#context.settings;
    const slot = this.slotOf(ringPosition);
    const file = slot === this.#current.slot ? this.#current : this.#files.find((other) => other.slot === slot);
    if (!file) assert(false, `journal file ${slot} is missing`);
    return { file, position: ringPosition - slot * journalFileBytes };
  }

  /** Reads from a journal file. The file isn't reused as long as the caller's batches are unflushed. */
  async read(ringPosition: number, length: number): Promise<Uint8Array> {
    const { file, position } = this.locate(ringPosition);
    const bytes = new Uint8Array(length);
    file.readers += 1;
    try {
      await file.file.readRecent(bytes, position);
    } finally {
      file.readers -= 1;
      if (file.readers === 0) file.onReadsDone();
    }
    return bytes;
  }

  /**
   * Writes and syncs the next frame.
   * @param reserveBytes Bytes to allocate after the frame, so that the node can write its startup records after a
   *   restart even if the disk is full.
   * @throws {NoSpaceError} The frame was not written, or was rolled back.
   */
  async append(frame: Uint8Array, reserveBytes: number, onSync?: () => void): Promise<void> {
    const end = this.#head + frame.length;
    // rule reserve-journal-space: without space allocated in advance, the node could not restart on a full disk
    const neededBytes = Math.min(end + reserveBytes, this.#context.settings.journalFileBytes);
    if (this.#current.filledBytes < neededBytes) await this.#fill(this.#current, neededBytes);
    await this.#write(this.#current, frame, this.#head, onSync);
    this.#head = end;
  }

  /**
   * Switches to a free file, and writes `frame` at its start.
   * @throws {NoSpaceError} The journal stays in the current file.
   */
  async continueIn(file: RingFile, frame: Uint8Array, number: number): Promise<void> {
    // rule wait-for-readers: this file's batches are in segments by now, but an earlier read may still be using the
    // file
    if (file.readers > 0) {
      await new Promise<void>((resolve) => {
        file.onReadsDone = resolve;
      });
    }
    const { reservedBytes, journalFileBytes } = this.#context.settings;
    await this.#fill(file, Math.min(frame.length + reservedBytes, journalFileBytes));
    await this.#write(file, frame, 0);
    file.firstFrame = number;
    file.logicalPosition = this.#current.logicalPosition + journalFileBytes;
    this.#current.endPosition = this.#head;
    this.#live.push(file);
    this.#current = file;
    this.#head = frame.length;
  }

  /**
   * Overwrites some unused bytes of a file with zeros, from `below` downwards. Must not overlap another write.
   * @returns The `below` of the next call, or 0 if no unused bytes are left.
   * @throws {NoSpaceError} Only if overwriting needs space.
   */
  async zeroUnused(slot: number, below: number): Promise<number> {
    const { file } = this.locate(slot * this.#context.settings.journalFileBytes);
    // A read of several batches may have begun before their file was freed.
    if (this.#files.some(({ readers }) => readers > 0)) return below;
    const framesEnd = file === this.#current ? this.#head : (file.endPosition ?? file.filledBytes);
    // rule zero-only-unused-bytes: the file may be in use again, with old frames left beyond its new ones
    const usedBytes = file.firstFrame === 0 ? 0 : framesEnd;
    const end = Math.min(below, file.filledBytes);
    const start = Math.max(usedBytes, end - zeros.length);
    if (start >= end) return 0;
    await file.file.write(zeroParts(end - start), start);
    this.#context.syncs.journalFill += 1;
    // rule sync-purged-bytes: otherwise a power failure could bring deleted records back
    await file.file.sync();
    return start;
  }

  /**
   * Creates another file with `filledBytes` allocated. Returns `undefined` if the limit is reached or the disk is full.
   * @param beyondMax Number of files allowed beyond the limit.
   */
  async makeFile(filledBytes: number, beyondMax: number): Promise<RingFile | undefined> {
    const { journalFiles, journalFileBytes } = this.#context.settings;
    const files = this.#files.length + 1;
    if (files > journalFiles + beyondMax || files * journalFileBytes > journalMaxBytes) return undefined;
    const prepared = this.#prepared;
    this.#prepared = undefined;
    const made = (await prepared) ?? (await this.#createFile(filledBytes));
    if (made) this.#files.push(made);
    return made;
  }

  /** Whether the next file must be created first. */
  get needsNewFile(): boolean {
    return this.#files.length < this.#context.settings.journalFiles && this.freeFile === undefined;
  }

  /** Creates the file for the next `makeFile` in the background, while frames are written to the current one. */
  async prepareFile(filledBytes: number): Promise<void> {
    this.#prepared ??= this.#createFile(filledBytes);
    await this.#prepared;
  }

  /** Waits until no file is being prepared, and closes a prepared one. The next start finds it as a free file. */
  async closePrepared(): Promise<void> {
    const prepared = this.#prepared;
    this.#prepared = undefined;
    // `prepareFile` reports the error.
    await (await prepared?.catch(() => {}))?.file.close();
  }

  async close(): Promise<void> {
    await this.closePrepared();
    for (const { file } of this.#files) await file.close();
  }

  async #createFile(filledBytes: number): Promise<RingFile | undefined> {
    const { folder, disk, syncs } = this.#context;
    const slot = this.#freeSlot();
    const opened = await disk.open(`${folder}/${slot}`, { create: true }).catch(ignoreNoSpace);
    if (!opened) return undefined;
    const made = ringFile({ slot, file: opened, filledBytes: 0, firstFrame: 0 }, 0);
    try {
      await this.#fill(made, filledBytes);
      syncs.folder += 1;
      // rule sync-journal-file-name: otherwise a power failure could lose the file and its acknowledged frames
      await disk.syncFolder(folder);
    } catch (error) {
      await opened.close();
      return ignoreNoSpace(error);
    }
    return made;
  }

  #freeSlot(): number {
    const taken = new Set(this.#files.map(({ slot }) => slot));
    for (let slot = 0; ; slot++) if (!taken.has(slot)) return slot;
  }

  async #write(file: RingFile, frame: Uint8Array, position: number, onSync?: () => void): Promise<void> {
    const end = position + frame.length;
    assert(end <= this.#context.settings.journalFileBytes, "a frame reaches beyond its file");
    try {
      await file.file.write([frame], position);
    } catch (error) {
      // rule roll-back-rejected-frame: otherwise recovery could accept a frame whose appends were rejected
      if (error instanceof NoSpaceError) await this.#rollBack(file, frame, position);
      throw error;
    }
    const { reservedBytes, journalFillBytes } = this.#context.settings;
    const isShort = file.filledBytes - end <= reservedBytes + journalFillBytes / 4;
    const filledBytes = isShort ? await this.#zeroAhead(file, Math.max(frame.length, zeros.length)) : file.filledBytes;
    this.#context.syncs.journal += 1;
    onSync?.();
    // rule acknowledge-after-journal-sync: until the sync returns, a power failure can still lose the frame
    await file.file.sync();
    file.filledBytes = filledBytes;
  }

  /**
   * Removes the header of a frame that was rejected for lack of space. Without the header, recovery ignores the rest of
   * the frame.
   */
  async #rollBack(file: RingFile, frame: Uint8Array, position: number): Promise<void> {
    const header = new Uint8Array(frameHeader.bytes);
    await file.file.readRecent(header, position);
    if (!sameBytes(header, frame.subarray(0, header.length))) return;
    try {
      await file.file.write([header.fill(0)], position);
    } catch (error) {
      if (!(error instanceof NoSpaceError)) throw error;
      throw new DiskError(`A rejected frame of the journal can't be rolled back: ${error.message}`, error.code);
    }
    this.#context.syncs.other += 1;
    // rule sync-rolled-back-frame: otherwise the rejected frame could reappear after a power failure
    await file.file.sync();
  }

  /** Allocates the bytes below `end`. */
  async #fill(file: RingFile, end: number): Promise<void> {
    while (file.filledBytes < end) {
      const bytes = this.#fillBytes(file);
      await file.file.write(zeroParts(bytes), file.filledBytes);
      this.#context.syncs.journalFill += 1;
      await file.file.sync();
      file.filledBytes += bytes;
    }
  }

  /** Preallocates more of the file by writing zeros. Returns the file's allocated length as of the next sync. */
  async #zeroAhead(file: RingFile, stepBytes: number): Promise<number> {
    const bytes = Math.min(this.#fillBytes(file), stepBytes);
    if (bytes === 0) return file.filledBytes;
    try {
      await file.file.write(zeroParts(bytes), file.filledBytes);
      return file.filledBytes + bytes;
    } catch (error) {
      // The disk is full. Frames that need this space will be rejected.
      if (!(error instanceof NoSpaceError)) throw error;
      return file.filledBytes;
    }
  }

  #fillBytes(file: RingFile): number {
    const { journalFillBytes, journalFileBytes } = this.#context.settings;
    return Math.min(journalFillBytes, journalFileBytes - file.filledBytes);
  }
}

function ringFile(file: RingState["files"][number], logicalPosition: number): RingFile {
  return { ...file, logicalPosition, endPosition: undefined, readers: 0, onReadsDone: () => {} };
}

/** Returns `undefined` if the disk is full: the journal continues with its existing files. */
function ignoreNoSpace(error: unknown): undefined {
  if (!(error instanceof NoSpaceError)) throw error;
}

/** `bytes` zeros, as views of one shared buffer. */
function zeroParts(bytes: number): Uint8Array[] {
  const parts: Uint8Array[] = [];
  for (let left = bytes; left > 0; left -= zeros.length) parts.push(zeros.subarray(0, left));
  return parts;
}
