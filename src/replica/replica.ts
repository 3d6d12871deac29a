/**
 * One replica of a group: the log handle that `stream/` uses.
 * - Only the leader appends. Before the first append of a term, it loads the state of the log. This includes
 *   uncommitted batches, because they will all be committed with that append.
 * - Readers see only committed batches.
 * See also: terms and commits in a cluster (`replica-group.ts`) and on a standalone node (`standalone.ts`).
 * @module
 */

import { assert } from "../base/assert.ts";
import { Listeners } from "../base/listeners.ts";
import { none, orNone, pushed } from "../base/lists.ts";
import { Semaphore } from "../base/semaphore.ts";
import type { AppendedBatch, GroupLog, LogPosition, LogReadRequest, Proposal } from "../log/state/types.ts";
import { type BatchHeader, BatchKind, type StoredBatch } from "../model/batch.ts";
import { limitExceeded, type TailraceError } from "../model/errors.ts";
import { type Limits, limitName } from "../model/limits.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { hasLocalRetention } from "../model/stream-settings.ts";
import type { Witness } from "../raft/types.ts";
import type { CheckpointState } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { decodeStoredCheckpoint, segmentLimitsOf } from "./checkpoints.ts";
import { MachineLoader } from "./machine-loader.ts";
import { ClosedError, isCorruption, RejectedError } from "./replica-errors.ts";
import type { Consensus, GroupMachine, ReplicaMachine, ReplicaStatus, ReplicaStorage } from "./types.ts";

/** Shared by the replicas of a node. */
export interface SharedLimits {
  /** Limits how many replicas load their state concurrently. After a restart, many may need to. */
  readonly loading: Semaphore;
  readonly waitingMaxBytes: number;
  /** Bytes of appends that wait until their replica is ready. */
  waitingBytes: number;
}

/** Maximum number of replicas that load their state concurrently. */
const loadingMax = 4;

export function sharedLimits({ appendQueueMaxBytes }: Limits): SharedLimits {
  return { loading: new Semaphore(loadingMax), waitingMaxBytes: appendQueueMaxBytes, waitingBytes: 0 };
}

export interface ReplicaOptions {
  readonly consensus: Consensus;
  readonly machine: GroupMachine;
  readonly shared: SharedLimits;
  /** State of a log that is being created. */
  readonly created?: CheckpointState;
  /** True if no other node has a longer log. */
  readonly isComplete?: boolean;
}

/** An append that arrived before this replica was ready for it. */
interface WaitingAppend {
  readonly term: number;
  readonly proposal: Proposal;
  readonly resolve: (appended: Promise<AppendedBatch>) => void;
  readonly reject: (reason: unknown) => void;
}

export class Replica implements ReplicaMachine {
  readonly #log: GroupLog;
  readonly #consensus: Consensus;
  readonly #machine: GroupMachine;
  readonly #shared: SharedLimits;
  readonly #loader: MachineLoader;
  /** The log was created by this process, and the state machine has kept all state since its batch 0. */
  #isCreated: boolean;
  #isComplete: boolean;
  #loading: Promise<void> | undefined;
  /** The log can't be read to its end, and no other node can repair it: the state covers only the readable part. */
  #loadError: TailraceError | undefined;
  /** The term for which the leader's state is loaded; undefined while this replica doesn't lead. */
  #loadedTerm: number | undefined;
  /** The term for which this leader is ready. In that term, appends go straight to the log without waiting. */
  #readyTerm: number | undefined;
  #isPreparing = false;
  /** Appends that were passed on, and have no outcome yet. */
  #submitted = 0;
  #waiting: readonly WaitingAppend[] = none;
  /** The settings from which the current segment limits were derived. */
  #settings: VersionedSettings | undefined;
  #wasRead = false;
  #commitListenerCount = 0;
  #wakers: Listeners | undefined;
  #leadershipListeners: Listeners | undefined;

  constructor({ consensus, machine, shared, created, isComplete = false }: ReplicaOptions) {
    this.#consensus = consensus;
    this.#log = consensus.log;
    this.#machine = machine;
    this.#shared = shared;
    this.#isComplete = isComplete;
    this.#loader = new MachineLoader(consensus.log, machine, shared.loading);
    this.#isCreated = created !== undefined;
    if (created) this.#loader.begin(created);
    consensus.attach(this);
  }

  get group(): number {
    return this.#log.group;
  }

  get status(): ReplicaStatus {
    return this.#consensus;
  }

  /** The nodes of the voters. A standalone node has no id, so its logs have none. */
  get voterNodes(): string[] {
    return this.#loader.voters.flatMap(({ nodeId }) => nodeId ?? []);
  }

  get storage(): ReplicaStorage {
    return this.#log;
  }

  /** Calls `listener` when `leadership` or `isStuck` may have changed, until the returned function is called. */
  onLeadership(listener: () => void): () => void {
    this.#leadershipListeners ??= new Listeners();
    return this.#leadershipListeners.add(listener);
  }

  /** Requests a leader for a later append. A sole voter or a dormant replica campaigns only on such a request. */
  requestLeader(): void {
    this.#consensus.requestLeader();
  }

  /** Requests a leader for a later read, if the group has one only on demand. */
  seekLeader(): void {
    this.#consensus.seekLeader();
  }

  /** See `Consensus.findLeader`. */
  wake(): Promise<void> {
    return this.#consensus.findLeader();
  }

  /** Whether the log was created by this process, and no leader has written to it. */
  get isNew(): boolean {
    return this.#isCreated && this.#log.durableEnd.term === 0;
  }

  /** Whether the stream's close is committed. False until the state machine is loaded. */
  get isClosed(): boolean {
    return this.#machine.isClosed === true;
  }

  /** The log was closed because of corruption, and will be rebuilt. */
  logClosed(): void {
    this.#machine.logClosed?.();
  }

  /** Time since this replica last had all batches that the leader reported as committed. Undefined without a leader. */
  get lagMs(): number | undefined {
    return this.status.isDormant && this.isClosed ? 0 : this.#consensus.lagMs;
  }

  /** See `Consensus.recovered`. */
  recovered(): void {
    this.#consensus.recovered();
  }

  /**
   * End of the committed batches. The base checkpoint always counts as committed, even if no commit index is known yet.
   */
  get commit(): { readonly index: number; readonly offset: number } {
    const { commit, base } = this.#log;
    return commit.index > base.index ? commit : { index: base.index + 1, offset: base.offset };
  }

  /** The commit index, with the digest of the log up to there. */
  async commitPosition(): Promise<{ readonly index: number; readonly offset: number; readonly digest: Uint8Array }> {
    for (;;) {
      const { index, offset } = this.commit;
      const { durableEnd } = this.#log;
      if (durableEnd.index === index) return { index, offset, digest: durableEnd.digest };
      const digest = await this.#log.digestAt(index - 1);
      if (digest) return { index, offset, digest };
      // The log was replaced meanwhile, or its base has moved.
      assert(index !== this.commit.index, `batch ${index - 1} is missing`);
    }
  }

  /** Whether the log is corrupt. It then rejects appends, and reads stop at the corruption. */
  get isCorrupt(): boolean {
    return this.#log.corruption !== undefined;
  }

  /** Whether this replica leads, or is the only voter, which leads only on demand. */
  get hasAllCommitted(): boolean {
    return this.status.leadingTerm !== undefined || this.status.isSoleVoter;
  }

  /** The corruption at which the state machine has stopped loading. */
  get loadError(): TailraceError | undefined {
    return this.#loader.isLoaded ? undefined : this.#loadError;
  }

  /**
   * Whether this replica is still catching up after being opened, or after a recovery. If so, the stream may end
   * elsewhere.
   */
  get isIncomplete(): boolean {
    if (this.#consensus.mayHaveLostBatches) return true;
    if (this.#isComplete) return false;
    // rule only-closed-is-current-at-start: this node may have reported a later end of an open stream before it started
    if (this.status.isOnDemand && this.isClosed) return false;
    const { committedEnd } = this.#consensus;
    // `commit` may lag behind `committedEnd` while the log is looking up the offset at that index.
    this.#isComplete = committedEnd !== undefined && this.commit.index >= committedEnd;
    return !this.#isComplete;
  }

  /** Whether the state machine has applied the whole log, or the readable part of a log that can't be repaired. */
  get isLoaded(): boolean {
    return this.#loadError !== undefined || this.#loader.isLoaded;
  }

  /** Loads the state machine, so that readers see the committed state. Returns undefined if it is already loaded. */
  ready(): Promise<void> | undefined {
    if (this.isLoaded) return undefined;
    if (this.#loading === undefined) {
      this.#loading = this.#load().finally(() => {
        this.#loading = undefined;
      });
      // Callers handle the error. This only prevents an unhandled rejection.
      this.#loading.catch(() => {});
    }
    return this.#loading;
  }

  /**
   * Appends a batch; resolves when it is committed. Batches are appended in the order of the calls.
   * @throws {NoSpaceError} Nothing was written.
   * @throws {NotLeaderError} Nothing was written.
   * @throws {OutcomeUnknownError} The batch may be in the log, or may still be committed.
   * @throws {TailraceError} `limit`: too many appends are waiting. `not_built`: this node can't lead the log.
   */
  append(proposal: Proposal): Promise<AppendedBatch> {
    const consensus = this.#consensus;
    if (this.#readyTerm !== undefined && this.#readyTerm === consensus.leadingTerm) return this.#submit(proposal);
    consensus.requestLeader();
    const term = consensus.leadingTerm;
    if (term === undefined) return Promise.reject(consensus.notLeader());
    return new Promise((resolve, reject) => this.#wait({ term, proposal, resolve, reject }));
  }

  /** Whether no append and no load is under way. */
  get isAtRest(): boolean {
    const isWriting = this.#isPreparing || this.#submitted > 0 || this.#log.end.index !== this.#log.durableEnd.index;
    return !isWriting && this.#loading === undefined;
  }

  /** Whether anything would miss this object. A corrupt log keeps it, because the repair may begin at any time. */
  get isInUse(): boolean {
    const hasListeners =
      this.#commitListenerCount > 0 || this.#wakers?.isEmpty === false || this.#leadershipListeners?.isEmpty === false;
    return hasListeners || !this.#consensus.mayDrop || !this.isAtRest || this.isCorrupt;
  }

  /** See `Consensus.drop`. */
  drop(): void {
    this.#consensus.drop(!this.isIncomplete);
  }

  /** Frees the memory of the producers until the next append. Returns false if appends are under way. */
  unloadProducers(): boolean {
    const { durableEnd, knownCommit, appliedEnd } = this.#log;
    const isWriting = this.#isPreparing || this.#submitted > 0 || Math.min(durableEnd.index, knownCommit) < appliedEnd;
    if (this.#readyTerm === undefined || isWriting) return false;
    this.#isCreated = false;
    this.#dropLeaderState();
    return true;
  }

  /** Closes the stream's log, and resolves with its end offset. Nothing more can be appended, whichever node leads. */
  async end(): Promise<number> {
    // rule only-closed-log-needs-no-end: a committed close rejects appends already, but an open stream needs the batch
    const isFinal = this.isClosed && this.status.leadingTerm !== undefined;
    if (isFinal) return this.commit.offset;
    try {
      await this.append({ kind: BatchKind.deleting, payload: new Uint8Array(0), recordCount: 0, freesSpace: true });
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
      await this.whenCommitted(error.end - 1);
    }
    return this.commit.offset;
  }

  /**
   * Resolves once the batch at `index` is committed.
   * @throws {NotLeaderError} This node has stopped leading: a different batch may be committed at `index`.
   * @throws {NoSpaceError} The disk rejected the batch.
   */
  async whenCommitted(index: number): Promise<void> {
    const term = this.#consensus.leadingTerm;
    if (this.commit.index > index) return;
    if (term === undefined) throw this.#consensus.notLeader();
    await this.#log.whenDurable(index);
    await this.#until(() => this.commit.index > index, term);
  }

  /** Resolves once `commit` covers every batch that any node acknowledged before the call. @throws {NotLeaderError} */
  async confirm(witness?: Witness): Promise<void> {
    const index = await this.#consensus.linearize(witness);
    await this.#until(() => this.commit.index >= index);
  }

  /** Resolves once `commit` covers all batches that the state machine knows to be committed now. */
  async commitApplied(): Promise<void> {
    const index = this.#log.knownCommit;
    await this.#until(() => this.commit.index >= index);
  }

  /** Reads whole batches in order. The requested range must be committed. */
  async read(request: LogReadRequest): Promise<StoredBatch[]> {
    this.#wasRead = true;
    try {
      return await this.#log.read(request);
    } catch (error) {
      this.#consensus.logFailed(error);
      throw error;
    }
  }

  /**
   * The first committed batch with an append time at or after `micros`. If there is none, the end of the committed
   * part.
   */
  async findTime(micros: number): Promise<{ index: number; offset: number }> {
    const end = this.commit;
    const found = await this.#log.findTime(micros, end.index);
    // Without a match, return the end as it was before the search: a batch that was committed since then may be the
    // first match.
    return found.index < end.index ? found : end;
  }

  /**
   * Index of the newest checkpoint at which the stored log could start without losing any offset from `logStart` on.
   */
  baseIndexFor(logStart: number): Promise<number> {
    // rule trim-only-committed: an uncommitted checkpoint may still be truncated, so the log must not start there
    return this.#log.segmentBelow(Math.min(logStart, this.commit.offset));
  }

  /** Transfers leadership because the local disk is full. Another voter may have space. */
  transferAway(): void {
    this.#consensus.transferAway();
  }

  /** Drops the files below a committed checkpoint. @throws {NoSpaceError} The files are kept. */
  truncatePrefix(baseIndex: number): Promise<void> {
    return this.#consensus.truncatePrefix(baseIndex);
  }

  /** The newest checkpoint. */
  async lastCheckpoint(): Promise<{ index: number; offset: number; state: CheckpointState }> {
    const batch = await this.#log.lastCheckpoint();
    return { index: batch.index, offset: batch.baseOffset, state: decodeStoredCheckpoint(batch) };
  }

  /** Calls `listener` whenever `commit` advances, until the returned function is called. */
  onCommit(listener: () => void): () => void {
    this.#wasRead = true;
    this.#commitListenerCount += 1;
    let stop: (() => void) | undefined = this.#log.onCommit(listener);
    return () => {
      if (stop) this.#commitListenerCount -= 1;
      stop?.();
      stop = undefined;
    };
  }

  // Callbacks from `Consensus`.

  wasRead(): boolean {
    const wasRead = this.#wasRead;
    this.#wasRead = this.#commitListenerCount > 0;
    return wasRead;
  }

  get isArchiving(): boolean {
    return hasLocalRetention(this.#machine.settings);
  }

  admit(proposal: Proposal, at: LogPosition): Error | undefined {
    if (this.#loadedTerm !== this.#consensus.leadingTerm) return this.#consensus.notLeader();
    const { deletingAt } = this.#loader;
    if (deletingAt !== undefined) return new ClosedError(this.group, deletingAt + 1);
    return this.#checkTrim(proposal) ?? this.#machine.admit(proposal, at);
  }

  apply(batch: BatchHeader, payload: Uint8Array): void {
    this.#loader.apply(batch, payload);
    this.#limitSegments();
  }

  truncate(index: number): void {
    this.#loader.truncate(index);
    this.#limitSegments();
  }

  committed(index: number): void {
    this.#loader.committed(index);
  }

  snapshot(at: LogPosition): CheckpointState {
    const { voters, termStarts } = this.#loader;
    return { ...this.#machine.snapshot(at), voters, termStarts };
  }

  roleChanged(): void {
    const term = this.#consensus.leadingTerm;
    if (term === undefined || (this.#loadedTerm !== undefined && this.#loadedTerm !== term)) {
      // Followers keep no producer state. With 10,000 streams it could take gigabytes.
      this.#dropLeaderState();
    }
    this.#wakers?.call();
    this.#leadershipListeners?.call();
  }

  #dropLeaderState(): void {
    this.#loadedTerm = undefined;
    this.#readyTerm = undefined;
    this.#loader.forgetProducers();
    this.#limitSegments();
  }

  /**
   * Rejects a trim whose checkpoint no longer exists: no replica would be able to truncate its prefix there. The
   * checkpoint can disappear if another leader truncated the log after this leader had looked up the checkpoint.
   */
  #checkTrim({ kind, payload }: Proposal): Error | undefined {
    if (kind !== BatchKind.trim) return undefined;
    const { baseIndex } = controlKinds.trim.decode(payload);
    const hasSegment = () => this.#log.segmentSizes().some(({ firstIndex }) => firstIndex === baseIndex);
    if (baseIndex <= this.#log.base.index || hasSegment()) return undefined;
    return new RejectedError(`no segment begins at index ${baseIndex} any more`);
  }

  /** Sets the segment limits from the latest settings. Only a leader rolls segments, and never in a closed log. */
  #limitSegments(): void {
    const mayRoll = this.#loadedTerm !== undefined && this.#loader.deletingAt === undefined;
    // rule no-roll-before-last-page: a trim would remove the last checkpoint that has all its pages
    const settings = mayRoll && !this.#machine.isPaging ? this.#machine.settings : undefined;
    if (settings === this.#settings) return;
    this.#settings = settings;
    this.#log.setSegmentLimits(settings && segmentLimitsOf(settings, this.#machine));
  }

  async #load(): Promise<void> {
    try {
      await this.#loader.load(this.#consensus.canRepair);
      await this.#consensus.loaded(this.#machine.logStart);
    } catch (error) {
      this.#consensus.logFailed(error);
      if (!isCorruption(error) || this.#consensus.canRepair) throw error;
      this.#loadError = error;
    }
  }

  #wait(append: WaitingAppend): void {
    const shared = this.#shared;
    const { length } = append.proposal.payload;
    if (shared.waitingBytes + length > shared.waitingMaxBytes) {
      const limit = { name: limitName("appendQueueMaxBytes"), value: shared.waitingMaxBytes };
      const hint = "Wait for the responses to earlier appends, then send this append again";
      // A batch that is larger than the limit never fits.
      const retry = length > shared.waitingMaxBytes ? {} : { retryAfterMs: 100 };
      append.reject(limitExceeded("Cannot accept the append now", limit, hint, { ...retry, fate: "nothing_written" }));
      return;
    }
    shared.waitingBytes += length;
    this.#waiting = pushed(this.#waiting, append);
    if (!this.#isPreparing) void this.#prepare();
  }

  /** Submits the waiting appends in order, as soon as this replica is ready for them. */
  async #prepare(): Promise<void> {
    this.#isPreparing = true;
    for (let next = this.#waiting[0]; next; next = this.#waiting[0]) {
      const { term } = next;
      try {
        await this.#begin(term);
      } catch (error) {
        for (const { reject } of this.#takeWaiting(term)) reject(error);
      }
    }
    this.#isPreparing = false;
  }

  /** Loads the state, then begins the term. */
  async #begin(term: number): Promise<void> {
    if (this.#loadedTerm !== term) {
      const isLoaded = this.#consensus.isTermDurable && this.isLoaded && this.#loader.hasProducers;
      // A new stream has nothing to load. Without an `await`, its first batch shares a journal frame with the batch that
      // begins the term, and on a standalone node with its creation.
      // rule only-first-term-loads-nothing: a later leader would not know the producers of earlier terms
      const isFirstTerm = term === 1 && this.#isCreated;
      if (isFirstTerm && this.isLoaded) this.#loader.beginProducers();
      else if (!isLoaded) await this.#loadFor(term);
      this.#loadedTerm = term;
      this.#limitSegments();
    }
    const begin = () => this.#consensus.begin(this.#loader.voters);
    for (let begun = begin(); begun; begun = begin()) {
      // Submit the waiting appends now, so that they share a journal frame with the batch that begins the term.
      this.#appendWaiting(term);
      const isBegun = await begun.then(
        () => true,
        () => false,
      );
      if (!isBegun && this.#waiting.length === 0) return;
    }
    this.#checkLeads(term);
    this.#readyTerm = term;
    this.#appendWaiting(term);
  }

  async #loadFor(term: number): Promise<void> {
    await this.#until(() => this.#consensus.isTermDurable, term);
    await this.ready();
    try {
      await this.#loader.loadProducers(() => this.#checkLeads(term));
      this.#checkLeads(term);
    } catch (error) {
      this.#loader.forgetProducers();
      throw error;
    }
  }

  #appendWaiting(term: number): void {
    for (const { proposal, resolve } of this.#takeWaiting(term)) resolve(this.#submit(proposal));
  }

  #submit(proposal: Proposal): Promise<AppendedBatch> {
    const appended = this.#consensus.append(proposal);
    const ended = () => this.#submitted--;
    this.#submitted++;
    appended.then(ended, ended);
    return appended;
  }

  #takeWaiting(term: number): WaitingAppend[] {
    const taken = this.#waiting.filter((append) => append.term === term);
    this.#waiting = orNone(this.#waiting.filter((append) => append.term !== term));
    for (const { proposal } of taken) this.#shared.waitingBytes -= proposal.payload.length;
    return taken;
  }

  /** @throws {NotLeaderError} This node doesn't lead the term. */
  #checkLeads(term: number): void {
    if (this.#consensus.leadingTerm !== term) throw this.#consensus.notLeader();
  }

  /**
   * Waits until a condition holds.
   * @param term If given, this replica must remain the leader of that term while it waits.
   * @throws {NotLeaderError}
   */
  async #until(holds: () => boolean, term?: number): Promise<void> {
    const log = this.#log;
    while (!holds()) {
      if (this.#consensus.hasEnded) throw this.#consensus.notLeader();
      if (term !== undefined) this.#checkLeads(term);
      await new Promise<void>((resolve) => {
        const wake = () => {
          for (const stop of stops) stop();
          resolve();
        };
        this.#wakers ??= new Listeners();
        const stops = [log.onCommit(wake), log.onDurable(wake), this.#wakers.add(wake)];
      });
    }
  }
}
