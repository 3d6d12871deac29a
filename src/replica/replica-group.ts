/**
 * The consensus of one Raft group: connects the Raft core, the group's log and the pending requests. Only the leader
 * serves requests. Other replicas reject them, and name the leader if they know it.
 * See also: sleeping and waking (`dormancy.ts`), disks at their reserve (`full-disks.ts`).
 * @module
 */

import { present } from "../base/assert.ts";
import { sameBytes } from "../base/bytes.ts";
import { Listeners } from "../base/listeners.ts";
import { none, orNone, pushed } from "../base/lists.ts";
import type { Timer } from "../host/clock.ts";
import { noteMaxBytes } from "../log/format/format.ts";
import type { AppendedBatch, GroupLog, LogFacts, LogPosition, Proposal, StateMachine } from "../log/state/types.ts";
import { RolledBackError } from "../log/write/rolled-back.ts";
import { type BatchHeader, BatchKind } from "../model/batch.ts";
import { votersAtReserve } from "../model/disk-advice.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { limitExceeded } from "../model/errors.ts";
import type { Effect } from "../raft/effects.ts";
import { expectedLeader } from "../raft/first-election.ts";
import type { Group } from "../raft/group.ts";
import type { GroupInput, Input } from "../raft/inputs.ts";
import { takesAppends } from "../raft/leader.ts";
import { type LaterVoters, votersInForce } from "../raft/log-view.ts";
import type { RaftNode } from "../raft/node.ts";
import {
  type Batch,
  type BatchInfo,
  type LeaderMessage,
  type LogEnd,
  type NodeId,
  nodeOf,
  type ReplicaId,
  type Witness,
} from "../raft/types.ts";
import { decodeVoters, encodeCheckpoint, encodeVoters } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { ControlProposal } from "./control-proposal.ts";
import { beforeOf, nameOf, replicaOf } from "./core-batch.ts";
import type { Dormancy } from "./dormancy.ts";
import type { RaftDriverOptions } from "./driver-options.ts";
import type { FullDisks } from "./full-disks.ts";
import type { ReplicaMemory } from "./idle-replicas.ts";
import type { LoadedGroup } from "./load-group.ts";
import { moveBase } from "./move-base.ts";
import { isCorruption, NotLeaderError, OutcomeUnknownError, RejectedError } from "./replica-errors.ts";
import type { Consensus, FailedRepair, Leadership, ReplicaMachine } from "./types.ts";

/** Settles a pending request. */
interface Pending<T> {
  readonly resolve: (value: T) => void;
  readonly reject: (error: Error) => void;
}

/** An append that is durable on this replica and waits to be committed. */
interface WaitingAppend extends Pending<AppendedBatch> {
  readonly appended: AppendedBatch;
}

/** Batches from the leader that arrived while the log was being truncated or replaced. */
export interface HeldBatches {
  readonly node: NodeId;
  readonly number: number;
  readonly message: Extract<LeaderMessage, { kind: "batches" }>;
}

/** The members of `RaftDriver` that a group and its log effects use. That class documents them. */
export interface GroupDriver {
  readonly core: RaftNode;
  readonly options: RaftDriverOptions;
  readonly dormancy: Dormancy;
  readonly fullDisks: FullDisks;
  readonly isStopped: boolean;
  readonly isAtRest: boolean;
  repairFailed(replica: ReplicaGroup, failed: FailedRepair): void;
  resident(group: number): ReplicaGroup | undefined;
  drop(replica: ReplicaGroup, memory: ReplicaMemory): void;
  wake(replica: ReplicaGroup): void;
  votersOf(log: LogFacts, self: ReplicaId): readonly ReplicaId[];
  submit(input: Input): void;
  submitLater(group: number, input: GroupInput): void;
  appended(group: number, batch: BatchInfo): void;
  changed(replica: ReplicaGroup): void;
  broken(error: unknown): void;
  reportIfBug(error: unknown): void;
  sleep(ms: number): Promise<void>;
}

/** Long, because on a full disk the trims of thousands of logs may be waiting. */
const trimRetryMs = 5_000;

export class ReplicaGroup implements StateMachine, Consensus {
  readonly driver: GroupDriver;
  readonly self: ReplicaId;
  readonly log: GroupLog;
  readonly canRepair = true;
  /** Number of running truncations and replacements. Until they finish, log positions refer to the old log. */
  changing = 0;
  /** Batches that arrived during those truncations and replacements, in order. */
  held: readonly HeldBatches[] = none;
  /** The read for a follower that began in the current microtask, if any. */
  latestRead:
    | { readonly effect: Extract<Effect, { kind: "read" }>; readonly batches: Promise<readonly Batch[]> }
    | undefined;
  /** The log is being created, or the driver is loading the group into the core. */
  isOpening = false;
  /** Whether the group is loaded once its log has been created. */
  isWanted = false;
  /** The group is not loaded into the core before this resolves. */
  gate: Promise<void> | undefined;
  /** May be set until `gate` resolves. */
  laterVoters: LaterVoters | undefined;
  /** `Dormancy.nextChange` when this replica was added, or last fell asleep. A dormant log doesn't change. */
  lastChange: number;
  /** The commit index was current when the replica fell asleep, or `Dormancy.sameEndOn` has shown that it is. */
  wasCurrent = false;
  /** While it is dormant and not current: a bit for each voter whose log has ended at the same place. */
  sameEnds = 0;
  readonly #mayBeDormant: boolean;
  /** Undefined until `attach` is called. */
  #replica: ReplicaMachine | undefined;
  /** The newest voter set that this replica appended. The core may not know of it yet. */
  #appendedVoters: { readonly index: number; readonly voters: readonly ReplicaId[] } | undefined;
  /** The functions that unsubscribe from the log's events. */
  readonly #stopCorruption: () => void;
  #subscriptions: readonly (() => void)[] = none;
  /** The pending trims, in log order. Once the trim at `index` commits, the log below `baseIndex` may be dropped. */
  #trims: LoadedGroup["trims"] = none;
  /** Number of running truncations of the prefix. */
  #trimming = 0;
  /** Set while a trim waits for disk space. */
  #trimRetry: Timer | undefined;
  #listeners: Listeners | undefined;
  #waiting: WaitingAppend[] = [];
  /** Lowest term among the waiting appends. */
  #lowestTerm = Number.POSITIVE_INFINITY;
  #reads: Map<number, Pending<number>> | undefined;
  #lastRead = 0;
  /** A leader was requested before the group was open. */
  #isLeaderRequested = false;
  /** Corruption was found while the group was not open. */
  #isCorruptionFound = false;
  #mayHaveLostBatches = false;
  /** Caches `voters` while the group is not open. */
  #storedVoters: readonly ReplicaId[] | undefined;
  #change: Pending<void> | undefined;
  #transfer: Pending<void> | undefined;
  /** Set when the group has ended: the reason for rejecting requests. */
  #ended: string | undefined;

  constructor(driver: GroupDriver, log: GroupLog, self: ReplicaId, mayBeDormant: boolean) {
    this.driver = driver;
    this.log = log;
    this.self = self;
    this.#mayBeDormant = mayBeDormant;
    this.lastChange = driver.dormancy.nextChange();
    log.attach(this);
    this.#stopCorruption = log.onCorruption(() => this.corruptionFound());
  }

  /** The group's state in the Raft core. Undefined while the group is not open. */
  get state(): Group | undefined {
    return this.driver.core.group(this.group);
  }

  /** Whether this replica still takes part in replication. */
  get isOpen(): boolean {
    return this.driver.resident(this.group) === this && !this.driver.isStopped;
  }

  get group(): number {
    return this.log.group;
  }

  get isOnDemand(): boolean {
    return this.#mayBeDormant && this.driver.dormancy.isAllowed;
  }

  /** True until a replica that wakes has been loaded. */
  get isDormant(): boolean {
    return this.isOnDemand && this.state === undefined;
  }

  /** Undefined until `attach` is called. */
  get machine(): ReplicaMachine | undefined {
    return this.#replica;
  }

  /** The latest set of voters, committed or not. Wakes nothing. */
  get voters(): readonly ReplicaId[] {
    const { state } = this;
    if (state) return state.log.voters;
    this.#storedVoters ??= this.driver.votersOf(this.log, this.self);
    return votersInForce(this.#storedVoters, this, this.laterVoters);
  }

  /** The end of the durable batches. Wakes nothing. */
  get last(): LogEnd {
    const { term, index } = this.log.durableEnd;
    return { term, end: index };
  }

  /** Whether the log has durable batches that aren't known to be committed. Wakes nothing. */
  get hasUncommitted(): boolean {
    return this.storedCommit < this.log.durableEnd.index;
  }

  /** The commit index according to the log. The checkpoint at the base always counts as committed. */
  get storedCommit(): number {
    const { knownCommit, commit, base } = this.log;
    return Math.max(this.isOnDemand ? knownCommit : commit.index, base.index + 1);
  }

  /** Whether this replica may only seem to be the sole voter, because its disk is an old copy. */
  get awaitsGuard(): boolean {
    return this.gate !== undefined && this.isSoleVoter;
  }

  get mayDrop(): boolean {
    const isBusy =
      this.isOpening || this.changing > 0 || this.#waiting.length > 0 || this.#listeners?.isEmpty === false;
    return this.isDormant && this.isOpen && !isBusy && !this.awaitsGuard && !this.isStuck;
  }

  drop(isComplete: boolean): void {
    const { lastChange, sameEnds, wasCurrent, laterVoters, voters, mayHaveLostBatches } = this;
    // The offset of a commit index in the middle of the log takes a read, until which readers would see less.
    const isCommitted = !this.hasUncommitted;
    this.driver.drop(this, {
      // rule idle-replica-keeps-last-change: otherwise its peers would never learn that they are behind
      lastChange,
      sameEnds,
      wasCurrent: wasCurrent && isCommitted,
      isComplete: isComplete && isCommitted,
      hasPassedGuard: this.gate === undefined,
      mayHaveLostBatches,
      // rule idle-replica-keeps-later-voters: otherwise an outdated sole voter would lead
      laterVoters: laterVoters?.voters === voters ? laterVoters : undefined,
    });
    this.end("the stream is idle");
    this.log.detach();
  }

  /** Continues where the dropped objects of this replica have ended. */
  recall({ lastChange, sameEnds, wasCurrent, laterVoters, mayHaveLostBatches }: ReplicaMemory): void {
    this.lastChange = lastChange;
    this.sameEnds = sameEnds;
    this.wasCurrent = wasCurrent;
    this.laterVoters = laterVoters;
    // rule idle-observer-stays-suspended: it may have records that a recovery has given up
    this.#mayHaveLostBatches = mayHaveLostBatches;
  }

  get hasEnded(): boolean {
    return this.#ended !== undefined;
  }

  attach(replica: ReplicaMachine): void {
    this.#replica = replica;
  }

  get leadership(): Leadership {
    const { state, self } = this;
    if (!state) return { kind: this.voters.includes(self) ? "unknown" : "observing" };
    if (takesAppends(state)) return { kind: "here" };
    const { leaderHint } = state;
    if (leaderHint === null && !state.log.voters.includes(self)) return { kind: "observing" };
    if (leaderHint === null || leaderHint === self) return { kind: "unknown", expected: expectedLeader(state) };
    return { kind: "elsewhere", node: nodeOf(leaderHint) };
  }

  get leadingTerm(): number | undefined {
    const { state } = this;
    return state?.role.kind === "leader" ? state.term : undefined;
  }

  get witness(): Witness | undefined {
    const { state } = this;
    return state?.role.kind === "follower" ? { replica: this.self, term: state.term } : undefined;
  }

  get isTermDurable(): boolean {
    return this.log.durableEnd.term === this.leadingTerm;
  }

  get committedEnd(): number | undefined {
    const { state } = this;
    if (state?.commitIsCurrent) return state.log.commit;
    // rule current-through-sleep: otherwise a stream that could be read would need a majority again
    return this.wasCurrent ? this.storedCommit : undefined;
  }

  /** Nothing to do: the core appends the `leaderChange` batch when a leader is requested. */
  begin(): undefined {}

  /** Nothing to do: `applyTrims()` drops the trimmed files. */
  async loaded(): Promise<void> {}

  get isSoleVoter(): boolean {
    const { voters } = this;
    return voters.length === 1 && voters[0] === this.self;
  }

  get isStuck(): boolean {
    return this.driver.fullDisks.isStuck(this);
  }

  get lagMs(): number | undefined {
    return this.driver.core.lagMs(this.group, this.driver.options.clock.monotonicMs());
  }

  get leaderlessMs(): number {
    const sinceMs = this.state?.leaderlessSinceMs;
    return sinceMs === undefined ? 0 : this.driver.options.clock.monotonicMs() - sinceMs;
  }

  recovered(): void {
    // rule recovery-suspends-observer: until a leader has compared its log, it may serve records that the stream has lost
    this.#mayHaveLostBatches = !this.voters.includes(this.self);
  }

  get mayHaveLostBatches(): boolean {
    if (!this.#mayHaveLostBatches) return false;
    const { state } = this;
    const isLed = state !== undefined && state.leaderlessSinceMs === undefined;
    this.#mayHaveLostBatches = !isLed && !this.voters.includes(this.self);
    return this.#mayHaveLostBatches;
  }

  /** Prepares for an append: a leader begins its term, and a replica that has a leader only on demand campaigns. */
  requestLeader(): void {
    const { state } = this;
    // The common case: the term has already begun in the log, so the core needs no step.
    if (state?.role.kind === "leader" && this.log.end.term === state.term) return;
    if (state) this.submit({ kind: "leaderNeeded" });
    else {
      this.#isLeaderRequested = true;
      this.wake();
    }
  }

  /** Like `requestLeader`, but a leader doesn't begin its term, so a read writes no batch. */
  seekLeader(): void {
    if (this.isOnDemand && this.leadingTerm === undefined) this.requestLeader();
  }

  findLeader(): Promise<void> {
    return this.driver.dormancy.findLeader(this);
  }

  /** Loads a dormant replica into the core. */
  wake(): void {
    this.driver.wake(this);
  }

  /** Makes the replica dormant, unless something is under way that it must not forget. Returns whether it did. */
  sleep(): boolean {
    const { state, log, driver } = this;
    if (!state || !driver.isAtRest) return false;
    const hasRequests = this.#waiting.length > 0 || Boolean(this.#reads?.size || this.#change || this.#transfer);
    // rule sleep-when-log-is-at-rest: otherwise a wake could load a log that is just being written, truncated or trimmed
    const isChanging = this.changing > 0 || this.#trimming > 0 || log.end.index !== state.log.end;
    if (hasRequests || isChanging || this.#trimRetry) return false;
    this.wasCurrent ||= state.commitIsCurrent;
    driver.submit({ kind: "sleep", group: this.group });
    if (this.state) return false;
    this.#unsubscribe();
    this.#trims = none;
    this.#reads = undefined;
    this.#storedVoters = undefined;
    driver.dormancy.slept(this);
    log.saveCommit();
    return true;
  }

  #unsubscribe(): void {
    for (const unsubscribe of this.#subscriptions) unsubscribe();
    this.#subscriptions = none;
  }

  /** Steps the core with an input for this group. */
  submit(input: GroupInput): void {
    this.driver.submit({ kind: "group", group: this.group, input });
  }

  /** Reports the log's durable end to the core, unless a running truncation or replacement makes it stale. */
  reportDurable(): void {
    const { state, log } = this;
    if (!state || this.hasEnded || this.changing > 0) return;
    this.driver.submitLater(log.group, { kind: "synced", generation: state.log.generation, end: log.durableEnd.index });
  }

  /** Joins replication, and hands the core what arrived before. */
  opened({ opened, trims }: LoadedGroup): void {
    const { driver, log } = this;
    const isLeaderNeeded = this.#isLeaderRequested;
    this.#isLeaderRequested = false;
    this.#trims = trims;
    driver.dormancy.woke(this);
    if (this.isOnDemand) log.setCommit(opened.log.commit);
    this.#subscriptions = [
      log.onDurable(() => this.reportDurable()),
      log.onRolledBack(() => driver.submitLater(log.group, { kind: "rolledBack", end: log.end.index })),
    ];
    const view = { ...opened.log, laterVoters: this.laterVoters };
    driver.submit({ kind: "open", opened: { ...opened, log: view, mayBeDormant: this.#mayBeDormant, isLeaderNeeded } });
    if (this.#isCorruptionFound) this.submit({ kind: "corruptionFound" });
    this.#isCorruptionFound = false;
    this.applyTrims();
  }

  /**
   * Appends a batch; resolves when it is committed.
   * @throws {NotLeaderError} Nothing was written.
   * @throws {OutcomeUnknownError}
   * @throws {TailraceError} `limit`: too many batches are uncommitted.
   * @throws {NoSpaceError} No majority of the voters has space. Nothing was written.
   * @throws {Error} See `GroupLog.append`.
   */
  append(proposal: Proposal): Promise<AppendedBatch> {
    return new Promise((resolve, reject) => {
      const { state } = this;
      if (!state || !takesAppends(state) || this.hasEnded) throw this.notLeader();
      this.requestLeader();
      if (!proposal.freesSpace && this.driver.fullDisks.needsFullVoter(state)) {
        proposal.notQueued?.();
        throw new NoSpaceError(`no majority of the voters of group ${this.group} has space`, votersAtReserve);
      }
      this.log.append(proposal).then(
        (appended) => this.#awaitCommit({ appended, resolve, reject }),
        (error: unknown) => reject(this.#appendFailed(proposal, error)),
      );
    });
  }

  #awaitCommit(waiting: WaitingAppend): void {
    const { appended } = waiting;
    if (this.#ended !== undefined) {
      waiting.reject(new OutcomeUnknownError(this.#ended));
      return;
    }
    // Keep the list in index order. A new append does not always go last: appends that another leader truncated may
    // still be waiting, with higher indexes.
    const before = this.#waiting.findLastIndex((other) => other.appended.index <= appended.index);
    this.#waiting.splice(before + 1, 0, waiting);
    this.#lowestTerm = Math.min(this.#lowestTerm, appended.term);
    this.answerCommitted();
  }

  /**
   * Admits a batch only on the leader, and only after the `leaderChange` batch that begins the term. Before that,
   * nothing from an earlier term can be committed, and the batch would get the wrong term.
   */
  admit(proposal: Proposal, at: LogPosition): Error | undefined {
    const { state } = this;
    const term = proposal instanceof ControlProposal ? proposal.term : state?.term;
    if (state?.role.kind !== "leader" || state.term !== term) return this.notLeader();
    const isAfterLeaderChange = at.term === term || proposal.begins !== undefined;
    if (!isAfterLeaderChange) return this.notLeader();
    if (proposal.begins !== undefined && this.changing > 0) {
      // A new term must not begin until the pending truncation has reached the log. A full disk may have rejected the
      // truncation, which is then retried.
      const { end } = state.log;
      const isTruncated = at.index === end && at.term === (state.log.termAt(end - 1) ?? at.term);
      if (!isTruncated) return new NoSpaceError(`the log of group ${this.group} could not be truncated yet`);
    }
    if (proposal instanceof ControlProposal) return undefined;
    if (!takesAppends(state)) return this.notLeader();
    return this.#uncommittedLimitError(at.index - state.log.commit) ?? this.#replica?.admit(proposal, at);
  }

  apply(batch: BatchHeader, payload: Uint8Array, isProposed: boolean): void {
    const { kind, index } = batch;
    if (isProposed) this.#appended(batch, payload);
    else if (kind === BatchKind.trim) this.addTrim(index, controlKinds.trim.decode(payload).baseIndex);
    this.#replica?.apply(batch, payload);
  }

  truncate(index: number): void {
    this.#trims = orNone(this.#trims.filter((trim) => trim.index < index));
    if (this.#appendedVoters && this.#appendedVoters.index >= index) this.#appendedVoters = undefined;
    this.#replica?.truncate(index);
  }

  committed(index: number): void {
    this.#replica?.committed(index);
  }

  snapshot(at: LogPosition): Uint8Array {
    const { log } = present(this.state, "only a leader writes checkpoints");
    const termStarts = log.termStarts.filter((start) => start.index < at.index);
    const state = present(this.#replica, "a log with checkpoints has a state machine").snapshot(at);
    // rule checkpoint-lists-new-term: the core doesn't know yet of a leader change in the same journal frame
    termStarts.push(...state.termStarts.filter((start) => start.index >= log.end));
    return encodeCheckpoint({ ...state, voters: this.#votersAt(at.index).map(replicaOf), termStarts });
  }

  /** Reports a locally proposed batch to the core in a later microtask. */
  #appended({ kind, index, term, digest }: BatchHeader, payload: Uint8Array): void {
    if (kind === BatchKind.voters) this.#appendedVoters = { index, voters: decodeVoters(payload).map(nameOf) };
    const batch = { index, term, digest, kind };
    if (kind !== BatchKind.checkpoint && kind !== BatchKind.voters) this.driver.appended(this.group, batch);
    else {
      const before = kind === BatchKind.checkpoint ? { before: beforeOf(payload) } : {};
      this.driver.appended(this.group, { ...batch, voters: this.#votersAt(index + 1), ...before });
    }
  }

  /** The set of voters that is in force once all batches below `index` are applied. */
  #votersAt(index: number): readonly ReplicaId[] {
    const log = this.state?.log;
    const appended = this.#appendedVoters;
    const isNewer = appended && appended.index < index && appended.index >= (log?.end ?? 0);
    return isNewer ? appended.voters : (log?.voters ?? []);
  }

  /**
   * Drops the files below a committed checkpoint. A follower that needs them restarts from that checkpoint.
   * @throws {NoSpaceError}
   */
  async truncatePrefix(baseIndex: number): Promise<void> {
    const { log } = this;
    if (baseIndex <= log.base.index) return;
    // A wake finds the trim in the log, and applies it.
    if (this.isDormant) return this.wake();
    this.#trimming += 1;
    try {
      await moveBase(log, baseIndex, async () => {
        const { index } = log.base;
        const [base] = await log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
        if (base?.index === index) this.submit({ kind: "baseMoved", index, before: beforeOf(base.payload) });
      });
    } finally {
      this.#trimming -= 1;
    }
  }

  /** Resolves with a read index, which is above every batch acknowledged before the call. @throws {NotLeaderError} */
  linearize(witness?: Witness): Promise<number> {
    if (this.isDormant) this.requestLeader();
    // The core doesn't answer for a group that it doesn't know.
    if (this.hasEnded || !this.state) return Promise.reject(this.notLeader());
    this.#lastRead += 1;
    const read = this.#lastRead;
    return new Promise((resolve, reject) => {
      this.#reads ??= new Map();
      this.#reads.set(read, { resolve, reject });
      this.submit({ kind: "linearize", read, witness });
    });
  }

  /** Adds or removes one voter. @throws {RejectedError} @throws {OutcomeUnknownError} */
  change(voters: readonly ReplicaId[], force = false): Promise<void> {
    const why = this.#rejection;
    if (why !== undefined) return Promise.reject(new RejectedError(why));
    if (this.#change) return Promise.reject(new RejectedError("another change of voters is in progress"));
    const bytes = encodeVoters(voters.map(replicaOf)).length;
    if (bytes > noteMaxBytes) {
      const why = `the names of ${voters.length} voters take ${bytes} bytes, but the limit is ${noteMaxBytes} bytes`;
      return Promise.reject(new RejectedError(why));
    }
    return new Promise((resolve, reject) => {
      this.#change = { resolve, reject };
      this.submit({ kind: "change", voters, force });
    });
  }

  /** Transfers leadership, by default to the most up-to-date voter. @throws {RejectedError} */
  transfer(to?: ReplicaId): Promise<void> {
    const why = this.#rejection;
    if (why !== undefined) return Promise.reject(new RejectedError(why));
    if (this.#transfer) return Promise.reject(new RejectedError("leadership is already being transferred"));
    return new Promise((resolve, reject) => {
      this.#transfer = { resolve, reject };
      this.submit({ kind: "transfer", to });
    });
  }

  /** Called when an operation on the log failed. Starts a repair if the log is corrupt. */
  logFailed(error: unknown): void {
    if (isCorruption(error)) this.corruptionFound();
  }

  /** Makes the core verify the log. A dormant replica wakes for that. */
  corruptionFound(): void {
    if (this.isDormant) {
      this.#isCorruptionFound = true;
      this.wake();
    } else this.driver.submitLater(this.group, { kind: "corruptionFound" });
  }

  // Effects of the core.

  answer(effect: Extract<Effect, { kind: "answerRead" | "rejectRead" }>): void {
    const read = this.#reads?.get(effect.read);
    this.#reads?.delete(effect.read);
    if (effect.kind === "answerRead") read?.resolve(effect.index);
    else read?.reject(this.state?.role.kind === "leader" ? new RejectedError(effect.why) : this.notLeader());
  }

  /** A change of voters is committed, or was rejected. */
  changed({ rejection, outcomeUnknown }: Extract<Effect, { kind: "changed" }>): void {
    const change = this.#change;
    this.#change = undefined;
    if (rejection === undefined) change?.resolve();
    else change?.reject(outcomeUnknown ? new OutcomeUnknownError(rejection) : new RejectedError(rejection));
  }

  /** A leadership transfer succeeded or was rejected. */
  transferred({ rejection }: Extract<Effect, { kind: "transferred" }>): void {
    const transfer = this.#transfer;
    this.#transfer = undefined;
    if (rejection === undefined) transfer?.resolve();
    else transfer?.reject(new RejectedError(rejection));
  }

  /** Notifies the listeners that the role, or `isStuck`, may have changed. */
  notifyRole(): void {
    this.#replica?.roleChanged();
    this.#listeners?.call();
  }

  /** Calls `listener` when the role may have changed or the group ends, until the returned function is called. */
  onRole(listener: () => void): () => void {
    this.#listeners ??= new Listeners();
    return this.#listeners.add(listener);
  }

  /** The batch at `index` is a trim. When it is committed, the files below `baseIndex` can be dropped. */
  addTrim(index: number, baseIndex: number): void {
    this.#trims = pushed(this.#trims, { index, baseIndex });
  }

  /** Truncates the prefix as far as committed trims allow. After a temporary failure, a commit or a timer retries. */
  applyTrims(): void {
    const baseIndex = this.takeDueBase();
    if (baseIndex <= this.log.base.index) return;
    this.truncatePrefix(baseIndex).catch((error: unknown) => {
      if (error instanceof NoSpaceError || isCorruption(error)) this.retryTrim(baseIndex);
      else this.driver.reportIfBug(error);
      if (error instanceof NoSpaceError) this.#applyTrimsLater();
    });
  }

  /** An idle log has no next commit, and would keep its trimmed files after the disk has space again. */
  #applyTrimsLater(): void {
    this.#trimRetry ??= this.driver.options.clock.after(trimRetryMs, () => {
      this.#trimRetry = undefined;
      if (this.isOpen) this.applyTrims();
    });
  }

  /** Queues a committed trim again, because its files could not be dropped yet. */
  retryTrim(baseIndex: number): void {
    this.#trims = [{ index: 0, baseIndex }, ...this.#trims];
  }

  /** Removes the committed trims from the queue, and returns their highest base index, or 0 if there are none. */
  takeDueBase(): number {
    if (this.#trims.length === 0) return 0;
    const commit = this.log.commit.index;
    const due = this.#trims.reduce((base, trim) => (trim.index < commit ? Math.max(base, trim.baseIndex) : base), 0);
    this.#trims = orNone(this.#trims.filter(({ index }) => index >= commit));
    return due;
  }

  /**
   * Resolves or rejects the waiting appends below the commit index. If this replica is still the leader in an append's
   * term, the committed batch at that index must be the append. Otherwise the digests of the two are compared.
   */
  answerCommitted(): void {
    const { state } = this;
    // Answer nothing during a truncation or replacement, because the log still has the old batches.
    if (!state || this.changing > 0) return;
    const { commit } = state.log;
    while (this.#waiting[0] && this.#waiting[0].appended.index < commit) {
      const waiting = present(this.#waiting.shift(), "an append is waiting");
      const { appended, resolve } = waiting;
      if (state.role.kind === "leader" && state.term === appended.term) resolve(appended);
      else void this.#compare(waiting);
    }
    const term = state.log.termAt(commit - 1) ?? 0;
    if (term > this.#lowestTerm) this.#rejectBelow(term);
  }

  /**
   * Rejects waiting appends of lower terms. A batch of `term` is committed below their indexes, and terms never
   * decrease along a log, so those appends can't be committed.
   */
  #rejectBelow(term: number): void {
    const waiting = this.#waiting;
    this.#lowestTerm = term;
    this.#waiting = waiting.filter(({ appended }) => appended.term >= term);
    for (const { appended, reject } of waiting) if (appended.term < term) reject(replacedError());
  }

  /** Ends the group, and rejects all pending requests. */
  end(why: string): void {
    this.#ended = why;
    this.#stopCorruption();
    this.#unsubscribe();
    // An error takes microseconds to create, and a stopping node may have 100,000 groups without requests.
    for (const { reject } of this.#waiting.splice(0)) reject(new OutcomeUnknownError(why));
    for (const { reject } of this.#reads?.values() ?? []) reject(this.notLeader());
    this.#reads = undefined;
    this.#change?.reject(new OutcomeUnknownError(why));
    this.#transfer?.reject(new OutcomeUnknownError(why));
    this.notifyRole();
  }

  /** The local log has rejected a batch. Returns the error for the caller. */
  #appendFailed(proposal: Proposal, error: unknown): unknown {
    // Start a repair if the log is corrupt: such a log rejects appends, so this replica can't lead.
    this.logFailed(error);
    // If the disk is full, transfer leadership, unless the append has a producer. Such an append may be a duplicate,
    // so the caller first checks it once more on this node, and then transfers leadership itself.
    if (error instanceof NoSpaceError && proposal.producer === undefined) this.transferAway();
    if (!(error instanceof RolledBackError)) return error;
    // If the batch was sent to followers before the disk rejected it, they may keep it, so the outcome is unknown.
    const { index, term } = error.batch;
    const { state } = this;
    const isUnsent = state?.role.kind === "leader" && state.term === term && state.role.sentEnd <= index;
    return isUnsent ? error : new OutcomeUnknownError(String(error));
  }

  transferAway(): void {
    if (!this.#transfer) this.driver.fullDisks.transferAway(this);
  }

  /** @param uncommitted The number of uncommitted batches. */
  #uncommittedLimitError(uncommitted: number): Error | undefined {
    const { uncommittedMaxBatches: value } = this.driver.options.settings;
    if (uncommitted < value) return undefined;
    const limit = { name: "uncommitted_max_batches", value };
    const hint = "Wait until a majority of the voters has stored the earlier batches, then append again";
    const facts = { retryAfterMs: 100, fate: "nothing_written" } as const;
    return limitExceeded(`Cannot append to group ${this.group}`, limit, hint, facts);
  }

  /** Compares an append with the committed batch at its index: another leader may have replaced it. */
  async #compare({ appended, resolve, reject }: WaitingAppend): Promise<void> {
    const { index, digest } = appended;
    try {
      const [batch] = await this.log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
      if (batch?.index !== index) reject(new OutcomeUnknownError(`batch ${index} can no longer be read`));
      else if (sameBytes(batch.digest, digest)) resolve(appended);
      else reject(replacedError());
    } catch (error) {
      reject(new OutcomeUnknownError(String(error)));
    }
  }

  /** Why requests are rejected without asking the core. */
  get #rejection(): string | undefined {
    return this.#ended ?? (this.state ? undefined : "the log is not open yet");
  }

  notLeader(): NotLeaderError {
    return new NotLeaderError(this.group, this.state?.leaderHint ?? null);
  }
}

function replacedError(): RejectedError {
  return new RejectedError("a later leader replaced the batch before it was committed");
}
