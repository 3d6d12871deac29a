/**
 * The journal: a ring of files shared by all logs of a data folder. It is written in checksummed *frames*, whose
 * *records* are batches and changes to the state of logs. A batch is *unflushed* until it has been copied from the
 * journal to its log's segments.
 *
 * - Group commit: all records that arrive during a sync go into the next frame.
 * - A frame is written only after the previous one was synced. So a valid frame proves that all earlier ones were
 *   valid, too.
 * - Each file begins with a snapshot of all groups. Older files are then needed only for their unflushed batches.
 * - A file is reused when it has no unflushed batches, and a synced frame has recorded this in its `freed` field.
 * @module
 */

import { assert } from "../../base/assert.ts";
import { roundUp } from "../../base/bytes.ts";
import { asError } from "../../base/thrown.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { Hash } from "../../host/hash.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { FrameKind, frameHeader } from "../format/format.ts";
import type { FrameOwner } from "../format/frame-reader.ts";
import { FrameArena, FrameBuilder } from "../format/frame-writer.ts";
import type { FlushedPositions } from "../state/flushed-positions.ts";
import type { StoppedJournal } from "./journal-index.ts";
import { Ring, type RingContext, type RingFile, type RingState } from "./ring.ts";
import { SyncedFrame } from "./synced-frame.ts";

/** A source of records for the next frame. */
export interface Contributor {
  /** Whether the records may use the reserved space. This is for records that free space, such as deletions. */
  readonly urgent?: boolean;
  /**
   * Whether `contribute` adds the same records again if their frame was rejected. If not, the contributor is rejected
   * together with the frame.
   */
  readonly repeats?: boolean;
  /** Adds as many records as fit. Returns false if some are left: then it is called again for the next frame. */
  contribute(frame: FrameBuilder): boolean;
  /** Called when the most recently added records are written and their sync begins. */
  syncing?(): void;
  /** Called when the most recently added records are durable. */
  written(): void;
  /**
   * The disk or the journal is full. The records from the last `contribute` call, or those still waiting to be added,
   * were not written.
   */
  rejected(error: NoSpaceError): void;
}

/** The journal's view of its data folder. */
export interface JournalHost {
  /** Length of the state records of all groups. */
  snapshotBytes(): number;
  writeSnapshot(frame: FrameBuilder): void;
  /**
   * Called when the journal is full. Moves all unflushed batches out of a file.
   * @throws {NoSpaceError}
   */
  reclaimFile(slot: number): Promise<void>;
  /** Whether a file has unflushed batches of a corrupt log, which can only move to another journal file. */
  hasCorruptLog(slot: number): boolean;
  frameWritten(): void;
  /** The flushed positions (how far each log's segments are synced) that the journal has yet to record. */
  readonly flushedPositions: FlushedPositions;
}

/** Owner and dependencies of the journal. */
export interface JournalContext extends RingContext {
  readonly owner: FrameOwner;
  readonly clock: Clock;
  readonly hash: Hash;
  readonly host: JournalHost;
  /** Called once, when a write or sync has failed permanently. */
  readonly failed: (error: Error) => void;
}

/** A snapshot of more than this many `journalUnitBytes` takes several syncs to allocate. */
const largeSnapshotUnits = 4;

/** The longest time for which deferred records wait for a frame. */
const deferredMaxMs = 1_000;

/** Writes frames to the ring. */
export class Journal {
  readonly #context: JournalContext;
  readonly #arena: FrameArena;
  readonly #ring: Ring;
  readonly #synced: SyncedFrame;
  #nextNumber: number;
  #freed: number;
  readonly #incarnation: number;
  /** Waiting contributors, in the order of their calls. */
  readonly #ready = new Set<Contributor>();
  /** Contributors that are served before the others. */
  readonly #readyFirst = new Set<Contributor>();
  /** Contributors of the next frame that are neither written nor rejected yet. */
  #unsettled: readonly Contributor[] = [];
  /** The callbacks of `beforeNextFrame`, at most one for each log. */
  #deferred: (() => void)[] = [];
  #deferredTimer: Timer | undefined;
  #mayDefer = true;
  /** Called when an urgent contributor arrives while a file is being reclaimed. */
  #onUrgent: (() => void) | undefined;
  /** A step of a purge, which waits for the current frame. */
  #step: (() => Promise<void>) | undefined;
  #running: Promise<void> | undefined;
  #positionsDue = false;
  #positionsTimer = false;
  /** The file during which the next one was prepared, or found not to need it. */
  #preparedDuring: RingFile | undefined;
  #stopped = false;
  #failure: Error | undefined;
  frames = 0;
  frameBytes = 0;
  /** Number of times that appends waited for a file to be reclaimed. */
  timesWaited = 0;
  /** Number of durable changes other than appends. Each may have left deleted batches in the files. */
  changes = 0;

  constructor(context: JournalContext, found: RingState) {
    this.#context = context;
    this.#ring = new Ring(context, found);
    this.#synced = new SyncedFrame(context);
    this.#nextNumber = found.nextNumber;
    this.#freed = found.freed;
    this.#incarnation = found.incarnation;
    const { arenaBytes, frameMaxBytes } = context.settings;
    this.#arena = new FrameArena({ capacity: arenaBytes, frameMaxBytes, first: found.head });
  }

  /** Size of the ring with all its files. */
  get maxBytes(): number {
    const { journalFiles, journalFileBytes } = this.#context.settings;
    return Math.max(journalFiles, this.#ring.files) * journalFileBytes;
  }

  /** Disk space that the ring still needs to reach its full size. */
  get unallocatedBytes(): number {
    return this.maxBytes - this.#ring.allocatedBytes;
  }

  /** Size of the files that are in use. */
  get usedBytes(): number {
    return this.#ring.usedBytes;
  }

  /** Calls `contribute` for the next frame. Contributors that are submitted synchronously share a frame. */
  submit(contributor: Contributor): void {
    this.#ready.add(contributor);
    if (contributor.urgent) this.#onUrgent?.();
    this.#scheduleWrite();
  }

  /** Like `submit`, but this contributor is served before all others. */
  submitFirst(contributor: Contributor): void {
    this.#readyFirst.add(contributor);
    this.#scheduleWrite();
  }

  /** Calls `submit` just before the next frame is built, so that records that nobody waits for cost no sync. */
  beforeNextFrame(submit: () => void): void {
    this.#deferred.push(submit);
    // A reclamation may be waiting for these records.
    if (!this.#mayDefer || this.#onUrgent) this.#submitDeferred();
    else this.#deferredTimer ??= this.#context.clock.after(deferredMaxMs, () => this.#submitDeferred());
  }

  /** Precedes `close`. */
  stopDeferring(): void {
    this.#mayDefer = false;
    this.#submitDeferred();
  }

  #submitDeferred(): void {
    if (this.#deferred.length === 0) return;
    this.#deferredTimer?.cancel();
    this.#deferredTimer = undefined;
    for (const submit of this.#deferred.splice(0)) submit();
  }

  /** All frames below this number are synced. */
  get nextNumber(): number {
    return this.#nextNumber;
  }

  /** Maps each file's number to the number of its first frame, or to 0 if the file is free. */
  get firstFrames(): ReadonlyMap<number, number> {
    return this.#ring.firstFrames;
  }

  /**
   * The file to reclaim next. `undefined` if only one file is in use, or if no frame has recorded the last reclamation
   * yet.
   */
  get oldestSlot(): number | undefined {
    const [oldest, next] = this.#ring.live;
    return oldest && next && next.firstFrame - 1 > this.#freed ? oldest.slot : undefined;
  }

  /** How many bytes of frames can still be written before the oldest file has to be reused. */
  get freeBytes(): number {
    return this.#ring.freeBytes;
  }

  /** Number of the file that contains a ring position. */
  slotOf(ringPosition: number): number {
    return this.#ring.slotOf(ringPosition);
  }

  /** Marks the oldest file as reclaimed. The file can be reused once the next frame has recorded the reclamation. */
  free(slot: number): void {
    const [oldest, next] = this.#ring.live;
    assert(oldest?.slot === slot && next !== undefined, `journal file ${slot} is not the oldest`);
    this.#freed = next.firstFrame - 1;
  }

  /**
   * Switches files if the oldest one is being written, so that it can be reclaimed.
   * @throws {NoSpaceError}
   */
  leaveOldestFile(): Promise<void> {
    return this.#betweenFrames(async () => {
      if (this.#ring.live.length === 1) await this.#nextFile();
    });
  }

  /**
   * Writes a frame if none has recorded the last call of `free`.
   * @throws {NoSpaceError}
   */
  recordFreed(): Promise<void> {
    return this.#betweenFrames(async () => {
      const isRecorded = this.#ring.live.length === 1 || this.oldestSlot !== undefined;
      if (isRecorded) return;
      if (this.#ring.frameCapacity(0) === 0) await this.#nextFile();
      await this.#writeFreed();
    });
  }

  /** See `SyncedFrame.syncNow`. */
  syncFrameNumber(): Promise<void> {
    return this.#synced.syncNow();
  }

  /** See `Ring.zeroUnused`. */
  zeroUnused(slot: number, below: number): Promise<number> {
    return this.#betweenFrames(() => this.#ring.zeroUnused(slot, below));
  }

  /** Runs `work` while no frame is being written. Calls must not overlap. */
  #betweenFrames<T>(work: () => Promise<T>): Promise<T> {
    assert(this.#step === undefined, "two purges of the journal overlap");
    const settled = new Promise<T>((resolve, reject) => {
      this.#step = async () => {
        this.#step = undefined;
        try {
          resolve(await work());
        } catch (error) {
          if (!(error instanceof NoSpaceError)) throw error;
          this.#context.host.flushedPositions.rejected();
          reject(error);
        }
      };
    });
    this.#scheduleWrite();
    // If the journal has failed, `settled` stays pending. So also wait for `idle()`, which throws the failure.
    return Promise.race([settled, this.idle().then(() => settled)]);
  }

  /** Writes the startup records before all others, in one frame or more. They may use the reserved space. */
  async open(contributor: Contributor): Promise<void> {
    const opening = this.#writeStart(contributor);
    // rule start-writes-alone: making space for these records may flush logs, and the new flushed positions must not be
    // written before these records
    this.#running = this.#run(() => opening.catch(() => {}));
    await opening;
  }

  async #writeStart(contributor: Contributor): Promise<void> {
    for (let all = false; !all;) {
      const frame = this.#begin(this.#reclaimReserveBytes);
      all = frame ? contributor.contribute(frame) : false;
      if (!frame || (!all && frame.records === 0)) {
        await this.#nextFileAtStart();
        continue;
      }
      await this.#write(frame, 0);
      contributor.written();
    }
    await this.#restoreReserve();
  }

  /** Writes flushed positions after a delay, unless an earlier frame includes them. */
  writeFlushedPositionsSoon(): void {
    if (this.#positionsTimer) return;
    this.#positionsTimer = true;
    this.#context.clock.after(this.#context.settings.flushedPositionDelayMs, () => {
      this.#positionsTimer = false;
      this.#positionsDue = this.#context.host.flushedPositions.hasWaiting;
      if (this.#positionsDue) this.#scheduleWrite();
    });
  }

  /** Position in the whole journal (ring position) of a byte in the frame that was built last. */
  ringPosition(atInFrame: number): number {
    return this.#ring.position(atInFrame);
  }

  /** A view of recent bytes that are still in memory, valid until the next `await`. */
  bytesAt(ringPosition: number, length: number): Uint8Array | undefined {
    const { file, position } = this.#ring.locate(ringPosition);
    return this.#arena.bytesAt(file.logicalPosition + position, length);
  }

  /**
   * Copies bytes from memory or from a journal file. The file isn't reused while the caller's batches are unflushed.
   */
  async read(ringPosition: number, length: number): Promise<Uint8Array> {
    return this.bytesAt(ringPosition, length)?.slice() ?? (await this.#ring.read(ringPosition, length));
  }

  /**
   * Waits until everything submitted is written.
   * @throws {Error} The data folder failed.
   */
  async idle(): Promise<void> {
    while (this.#running) await this.#running;
    if (this.#failure) throw this.#failure;
  }

  /** Finishes all writes. If `isClean`, also writes the clean-stop frame and returns its location. */
  async close({ isClean }: { isClean: boolean }): Promise<StoppedJournal | undefined> {
    await this.idle();
    this.#stopped = true;
    if (!isClean) return undefined;
    if (this.#snapshotFrameBytes() > this.#ring.frameCapacity(this.#reclaimReserveBytes)) await this.#nextFile();
    const ring = this.#ring;
    // The journal's index covers the sizes of all files, so they must not change after it is written.
    await ring.closePrepared();
    const [frame, position, freed] = [this.#snapshot(FrameKind.clean), ring.head, this.#freed];
    await ring.append(frame, 0);
    ring.release(freed);
    const fileBytes = this.#context.settings.journalFileBytes;
    return { fileBytes, slot: ring.current.slot, position, bytes: frame.length, firstFrames: ring.firstFrames };
  }

  /** Stops writing, because another part of the data folder has failed. */
  fail(error: Error): void {
    this.#stopped = true;
    this.#failure ??= error;
    this.#synced.stop();
  }

  async closeFiles(): Promise<void> {
    this.#stopped = true;
    await this.#synced.close();
    await this.#ring.close();
  }

  #scheduleWrite(): void {
    if (this.#running || this.#stopped) return;
    this.#running = this.#run(() => this.#writeAll());
  }

  /** Runs one write at a time. */
  async #run(write: () => Promise<void>): Promise<void> {
    try {
      // Defer the write to a microtask, so that contributors submitted synchronously share a frame.
      await Promise.resolve();
      await write();
    } catch (error) {
      this.#stopped = true;
      this.#failure = asError(error);
      this.#context.failed(this.#failure);
    }
    this.#running = undefined;
    if (this.#hasWork) this.#scheduleWrite();
  }

  get #isReady(): boolean {
    return this.#ready.size + this.#readyFirst.size > 0;
  }

  get #hasWork(): boolean {
    return this.#isReady || this.#positionsDue || this.#step !== undefined;
  }

  async #writeAll(): Promise<void> {
    while (this.#hasWork) {
      if (this.#failure) throw this.#failure;
      // rule deferred-records-share-frames: otherwise each deletion would cost a sync
      this.#submitDeferred();
      if (this.#step) {
        await this.#step();
        continue;
      }
      const ready = [...this.#readyFirst, ...this.#ready];
      this.#unsettled = ready;
      try {
        await this.#writeReady(ready);
      } catch (error) {
        if (!(error instanceof NoSpaceError)) throw error;
        this.#positionsDue = false;
        this.#context.host.flushedPositions.rejected();
        // rule write-records-once: handle only the unsettled contributors, because urgent records may have been written
        // while a file was being reclaimed
        const again = this.#rejectOrRequeue(this.#unsettled, error);
        if (!(await this.#writeUrgent(again))) this.#reject(again, error);
      }
    }
  }

  /**
   * Handles a frame that could not be written. Rejects the contributors that can't add their records again. Returns the
   * others, which wait for the next frame.
   */
  #rejectOrRequeue(contributors: readonly Contributor[], error: NoSpaceError): Contributor[] {
    this.#reject(
      contributors.filter(({ repeats }) => !repeats),
      error,
    );
    const again = contributors.filter(({ repeats }) => repeats);
    for (const contributor of again) this.#ready.add(contributor);
    return again;
  }

  #reject(contributors: readonly Contributor[], error: NoSpaceError): void {
    this.#settle(contributors);
    for (const contributor of contributors) {
      this.#ready.delete(contributor);
      this.#readyFirst.delete(contributor);
      contributor.rejected(error);
    }
  }

  #settle(contributors: readonly Contributor[]): void {
    const settled = new Set(contributors);
    this.#unsettled = this.#unsettled.filter((contributor) => !settled.has(contributor));
  }

  /** Writes one frame with the records of waiting contributors, or makes space for it. */
  async #writeReady(ready: readonly Contributor[]): Promise<void> {
    const { settings, host } = this.#context;
    // If no other file is free, leave the reserved space at the end of the current file unused. Do so even if the limit
    // allows more files, because the disk may have no space for another one.
    const frame = this.#begin(this.#ring.hasSpareFile ? 0 : settings.reservedBytes);
    if (!frame) return await this.#nextFile();
    const contributors = this.#collect(frame, ready);
    host.flushedPositions.write(frame);
    if (frame.records === 0) {
      this.#positionsDue = false;
      if (this.#isReady) await this.#nextFile();
      return;
    }
    await this.#write(frame, settings.reservedBytes, () => {
      for (const contributor of contributors) contributor.syncing?.();
    });
    for (const contributor of contributors) contributor.written();
    this.#positionsWritten();
    this.#positionsDue = false;
    this.#prepareNextFile();
    host.frameWritten();
  }

  /** Allocates the space for a large snapshot in a new file early, because appends wait while files are switched. */
  #prepareNextFile(): void {
    const ring = this.#ring;
    const { settings, failed } = this.#context;
    if (ring.head < 0.75 * settings.journalFileBytes || this.#preparedDuring === ring.current) return;
    this.#preparedDuring = ring.current;
    if (!ring.needsNewFile) return;
    const bytes = this.#snapshotFrameBytes();
    if (bytes <= largeSnapshotUnits * settings.journalUnitBytes) return;
    ring.prepareFile(bytes + settings.reservedBytes).catch((error: unknown) => failed(asError(error)));
  }

  #positionsWritten(): void {
    const { flushedPositions } = this.#context.host;
    flushedPositions.written();
    if (flushedPositions.hasWaiting) this.writeFlushedPositionsSoon();
  }

  /**
   * When the journal is full, writes urgent records into half of the reserved space. Returns false if there are none,
   * or no space is left.
   */
  async #writeUrgent(ready: readonly Contributor[]): Promise<boolean> {
    const urgent = ready.filter((contributor) => contributor.urgent);
    const frame = urgent.length > 0 ? this.#begin(this.#context.settings.reservedBytes / 2) : undefined;
    if (!frame) return false;
    const contributors = this.#collect(frame, urgent);
    if (contributors.length === 0) return false;
    try {
      await this.#write(frame, 0);
    } catch (error) {
      if (!(error instanceof NoSpaceError)) throw error;
      this.#context.host.flushedPositions.rejected();
      this.#rejectOrRequeue(contributors, error);
      return false;
    }
    this.#settle(contributors);
    for (const contributor of contributors) contributor.written();
    this.#positionsWritten();
    return true;
  }

  /**
   * Space reserved for one last frame, which records that a file was reclaimed. Without that frame, no file could ever
   * be reused.
   */
  get #reclaimReserveBytes(): number {
    return this.#ring.hasSpareFile ? 0 : frameHeader.border;
  }

  /** Begins a frame; `undefined` if the current file is full. */
  #begin(reservedBytes: number): FrameBuilder | undefined {
    const maxBytes = this.#ring.frameCapacity(reservedBytes);
    if (maxBytes < frameHeader.border) return undefined;
    return this.#arena.begin(this.#ring.current.logicalPosition + this.#ring.head, maxBytes);
  }

  /** Collects records from contributors in order, until the frame is full. Returns those that added any. */
  #collect(frame: FrameBuilder, ready: readonly Contributor[]): Contributor[] {
    const contributors: Contributor[] = [];
    for (const contributor of ready) {
      const records = frame.records;
      // rule share-frames: all waiting logs write to the same frame, or each would need a sync of its own
      const all = contributor.contribute(frame);
      if (frame.records > records) contributors.push(contributor);
      if (!all) break;
      this.#ready.delete(contributor);
      this.#readyFirst.delete(contributor);
    }
    return contributors;
  }

  async #write(frame: FrameBuilder, reserveBytes: number, onSync?: () => void): Promise<void> {
    const bytes = this.#finish(frame, FrameKind.frame);
    const freed = this.#freed;
    await this.#ring.append(bytes, reserveBytes, onSync);
    this.#ring.release(freed);
    this.#arena.end(bytes.length);
    await this.#synced.record(this.#nextNumber);
    this.#count(bytes);
  }

  #count(frame: Uint8Array): void {
    this.#nextNumber += 1;
    this.frames += 1;
    this.frameBytes += frame.length;
  }

  #finish(frame: FrameBuilder, kind: FrameKind, file = this.#ring.current): Uint8Array {
    const { hash, owner } = this.#context;
    const { diskId, crcKey } = owner;
    const [number, incarnation, freed] = [this.#nextNumber, this.#incarnation, this.#freed];
    const { files } = this.#ring;
    const allocatedBytes = file.filledBytes;
    return frame.finish({ kind, files, allocatedBytes, number, incarnation, freed, diskId, crcKey }, hash);
  }

  /** A frame with the state of all groups. */
  #snapshot(kind: FrameKind, file = this.#ring.current): Uint8Array {
    const frame = new FrameBuilder(new Uint8Array(this.#snapshotFrameBytes()));
    this.#context.host.writeSnapshot(frame);
    return this.#finish(frame, kind, file);
  }

  #snapshotFrameBytes(): number {
    return roundUp(frameHeader.bytes + this.#context.host.snapshotBytes(), frameHeader.border);
  }

  /** Tries to switch files if only reserved space is left, so that repeated restarts don't use that space up. */
  async #restoreReserve(): Promise<void> {
    if (this.#ring.hasSpareFile || this.#ring.frameCapacity(this.#context.settings.reservedBytes) >= frameHeader.border)
      return;
    try {
      await this.#nextFile();
    } catch (error) {
      if (!(error instanceof NoSpaceError)) throw error;
    }
  }

  /** If no file can be reclaimed at startup, the journal may exceed its file limit by one. */
  async #nextFileAtStart(): Promise<void> {
    try {
      await this.#nextFile();
    } catch (error) {
      const isFull = error instanceof NoSpaceError;
      const made = isFull ? await this.#makeFile(1) : undefined;
      if (!made) throw error;
      await this.#continueIn(made);
    }
  }

  /** Switches to another journal file. */
  async #nextFile(): Promise<void> {
    await this.#continueIn(this.#ring.freeFile ?? (await this.#makeFile()) ?? (await this.#reclaimOrGrow()));
  }

  /**
   * A full journal has no space to relocate the batches of corrupt logs, and would stay full for good. So it grows, up
   * to twice its file limit: that is enough for a copy of all its batches.
   */
  async #reclaimOrGrow(): Promise<RingFile> {
    const { host, settings } = this.#context;
    try {
      return await this.#reclaimOldest();
    } catch (error) {
      const slot = this.oldestSlot;
      const isBlocked = error instanceof NoSpaceError && slot !== undefined && host.hasCorruptLog(slot);
      // rule journal-grows-for-corrupt-logs
      const made = isBlocked ? await this.#makeFile(settings.journalFiles) : undefined;
      if (!made) throw error;
      return made;
    }
  }

  async #continueIn(next: RingFile): Promise<void> {
    // rule file-begins-with-snapshot: otherwise votes and other group state would be lost when older files are reused
    const frame = this.#snapshot(FrameKind.snapshot, next);
    await this.#ring.continueIn(next, frame, this.#nextNumber);
    await this.#synced.record(this.#nextNumber);
    this.#count(frame);
  }

  /**
   * Creates another file, if the limit allows it. A frame in the current file records the new number of files: without
   * it, recovery could not detect the loss of the new file.
   */
  async #makeFile(beyondMax = 0): Promise<RingFile | undefined> {
    const { reservedBytes } = this.#context.settings;
    const made = await this.#ring.makeFile(this.#snapshotFrameBytes() + reservedBytes, beyondMax);
    const frame = made && this.#begin(0);
    if (frame) await this.#write(frame, 0);
    return made;
  }

  /** Reclaims the oldest file while appends wait. */
  async #reclaimOldest(): Promise<RingFile> {
    const { host } = this.#context;
    const slot = this.oldestSlot;
    if (slot !== undefined) {
      this.timesWaited += 1;
      await this.#writeUrgentUntil(host.reclaimFile(slot));
      if (this.oldestSlot === slot) this.free(slot);
    }
    // With only one file, nothing can be reclaimed. Fail without writing a frame: a frame for each rejected append
    // would use up the space that is reserved for reclamation.
    if (this.#ring.live.length === 1)
      throw new NoSpaceError("the journal has only one file, and the disk has no space for another");
    await this.#writeFreed();
    const { freeFile } = this.#ring;
    if (!freeFile) throw new NoSpaceError("no journal file could be reclaimed");
    return freeFile;
  }

  /** Writes the frame that records a reclamation. It may use the last of the reserved space. */
  async #writeFreed(): Promise<void> {
    const { host } = this.#context;
    const frame = this.#begin(0);
    if (!frame) throw new NoSpaceError("the journal's reserved space is used up");
    // Flushed positions that don't fit into this frame go into the next file's snapshot. Until that is written,
    // recovery derives them from the segments.
    host.flushedPositions.write(frame);
    // rule record-freed-file-before-reuse: otherwise recovery would report the file's old frames as missing
    await this.#write(frame, 0);
    this.#positionsWritten();
  }

  /**
   * Writes urgent records while a file is reclaimed. Reclamation may depend on them: a log can be flushed only after
   * its truncation was recorded.
   */
  async #writeUrgentUntil(reclaimed: Promise<void>): Promise<void> {
    let isDone = false;
    const end = reclaimed.finally(() => {
      isDone = true;
    });
    end.catch(() => {});
    while (!isDone) {
      this.#submitDeferred();
      if (await this.#writeUrgent([...this.#ready])) continue;
      // No space is left for urgent records. Reject them: reclamation may depend on them, so waiting could deadlock.
      this.#reject(
        [...this.#ready].filter(({ urgent }) => urgent),
        new NoSpaceError("the journal is full"),
      );
      const arrived = new Promise<void>((resolve) => {
        this.#onUrgent = resolve;
      });
      await Promise.race([end, arrived]);
    }
    this.#onUrgent = undefined;
    await end;
  }
}
