/**
 * The data folder of a node: the journal, and the logs that share it (docs/internals/format.md, "The data folder").
 *
 * - A lock ensures that only one process has the folder open.
 * - The journal is written in *frames* of records. Each journal file begins with a *snapshot* of the *listed* logs.
 *   The others are *packed* into a table (`folder-logs.ts`).
 * - A change is committed by its journal record, and then applied to the files. Files that no record refers to are
 *   leftovers.
 * @module
 */

import { assert, present } from "../base/assert.ts";
import { Semaphore } from "../base/semaphore.ts";
import type { Clock } from "../host/clock.ts";
import type { Disk, FolderLock } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import type { Random } from "../host/random.ts";
import { BatchKind } from "../model/batch.ts";
import { DataFolderError, DiskError, NoSpaceError } from "../model/disk-errors.ts";
import { limitExceeded, TailraceError } from "../model/errors.ts";
import { metaGroup } from "../model/stream-name.ts";
import { FileHandles } from "./disk/file-handles.ts";
import { FreeSpaceWatch } from "./disk/free-space-watch.ts";
import { FolderLogs } from "./folder-logs.ts";
import { checkpointPayload } from "./format/batch-writer.ts";
import { digestBytes, noteMaxBytes, RecordKind } from "./format/format.ts";
import { type FrameBuilder, recordBytes } from "./format/frame-writer.ts";
import type { JournaledLog } from "./group-log.ts";
import { Journal, type JournalHost } from "./journal/journal.ts";
import { type CorruptFrame, findCorruptFrame } from "./journal/journal-check.ts";
import { removeJournalIndex, type StoppedJournal, writeJournalIndex } from "./journal/journal-index.ts";
import { JournalPurge } from "./journal-purge.ts";
import { JournalReclamation } from "./journal-reclamation.ts";
import { Packing } from "./packing.ts";
import { groupsWithFolder, removeGroup, removeLeftovers, removeLog } from "./recovery/leftovers.ts";
import { LogQuarantine, type OnQuarantined } from "./recovery/log-quarantine.ts";
import { recoverLogs } from "./recovery/recovery.ts";
import { type OpenedRing, openRing } from "./recovery/ring-open.ts";
import { StartRecords } from "./recovery/start-records.ts";
import { FolderSyncs, noSyncs } from "./segments/folder-syncs.ts";
import { IndexMemory } from "./segments/index-memory.ts";
import { ActiveLogs } from "./state/active-logs.ts";
import { FlushedPositions } from "./state/flushed-positions.ts";
import { newGroupState, type SegmentPosition, stateBytes } from "./state/group-state.ts";
import { isFlushed, type LogState, logStateOf } from "./state/log-state.ts";
import type { LogOptions } from "./state/settings.ts";
import type { DataFolder, GroupLog, LogFacts, LogMetrics, NewGroup, RecoveryReport } from "./state/types.ts";
import { UnflushedBatches } from "./state/unflushed.ts";
import type { LogContext, LogCounters } from "./write/context.ts";
import { addRecords, writeUrgent } from "./write/log-records.ts";
import { writeRebuiltLog } from "./write/rebuilt-log.ts";

/** Dependencies and settings of a data folder. */
export interface DataFolderOptions {
  /** Absolute path. */
  readonly path: string;
  readonly disk: Disk;
  readonly clock: Clock;
  readonly hash: Hash;
  readonly random: Random;
  readonly settings?: LogOptions;
  /** Id of the node that owns the folder. Defaults to the id stored in the folder, or a random one for a new folder. */
  readonly nodeId?: string;
  /**
   * The group whose batches create the other groups (the catalogue). A group's id is the index of the batch that
   * created it.
   */
  readonly idsFrom?: number;
  /** Called during recovery with the number of groups recovered so far and the total. */
  readonly progress?: (done: number, all: number) => void;
  /** Called when a read or a check finds that a log is corrupt. The log rejects appends from then on. */
  readonly onCorruption?: (group: number, why: string) => void;
  /** Called when `truncateSuffix` has removed durable records. */
  readonly onDiscarded?: LogContext["discarded"];
  /** Called when a replaced log was moved to `aside/`, or could not be. */
  readonly onQuarantined?: OnQuarantined;
}

/** A data folder with the operations of `tailrace repair`. */
export interface RepairableFolder extends DataFolder {
  /**
   * Truncates a corrupt log at `to`. That position must be in the segments and after the log's first batch, and all
   * batches before it must be valid.
   */
  truncateCorrupt(group: number, to: SegmentPosition): Promise<void>;
  /** Makes a log a new replica, which has no vote until the stream's leader adds it. The batches stay. */
  nextGeneration(group: number): Promise<void>;
}

/**
 * Opens a data folder and recovers its logs, or creates a new one.
 * @throws {DataFolderError} The folder is locked or corrupt, was written by a newer version, or is not a data folder.
 * The message says which, and what to do.
 */
export async function openDataFolder(options: DataFolderOptions): Promise<DataFolder> {
  return await openToRepair(options);
}

/** Like `openDataFolder`, but also exposes the repair operations. */
export async function openToRepair(options: DataFolderOptions): Promise<RepairableFolder> {
  const { disk, path } = options;
  await disk.makeFolder(path, { isPrivate: true });
  const lock = await disk.lock(path);
  if (!lock) throw folderInUse(path);
  try {
    return await OpenFolder.open(options, lock);
  } catch (error) {
    await lock.release();
    throw error;
  }
}

/** The error for a data folder that is locked by another process. */
function folderInUse(path: string): DataFolderError {
  return new DataFolderError(
    `The data folder ${path} is in use by another node`,
    "Stop that node first, or choose another folder with --data",
  );
}

class OpenFolder implements RepairableFolder, JournalHost {
  readonly nodeId: string;
  readonly diskId: Uint8Array;
  readonly incarnation: number;
  readonly failed: Promise<Error>;
  report: RecoveryReport;
  readonly #options: DataFolderOptions;
  readonly #lock: FolderLock;
  readonly #ring: OpenedRing;
  readonly #journal: Journal;
  readonly #context: LogContext;
  readonly #logs: FolderLogs;
  readonly #packing: Packing;
  readonly #commitListeners = new Set<(group: number) => void>();
  readonly #freeSpace: FreeSpaceWatch;
  #neededAtCheck = { bytes: 0, appendedBytes: 0, inodes: 0 };
  readonly #reclamation: JournalReclamation;
  readonly #purge: JournalPurge;
  readonly #quarantine: LogQuarantine;
  readonly flushedPositions = new FlushedPositions((group) => this.#logs.loaded.get(group)?.state);
  /** Size of the state that last didn't fit into the snapshot. */
  #rejectedStateBytes: number | undefined;
  #fail: (error: Error) => void = () => {};
  #failure: Error | undefined;
  #corruptFrame: CorruptFrame | undefined;
  #closing: Promise<void> | undefined;

  private constructor(options: DataFolderOptions, lock: FolderLock, ring: OpenedRing, counters: LogCounters) {
    const { disk, clock, hash, path } = options;
    const { settings, id } = ring;
    this.#options = options;
    this.#lock = lock;
    this.#ring = ring;
    this.nodeId = id.nodeId;
    this.diskId = id.diskId;
    this.incarnation = ring.ring.incarnation;
    this.failed = new Promise((resolve) => {
      this.#fail = resolve;
    });
    const failed = (error: Error) => this.#failPermanently(error);
    const { syncs } = counters;
    this.#journal = new Journal(
      {
        ...ring.place,
        disk,
        clock,
        settings,
        syncs,
        host: this,
        failed,
      },
      ring.ring,
    );
    this.#freeSpace = new FreeSpaceWatch(disk, clock, path, settings.freeSpaceReserve, failed);
    const activeLogs = new ActiveLogs(settings.activeLogsMax);
    // The unflushed bytes are summed only at each check, because there may be thousands of logs.
    this.#freeSpace.onCheck = () => {
      // Elections and trims go through the journal. If appends took its space, nothing could free the disk again.
      const journalBytes = settings.freeSpaceReserve > 0 ? this.#journal.unallocatedBytes : 0;
      const { inodes, bytes: packingBytes } = this.#neededToPack();
      const bytes = activeLogs.unflushedBytes + journalBytes + packingBytes;
      // Count from the start of the check, because its result may miss any write after that.
      const { appendedBytes } = counters;
      return () => {
        this.#neededAtCheck = { bytes, appendedBytes, inodes };
      };
    };
    this.#context = {
      disk,
      clock,
      hash,
      settings,
      counters,
      failed,
      activeLogs,
      listings: () => this.#packing,
      withoutFolder: new Set(),
      isPacking: () => this.#packing.isAllowed,
      handles: new FileHandles(disk, settings.segmentHandles),
      indexes: new IndexMemory(settings.indexMemoryBytes),
      // rule flushes-at-once: at most two flushes sync concurrently, however many are waiting
      flushSlots: new Semaphore(2),
      folderSyncs: new FolderSyncs(disk, syncs),
      journal: this.#journal,
      flushedPositions: this.flushedPositions,
      groupsFolder: `${path}/groups`,
      failure: () => this.#failure,
      rejection: (reserveUsable) =>
        this.#failure ??
        (this.#closing ? stopping() : undefined) ??
        (reserveUsable === 1 ? undefined : this.#freeSpace.rejection(this.#neededBytes(), reserveUsable)),
      rejected: (error) => this.#freeSpace.rejected(error),
      flushedPositionMoved: (group) => {
        this.flushedPositions.add(group);
        this.#journal.writeFlushedPositionsSoon();
      },
      snapshotGrew: (bytes) => {
        this.#logs.listedBytes += bytes;
      },
      committed: (group) => {
        for (const listener of this.#commitListeners) listener(group);
      },
      corrupted: (group, why) => options.onCorruption?.(group, why),
      discarded: (group, range) => options.onDiscarded?.(group, range),
    };
    this.#logs = new FolderLogs(this.#context);
    this.#packing = new Packing(this.#context, this.#logs, ring.place);
    this.#reclamation = new JournalReclamation(this.#context, this.#logs.loaded);
    this.#purge = new JournalPurge(this.#context, this.#reclamation, { isNew: ring.kind === "created" });
    this.#quarantine = new LogQuarantine(disk, path, options.onQuarantined);
    this.report = {
      kind: ring.kind,
      groups: 0,
      unflushedBatches: 0,
      keptBytes: 0,
      truncatedBytes: 0,
      droppedBatches: 0,
      isIndexed: ring.isIndexed,
      isEndChecked: ring.isEndChecked,
      durationMs: 0,
    };
  }

  static async open(options: DataFolderOptions, lock: FolderLock): Promise<OpenFolder> {
    const startMs = options.clock.monotonicMs();
    const syncs = noSyncs();
    const counters: LogCounters = {
      syncs,
      flushes: 0,
      flushBytes: 0,
      directBytes: 0,
      appendedBatches: 0,
      appendedBytes: 0,
      queuedBytes: 0,
      packings: 0,
      packedLogs: 0,
    };
    const ring = await openRing({ ...options, syncs });
    const folder = new OpenFolder(options, lock, ring, counters);
    try {
      if (ring.kind !== "created") await folder.#recover();
      await folder.#freeSpace.check();
    } catch (error) {
      await folder.#closeFiles();
      throw error;
    }
    folder.report = { ...folder.report, durationMs: options.clock.monotonicMs() - startMs };
    return folder;
  }

  get corruptLogs(): number {
    return this.#context.activeLogs.corruptCount + this.#logs.lostCount;
  }

  corruptGroups(): Iterable<number> {
    return this.#logs.corruptGroups();
  }

  get availableInodes(): number | undefined {
    // Begins a check if one is due.
    void this.noSpace;
    const { freeInodes } = this.#freeSpace;
    return freeInodes === undefined ? undefined : Math.max(freeInodes - this.#neededAtCheck.inodes, 0);
  }

  allowPacking(staysListed: (group: number) => boolean): void {
    this.#packing.allow(staysListed);
  }

  get metrics(): LogMetrics {
    const { counters, activeLogs } = this.#context;
    return {
      ...counters,
      unflushedBytes: activeLogs.unflushedBytes,
      frames: this.#journal.frames,
      frameBytes: this.#journal.frameBytes,
      ringBytesUsed: this.#journal.usedBytes,
      ringBytesMax: this.#journal.maxBytes,
      ringWaits: this.#journal.timesWaited,
      corruptLogs: this.corruptLogs,
      isFull: this.noSpace !== undefined,
      ...this.#freeSpace.usage(this.#neededBytes()),
    };
  }

  get noSpace(): NoSpaceError | undefined {
    return this.#freeSpace.lack(this.#neededBytes());
  }

  get isSnapshotFull(): boolean {
    const bytes = this.#rejectedStateBytes;
    return bytes !== undefined && !this.#packing.isAllowed && this.#logs.usedBytes + bytes > this.#logs.roomBytes;
  }

  groups(startId = 0): Iterable<number> {
    return this.#logs.groups(startId);
  }

  get groupCount(): number {
    return this.#logs.count;
  }

  peek(group: number): LogFacts | undefined {
    return this.#logs.peek(group);
  }

  log(group: number): GroupLog | undefined {
    return this.#logs.get(group);
  }

  onCommit(listener: (group: number) => void): () => void {
    this.#commitListeners.add(listener);
    return () => this.#commitListeners.delete(listener);
  }

  create(group: NewGroup): { log: GroupLog; made: Promise<void> } {
    assert(this.peek(group.group) === undefined, `group ${group.group} exists already`);
    assert(group.note.length <= noteMaxBytes, `the note of group ${group.group} is too long`);
    const groupState = newGroupState(group.startOffset, group.note, group.vote);
    const state = logStateOf(group.group, firstLogNumber, groupState, new UnflushedBatches(0));
    this.checkRoom(1, group.note);
    if (this.#packing.isAllowed) state.listing = "new";
    const log = this.#logs.add(state, []);
    const payload = checkpointPayload(0, new Uint8Array(digestBytes), group.checkpointState);
    // rule folder-comes-with-flush: creating a stream costs a single journal sync. The first flush creates its folder
    const made = log
      .make({ kind: BatchKind.checkpoint, payload, recordCount: 0 }, group.appendTimeMicros)
      .then(() => {})
      .catch((error: unknown) => {
        this.#logs.drop(log);
        throw error;
      });
    return { log, made };
  }

  /** Without packing, the snapshot limits the number of groups. */
  checkRoom(count: number, note: Uint8Array): void {
    if (this.#packing.isAllowed) return;
    const bytes = recordBytes(stateBytes({ note, openTruncation: undefined }));
    const value = this.#logs.roomBytes;
    const actual = this.#logs.usedBytes + count * bytes;
    if (actual <= value) return;
    this.#rejectedStateBytes = bytes;
    const limit = { name: "journal_snapshot_max_bytes", value, actual };
    const hint = "Delete streams, or raise the node's journal_file_bytes";
    throw limitExceeded("Cannot create another stream", limit, hint, { fate: "nothing_written" });
  }

  async remove(group: number, { mayWait = false } = {}): Promise<void> {
    const log = this.#existing(group);
    const what = `Cannot use the stream with id ${group}`;
    const why = "it was deleted";
    const todo = "Create it again if you still need it";
    try {
      await log.close(new TailraceError("stream_not_found", { what, why, todo }));
      // rule record-deletion-before-removal: if the files went first, a crash could leave a group without its data
      await this.#writeDeletion(log, mayWait && !log.mayHaveFiles);
    } catch (error) {
      log.reopen();
      throw error;
    }
    if (!log.mayHaveFiles) return;
    const folder = `${this.#context.groupsFolder}/${group}`;
    await this.#context.handles.removeFolder(folder, () => removeGroup(this.#options.disk, this.#options.path, group));
  }

  async rebuild(
    group: NewGroup,
    why = "it was lost on this node and is being rebuilt",
    { quarantines = false } = {},
  ): Promise<GroupLog> {
    const old = this.#existing(group.group);
    const { logNumber } = old.state;
    const what = `Cannot use the log of the stream with id ${group.group}`;
    const words = { what, why, todo: "Try again" };
    let log: GroupLog;
    try {
      await old.close(new TailraceError("not_ready", words, { fate: "nothing_written" }));
      if (!this.#packing.admit(old.state)) await this.#packing.waitForRoom(old.state);
      if (quarantines) await this.#quarantine.prepare(group.group, logNumber, await this.#readUnflushed(old.state));
      log = await writeRebuiltLog(this.#context, old.state, group, (state) => {
        // Replace the log before any other code runs. Otherwise the journal's next snapshot would contain the old log.
        this.#logs.drop(old);
        return this.#logs.add(state, []);
      });
    } catch (error) {
      old.reopen();
      throw error;
    }
    const { disk, path } = this.#options;
    const remove = async () => {
      if (quarantines) await this.#quarantine.move(group.group, logNumber);
      await removeLog(disk, path, group.group, logNumber);
    };
    await this.#context.handles.removeFolder(old.segments.folder, remove).catch((error: unknown) => {
      // The log is replaced already. The next start deals with its files.
      if (!(error instanceof NoSpaceError)) throw error;
    });
    return log;
  }

  /** Looks up each batch just before its read, because a relocation may move the batches meanwhile. */
  async #readUnflushed({ unflushed }: LogState): Promise<Uint8Array[]> {
    const batches: Uint8Array[] = [];
    for (let index = unflushed.startIndex; index < unflushed.endIndex; index++) {
      const { ringPosition, bytes } = unflushed.entry(index);
      batches.push(await this.#journal.read(ringPosition, bytes));
    }
    return batches;
  }

  async truncateCorrupt(group: number, to: SegmentPosition): Promise<void> {
    await this.#existing(group).truncateCorrupt(to);
  }

  async nextGeneration(group: number): Promise<void> {
    await this.#existing(group).nextGeneration();
  }

  get path(): string {
    return this.#options.path;
  }

  get journalCorruption(): string | undefined {
    return this.#corruptFrame?.isNeeded() ? this.#corruptFrame.location : this.#packing.corruption;
  }

  async checkJournal(pace?: (bytes: number) => Promise<void>): Promise<string | undefined> {
    this.#corruptFrame = await findCorruptFrame(this.#ring.place, {
      endFrame: this.#journal.nextNumber,
      pace,
      firstFrames: () => this.#journal.firstFrames,
      isClosing: () => this.#closing !== undefined,
    });
    if (this.#closing === undefined) await this.#packing.checkTable(pace);
    return this.journalCorruption;
  }

  purgeJournal(): Promise<boolean> {
    return this.#purge.run();
  }

  async close(): Promise<void> {
    this.#closing ??= this.#close();
    await this.#closing;
  }

  snapshotBytes(): number {
    return this.#logs.snapshotBytes();
  }

  writeSnapshot(frame: FrameBuilder): void {
    this.#logs.writeSnapshot(frame);
  }

  async reclaimFile(slot: number): Promise<void> {
    await this.#reclamation.reclaimNow(slot);
  }

  hasCorruptLog(slot: number): boolean {
    return this.#reclamation.corruptLogsIn(slot).length > 0;
  }

  frameWritten(): void {
    this.#reclamation.step();
    this.#packing.step();
  }

  async #recover(): Promise<void> {
    const { disk, hash, path, idsFrom, progress } = this.#options;
    const read = (ringPosition: number, bytes: number) => this.#journal.read(ringPosition, bytes);
    const { replayed, kind } = this.#ring;
    const counts = this.#context.counters.syncs;
    const { groupsFolder } = this.#context;
    const [withFolder] = await Promise.all([groupsWithFolder(disk, path), this.#packing.load(replayed)]);
    const folders = this.#logs.matchFolders(withFolder, replayed.groups);
    const recovered = await recoverLogs({
      disk,
      hash,
      groupsFolder,
      replayed,
      folders,
      read,
      clean: kind === "clean",
      quarantine: this.#quarantine,
      idsFrom,
      progress,
    });
    counts.other += recovered.syncs;
    for (const found of recovered.logs) this.#logs.add(found.state, found.segments);
    // Free the replayed state, which the logs no longer need.
    replayed.groups.clear();
    replayed.gone.clear();
    // rule remove-index-before-writing: if the next frame were lost, a leftover index would look valid again, and
    // recovery would miss all later frames
    counts.folder += await removeJournalIndex(disk, this.#ring.place.folder);
    // rule start-with-a-frame: write a frame even after a clean stop. Otherwise the next crash could pass for a clean
    // stop, and later writes could be lost
    await this.#journal.open(new StartRecords(kind === "recovered" ? recovered.logs : []));
    this.report = {
      ...this.report,
      groups: this.#logs.count,
      unflushedBatches: recovered.logs.reduce((sum, { state }) => sum + state.unflushed.count, 0),
      keptBytes: recovered.keptBytes,
      truncatedBytes: recovered.truncatedBytes,
      droppedBatches: recovered.droppedBatches,
    };
    const leftovers = [...folders].filter((group) => !needsFiles(this.#logs.loaded.get(group)));
    await removeLeftovers(disk, path, leftovers);
    await this.#packing.removeOtherTables();
    if (this.#logs.table) this.allowPacking((group) => group === metaGroup);
  }

  #existing(group: number): JournaledLog {
    return present(this.#logs.get(group), `group ${group} does not exist`);
  }

  /** Records the deletion of a group, and drops the group from memory before any other code runs. */
  #writeDeletion(log: JournaledLog, mayWait: boolean): Promise<void> {
    if (mayWait) {
      return new Promise((resolve) => this.#journal.beforeNextFrame(() => resolve(this.#writeDeletion(log, false))));
    }
    const add = (frame: FrameBuilder) => addRecords(frame, log.state, [{ kind: RecordKind.gone, bodyBytes: 0 }]);
    return writeUrgent(this.#journal, add, () => {
      // rule drop-group-at-once: if the drop came any later, the journal's next snapshot could bring the group back
      this.#logs.drop(log);
      this.#logs.deleteRow(log.group);
    });
  }

  /**
   * What a full node needs to keep packing and deleting: folders for the logs that have none, another table, and another
   * copy of the catalogue, which is up to twice as large.
   */
  #neededToPack(): { bytes: number; inodes: number } {
    if (!this.#packing.isAllowed) return { bytes: 0, inodes: 0 };
    const inodes = this.#context.withoutFolder.size * inodesPerLog;
    return { bytes: inodes * blockBytes + 3 * this.#logs.packed.rows.usedBytes, inodes };
  }

  /**
   * Upper bound on the space that the journal and future flushes need: their need at the last check, plus everything
   * queued or appended since.
   */
  #neededBytes(): number {
    const { queuedBytes, appendedBytes } = this.#context.counters;
    return queuedBytes + this.#neededAtCheck.bytes + appendedBytes - this.#neededAtCheck.appendedBytes;
  }

  #failPermanently(error: Error): void {
    if (this.#failure) return;
    this.#failure = error;
    this.#fail(error);
    // rule failure-ends-journal: later frames could record state that never reached the failed disk
    this.#journal.fail(error);
    for (const log of this.#logs.loaded.values()) log.fail(error);
    void this.#packing.stop(error);
  }

  async #close(): Promise<void> {
    const logs = [...this.#logs.loaded.values()];
    this.#journal.stopDeferring();
    try {
      await Promise.all([this.#purge.stop(), this.#reclamation.stop(), this.#packing.stop(stopping())]);
      for (const log of logs) await log.idle();
      for (const log of logs) await log.segments.close();
      // The last snapshot records the commit indexes of listed logs only.
      for (const { state } of this.#logs.loaded.values())
        if (state.committed > state.savedCommit) this.#logs.admit(state);
      // rule corruption-is-no-clean-stop: after a clean stop, the next startup would not scan the segments, and would
      // miss corruption that recovery found beyond the flushed position
      const isClean = !logs.some(({ isIncomplete }) => isIncomplete);
      // rule failure-is-no-clean-stop: after a failure, recovery must read the segments at the next startup
      if (!this.#failure) await this.#writeIndex(await this.#journal.close({ isClean }));
    } catch (error) {
      // An unclean stop loses nothing: recovery only has more to read. A permanent failure was already reported.
      const isKnown = error instanceof NoSpaceError || (error instanceof DiskError && this.#failure !== undefined);
      if (!isKnown) throw error;
    } finally {
      await this.#closeFiles().finally(() => this.#lock.release());
    }
  }

  /** Writes the index that lets the next startup skip the replay, unless a log is corrupt. */
  async #writeIndex(stopped: StoppedJournal | undefined): Promise<void> {
    // rule no-index-with-corruption: the corruption may be in the journal, where only a replay finds all of it
    if (!stopped || this.#context.activeLogs.corruptCount > 0) return;
    const logs = [...this.#logs.loaded.values()].map(({ state }) => state);
    await writeJournalIndex(this.#ring.place, stopped, logs);
  }

  async #closeFiles(): Promise<void> {
    await this.#journal.closeFiles();
    await this.#context.handles.closeBelow(this.#options.path);
  }
}

function stopping(): TailraceError {
  const words = {
    what: "Cannot append",
    why: "the node is stopping",
    todo: "Append to another node, or try again when this node is back",
  };
  return new TailraceError("not_ready", words, { fate: "nothing_written" });
}

/** Number of a group's first log. */
const firstLogNumber = 1;
/** Two folders and a segment. Each takes at least one block. */
const inodesPerLog = 3;
const blockBytes = 4096;

/** Whether the files of a log must be kept, because the journal refers to them or the log is corrupt. */
function needsFiles(log: JournaledLog | undefined): boolean {
  // rule keep-corrupt-logs: a repair may need the files of a corrupt log, even if no flush was ever recorded
  return log !== undefined && (isFlushed(log.state) || log.corruption !== undefined);
}
