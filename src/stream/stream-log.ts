/**
 * The lifecycle of one stream on this node, with its replica and its state machine.
 * - A stream is in the catalogue before it has a log. If it has none yet on a standalone node, the first append creates
 *   the log, in the same journal write (frame) as its records. If the disk is too full for that, the stream stays
 *   empty, and the next append tries again.
 * - An idle stream has no timer, no listener and no buffer. Its objects may be dropped (`resident-streams.ts`), so work
 *   that keeps this object across an `await` must pin it.
 * See also: reads (`local-stream.ts`), appends (`append-records.ts`), trims, settings and fences (`stream-changes.ts`).
 * @module
 */

import { type BatchHeader, BatchKind } from "../model/batch.ts";
import type { CloseReason } from "../model/close-reason.ts";
import type { TailraceError } from "../model/errors.ts";
import { isOver } from "../model/lifetime.ts";
import type { Limits } from "../model/limits.ts";
import type { SnapshotPointer } from "../model/snapshot.ts";
import { isSystemName } from "../model/stream-name.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { createdStateOf } from "../replica/checkpoints.ts";
import type { Replica } from "../replica/replica.ts";
import { NotLeaderError, OutcomeUnknownError } from "../replica/replica-errors.ts";
import type { Replicas } from "../replica/replicas.ts";
import { recoveryTermGap } from "../replica/sole-voter.ts";
import {
  emptyState,
  type GroupMachine,
  type GroupState,
  type LogPosition,
  type Proposal,
  type RecordsMachine,
} from "../replica/types.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { CheckpointState } from "../wire/checkpoint.ts";
import type { StreamFacts } from "../wire/control-kinds.ts";
import type { UseFeature } from "../wire/features.ts";
import type { Admission } from "./admission.ts";
import type { AgreedClock } from "./agreed-clock.ts";
import { AppendTimes } from "./append-times.ts";
import { type ArchiveReads, isBaseLogStart } from "./archived-log.ts";
import { metaGroup } from "./meta-log.ts";
import type { Outages } from "./outages.ts";
import type { ProducerShares } from "./producer-shares.ts";
import type { RecentBatches } from "./producers.ts";
import type { Quotas } from "./quotas/quotas.ts";
import { NotAdmitted, RecordsProposal } from "./records-proposal.ts";
import type { StreamRenewals } from "./renewals.ts";
import { StreamRetention } from "./retention.ts";
import {
  explainNoSpace,
  nodeStopping,
  streamDropped,
  streamNotFound,
  streamReplaced,
  withUnknownOutcome,
} from "./stream-errors.ts";
import { StreamMachine } from "./stream-machine.ts";
import type { CountedLog, Usage } from "./usage.ts";
import { Watchers } from "./watchers.ts";

export interface StreamContext {
  readonly logs: Replicas;
  readonly limits: Limits;
  readonly usage: Usage;
  readonly quotas: Pick<Quotas, "covers" | "admit" | "resized" | "boundsOf" | "checkCreation" | "rejectionIfFull">;
  readonly recentBatches: RecentBatches;
  readonly producerShares: ProducerShares;
  /** Id of the stream that has this name now. */
  readonly idOf: (name: string) => number | undefined;
  /** Called when a segment of a stream begins. */
  readonly segmentStarted: (log: StreamLog) => void;
  readonly replicaAttached: (log: StreamLog) => void;
  /** Called when a stream's replica was closed, or could not be created. */
  readonly replicaLost: (log: StreamLog) => void;
  /** Must precede a change of a stream's replication factor. */
  readonly markFactor: (id: number) => Promise<void>;
  readonly useFeature: UseFeature;
  readonly renewals: Pick<StreamRenewals, "use" | "hold" | "admit">;
  /** Receives the signs of writers: see `writer-timeouts.ts`. */
  readonly writers: { heard(log: StreamLog): void; appending(log: StreamLog, append: Promise<unknown>): void };
  readonly time: Pick<AgreedClock, "now" | "correctedMicros">;
  readonly outages: Pick<Outages, "need" | "lostMicrosSince" | "keptUntilMicros" | "unreportedMicros">;
  /** The nodes that hold `_consumers`. */
  readonly consumerNodes: () => readonly string[];
  readonly mayTrimCatalogue: () => boolean;
  /** Resolves once this node has applied all committed changes of the catalogue. Fails without its leader. */
  readonly confirmCatalogue: () => Promise<void>;
  /** Undefined if this node was started without an archive. */
  readonly archive: ArchiveReads | undefined;
  /** False only if no stream of the cluster can have archived records. */
  readonly mayBeArchived: () => boolean;
  /** Streams that this node has closed as their leader. */
  closedCount: number;
  readonly admission?: Admission | undefined;
  /** The node is stopping, and rejects requests. */
  isStopped: boolean;
}

interface Offsets {
  readonly logStart: number;
  readonly highWatermark: number;
}

const noOffsets = { logStart: 0, highWatermark: 0 };

export class StreamLog implements GroupMachine, CountedLog {
  readonly context: StreamContext;
  readonly name: string;
  readonly watchers = new Watchers();
  readonly times = new AppendTimes(this);
  readonly retention = new StreamRetention(this);
  /** Bytes that the node's usage counts for this stream. */
  countedBytes = 0;
  /** Set by each use, and cleared by `ResidentStreams`. */
  wasUsed = true;
  /** What this node has read from the copies on other nodes. */
  remote: { readonly seen: Offsets | undefined } | undefined;
  #pins = 0;
  #isDropped = false;
  #stored: StoredStream;
  #machine: StreamMachine | undefined;
  #replica: Replica | undefined;
  /** Set while the log is being created. */
  #creating: Promise<void> | undefined;
  #lastOffsets = noOffsets;
  #losses = 0;
  #phase: "normal" | "deleting" | "deleted" = "normal";

  /** @param state The state at the beginning of the log. Defaults to the state in the stream's catalogue entry. */
  constructor(stored: StoredStream, state: GroupState | undefined, context: StreamContext) {
    this.#stored = stored;
    if (stored.isDeleting) this.#phase = "deleting";
    this.name = stored.creation.name;
    if (state !== undefined)
      this.#machine = new StreamMachine(state.name, state, context.limits, context.recentBatches);
    this.context = context;
  }

  /** Created on first use: a node opens thousands of streams at startup, and most of them stay idle. */
  get machine(): StreamMachine {
    const { limits, recentBatches } = this.context;
    this.#machine ??= new StreamMachine(this.name, createdState(this.#stored), limits, recentBatches);
    return this.#machine;
  }

  /** The stream's entry in the catalogue. */
  get stored(): StoredStream {
    return this.#stored;
  }

  /** The settings at the stream's creation. Unlike `settings`, this creates no state machine. */
  get createdSettings(): VersionedSettings {
    return createdState(this.#stored).settings;
  }

  get isSystem(): boolean {
    return isSystemName(this.name);
  }

  /** Whether this is `_meta`, whose log has a state machine of its own. */
  get isCatalogue(): boolean {
    return this.#stored.id === metaGroup;
  }

  /**
   * First readable offset. The state machine's log start may be too low, because a log that was replaced by a
   * checkpoint may lack the trim batch. So the result is at least the offset of the first stored batch (`base`), unless
   * the earlier records may be in the archive.
   */
  get logStart(): number {
    const { logStart } = this.machine.facts;
    const baseOffset = this.#replica?.storage.base.offset ?? 0;
    return baseOffset > logStart && isBaseLogStart(this) ? baseOffset : logStart;
  }

  get snapshotPointer(): SnapshotPointer | undefined {
    // The unreadable part of the log may have a later snapshot.
    if (this.#replica?.loadError) return undefined;
    // rule snapshot-counts-once-committed: an election could remove a later one
    const { snapshot } = this.machine.facts;
    return snapshot && snapshot.offset > this.logStart ? snapshot : undefined;
  }

  /** First offset that is not committed yet. */
  get highWatermark(): number {
    return this.#replica?.commit.offset ?? this.stored.creation.startOffset;
  }

  /** Undefined if the log is not on this node. */
  get replica(): Replica | undefined {
    return this.#replica;
  }

  /**
   * The stream's offsets at the time its log was closed on this node. Clients may have seen them, so this node must not
   * report lower ones later.
   */
  get lastOffsets(): Offsets {
    return this.#lastOffsets;
  }

  /** Like `lastOffsets`, but includes the reads at other nodes. */
  get seenOffsets(): Offsets {
    return laterOf(this.#lastOffsets, this.remote?.seen ?? noOffsets);
  }

  /** Raises `lastOffsets`. */
  saw(offsets: Offsets): void {
    this.#lastOffsets = laterOf(this.#lastOffsets, offsets);
  }

  /** Keeps the stream resident until `unpin` is called. */
  pin(): void {
    this.#pins += 1;
  }

  readonly unpin = (): void => {
    this.#pins -= 1;
    this.wasUsed = true;
  };

  /** Keeps the stream resident until `work` has ended. */
  pinned<T>(work: Promise<T>): Promise<T> {
    this.pin();
    work.then(this.unpin, this.unpin);
    return work;
  }

  /** Whether the stream must stay resident. */
  get isInUse(): boolean {
    if (this.#pins > 0 || !this.watchers.isEmpty || this.#creating !== undefined || this.isSystem) return true;
    return this.#replica?.isInUse ?? this.context.logs.peek(this.#stored.id)?.corruption !== undefined;
  }

  get isDropped(): boolean {
    return this.#isDropped;
  }

  /** Lets go of the replica. Afterwards, this object rejects every use. */
  drop(): void {
    const { usage, logs } = this.context;
    this.#isDropped = true;
    this.forgetProducers();
    this.watchers.detach();
    this.#replica?.drop();
    this.#replica = undefined;
    usage.count(this, logs.peek(this.#stored.id)?.storedBytes ?? 0);
  }

  /** How often this process has learned that the stream may have lost committed records. */
  get losses(): number {
    return this.#losses;
  }

  /** Voids the offsets that clients have seen, because a recovery or a repair may have shortened the stream. */
  recordsLost(): void {
    this.#losses += 1;
    this.#lastOffsets = noOffsets;
    this.watchers.wake();
  }

  /** Whether the state machine is loaded, as it is after `ready`. */
  get isLoaded(): boolean {
    return this.#replica?.isLoaded ?? false;
  }

  /** Whether the stream's close is committed on this node. False until the state machine is loaded. */
  get isClosed(): boolean {
    const closedAt = this.#machine?.closedAt;
    const replica = this.#replica;
    if (closedAt === undefined || replica === undefined || !replica.isLoaded) return false;
    // rule close-counts-once-committed: a reader would stop, and a new leader could append more records
    return closedAt < replica.commit.index;
  }

  get closeReason(): CloseReason | undefined {
    return this.isClosed ? this.machine.closeReason : undefined;
  }

  /** Whether the stream's lifetime is over. Clients don't find it any more, but it may not be deleted yet. */
  get hasExpired(): boolean {
    return hasExpired(this.#stored, this.context.time);
  }

  /** Also true until this node has caught up with the catalogue, which may have a pause. */
  get isRetentionPaused(): boolean {
    return this.#stored.isRetentionPaused === true || !this.context.logs.isCatalogueCurrent;
  }

  /** Whether the leader may delete records for retention now. Throws like `confirmCatalogue`. */
  async mayApplyRetention(): Promise<boolean> {
    if (this.isCatalogue) return true;
    // rule recovered-leader-learns-pause: a node can copy a recovered stream, and lead it, before its catalogue has the pause
    if ((this.#replica?.status.leadingTerm ?? 0) > recoveryTermGap) await this.context.confirmCatalogue();
    return !this.isRetentionPaused;
  }

  /** Whether the stream is a fork whose copy is not complete. Clients don't find it yet. */
  get isDraft(): boolean {
    return this.#stored.fork?.isDraft === true;
  }

  get isDeleted(): boolean {
    return this.#phase === "deleted";
  }

  get isDeleting(): boolean {
    return this.#phase === "deleting";
  }

  // The `GroupMachine` interface.

  readonly needsRecords = false;

  get settings(): VersionedSettings {
    return this.machine.settings;
  }

  restore(checkpoint: CheckpointState): void {
    this.machine.restore(checkpoint);
    this.watchers.forgetBatches();
  }

  get records(): RecordsMachine {
    return this.machine;
  }

  forgetProducers(): void {
    this.#machine?.forgetProducers();
    this.context.producerShares.changed(this);
  }

  admit(proposal: Proposal, at: LogPosition): Error | undefined {
    if (!(proposal instanceof RecordsProposal)) return undefined;
    const denial = this.machine.check(proposal, at);
    if (denial === undefined) return undefined;
    // The response to a duplicate waits only until the original batch is committed, not until later batches are.
    const first = denial.kind === "duplicate" ? denial.first : undefined;
    const basis = this.#replica?.whenCommitted(first?.index ?? at.index - 1) ?? Promise.resolve();
    return new NotAdmitted(denial, basis, proposal);
  }

  apply(batch: BatchHeader, payload: Uint8Array): void {
    this.machine.apply(batch, payload);
    this.watchers.appended(batch, payload);
    if (batch.kind !== BatchKind.checkpoint) return;
    this.retention.changed();
    this.context.segmentStarted(this);
  }

  truncate(index: number): void {
    this.machine.truncate(index);
    this.watchers.forgetBatches();
  }

  committed(index: number): void {
    this.machine.committed(index);
    this.context.producerShares.changed(this);
  }

  snapshot(at: LogPosition): GroupState {
    return this.machine.snapshot(at);
  }

  /** Opens the log, if it is on this node and can be opened now. */
  open(): void {
    const replica = this.context.logs.open(this.#stored, this);
    if (replica !== undefined) this.attach(replica);
  }

  attach(replica: Replica): void {
    this.#replica = replica;
    this.recount();
    this.watchers.attach(replica);
    this.context.replicaAttached(this);
  }

  recount(): void {
    if (this.#isDropped) return;
    this.context.usage.count(this, this.#replica?.storage.storedBytes ?? 0);
    this.context.quotas.resized(this.#stored.id);
  }

  /**
   * Returns the replica. If the log doesn't exist, creates it in the same journal frame as the next append.
   * @throws {TailraceError} The stream was deleted. A log created after the deletion would never be removed.
   * @throws {NotLeaderError} The log exists, but is closed for a rebuild or a recovery.
   */
  ensureReplica(): Replica {
    if (this.isDeleted) throw this.deletedError();
    if (this.#replica !== undefined) return this.#replica;
    if (this.#isDropped) throw streamDropped(this.name);
    if (this.context.logs.isHere(this.stored.id)) throw new NotLeaderError(this.stored.id, null);
    return this.#create();
  }

  /**
   * Creates the log if it doesn't exist; resolves when that is durable.
   * @throws {NoSpaceError} The call may be retried.
   */
  async createLog(): Promise<void> {
    // The log exists, but could not be opened yet.
    if (this.#replica === undefined && this.context.logs.isHere(this.stored.id)) return;
    this.ensureReplica();
    await this.#creating;
  }

  /**
   * Removes this node's replica, after the stream has moved to other nodes.
   * @throws {NoSpaceError} The log is unchanged, and may be opened again.
   */
  leave(): Promise<void> {
    return this.#detached((logs) => logs.leave(this.stored));
  }

  /**
   * Makes the local replica the only voter, because the others are permanently lost.
   * @throws {NoSpaceError} The log is unchanged, and may be opened again.
   */
  forceSoleVoter(): Promise<void> {
    return this.#detached((logs) => logs.forceSoleVoter(this.stored));
  }

  /**
   * Empties the local replica, which has records that a recovery has given up.
   * @throws {NoSpaceError} The log is unchanged, and may be opened again.
   */
  discard(): Promise<void> {
    const discarding = this.#detached(async (logs) => await logs.discard?.(this.stored));
    this.recordsLost();
    return discarding;
  }

  /** Detaches the replica, and runs `work` on its log. */
  async #detached(work: (logs: Replicas) => Promise<void>): Promise<void> {
    if (this.#replica === undefined || this.#creating !== undefined || this.isDeleted) return;
    const working = work(this.context.logs);
    this.logClosed();
    await this.pinned(working);
  }

  /**
   * Called when this node has closed the log, for example to remove or rebuild it. Wakes the readers, so that they
   * continue on another node.
   */
  logClosed(): void {
    if (this.isDeleted) return;
    this.saw(this);
    this.watchers.detach();
    this.#replica = undefined;
    this.context.replicaLost(this);
    this.retention.changed();
    this.recount();
    this.watchers.wake();
  }

  /** Called when the stream's entry in the catalogue has changed. */
  changed(stored: StoredStream, before = this.#stored): void {
    const isRecovered = isRecovery(before, stored);
    const hasBranched = stored.branches?.at(-1)?.micros !== before.branches?.at(-1)?.micros;
    this.#stored = stored;
    if (stored.isDeleting && !this.isDeleted) this.#phase = "deleting";
    if (hasBranched) this.watchers.wake();
    if (isRecovered) this.#replica?.recovered();
    // rule recovery-voids-seen-end: otherwise a node would keep reporting the end or the close of the lost copies
    if (isRecovered) this.recordsLost();
  }

  /** Flags the stream as being deleted, or clears the flag after the deletion has failed. */
  markDeleting(isDeleting: boolean): void {
    if (!this.isDeleted) this.#phase = isDeleting ? "deleting" : "normal";
  }

  /** Called instead of `end` if the stream was deleted after this object had been dropped. */
  markDeleted(): void {
    this.#phase = "deleted";
  }

  /** Called when the stream was deleted. Wakes its watchers, then removes the log. */
  async end(): Promise<void> {
    this.#phase = "deleted";
    this.watchers.wake();
    this.watchers.detach();
    // If the log is still being created, wait for that to finish before removing it.
    await this.#creating?.catch(() => {});
    const { logs, archive, mayBeArchived } = this.context;
    const replica = archive !== undefined && mayBeArchived() ? this.#replica : undefined;
    if (replica?.isLoaded === false) await replica.ready()?.catch(() => {});
    const list = this.#machine?.facts.archive;
    const released = replica?.isLoaded && list && archive?.release(replica, list);
    if (this.#replica?.storage.mayHaveFiles === false) this.context.usage.count(this, 0);
    try {
      if (this.#replica !== undefined || logs.isHere(this.stored.id)) await logs.remove(this.stored.id);
    } finally {
      // A log that stays counts until `LocalLogs` has removed it.
      this.context.usage.count(this, logs.peek(this.stored.id)?.storedBytes ?? 0);
    }
    this.forgetProducers();
    await released;
  }

  /** Loads the state machine. After a restart, the log start and settings are unknown until it is loaded. */
  async ready(): Promise<void> {
    this.checkServed();
    const ready = this.#replica?.ready();
    if (ready === undefined) return;
    await this.unlessDeleted(ready);
    this.checkServed();
  }

  /**
   * Awaits a read of the log. If that fails because the stream was deleted or the process is out of file handles,
   * throws an error that says so.
   */
  async unlessDeleted<T>(work: Promise<T>): Promise<T> {
    try {
      return await work;
    } catch (error) {
      if (this.isDeleted) throw this.deletedError();
      throw explainNoSpace(error, `Cannot read stream "${this.name}"`, { stream: this.name });
    }
  }

  /** @throws {TailraceError} The stream was deleted, or the node is stopping. */
  checkServed(): void {
    if (this.isDeleted) throw this.deletedError();
    if (this.context.isStopped) throw nodeStopping();
    if (this.#isDropped) throw streamDropped(this.name);
  }

  /** The error for an append that failed with `cause` because the stream was deleted. */
  deletedDuringAppend(cause: unknown): TailraceError {
    return cause instanceof OutcomeUnknownError ? withUnknownOutcome(this.deletedError()) : this.deletedError();
  }

  /** The error for requests to a deleted stream. */
  deletedError(): TailraceError {
    const id = this.context.idOf(this.name);
    // Only a different id means that the stream was replaced. The name may still map to this stream, because the log is
    // closed before the catalogue records the deletion.
    if (id !== undefined && id !== this.stored.id) return streamReplaced(this.name, this.stored.id, id);
    const why = `it was deleted (its id was ${this.stored.id})`;
    return streamNotFound(this.name, why, { fate: "nothing_written" });
  }

  #create(): Replica {
    const { creation, createdMicros, id } = this.stored;
    const log = { group: id, creation, appendTimeMicros: createdMicros };
    const { replica, made } = this.context.logs.create(log, this);
    this.attach(replica);
    this.#creating = made;
    const finish = () => {
      this.#creating = undefined;
      this.recount();
    };
    made.then(finish, () => {
      this.watchers.detach();
      this.#replica = undefined;
      this.context.replicaLost(this);
      finish();
    });
    return replica;
  }
}

/** See `StreamLog.hasExpired`. */
export function hasExpired(
  { lifetime, isRetentionPaused }: Pick<StoredStream, "lifetime" | "isRetentionPaused">,
  time: StreamContext["time"],
): boolean {
  // rule pause-covers-lifetime: otherwise an append would delete the stream
  if (lifetime === undefined || isRetentionPaused) return false;
  return isOver(lifetime, lifetime.expiresAtMicros > 0 ? time.now()?.earliestMicros : undefined);
}

/** Whether a change of an entry has begun a recovery. */
export function isRecovery(before: StoredStream, after: StoredStream): boolean {
  return lastRecoveryOf(after) !== lastRecoveryOf(before);
}

function laterOf(a: Offsets, b: Offsets): Offsets {
  return { logStart: Math.max(a.logStart, b.logStart), highWatermark: Math.max(a.highWatermark, b.highWatermark) };
}

/** The number of the latest decision to recover the stream, or 0. The entry that completes one has the next number. */
function lastRecoveryOf({ soleVoter }: StoredStream): number {
  if (soleVoter === undefined) return 0;
  return soleVoter.replica === "" ? soleVoter.number - 1 : soleVoter.number;
}

/** The state that a stream was created with. */
function createdState({ creation }: StoredStream): StreamFacts {
  const { settings } = createdStateOf(creation);
  return { ...emptyState, settings, logStart: creation.startOffset };
}
