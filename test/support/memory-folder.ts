/**
 * An in-memory data folder that replaces `log/` in tests of higher layers. Frames are written one at a time, each one
 * iteration of the event loop after its content was queued, and are kept for the test to inspect. A test can hold a frame
 * back, reject it for lack of space, and reopen the folder with only its durable content.
 */

import { createHash } from "node:crypto";
import { stateless } from "../../src/log/state/log-state.ts";
import type {
  AppendedBatch,
  DataFolder,
  Floor,
  GroupLog,
  HardState,
  LogHints,
  LogMetrics,
  LogPosition,
  LogReadRequest,
  NewGroup,
  Proposal,
  RecoveryReport,
  SegmentLimits,
  StateMachine,
  TermStart,
  Vote,
} from "../../src/log/state/types.ts";
import type { BatchHeader } from "../../src/model/batch.ts";
import { BatchKind, type StoredBatch } from "../../src/model/batch.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";

/** The content of a frame, as text: `made 3`, `vote 3 term 1`, `batch 3.2 records`. */
export type Frame = readonly string[];

interface QueuedWrite {
  readonly log: MemoryLog;
  /** Absent for the creation of the group. */
  readonly batch?: Proposal;
  readonly resolve: (appended: AppendedBatch | undefined) => void;
  readonly reject: (error: Error) => void;
}

interface AssignedBatch {
  readonly lines: string[];
  readonly taken: QueuedWrite[];
  readonly appended: (AppendedBatch | undefined)[];
}

interface Stored {
  readonly batches: StoredBatch[];
  readonly vote: Vote;
  readonly baseIndex: number;
}

export class MemoryFolder implements DataFolder {
  readonly corruptLogs = 0;
  readonly path = "/data";
  readonly nodeId = "node";
  readonly diskId = new Uint8Array(16).fill(7);
  readonly incarnation = 1;
  readonly report: RecoveryReport;
  readonly metrics = {} as LogMetrics;
  readonly noSpace = undefined;
  readonly failed = new Promise<Error>(() => {});
  readonly frames: Frame[] = [];
  /** How many frames to reject for lack of space. */
  refuse = 0;
  /** If set, a checkpoint follows after this many batches, regardless of the stream's settings. */
  rollAfterBatches: number | undefined;
  /** Whether the folder accepts only writes that free up space. */
  isFull = false;
  /** Whether frames wait for `release`. */
  hold = false;
  nowMicros = 1_000_000;
  readonly commitListeners = new Set<(group: number) => void>();
  readonly #stored: Map<number, Stored>;
  readonly #logs = new Map<number, MemoryLog>();
  #queued: QueuedWrite[] = [];
  #writing = false;
  #wake: (() => void) | undefined;

  constructor(stored: Map<number, Stored> = new Map()) {
    this.#stored = stored;
    this.report = {
      kind: stored.size === 0 ? "created" : "clean",
      groups: stored.size,
      unflushedBatches: 0,
      keptBytes: 0,
      truncatedBytes: 0,
      droppedBatches: 0,
      isIndexed: false,
      isEndChecked: true,
      durationMs: 0,
    };
    for (const [group, { batches, vote, baseIndex }] of stored) {
      this.#logs.set(group, new MemoryLog(group, this, { batches: [...batches], vote, baseIndex }));
    }
  }

  /** An in-memory folder has no journal to check. */
  async checkJournal(): Promise<undefined> {}
  async purgeJournal(): Promise<boolean> {
    return false;
  }
  readonly isSnapshotFull = false;
  readonly availableInodes = undefined;
  allowPacking(): void {}
  checkRoom(): void {}
  corruptGroups(): number[] {
    return [...this.#logs.values()].flatMap(({ group, corruption }) => (corruption === undefined ? [] : group));
  }
  readonly journalCorruption = undefined;

  groups(startId = 0): Iterable<number> {
    return [...this.#logs.keys()].filter((id) => id >= startId).sort((a, b) => a - b);
  }

  get groupCount(): number {
    return this.#logs.size;
  }

  peek(group: number): MemoryLog | undefined {
    return this.#logs.get(group);
  }

  log(group: number): MemoryLog | undefined {
    return this.#logs.get(group);
  }

  onCommit(listener: (group: number) => void): () => void {
    this.commitListeners.add(listener);
    return () => this.commitListeners.delete(listener);
  }

  create({ group, checkpointState, startOffset, appendTimeMicros }: NewGroup): { log: GroupLog; made: Promise<void> } {
    const log = new MemoryLog(group, this, { batches: [], vote: { term: 0 }, baseIndex: 0 });
    log.makeFrom(checkpointState, startOffset, appendTimeMicros);
    this.#logs.set(group, log);
    const made = new Promise<AppendedBatch | undefined>((resolve, reject) =>
      this.enqueue({ log, resolve, reject }),
    ).then(
      () => {},
      (error) => {
        this.#logs.delete(group);
        log.creationError = error;
        throw error;
      },
    );
    return { log, made };
  }

  async remove(group: number): Promise<void> {
    this.#logs.delete(group);
    this.#stored.delete(group);
    this.frames.push([`gone ${group}`]);
  }

  rebuild({ group }: NewGroup): Promise<GroupLog> {
    return Promise.reject(new Error(`in-memory group ${group} cannot be rebuilt`));
  }

  async close(): Promise<void> {}

  /** The folder after the process was killed, with only its durable content. */
  reopen(): MemoryFolder {
    const folder = new MemoryFolder(new Map(this.#stored));
    folder.rollAfterBatches = this.rollAfterBatches;
    return folder;
  }

  /** Writes the held frames. */
  release(): void {
    this.hold = false;
    this.#wake?.();
  }

  /** Makes the present state of the log durable. */
  keep({ group, batches, vote, base }: MemoryLog): void {
    this.#stored.set(group, { batches: [...batches], vote, baseIndex: base.index });
  }

  enqueue(queued: QueuedWrite): void {
    this.#queued.push(queued);
    if (!this.#writing) void this.#write();
  }

  async #write(): Promise<void> {
    this.#writing = true;
    await new Promise((resolve) => setImmediate(resolve));
    while (this.#queued.length > 0) {
      const queued = this.#queued;
      this.#queued = [];
      const frame = this.#assign(queued);
      const { taken } = frame;
      await new Promise((resolve) => setImmediate(resolve));
      if (this.hold) {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
      const logs = new Set(taken.map(({ log }) => log));
      if (this.refuse > 0) {
        this.refuse--;
        for (const log of logs) log.rollBack();
        for (const { reject } of taken) reject(new NoSpaceError("no space"));
        continue;
      }
      this.frames.push(frame.lines);
      for (const log of logs) {
        log.markDurable();
        this.keep(log);
      }
      taken.forEach(({ resolve }, at) => {
        resolve(frame.appended[at]);
      });
    }
    this.#writing = false;
  }

  /** Assigns indexes and offsets. Batches that the state machine doesn't admit are rejected and left out. */
  #assign(queued: readonly QueuedWrite[]): AssignedBatch {
    const assigned: AssignedBatch = { lines: [], taken: [], appended: [] };
    for (const waiting of queued) {
      const { log, batch, reject } = waiting;
      const rejection = batch && log.machine.admit(batch, log.end);
      if (rejection) {
        reject(rejection);
        continue;
      }
      assigned.taken.push(waiting);
      if (batch === undefined) assigned.lines.push(`made ${log.group}`);
      if (batch?.begins !== undefined) assigned.lines.push(`vote ${log.group} term ${batch.begins.term}`);
      assigned.appended.push(batch && log.assign(batch, assigned.lines));
    }
    return assigned;
  }
}

const kindNames = Object.fromEntries(Object.entries(BatchKind).map(([name, kind]) => [kind, name]));
const headerBytes = 128;

class MemoryLog implements GroupLog {
  readonly group: number;
  /** The durable batches, followed by those that have an index but are not durable yet. */
  readonly batches: StoredBatch[];
  vote: Vote;
  floor: Floor = { term: 0, index: 0 };
  readonly generation = 0;
  note: Uint8Array = new Uint8Array(0);
  readonly corruption = undefined;
  readonly dataFolder = "/data";
  #commitIndex = 0;
  /** Batches below this index are truncated, but stay in `batches`, which is indexed by position. */
  #baseIndex: number;
  #durableCount: number;
  #pendingVote: Vote | undefined;
  machine: StateMachine = stateless;
  /** Why the log was not created. */
  creationError: Error | undefined;
  #limits: SegmentLimits | undefined;
  #awaited: { readonly index: number; resolve: () => void; reject: (error: Error) => void }[] = [];
  readonly #folder: MemoryFolder;
  readonly #durable = new Set<() => void>();
  readonly #committed = new Set<() => void>();

  constructor(group: number, folder: MemoryFolder, { batches, vote, baseIndex }: Stored) {
    this.group = group;
    this.#folder = folder;
    this.batches = batches;
    this.#durableCount = batches.length;
    this.#baseIndex = baseIndex;
    this.vote = vote;
  }

  truncateSuffix(index: number): Promise<void> {
    return Promise.reject(new Error(`in-memory group ${this.group} cannot be truncated to ${index}`));
  }

  async selfCheck(): Promise<undefined> {}

  async *scrub(): AsyncGenerator<number, boolean> {
    yield 0;
    return false;
  }

  onCorruption(): () => void {
    return () => {};
  }

  rejectIfIncomplete(): void {}

  ignoreCorruption(): void {}

  repair(index: number): Promise<{ belowIndex: number }> {
    return Promise.reject(new Error(`batch ${index} of in-memory group ${this.group} cannot be repaired`));
  }

  async segmentBelow(offset: number): Promise<number> {
    return this.#checkpoints().findLast(({ baseOffset }) => baseOffset <= offset)?.index ?? this.#baseIndex;
  }

  segmentSizes(): { firstIndex: number; sizeBytes: number }[] {
    const starts = this.#checkpoints().map(({ index }) => index);
    return starts.map((firstIndex, at) => ({
      firstIndex,
      sizeBytes: bytesOf(this.batches.slice(firstIndex, starts[at + 1] ?? this.#durableCount)),
    }));
  }

  async bytesBelow(index: number): Promise<number> {
    return bytesOf(this.#kept().filter((batch) => batch.index < index));
  }

  /** The retained checkpoints. In memory, everything durable counts as being in segments. */
  #checkpoints(): StoredBatch[] {
    return this.#kept().filter(({ kind }) => kind === BatchKind.checkpoint);
  }

  #kept(): StoredBatch[] {
    return this.batches.slice(this.#baseIndex, this.#durableCount);
  }

  async truncatePrefix(checkpointIndex: number): Promise<void> {
    if (this.batches[checkpointIndex]?.kind !== BatchKind.checkpoint) throw new Error("the base must be a checkpoint");
    this.#baseIndex = Math.max(checkpointIndex, this.#baseIndex);
    this.#folder.keep(this);
  }

  install(): Promise<void> {
    return Promise.reject(new Error(`in-memory group ${this.group} cannot install a checkpoint`));
  }

  appendStored(): Promise<AppendedBatch> {
    return Promise.reject(new Error(`in-memory group ${this.group} cannot replicate batches`));
  }

  get end(): LogPosition {
    return positionAfter(this.batches, this.batches.length);
  }

  onRolledBack(): () => void {
    return () => {};
  }

  whenDurable(index: number): Promise<void> {
    if (index < this.#durableCount) return Promise.resolve();
    return new Promise((resolve, reject) => this.#awaited.push({ index, resolve, reject }));
  }

  get base(): { index: number; offset: number } {
    return { index: this.#baseIndex, offset: this.batches[this.#baseIndex]?.baseOffset ?? 0 };
  }

  get durableEnd(): LogPosition {
    return positionAfter(this.batches, this.#durableCount);
  }

  get appliedEnd(): number {
    return this.batches.length;
  }

  get commit(): { index: number; offset: number } {
    return positionAfter(this.batches, this.#commitIndex);
  }

  readonly mayHaveFiles = true;

  get storedBytes(): number {
    return bytesOf(this.#kept());
  }

  attach(machine: StateMachine): void {
    this.machine = machine;
  }

  detach(): void {
    this.machine = stateless;
  }

  #hints: { readonly state: string; readonly hints: LogHints } | undefined;

  get #hintedState(): string {
    return `${this.base.index} ${this.durableEnd.index} ${this.durableEnd.term}`;
  }

  get hints(): LogHints | undefined {
    return this.#hints?.state === this.#hintedState ? this.#hints.hints : undefined;
  }

  setHints(hints: LogHints): void {
    this.#hints = { state: this.#hintedState, hints };
  }

  setSegmentLimits(limits: SegmentLimits | undefined): void {
    this.#limits = limits;
  }

  append(batch: Proposal): Promise<AppendedBatch> {
    if (this.creationError) return Promise.reject(this.creationError);
    if (this.#folder.isFull && batch.freesSpace !== true)
      return Promise.reject(new NoSpaceError("the reserve is kept", "free_space_reserve"));
    // `_meta` has no limits between two pages.
    if (this.#limits === undefined && this.group !== 0) throw new Error("setSegmentLimits was not called");
    return new Promise((resolve, reject) => {
      this.#folder.enqueue({
        log: this,
        batch,
        resolve: (appended) => (appended === undefined ? reject(new Error("no offset assigned")) : resolve(appended)),
        reject,
      });
    });
  }

  async save({ vote, floor, note }: HardState): Promise<void> {
    this.vote = vote ?? this.vote;
    this.floor = floor ?? this.floor;
    this.note = note ?? this.note;
  }

  get knownCommit(): number {
    return this.#commitIndex;
  }

  async resumeCommit(): Promise<void> {
    this.setCommit(this.knownCommit);
  }

  saveCommit(): void {}

  setCommit(index: number): void {
    if (index > this.#durableCount) throw new Error("cannot commit beyond the durable end");
    if (index <= this.#commitIndex) return;
    this.#commitIndex = index;
    this.machine.committed(index);
    for (const listener of [...this.#committed]) listener();
    for (const listener of this.#folder.commitListeners) listener(this.group);
  }

  onDurable(listener: () => void): () => void {
    this.#durable.add(listener);
    return () => this.#durable.delete(listener);
  }

  onCommit(listener: () => void): () => void {
    this.#committed.add(listener);
    return () => this.#committed.delete(listener);
  }

  async read({ from, belowIndex, maxBytes }: LogReadRequest): Promise<StoredBatch[]> {
    if (belowIndex > this.#durableCount) throw new Error("cannot read beyond the durable end");
    const isAtOrAfter = (batch: StoredBatch): boolean =>
      "index" in from
        ? batch.index >= from.index
        : batch.baseOffset >= from.offset || batch.baseOffset + batch.recordCount > from.offset;
    const found: StoredBatch[] = [];
    let bytes = 0;
    for (const batch of this.batches.slice(this.#baseIndex, belowIndex)) {
      if (!isAtOrAfter(batch)) continue;
      bytes += headerBytes + batch.payloadBytes;
      if (found.length > 0 && bytes > maxBytes) break;
      found.push(batch);
    }
    await Promise.resolve();
    return found;
  }

  async findTime(micros: number, belowIndex: number): Promise<{ index: number; offset: number }> {
    const found = this.batches.slice(this.#baseIndex, belowIndex).find((batch) => batch.appendTimeMicros >= micros);
    if (found !== undefined) return { index: found.index, offset: found.baseOffset };
    const { index, offset } = positionAfter(this.batches, belowIndex);
    return { index, offset };
  }

  async lastCheckpoint(): Promise<StoredBatch> {
    const found = this.batches.slice(0, this.#durableCount).findLast(({ kind }) => kind === BatchKind.checkpoint);
    if (found === undefined) throw new Error("the log has no checkpoint");
    return found;
  }

  async *headers(index: number): AsyncIterable<StoredBatch> {
    yield* this.batches.slice(index, this.#durableCount);
  }

  async *controlBatches(index: number): AsyncIterable<StoredBatch> {
    for await (const batch of this.headers(index)) if (batch.kind !== BatchKind.records) yield batch;
  }

  async lastRecordsHeader(index: number): Promise<BatchHeader | undefined> {
    let last: BatchHeader | undefined;
    for await (const batch of this.headers(index)) if (batch.kind === BatchKind.records) last = batch;
    return last;
  }

  async termStarts(): Promise<TermStart[]> {
    const kept = this.batches.slice(this.#baseIndex);
    const isStart = ({ term }: StoredBatch, at: number) => at === 0 || term !== kept[at - 1]?.term;
    return kept.filter(isStart).map(({ term, index }) => ({ term, index }));
  }

  async termAt(index: number): Promise<number | undefined> {
    return this.batches[index]?.term;
  }

  async digestAt(index: number): Promise<Uint8Array | undefined> {
    return this.batches[index]?.digest;
  }

  makeFrom(checkpointState: Uint8Array, startOffset: number, appendTimeMicros: number): void {
    this.#put(BatchKind.checkpoint, withPrefix(checkpointState), 0, appendTimeMicros, 0, startOffset);
  }

  assign(batch: Proposal, lines: string[]): AppendedBatch {
    if (batch.begins !== undefined) this.#pendingVote = batch.begins;
    this.#folder.nowMicros += 1000;
    if (this.#mustRoll(batch)) {
      const state = this.machine.snapshot(this.end);
      const checkpoint = this.#put(BatchKind.checkpoint, withPrefix(state), 0, this.#folder.nowMicros, this.#term());
      this.machine.apply(checkpoint, checkpoint.payload, true);
      lines.push(`batch ${this.group}.${this.batches.length - 1} checkpoint`);
    }
    const micros = this.#folder.nowMicros;
    const term = batch.begins?.term ?? this.#term();
    const stored = this.#put(batch.kind, batch.payload, batch.recordCount, micros, term, undefined, batch);
    lines.push(`batch ${this.group}.${stored.index} ${kindNames[stored.kind]}`);
    this.machine.apply(stored, batch.payload, true);
    return { ...stored, nextOffset: stored.baseOffset + stored.recordCount };
  }

  rollBack(): void {
    this.batches.length = this.#durableCount;
    this.machine.truncate(this.#durableCount);
    for (const { reject } of this.#awaited.splice(0)) reject(new NoSpaceError("no space"));
    this.#pendingVote = undefined;
  }

  markDurable(): void {
    this.#durableCount = this.batches.length;
    this.vote = this.#pendingVote ?? this.vote;
    for (const listener of [...this.#durable]) listener();
    for (const { resolve } of this.#awaited.splice(0)) resolve();
  }

  #term(): number {
    return Math.max(this.#pendingVote?.term ?? 0, this.batches.at(-1)?.term ?? 0);
  }

  #mustRoll({ startsSegment }: Proposal): boolean {
    const from = this.batches.findLastIndex(({ kind }) => kind === BatchKind.checkpoint);
    const segment = this.batches.slice(from);
    if (startsSegment === true && segment.length > 1) return true;
    const { rollAfterBatches } = this.#folder;
    if (rollAfterBatches !== undefined) return this.#limits !== undefined && segment.length > rollAfterBatches;
    return segment.length > 1 && bytesOf(segment) >= (this.#limits?.maxBytes ?? Number.POSITIVE_INFINITY);
  }

  #put(
    kind: BatchKind,
    payload: Uint8Array,
    recordCount: number,
    appendTimeMicros: number,
    term: number,
    baseOffset?: number,
    { producer, flags }: Pick<Proposal, "producer" | "flags"> = {},
  ): StoredBatch {
    const end = positionAfter(this.batches, this.batches.length);
    const digest = createHash("sha256")
      .update(end.digest)
      .update(`${kind} ${term} ${appendTimeMicros}`)
      .update(payload);
    const batch: StoredBatch = {
      kind,
      codec: 0,
      payloadBytes: payload.length,
      group: this.group,
      index: end.index,
      baseOffset: baseOffset ?? end.offset,
      recordCount,
      term,
      appendTimeMicros,
      ...(producer ? { producer } : {}),
      ...(flags ? { flags } : {}),
      digest: new Uint8Array(digest.digest()),
      header: new Uint8Array(headerBytes),
      payload,
    };
    this.batches.push(batch);
    return batch;
  }
}

function bytesOf(batches: readonly StoredBatch[]): number {
  return batches.reduce((sum, { payloadBytes }) => sum + headerBytes + payloadBytes, 0);
}

function withPrefix(state: Uint8Array): Uint8Array {
  const payload = new Uint8Array(40 + state.length);
  payload.set(state, 40);
  return payload;
}

function positionAfter(batches: readonly StoredBatch[], count: number): LogPosition {
  const last = batches[count - 1];
  if (last === undefined) return { index: 0, offset: 0, appendTimeMicros: 0, term: 0, digest: new Uint8Array(32) };
  const { appendTimeMicros, term, digest } = last;
  return { index: last.index + 1, offset: last.baseOffset + last.recordCount, appendTimeMicros, term, digest };
}
