/**
 * The log of one group. Appends go to `write-queue.ts` and reads to `log-reader.ts`. Other changes, such as
 * truncations, run one at a time while nothing is being written (`change-lock.ts`).
 *
 * Recovery ignores packed logs. So such a log checks its files before its first use, and lists itself in the journal
 * before its first change.
 * @module
 */

import { Listeners } from "../base/listeners.ts";
import { asError } from "../base/thrown.ts";
import { type BatchHeader, BatchKind, type StoredBatch } from "../model/batch.ts";
import { TailraceError } from "../model/errors.ts";
import { numberedNames } from "./disk/files.ts";
import { inDataFolder, segmentName, smallSegmentBytes } from "./format/format.ts";
import type { VerifiedBatch } from "./format/stored-batch.ts";
import { ChainCheck, type CorruptBatch, firstCorruptBatch } from "./read/chain-check.ts";
import { LogReader } from "./read/log-reader.ts";
import { TermStarts } from "./read/term-starts.ts";
import { listSegments } from "./segments/segment-files.ts";
import type { Segments } from "./segments/segments.ts";
import { CommitIndex } from "./state/commit-index.ts";
import { corruptLog, lostByDisk, unreadable } from "./state/corruption-errors.ts";
import type { SegmentPosition } from "./state/group-state.ts";
import { type LogState, stateless } from "./state/log-state.ts";
import type {
  AppendedBatch,
  Floor,
  GroupLog,
  HardState,
  LogHints,
  LogPosition,
  LogReadRequest,
  Proposal,
  SegmentLimits,
  SegmentSize,
  StateMachine,
  StoredAppendOptions,
  TermStart,
  Vote,
} from "./state/types.ts";
import { UnflushedBatches } from "./state/unflushed.ts";
import { ChangeLock } from "./write/change-lock.ts";
import type { LogContext } from "./write/context.ts";
import { saveHardState } from "./write/hard-state.ts";
import { installLog, truncateCorrupt, truncatePrefix, truncateSuffix } from "./write/log-changes.ts";
import { listLog } from "./write/log-records.ts";
import type { PendingAppend } from "./write/queued-appends.ts";
import { writeNextGeneration } from "./write/rebuilt-log.ts";
import { Rolling } from "./write/rolling.ts";
import { repairLog } from "./write/segment-repair.ts";
import { WriteQueue } from "./write/write-queue.ts";

/** In a smaller log, reading the headers of control batches first would cost more than it can save. */
const probedLogMinBytes = 256 << 10;

/** The components that are created when a log is first used. */
interface ActiveParts {
  readonly queue: WriteQueue;
  readonly reader: LogReader;
  readonly terms: TermStarts;
  readonly changeLock: ChangeLock;
}

/** A log whose newest batches are in the shared journal, and older ones in segments. */
export class JournaledLog implements GroupLog {
  readonly state: LogState;
  readonly segments: Segments;
  readonly #context: LogContext;
  readonly #commit: CommitIndex;
  #activeParts: ActiveParts | undefined;
  /** Created with the first write queue, and kept: it knows the limits and the age of the segment. */
  #knownRolling: Rolling | undefined;
  /** Number of running flushes, saves and scrubs. */
  #users = 0;
  /** False for a packed log until its files were compared with its row. */
  #isChecked: boolean;
  #checking: Promise<void> | undefined;
  /** Set while writes wait for that check, for room in the journal's snapshots, or for the log's listing. */
  #listing: Promise<void> | undefined;
  /** Whether files may have been removed from the group's folders without a sync, or are yet to be removed. */
  #hasRemovals: boolean;
  /** The data folder has dropped these objects, and may have created others for the log. */
  #isDropped = false;
  /** Corruption found by a read. Unlike corruption found by recovery, it can be repaired while the node runs. */
  #corruptionFromRead: string | undefined;
  /** Index of the batch at which a check found the digest chain broken. Its checksums may be right. */
  #brokenAt: number | undefined;
  /** How often the log's end was truncated, or the whole log replaced. */
  #truncations = 0;
  /** Resolves when the pending removal has succeeded or failed. */
  #removal: Promise<void> | undefined;
  #endRemoval: (() => void) | undefined;
  /** The most recent `save`. The journal writes saves in order. */
  #saving: Promise<void> | undefined;
  #saves = 0;
  #hints: (Pick<LogState, "durable" | "base"> & { readonly hints: LogHints }) | undefined;
  #durableListeners: Listeners | undefined;
  #rolledBackListeners: Listeners | undefined;
  #commitListeners: Listeners | undefined;
  #corruptionListeners: Listeners | undefined;

  constructor(state: LogState, segments: Segments, context: LogContext, hints?: LogHints) {
    this.state = state;
    this.segments = segments;
    this.#context = context;
    this.#commit = new CommitIndex(state, this);
    this.#isChecked = state.listing !== "packed" || state.corruption !== undefined;
    this.#hasRemovals = state.listing !== "packed" && (segments.mayHaveFolder || state.logNumber > 1);
    this.#hints = hints && { hints, durable: state.durable, base: state.base };
    context.activeLogs.add(this);
    if (state.corruption !== undefined) this.#activeParts = this.#createParts();
  }

  /** Created on first use: a node opens thousands of logs at startup, and most of them stay idle. */
  get #active(): ActiveParts {
    this.#activeParts ??= this.#createParts();
    return this.#activeParts;
  }

  get #rolling(): Rolling {
    this.#knownRolling ??= new Rolling(this.state, this.segments, this.#context.clock, this.#context.isPacking);
    return this.#knownRolling;
  }

  /** See `ActiveLogs`. */
  release(): boolean {
    const parts = this.#activeParts;
    if (parts === undefined || parts.changeLock.isInUse || this.#users > 0 || this.corruption !== undefined)
      return false;
    if (!parts.queue.retire()) return false;
    this.#activeParts = undefined;
    return true;
  }

  /** Ends the use of a packed log's objects, unless something is running. Returns whether it did. */
  retire(): boolean {
    const isIdle = this.#users + this.#saves === 0 && this.#checking === undefined;
    this.#isDropped = isIdle && (this.#activeParts === undefined || this.release());
    return this.#isDropped;
  }

  #createParts(): ActiveParts {
    const { state, segments } = this;
    const context = this.#context;
    const queue = new WriteQueue(state, segments, context, this.#rolling, this);
    // rule dropped-log-rejects-use: two objects for one log would assign the same positions
    if (this.#isDropped) queue.close(droppedLog(this.group));
    if (!this.#isDropped) context.activeLogs.activated(this);
    const changeLock = new ChangeLock(queue, context, this);
    const reader = new LogReader(state, segments, context, queue);
    const terms = new TermStarts(state, segments, reader, queue);
    return { queue, reader, terms, changeLock };
  }

  /** Runs a read before or after a change of the log, never during one. */
  #read<T>(read: (parts: ActiveParts) => Promise<T>): Promise<T> {
    const parts = this.#active;
    return parts.changeLock.read(() => (this.#isChecked ? read(parts) : this.#readChecked(() => read(parts))));
  }

  /** Fails if the check finds corruption, even if the read would not: the log must not join Raft. */
  async #readChecked<T>(read: () => Promise<T>): Promise<T> {
    // rule check-before-read: otherwise a replica would vote and acknowledge for batches that it has lost
    await this.#checkFiles();
    if (this.corruption !== undefined) throw unreadable(this.group, this.corruption);
    return await read();
  }

  /** Makes the check that a clean start makes of a listed log. */
  #checkFiles(): Promise<void> {
    this.#checking ??= this.#whyIncomplete()
      .then((why) => {
        this.#isChecked = true;
        if (why !== undefined) this.#setCorruption(why);
      })
      .finally(() => {
        this.#checking = undefined;
      });
    return this.#checking;
  }

  async #whyIncomplete(): Promise<string | undefined> {
    const { group, base, flushed } = this.state;
    const { folder } = this.segments;
    const log = { group, folder, baseIndex: base.index, flushed, endIndex: flushed.end.index };
    const [found] = await Promise.allSettled([listSegments(this.#context.disk, this.#context.hash, log)]);
    // The files of a log that is being removed prove nothing.
    const closedBy = this.#activeParts?.queue.closedBy;
    if (closedBy) throw closedBy;
    if (found.status === "rejected") {
      const lost = lostByDisk(found.reason, inDataFolder(folder), group);
      if (lost === undefined) throw found.reason;
      return lost.why;
    }
    const { corruption, beyond } = found.value;
    if (beyond === undefined) return corruption;
    return `the journal is older than ${inDataFolder(folder)}/${segmentName(beyond)}`;
  }

  /** The write queue. It is held until the log may be written. */
  get #queue(): WriteQueue {
    // rule list-before-append: recovery reads neither the batches nor the segments of a packed log
    if (!this.#isWritable) this.#list().catch(() => {});
    return this.#active.queue;
  }

  get #isWritable(): boolean {
    return this.state.listing === "listed" && this.#isChecked;
  }

  #list(): Promise<void> {
    this.#listing ??= this.#holdUntilListed(this.#active);
    return this.#listing;
  }

  async #holdUntilListed({ queue, changeLock }: ActiveParts): Promise<void> {
    const { state } = this;
    const listings = this.#context.listings();
    queue.hold({ isListing: true });
    try {
      // rule check-before-write: a flush would fail for good, or leave a gap in a short file
      await (this.#isChecked || queue.closedBy ? undefined : this.#checkFiles());
      if (state.corruption !== undefined) queue.rejectQueued(corruptLog(state, "append to", state.corruption));
      if (!queue.hasQueued && !changeLock.isChanging) return;
      if (!queue.closedBy && !listings.admit(state)) await listings.waitForRoom(state);
      // A state after the log's `gone` record would bring the log back.
      if (queue.closedBy) throw queue.closedBy;
      if (state.listing === "admitted") await this.#saved(listLog({ state, context: this.#context }));
    } catch (error) {
      queue.rejectQueued(asError(error));
      throw error;
    } finally {
      this.#listing = undefined;
      queue.release({ isListing: true });
    }
  }

  /** Runs a change other than an append. */
  #change(change: () => Promise<void>): Promise<void> {
    return this.#active.changeLock.change(async () => {
      // rule list-before-change: recovery finishes or undoes only the changes of listed logs
      if (!this.#isWritable) await this.#list();
      this.#hasRemovals = true;
      await change();
    });
  }

  /**
   * Flushes the log, and makes the removals in its folders durable.
   * @throws {NoSpaceError}
   */
  async prepareToPack(): Promise<void> {
    // The log may still be being created.
    if (this.state.durable.index === 0) await this.#activeParts?.changeLock.idle();
    const { unflushed, corruption } = this.state;
    if (corruption !== undefined || this.#activeParts?.queue.closedBy) return;
    if (unflushed.count > 0) await this.flushAll({ isJoint: unflushed.bytes < smallSegmentBytes });
    if (this.#isFlushedAndIdle) await this.segments.close();
    if (!this.#hasRemovals || !this.#isFlushedAndIdle) return;
    await this.#active.changeLock
      .change(() => this.#syncRemovals())
      .catch((error: unknown) => {
        // The log is being removed.
        if (!(error instanceof TailraceError)) throw error;
      });
  }

  async #syncRemovals(): Promise<void> {
    const { disk, folderSyncs, groupsFolder } = this.#context;
    const groupFolder = `${groupsFolder}/${this.group}`;
    // rule pack-without-leftovers: no start would remove the folder of a replaced log
    if ((await numberedNames(disk, groupFolder)).join() !== `${this.state.logNumber}`) return;
    // rule pack-after-removals: no start would remove the files that a power failure brings back
    for (const folder of [this.segments.folder, groupFolder]) await folderSyncs.sync(folder);
    this.#hasRemovals = false;
  }

  /** Whether a row can describe the log and its files. Reads may be running. */
  get isAtRest(): boolean {
    return this.#isFlushedAndIdle && !this.#hasRemovals;
  }

  get #isFlushedAndIdle(): boolean {
    const { unflushed, flushed, openTruncation, corruption } = this.state;
    if (unflushed.count > 0 || flushed.position === 0 || openTruncation || corruption !== undefined) return false;
    // rule pack-after-saves: the row would lack a vote that is still being written
    if (this.#saves > 0) return false;
    if (this.#activeParts === undefined) return true;
    const { queue, changeLock } = this.#activeParts;
    return !(this.#listing || changeLock.isChanging || queue.hasQueued || queue.isWriting || queue.closedBy);
  }

  get isAttached(): boolean {
    return this.state.machine !== stateless;
  }

  get group(): number {
    return this.state.group;
  }

  get base(): { readonly index: number; readonly offset: number } {
    return this.state.base;
  }

  get durableEnd(): LogPosition {
    return this.state.durable;
  }

  get end(): LogPosition {
    return this.#activeParts?.queue.end ?? this.state.assigned;
  }

  get appliedEnd(): number {
    return this.state.assigned.index;
  }

  get commit(): { readonly index: number; readonly offset: number } {
    return this.state.commit;
  }

  get knownCommit(): number {
    return Math.min(this.state.committed, this.state.durable.index);
  }

  get generation(): number {
    return this.state.generation;
  }

  get vote(): Vote {
    return this.state.vote;
  }

  get floor(): Floor {
    return this.state.floor;
  }

  get note(): Uint8Array {
    return this.state.note;
  }

  get storedBytes(): number {
    return this.segments.storedBytes + this.state.unflushed.bytes;
  }

  get mayHaveFiles(): boolean {
    const { hasFiles, generation, corruption } = this.state;
    // The files of an earlier generation may be left.
    return this.segments.mayHaveFolder || hasFiles || generation > 0 || corruption !== undefined;
  }

  get dataFolder(): string {
    const { groupsFolder } = this.#context;
    return groupsFolder.slice(0, groupsFolder.lastIndexOf("/"));
  }

  get corruption(): string | undefined {
    return this.state.corruption;
  }

  /** Whether recovery found corruption that is still unrepaired. */
  get isIncomplete(): boolean {
    return this.state.corruption !== undefined && this.state.corruption !== this.#corruptionFromRead;
  }

  attach(machine: StateMachine): void {
    this.state.machine = machine;
  }

  detach(): void {
    this.state.machine = stateless;
    if (this.#knownRolling) this.#knownRolling.limits = undefined;
    this.#context.listings().detached(this.group);
  }

  get hints(): LogHints | undefined {
    const { durable, base } = this.state;
    const known = this.#hints;
    return known?.durable === durable && known.base === base ? known.hints : undefined;
  }

  setHints(hints: LogHints): void {
    const known = this.hints;
    if (known?.flags === hints.flags && known.dueS === hints.dueS) return;
    this.#hints = { hints, durable: this.state.durable, base: this.state.base };
    this.#context.listings().hintsChanged(this.state);
  }

  setSegmentLimits(limits: SegmentLimits | undefined): void {
    this.#rolling.limits = limits;
  }

  append(proposal: Proposal): Promise<AppendedBatch> {
    return this.#queue.append(proposal);
  }

  appendStored(batch: VerifiedBatch, options: StoredAppendOptions = {}): Promise<AppendedBatch> {
    return this.#queue.appendStored(batch, options);
  }

  whenDurable(index: number): Promise<void> {
    return this.#active.queue.whenDurable(index);
  }

  /** Creates the log by writing batch 0. The journal record of that batch also registers the group. */
  make(batch0: Proposal, appendTimeMicros: number): Promise<AppendedBatch> {
    this.#context.listings().admit(this.state);
    const made = this.#queue.make(batch0, appendTimeMicros);
    this.#active.changeLock.creating(made);
    return made;
  }

  async save(hardState: HardState): Promise<void> {
    const rejection = this.#admitRecords();
    if (rejection) throw rejection;
    await this.#saved(saveHardState(this.state, this.#context, hardState));
  }

  /** Returns the error if records can't be written now. They don't wait for room, because they must stay in order. */
  #admitRecords(): Error | undefined {
    const { state } = this;
    if (this.#isDropped) return droppedLog(state.group);
    const rejection = this.#activeParts?.queue.closedBy ?? this.#context.rejection(1);
    if (rejection) return rejection;
    const listings = this.#context.listings();
    const isWaitingToBeMade = this.#listing !== undefined && state.durable.index === 0;
    return isWaitingToBeMade || !listings.admit(state) ? listings.noRoom() : undefined;
  }

  #saved(saving: Promise<void>): Promise<void> {
    const done = () => {
      this.#saves -= 1;
    };
    this.#saving = saving;
    this.#saves += 1;
    saving.then(done, done);
    return saving;
  }

  setCommit(index: number): void {
    this.#commit.set(index);
  }

  resumeCommit(): Promise<void> {
    this.#commit.set(this.knownCommit);
    return this.#commit.idle();
  }

  saveCommit(): void {
    const { state } = this;
    if (state.committed <= state.savedCommit) return;
    // The record of a flushed position holds the commit index, which may be beyond that position.
    if (state.listing === "listed") this.#context.flushedPositionMoved(state.group);
    else if (!this.#admitRecords()) void this.#saved(listLog({ state, context: this.#context }));
  }

  onDurable(listener: () => void): () => void {
    this.#durableListeners ??= new Listeners();
    return this.#durableListeners.add(listener);
  }

  onRolledBack(listener: () => void): () => void {
    this.#rolledBackListeners ??= new Listeners();
    return this.#rolledBackListeners.add(listener);
  }

  onCommit(listener: () => void): () => void {
    this.#commitListeners ??= new Listeners();
    return this.#commitListeners.add(listener);
  }

  onCorruption(listener: () => void): () => void {
    this.#corruptionListeners ??= new Listeners();
    return this.#corruptionListeners.add(listener);
  }

  read(request: LogReadRequest): Promise<StoredBatch[]> {
    return this.#read(({ reader }) => {
      const brokenAt = this.#brokenAt;
      if (brokenAt === undefined) return reader.read(request);
      // The chain may break at a control batch.
      return reader.read({ ...request, skipsControls: false }).then((batches) => this.#before(brokenAt, batches));
    });
  }

  /** The batches before the one at `brokenAt`. @throws {TailraceError} `damaged`: that batch is the first. */
  #before(brokenAt: number, batches: StoredBatch[]): StoredBatch[] {
    const at = batches.findIndex(({ index }) => index === brokenAt);
    if (at === 0) throw this.#brokenChain(brokenAt);
    return at < 0 ? batches : batches.slice(0, at);
  }

  #brokenChain(index: number): TailraceError {
    const { folder } = this.segments;
    return unreadable(this.group, `batch ${index} of ${inDataFolder(folder)} does not match the chain of digests`);
  }

  findTime(micros: number, belowIndex: number): Promise<{ index: number; offset: number }> {
    return this.#read(({ reader }) => reader.findTime(micros, belowIndex));
  }

  async lastCheckpoint(): Promise<StoredBatch> {
    const checkpoint = await this.#read(({ reader }) => reader.lastCheckpoint());
    this.#rolling.read(checkpoint);
    return checkpoint;
  }

  async *headers(index: number): AsyncGenerator<BatchHeader> {
    for (let next = index; ;) {
      const from = next;
      const headers = await this.#read(({ reader }) => reader.headers(from));
      const last = headers.at(-1);
      if (!last) return;
      yield* headers;
      next = last.index + 1;
    }
  }

  termStarts(): Promise<TermStart[]> {
    return this.#read(({ terms }) => terms.termStarts());
  }

  termAt(index: number): Promise<number | undefined> {
    return this.#read(({ terms }) => terms.termAt(index));
  }

  digestAt(index: number): Promise<Uint8Array | undefined> {
    return this.#read(({ terms }) => terms.digestAt(index));
  }

  async *controlBatches(index: number, omitted?: BatchKind): AsyncGenerator<StoredBatch> {
    const probes = omitted !== undefined && this.storedBytes >= probedLogMinBytes;
    for (const control of await this.#read(({ reader }) => reader.controls(index))) {
      const batch = await this.#read(async ({ reader }) => {
        const isStored = control >= this.base.index && control < this.durableEnd.index;
        const isOmitted = probes && isStored && (await reader.headerAt(control)).kind === omitted;
        return isOmitted ? undefined : await reader.batchAt(control);
      });
      // The batch may have been truncated in the meantime.
      if (batch?.index === control && batch.kind !== omitted) yield batch;
    }
  }

  lastRecordsHeader(index: number): Promise<BatchHeader | undefined> {
    return this.#read(({ reader }) => reader.lastRecordsHeader(index));
  }

  truncateSuffix(index: number, note?: Uint8Array): Promise<void> {
    const { queue } = this.#active;
    return this.#change(async () => {
      const endOffset = this.durableEnd.offset;
      this.#truncations += 1;
      await truncateSuffix(this.#parts, index, note);
      const startOffset = this.durableEnd.offset;
      if (startOffset < endOffset) this.#context.discarded(this.group, { startOffset, endOffset });
      // rule truncate-queued-batches: otherwise queued batches from `index` on would be appended at the new end
      queue.truncate(index);
      if (index <= (this.#brokenAt ?? -1)) this.#brokenAt = undefined;
    });
  }

  /**
   * Truncates a corrupt log at `to`. That position must be in the segments and after the log's first batch, and all
   * batches before it must be valid.
   */
  truncateCorrupt(to: SegmentPosition): Promise<void> {
    return this.#change(() => truncateCorrupt(this.#parts, to));
  }

  nextGeneration(): Promise<void> {
    return this.#change(() => writeNextGeneration(this.#parts));
  }

  async selfCheck(checkpointIndex?: number): Promise<{ index: number } | undefined> {
    const from = () => checkpointIndex ?? this.base.index;
    // Don't read up to a batch that is known to be corrupt: in a long log, that would delay the repair by minutes.
    const known = this.#brokenAt;
    if (known !== undefined && known >= from() && known < this.durableEnd.index) return { index: known };
    const found = await this.#read(() => firstCorruptBatch(this.#parts, from()));
    if (found !== undefined) {
      // Reads detect all other corruption by themselves.
      if (found.error === undefined) this.#chainBroken(found);
      return { index: found.index };
    }
    // The whole log is intact. If a read found corruption earlier, those bytes were trimmed or the error was temporary.
    if (checkpointIndex === undefined && this.state.corruption === this.#corruptionFromRead) this.ignoreCorruption();
    return undefined;
  }

  async *scrub(checkpointIndex: number): AsyncGenerator<number, boolean> {
    this.#users += 1;
    try {
      if (this.#isChecked || this.#isDropped) return yield* this.#scrub(checkpointIndex);
      await this.#active.changeLock.read(() => this.#checkFiles());
      return this.corruption !== undefined || (yield* this.#scrub(checkpointIndex));
    } finally {
      this.#users -= 1;
    }
  }

  async *#scrub(checkpointIndex: number): AsyncGenerator<number, boolean> {
    const { check, truncations } = await this.#read(async () => {
      const isDurable = checkpointIndex < this.durableEnd.index;
      const exists = isDurable && this.segmentSizes().some(({ firstIndex }) => firstIndex === checkpointIndex);
      const found = exists ? new ChainCheck(this.#parts, checkpointIndex, { isOneSegment: true }) : undefined;
      return { check: found, truncations: this.#truncations };
    });
    const isObsolete = () =>
      truncations !== this.#truncations || checkpointIndex < this.base.index || this.corruption !== undefined;
    while (check && !check.isDone) {
      const piece = await this.#read(async () => (isObsolete() ? undefined : await check.read()));
      if (piece === undefined || isObsolete()) return false;
      const bytes = check.verify(piece);
      if (check.corrupt !== undefined) {
        this.#chainBroken(check.corrupt);
        return true;
      }
      yield bytes;
    }
    return false;
  }

  #chainBroken({ index, error }: CorruptBatch): void {
    this.#brokenAt = index;
    this.corrupted(error ?? this.#brokenChain(index));
  }

  async repair(index: number, bytes: Uint8Array): Promise<{ belowIndex: number }> {
    let belowIndex = index;
    await this.#change(async () => {
      this.rejectIfIncomplete("repair");
      belowIndex = await repairLog(this.#parts, index, bytes);
      // If there is more corruption, the next read finds it.
      this.ignoreCorruption();
    });
    return { belowIndex };
  }

  ignoreCorruption(): void {
    this.rejectIfIncomplete("resume appends to");
    this.state.corruption = undefined;
    this.#corruptionFromRead = undefined;
    this.#brokenAt = undefined;
  }

  rejectIfIncomplete(action: string): void {
    const { state } = this;
    if (state.corruption !== this.#corruptionFromRead) throw corruptLog(state, action, state.corruption ?? "");
  }

  async segmentBelow(offset: number): Promise<number> {
    const { state, segments } = this;
    const { unflushed, committed } = state;
    // A quota may fill up long before the journal does. Starting here costs one early flush for a whole segment.
    const journaled = unflushed.checkpoints.findLast(
      (index) => index < committed && unflushed.entry(index).baseOffset <= offset,
    );
    if (journaled !== undefined) return journaled;
    const found = await this.#read(() => segments.lastBelow(offset));
    // The checkpoint that begins the newest segment might not have been synced to that segment's file yet. So go no
    // further than the last segment with synced batches.
    return Math.max(Math.min(found ?? 0, state.flushed.segment), state.base.index);
  }

  segmentSizes(): SegmentSize[] {
    return this.segments.sizes(this.state);
  }

  bytesBelow(index: number): Promise<number> {
    return this.#read(async () => {
      const { base, unflushed } = this.state;
      if (index <= base.index) return 0;
      const sizes = this.segmentSizes();
      const sum = (some: readonly SegmentSize[]) => some.reduce((bytes, { sizeBytes }) => bytes + sizeBytes, 0);
      if (index >= unflushed.startIndex) return sum(sizes) - unflushed.bytesBetween(index, unflushed.endIndex);
      const { segment, position } = await this.segments.placeAfter(index - 1);
      return sum(sizes.filter(({ firstIndex }) => firstIndex < segment)) + position;
    });
  }

  /**
   * Flushes first if the checkpoint is only in the journal, because the new base must be the start of a segment file.
   */
  async truncatePrefix(checkpointIndex: number): Promise<void> {
    const { unflushed, corruption } = this.state;
    if (checkpointIndex >= unflushed.startIndex) {
      if (corruption !== undefined) throw corruptLog(this.state, "trim", corruption);
      await this.flushAll();
    }
    await this.#change(async () => {
      const rejection = this.#context.rejection(1);
      if (rejection) throw rejection;
      await truncatePrefix(this.#parts, checkpointIndex);
    });
    this.#context.committed(this.state.group);
  }

  install(checkpoint: Uint8Array): Promise<void> {
    return this.#change(async () => {
      this.#truncations += 1;
      await installLog(this.#parts, checkpoint);
      this.#brokenAt = undefined;
    });
  }

  /** Rejects queued and future appends with `reason`. Resolves when nothing is being written. */
  async close(reason: TailraceError): Promise<void> {
    const removal = new Promise<void>((resolve) => {
      this.#endRemoval = resolve;
    });
    this.#removal = removal;
    const { changeLock, queue } = this.#active;
    queue.close(reason);
    // Wait for a pending `save`. A rebuilt log copies the vote from this log's state, so it would overwrite a newer
    // vote that is still being written.
    if (this.#saving) await Promise.allSettled([this.#saving]);
    await changeLock.idle();
    while (queue.isWriting) await queue.writesDone();
    // A flush may have been requested in this iteration of the event loop. Hold it until the removal has ended, so that it
    // finds nothing to write if the log is gone.
    void queue.flusher.hold(() => removal);
  }

  /** Accepts appends again after a removal was rejected. */
  reopen(): void {
    this.#active.queue.reopen();
    this.#endRemoval?.();
  }

  /** Called when the journal has recorded that the log was deleted or replaced, or when its creation has failed. */
  removed(): void {
    this.#context.activeLogs.remove(this);
    this.state.unflushed = new UnflushedBatches(this.state.durable.index);
    this.segments.leave();
    this.#endRemoval?.();
  }

  /** Whether batches are being written to a segment. */
  get isFlushing(): boolean {
    return this.#activeParts?.queue.flusher.isBusy ?? false;
  }

  /**
   * Flushes all batches that are only in the journal. Does nothing if the log is being removed.
   * @throws {NoSpaceError}
   */
  async flushAll({ isJoint = false } = {}): Promise<void> {
    await this.#removal;
    const { queue } = this.#active;
    this.#users += 1;
    try {
      await queue.flusher.flushAll(() => queue.closedBy === undefined, isJoint);
    } finally {
      this.#users -= 1;
    }
  }

  /**
   * Waits until no append, flush or change is running.
   * @throws {Error} The data folder failed.
   */
  async idle(): Promise<void> {
    if (this.#activeParts === undefined) return;
    const { changeLock, queue } = this.#activeParts;
    await changeLock.idle();
    while (this.#listing || changeLock.isChanging || queue.hasQueued || queue.isWriting) {
      // Appends that arrive during a change are queued but not written.
      if (this.#listing) await Promise.allSettled([this.#listing]);
      else if (changeLock.isChanging) await changeLock.idle();
      else await (queue.isWriting ? queue.writesDone() : this.#context.journal.idle());
    }
    await this.#commit.idle();
  }

  /** Rejects all appends after a permanent failure of the data folder. */
  fail(error: Error): void {
    this.#activeParts?.queue.fail(error);
  }

  // Callbacks for the log's components. They are methods because closures would cost memory for each log.

  durable(batches: readonly PendingAppend[]): void {
    for (const { batch, appended } of batches) {
      if (appended && batch.kind === BatchKind.leaderChange) this.#active.terms.termBegan(appended);
    }
    this.#durableListeners?.call();
  }

  rolledBack(): void {
    this.#rolledBackListeners?.call();
  }

  changing(): void {
    this.#active.terms.forget();
  }

  corrupted({ why }: TailraceError): void {
    if (this.state.corruption !== undefined) return;
    this.#corruptionFromRead = why;
    this.#setCorruption(why);
  }

  #setCorruption(why: string): void {
    const { state } = this;
    // Rejects further appends.
    state.corruption = why;
    this.#context.activeLogs.corrupted(this);
    this.#context.corrupted(state.group, why);
    this.#corruptionListeners?.call();
  }

  offsetAt(index: number): Promise<number> {
    return this.#read(({ reader }) => reader.offsetAt(index));
  }

  commitMoved(): void {
    this.#commitListeners?.call();
    this.#context.committed(this.state.group);
  }

  get #parts() {
    return { state: this.state, segments: this.segments, reader: this.#active.reader, context: this.#context };
  }
}

function droppedLog(group: number): TailraceError {
  const what = `Cannot use the log of the stream with id ${group}`;
  return new TailraceError("not_ready", { what, why: "it was idle", todo: "Try again" }, { fate: "nothing_written" });
}
