/**
 * Replicas of a standalone node, the only voter of all its groups.
 * - Batches are committed once they are durable on the node's disk.
 * - A group begins a new term with its first append after a restart. The term's `leaderChange` batch shares a journal
 *   write with that append, so a restart writes nothing for idle groups.
 * @module
 */

import type {
  AppendedBatch,
  DataFolder,
  GroupLog,
  LogFacts,
  LogPosition,
  Proposal,
  StateMachine,
} from "../log/state/types.ts";
import { type BatchHeader, BatchKind } from "../model/batch.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import type { Limits } from "../model/limits.ts";
import { metaGroup } from "../model/stream-name.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { createdStateBytes, encodeCheckpoint, encodeVoters, type StoredReplica } from "../wire/checkpoint.ts";
import { hasOtherVoters, isOwnLog } from "../wire/own-log.ts";
import { createdStateOf, creationOf } from "./checkpoints.ts";
import { ControlProposal } from "./control-proposal.ts";
import { moveBase } from "./move-base.ts";
import { Replica, type SharedLimits, sharedLimits } from "./replica.ts";
import { NotLeaderError } from "./replica-errors.ts";
import type { NewLog, NewStream, Replicas, StreamCounts } from "./replicas.ts";
import type { Consensus, GroupMachine, GroupState, Leadership, ReplicaMachine } from "./types.ts";

export class StandaloneReplicas implements Replicas {
  readonly isStandalone = true;
  readonly #folder: DataFolder;
  readonly #shared: SharedLimits;

  constructor(folder: DataFolder, limits: Limits) {
    this.#folder = folder;
    this.#shared = sharedLimits(limits);
  }

  /** False in the folder of a cluster's node. */
  get isCatalogueCurrent(): boolean {
    const log = this.#folder.log(metaGroup);
    return log === undefined || !hasOtherVoters(log, [this.#folder.diskId]);
  }

  groups(): Iterable<number> {
    return this.#folder.groups();
  }

  allowPacking(staysListed: (group: number) => boolean): void {
    this.#folder.allowPacking(staysListed);
  }

  corruptGroups(): Iterable<number> {
    return this.#folder.corruptGroups();
  }

  async prepare(): Promise<void> {}

  isHere(group: number): boolean {
    return this.peek(group) !== undefined;
  }

  peek(group: number): LogFacts | undefined {
    return this.#folder.peek(group);
  }

  idle(group: number): LogFacts | undefined {
    return this.peek(group);
  }

  follow(): void {}

  recovered(): void {}

  open({ id }: Pick<StoredStream, "id">, machine: GroupMachine): Replica | undefined {
    const log = this.#folder.log(id);
    if (log === undefined) return undefined;
    const consensus = new SoleVoter(log, this.#folder.diskId);
    return new Replica({ consensus, machine, shared: this.#shared, isComplete: true });
  }

  /** Identifies the voter by its disk id, without a node id, because the folder may later become part of a cluster. */
  describeNew(state: GroupState, startOffset: number): NewStream {
    const voters = [{ diskId: this.#folder.diskId, generation: 0 }];
    return { creation: creationOf(state, startOffset, voters), nodes: [] };
  }

  /** A stream gets its log only with its first use, so those without one need room too. */
  checkRoom({ creation }: NewStream, { existing, pending }: StreamCounts): void {
    const withoutLog = Math.max(existing + 1 - this.#folder.groupCount, 0);
    this.#folder.checkRoom(withoutLog + pending + 1, encodeVoters(createdStateOf(creation).voters));
  }

  holds(): boolean {
    return true;
  }

  create({ group, creation, appendTimeMicros }: NewLog, machine: GroupMachine) {
    const checkpointState = createdStateBytes(creation);
    const created = createdStateOf(creation);
    const { startOffset } = creation;
    const note = encodeVoters(created.voters);
    const { log, made } = this.#folder.create({ group, checkpointState, startOffset, appendTimeMicros, note });
    const consensus = new SoleVoter(log, this.#folder.diskId);
    return { replica: new Replica({ consensus, machine, shared: this.#shared, created, isComplete: true }), made };
  }

  /** No other node can append, so the deletion in the catalogue is enough. */
  async close(group: number): Promise<number> {
    return this.peek(group)?.durableEnd.offset ?? 0;
  }

  remove(group: number): Promise<void> {
    return this.#folder.remove(group);
  }

  leave({ id }: Pick<StoredStream, "id">): Promise<void> {
    return Promise.reject(new Error(`group ${id} can't be moved away from a standalone node`));
  }

  forceSoleVoter({ id }: Pick<StoredStream, "id">): Promise<void> {
    return Promise.reject(new Error(`this node is already the only voter of group ${id}`));
  }

  known(): void {}
}

const alwaysHere: Leadership = { kind: "here" };

/** The consensus of a group whose only voter is this node. */
class SoleVoter implements Consensus, StateMachine {
  readonly log: GroupLog;
  readonly leadership = alwaysHere;
  readonly isTermDurable = true;
  readonly lagMs = 0;
  hasEnded = false;
  readonly canRepair = false;
  /** Always a new term: a replica never leads a term that began before it was opened. */
  readonly leadingTerm: number;
  readonly #diskId: Uint8Array;
  readonly #unsubscribe: () => void;
  #replica: ReplicaMachine | undefined;
  /** Index of this term's `leaderChange` batch. */
  #begunAt: number | undefined;

  constructor(log: GroupLog, diskId: Uint8Array) {
    this.log = log;
    this.leadingTerm = Math.max(log.vote.term, log.durableEnd.term) + 1;
    this.#diskId = diskId;
    log.setCommit(log.durableEnd.index);
    this.#unsubscribe = log.onDurable(() => log.setCommit(log.durableEnd.index));
    log.attach(this);
  }

  attach(replica: ReplicaMachine): void {
    this.#replica = replica;
  }

  get committedEnd(): number {
    return this.log.durableEnd.index;
  }

  // Getters, because a field would cost memory for each stream.

  get leaderlessMs(): number {
    return 0;
  }

  get isSoleVoter(): boolean {
    return true;
  }

  get isOnDemand(): boolean {
    return false;
  }

  get isDormant(): boolean {
    return false;
  }

  get isStuck(): boolean {
    return false;
  }

  get mayHaveLostBatches(): boolean {
    return false;
  }

  get mayDrop(): boolean {
    return true;
  }

  drop(): void {
    this.hasEnded = true;
    this.#unsubscribe();
    this.log.detach();
  }

  recovered(): void {}

  requestLeader(): void {}

  seekLeader(): void {}

  async findLeader(): Promise<void> {}

  begin(voters: readonly StoredReplica[]): Promise<unknown> | undefined {
    if (this.hasEnded) throw this.notLeader();
    if (this.#begunAt !== undefined) return undefined;
    const [self] = voters;
    if (!self || !isOwnLog({ note: encodeVoters(voters), generation: this.log.generation }, [this.#diskId]))
      throw foreignLog(this.log.group, "append to");
    return this.log.append(ControlProposal.leaderChange(this.leadingTerm, self));
  }

  append(proposal: Proposal): Promise<AppendedBatch> {
    return this.hasEnded ? Promise.reject(this.notLeader()) : this.log.append(proposal);
  }

  /** Only voters acknowledge appends, so the local log is up to date if no other node is a voter. */
  async linearize(): Promise<number> {
    if (hasOtherVoters(this.log, [this.#diskId])) throw foreignLog(this.log.group, "serve a linearizable read from");
    return 0;
  }

  truncatePrefix(baseIndex: number): Promise<void> {
    return moveBase(this.log, baseIndex);
  }

  /**
   * Removes trimmed files that remain because the node crashed after committing a trim, but before truncating the
   * prefix.
   */
  async loaded(logStart: number): Promise<void> {
    const { log } = this;
    if (log.corruption !== undefined) return;
    try {
      const baseIndex = await log.segmentBelow(logStart);
      if (baseIndex > log.base.index) await moveBase(log, baseIndex);
    } catch (error) {
      // On a full disk, the files stay until the node restarts.
      if (!(error instanceof NoSpaceError)) throw error;
    }
  }

  transferAway(): void {}

  logFailed(): void {}

  notLeader(): NotLeaderError {
    return new NotLeaderError(this.log.group, null);
  }

  admit(proposal: Proposal, at: LogPosition): Error | undefined {
    return proposal instanceof ControlProposal ? undefined : this.#replica?.admit(proposal, at);
  }

  apply(batch: BatchHeader, payload: Uint8Array): void {
    if (batch.kind === BatchKind.leaderChange) this.#begunAt = batch.index;
    this.#replica?.apply(batch, payload);
  }

  truncate(index: number): void {
    if (this.#begunAt !== undefined && this.#begunAt >= index) this.#begunAt = undefined;
    this.#replica?.truncate(index);
  }

  committed(index: number): void {
    this.#replica?.committed(index);
  }

  snapshot(at: LogPosition): Uint8Array {
    if (!this.#replica) return new Uint8Array(0);
    const state = this.#replica.snapshot(at);
    return encodeCheckpoint({
      ...state,
      termStarts: state.termStarts.filter(({ index }) => index >= this.log.base.index),
    });
  }
}

function foreignLog(group: number, action: string): TailraceError {
  const words = {
    what: `Cannot ${action} the log of group ${group}`,
    why: "it has voters on other nodes, or was copied from another data folder",
    todo: 'For a node of a cluster, add --peer-listen. After a copy or an interrupted repair, run "tailrace repair"',
  };
  return new TailraceError("not_built", words, { fate: "nothing_written" });
}
