/**
 * The replicas of a cluster node. The catalogue determines which groups the node hosts. A group joins replication as
 * soon as its log is durable and the Raft core has loaded its state. With dormancy, only new streams and system streams
 * are loaded at once.
 * See also: one replica (`replica.ts`), terms and votes (`raft-driver.ts`), standalone nodes (`standalone.ts`).
 * @module
 */
import { present } from "../base/assert.ts";
import { sameBytes } from "../base/bytes.ts";
import type { DataFolder, GroupLog, LogFacts, NewGroup, Vote } from "../log/state/types.ts";
import { isSystemName, metaGroup } from "../model/stream-name.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { type NodeId, nodeOf, type ReplicaId, replicaId } from "../raft/types.ts";
import type { StoredCreation, StoredStream } from "../wire/catalogue.ts";
import { createdStateBytes, decodeVoters, encodeVoters } from "../wire/checkpoint.ts";
import { createdStateOf, creationOf, firstVote, firstVotersOf } from "./checkpoints.ts";
import { replicaOf } from "./core-batch.ts";
import type { NextLeader } from "./next-leader.ts";
import type { OpenOptions, RaftDriver } from "./raft-driver.ts";
import { Replica, type ReplicaOptions, type SharedLimits } from "./replica.ts";
import { isCorruption } from "./replica-errors.ts";
import type { ReplicaGroup } from "./replica-group.ts";
import type { NewLog, NewStream, OpenedStream, Replicas, StreamCounts, StreamOwner } from "./replicas.ts";
import { resumeLog } from "./sole-voter.ts";
import type { FailedRepair, GroupMachine, GroupState } from "./types.ts";

export interface ClusterReplicasOptions {
  readonly driver: RaftDriver;
  readonly folder: DataFolder;
  /** An observer has a replica of every stream. */
  readonly isObserver: boolean;
  readonly shared: SharedLimits;
  /** Chooses nodes for a new stream among the voters of `_meta`. The first one is the preferred leader. */
  readonly place: (settings: VersionedSettings, pending: readonly NewStream[], writerAt?: NodeId) => readonly NodeId[];
  /** Closes a log to appends, whichever node leads it. @param replica The local replica, if any. */
  readonly endLog: (group: number, replica: Replica | undefined) => Promise<number>;
  /** Default: this node. */
  readonly nextLeader?: NextLeader;
  /** Whether all nodes count and send votes in fetches. Default: no. */
  readonly mayVoteUnasked?: () => boolean;
  /** Whether other nodes have the records of a corrupt log. Asked in each pass. Default: yes. */
  readonly isHeldElsewhere?: (group: number) => boolean;
  /** May set the `gate` of a stream's replica that other nodes may have left behind. */
  readonly guard?: { check(replica: ReplicaGroup): void } | undefined;
  /** Called when a corrupt log has been replaced by an empty one. */
  readonly rebuilt: (group: number) => void;
  /** Called when the other voters couldn't repair a corrupt log. */
  readonly repairFailed: (group: number, failed: FailedRepair) => void;
  /** Called when the local log of a stream that moved to other nodes has been removed. */
  readonly left: (stream: StoredStream) => void;
}

export class ClusterReplicas implements Replicas {
  readonly isStandalone = false;
  readonly #options: ClusterReplicasOptions;
  /** Groups that have a local log but don't take part in replication yet. */
  readonly #opening = new Set<number>();
  readonly #removing = new Map<number, Promise<void>>();
  /** Groups that must not be opened, because their log is being removed, rebuilt or given new voters. */
  readonly #busy = new Map<number, Promise<void>>();
  /** Groups whose logs can't be repaired in place and must be rebuilt. */
  readonly #beyondRepair = new Set<number>();
  /** Groups whose only voter this process has just become, and that have not been reopened yet. */
  readonly #forced = new Set<number>();
  /** The name of most local replicas. They share the string. */
  readonly #firstSelf: ReplicaId;
  #owner: StreamOwner | undefined;
  #known = 0;
  /** The end of the catalogue when this node had caught up with it. Undefined until then. */
  #caughtUpAt: number | undefined;

  constructor(options: ClusterReplicasOptions) {
    const { driver } = options;
    this.#options = options;
    this.#firstSelf = replicaId(driver.options.node, driver.options.disk, 0);
    driver.wakeFailed = (group, error) => this.#openFailed(group, error);
    driver.repairFailed = (group, failed) => this.#repairFailed(group, failed);
  }

  follow(owner: StreamOwner): void {
    this.#owner = owner;
    this.#options.driver.idle.source = {
      logOf: (group) => this.idle(group),
      selfOf: (log) => this.#self(log),
      open: (group) => owner.open(group),
    };
  }

  allowDormancy(): void {
    this.#options.driver.dormancy.allow();
  }

  allowPacking(staysListed: (group: number) => boolean): void {
    this.#options.folder.allowPacking(staysListed);
  }

  isLeftToOthers({ id, nodes }: Pick<StoredStream, "id" | "nodes">): boolean {
    const { driver, nextLeader } = this.#options;
    const group = driver.peek(id);
    return nextLeader !== undefined && group !== undefined && nextLeader(group.voters, nodes) !== driver.options.node;
  }

  groups(): Iterable<number> {
    return this.#options.folder.groups();
  }

  corruptGroups(): Iterable<number> {
    return this.#options.folder.corruptGroups();
  }

  /** Makes an idle stream resident. */
  replica(group: number): Replica | undefined {
    return replicaIn(this.#options.driver.group(group));
  }

  async prepare(streams: Iterable<StoredStream>): Promise<void> {
    const { folder, rebuilt } = this.#options;
    for (const stream of streams) {
      if (!this.#needsRebuild(stream) || !this.#mayDiscard(stream)) continue;
      const { id, branches, soleVoter } = stream;
      // rule given-up-copy-is-quarantined: after a loss, even a majority of the stream's new voters may lack records that this log has.
      const quarantines = (branches ?? soleVoter) !== undefined;
      const rebuilding = folder.rebuild(groupOf(stream), undefined, { quarantines }).then(() => {
        this.#beyondRepair.delete(id);
        rebuilt(id);
      });
      // Register the rebuild in `#busy`, so that `remove` waits for it.
      const working = rebuilding.finally(() => this.#changed(id));
      this.#busy.set(id, working);
      await working;
    }
  }

  isHere(group: number): boolean {
    return this.peek(group) !== undefined;
  }

  peek(group: number): LogFacts | undefined {
    return this.#options.folder.peek(group);
  }

  idle(id: number): LogFacts | undefined {
    const owner = this.#owner;
    const log = owner?.isIdle(id) && this.#options.driver.dormancy.isAllowed ? this.peek(id) : undefined;
    if (owner === undefined || log === undefined || this.#busy.has(id)) return undefined;
    // Most logs have never been replaced, and are intact.
    if (log.generation === 0 && log.corruption === undefined && !this.#beyondRepair.has(id)) return log;
    const stream = { id, nodes: owner.nodesOf(id) };
    return this.#isPlaceholder(stream) || this.#needsRebuild(stream) ? undefined : log;
  }

  recovered(group: number): void {
    const { driver } = this.#options;
    const replica = driver.peek(group);
    // rule recovery-suspends-idle-observer: see `ReplicaGroup.recovered`
    if (replica) driver.idle.remember(group, { mayHaveLostBatches: !replica.voters.includes(replica.self) });
  }

  open(stream: OpenedStream, machine: GroupMachine): Replica | undefined {
    const { folder, driver, guard } = this.#options;
    if (!this.isHere(stream.id) || this.#busy.has(stream.id) || this.#isPlaceholder(stream)) return undefined;
    // Creating the log's objects may find it corrupt.
    const log = present(folder.log(stream.id), `group ${stream.id} is here`);
    if (this.#needsRebuild(stream)) {
      this.#opening.add(stream.id);
      return undefined;
    }
    const memory = driver.idle.memoryOf(stream.id);
    const { group, replica } = this.#add(log, machine, stream.creation, { isComplete: memory.isComplete });
    group.recall(memory);
    // The log may be looking up the offset of its commit index.
    if (group.isOnDemand) replica.committed(log.knownCommit);
    const isForced = this.#forced.delete(stream.id);
    // rule idle-replica-meets-guard: a replica that had no objects at the start is as outdated as any other
    if (stream.id !== metaGroup && !isForced && !memory.hasPassedGuard) guard?.check(group);
    if (!group.isDormant) {
      this.#start(group).catch((error: unknown) => this.#openFailed(group, error, this.#needsRebuild(stream)));
    } else if (this.#opening.delete(stream.id)) this.#reportKnown();
    return replica;
  }

  /** @param needsRebuild Whether the stream's entry in the catalogue allows a rebuild. */
  #openFailed(group: ReplicaGroup, error: unknown, needsRebuild = false): void {
    // At a start, the entry may be an early one, from before the stream got its other replicas. So also close a log
    // that names other voters: `prepare` then decides by the current entry.
    const hasSeveralVoters = group.group !== metaGroup && decodeVoters(group.log.note).length > 1;
    if (isCorruption(error) && group.isOpen && (hasSeveralVoters || needsRebuild)) this.#awaitRebuild(group.group);
    else this.#options.driver.reportIfBug(error);
  }

  #repairFailed({ group, log }: ReplicaGroup, failed: FailedRepair): void {
    this.#options.repairFailed(group, failed);
    // The log of the catalogue is rebuilt only when the node starts.
    if (!failed.isHopeless || group === metaGroup || this.#isSoleVoter(log)) return;
    this.#beyondRepair.add(group);
    this.#awaitRebuild(group);
  }

  describeNew(
    state: GroupState,
    startOffset: number,
    pending: readonly NewStream[] = [],
    writerAt?: NodeId,
  ): NewStream {
    const nodes = this.#options.place(state.settings, pending, writerAt);
    const members = this.#options.driver.core.group(metaGroup)?.log.voters ?? [];
    const voters = nodes.flatMap((node) => {
      const member = members.findLast((voter) => nodeOf(voter) === node);
      return member === undefined ? [] : [{ ...replicaOf(member), generation: 0 }];
    });
    return { creation: creationOf(state, startOffset, voters), nodes };
  }

  /** Also if the stream is placed elsewhere: placements are balanced, so the other journals are about as full. */
  checkRoom({ creation }: NewStream, { pending }: StreamCounts): void {
    this.#options.folder.checkRoom(pending + 1, encodeVoters(firstVotersOf(creation)));
  }

  holds({ id, nodes, creation }: Pick<StoredStream, "id" | "nodes" | "creation">): boolean {
    // A placeholder that is closed may be becoming the only voter.
    if (this.#busy.has(id)) return true;
    if (this.isHere(id)) return this.#isPlacedHere(nodes) || !this.#isPlaceholder({ id, nodes });
    // An outdated catalogue may list a stream whose log this node has already removed. A new log would have the old
    // replica's id, but not the batch that closed the stream.
    // rule create-after-catch-up: otherwise a deleted stream could accept appends again
    if (!this.isCatalogueCurrent) return false;
    // A first voter is needed even if the placement doesn't name it: a standalone node created the stream, or the stream
    // was placed elsewhere before this node had its log. Only its voters can move it there.
    // rule first-voter-creates-log: otherwise such a stream would never have a leader
    return this.#isPlacedHere(nodes) || this.#isFirstVoter(creation);
  }

  create(log: NewLog, machine: GroupMachine): { replica: Replica; made: Promise<void> } {
    const { folder, driver, isObserver, mayVoteUnasked } = this.#options;
    // A stream that was created while this node was down, or was moved here, may have records on other nodes.
    // rule only-new-stream-votes: a node that was restored from an older copy may have voted, or led, in term 1 before
    const isNew = this.#caughtUpAt !== undefined && log.group >= this.#caughtUpAt;
    const isComplete = isNew && this.#isFirstVoter(log.creation);
    const votes = isNew && mayVoteUnasked?.() ? "unasked" : "asked";
    const firstVotes = isComplete || (isObserver && votes === "unasked") ? votes : undefined;
    const state = createdStateOf(log.creation);
    const { log: created, made } = folder.create(newGroup(log, firstVotes && firstVote(state.voters, folder.diskId)));
    const { group, replica } = this.#add(created, machine, log.creation, { created: state, isComplete });
    if (!isNew) this.#options.guard?.check(group);
    // Only a new stream is about to be written.
    const opened = this.#start(group, { made, firstVotes, staysDormant: group.isDormant && !firstVotes });
    opened.catch(() => {
      if (driver.resident(log.group) === group) driver.closeGroup(log.group);
    });
    // A gate may stay shut for long, and must not hold up the creation of other logs.
    return { replica, made: group.gate ? made : opened };
  }

  close(group: number): Promise<number> {
    return this.#options.endLog(group, this.replica(group));
  }

  remove(group: number): Promise<void> {
    const running = this.#removing.get(group);
    if (running) return running;
    const removing = this.#remove(group).finally(() => this.#removing.delete(group));
    this.#removing.set(group, removing);
    return removing;
  }

  /**
   * Replaces the log with an empty one of the next generation, so that the replica id is never reused: a new replica
   * with the same id would have forgotten the old one's votes.
   */
  async leave(stream: StoredStream): Promise<void> {
    const { folder, left } = this.#options;
    await this.#whileClosed(stream.id, "the stream was moved to other nodes", async () => {
      await folder.rebuild(groupOf(stream), "its stream was moved away from this node");
      left(stream);
    });
  }

  async discard(stream: StoredStream): Promise<void> {
    const why = "the stream was recovered from another copy";
    await this.#whileClosed(stream.id, why, async () => {
      await this.#options.folder.rebuild(groupOf(stream), why, { quarantines: true });
    });
  }

  async forceSoleVoter({ id, soleVoter }: StoredStream): Promise<void> {
    const { driver, folder } = this.#options;
    const log = present(folder.log(id), `group ${id} is here`);
    const knownTerm = driver.core.group(id)?.term ?? log.vote.term;
    // A copy that starts empty knows no term, so the number of the recovery counts too.
    const losses = soleVoter?.number ?? 1;
    const why = "this replica is becoming the only voter of the stream";
    this.#forced.add(id);
    await this.#whileClosed(id, why, () => resumeLog(log, replicaOf(this.#self(log)), { knownTerm, losses }));
  }

  /** Closes a group, and keeps it from being reopened while `work` runs on its log. */
  async #whileClosed(group: number, why: string, work: () => Promise<void>): Promise<void> {
    const running = this.#busy.get(group);
    if (running) return await running;
    this.#options.driver.closeGroup(group, why);
    const working = work().finally(() => this.#changed(group));
    this.#busy.set(group, working);
    await working;
  }

  /** Work on a closed log has ended. The next comparison with other nodes must cover it. */
  #changed(group: number): void {
    const { idle, dormancy } = this.#options.driver;
    this.#busy.delete(group);
    if (!this.#removing.has(group)) idle.remember(group, { lastChange: dormancy.nextChange() });
  }

  known(belowIndex: number): void {
    this.#known = Math.max(this.#known, belowIndex);
    void this.isCatalogueCurrent;
    this.#reportKnown();
  }

  #add(
    log: GroupLog,
    machine: GroupMachine,
    creation: StoredCreation | undefined,
    options: Pick<ReplicaOptions, "created" | "isComplete">,
  ) {
    const mayBeDormant = creation !== undefined && !isSystemName(creation.name);
    const group = this.#options.driver.add(log, this.#self(log), { mayBeDormant });
    const replica = new Replica({ consensus: group, machine, shared: this.#options.shared, ...options });
    return { group, replica };
  }

  /** Whether one of the stream's initial voters was on this disk. */
  #isFirstVoter(creation: StoredCreation): boolean {
    return firstVotersOf(creation).some(({ diskId }) => sameBytes(diskId, this.#options.folder.diskId));
  }

  /**
   * Whether the local log must be rebuilt. A log is never rebuilt if it is the only copy, that is, if this replica is
   * the sole voter or the stream is placed on only one node.
   */
  #needsRebuild({ id, nodes }: Pick<StoredStream, "id" | "nodes">): boolean {
    const log = this.peek(id);
    const isBusy = this.#busy.has(id) || this.#removing.has(id);
    if (log === undefined || isBusy || this.#isSoleVoter(log)) return false;
    return this.#beyondRepair.has(id) || (nodes.length > 1 && log.corruption !== undefined);
  }

  /** Whether a corrupt log's records are on other nodes, or a recovery has given them up for the log's empty successor. */
  #mayDiscard({ id, soleVoter }: StoredStream): boolean {
    const { isHeldElsewhere } = this.#options;
    const { generation } = present(this.peek(id), `group ${id} is here`);
    const isGivenUp = soleVoter?.replica === this.#self({ generation: generation + 1 });
    if (isGivenUp || isHeldElsewhere === undefined) return true;
    // An outdated entry may lack a recovery, and the log would be deleted instead of quarantined.
    return isHeldElsewhere(id) && this.isCatalogueCurrent;
  }

  #isSoleVoter({ note, generation }: LogFacts): boolean {
    const [voter, ...others] = decodeVoters(note);
    if (voter === undefined || others.length > 0) return false;
    return voter.generation === generation && sameBytes(voter.diskId, this.#options.folder.diskId);
  }

  #isPlacedHere(nodes: readonly NodeId[]): boolean {
    const { driver, isObserver } = this.#options;
    return isObserver || nodes.includes(driver.options.node);
  }

  /**
   * Whether the local log is an empty replacement that must stay out of replication. A log is replaced when its stream
   * moves away from this node, or when it is rebuilt. The replacement stores the generation, a counter in the replica
   * id, so that no id is reused. Its only batch is the initial checkpoint, which lists the stream's initial voters, and
   * the new id is not among them. So the replica stays out until the stream is known to be placed on this node.
   */
  #isPlaceholder({ id, nodes }: Pick<StoredStream, "id" | "nodes">): boolean {
    const log = this.peek(id);
    if (id === metaGroup || log === undefined || log.generation === 0 || log.durableEnd.index > 1) return false;
    return !this.isCatalogueCurrent || (nodes.length > 0 && !this.#isPlacedHere(nodes));
  }

  /** Whether this node has caught up with the catalogue since it started. Until then, placements may be outdated. */
  get isCatalogueCurrent(): boolean {
    if (this.#caughtUpAt !== undefined) return true;
    const { driver, folder, isObserver } = this.#options;
    const meta = driver.core.group(metaGroup);
    if (meta?.commitIsCurrent !== true || this.#known < meta.log.commit) return false;
    // A rebuilt `_meta` may have been copied from a node that is behind. Only a leader can make it a voter again.
    const isRebuilt = !isObserver && folder.log(metaGroup)?.generation !== 0;
    // rule rebuilt-catalogue-awaits-vote: the copy may lack a deletion that this node had carried out
    if (isRebuilt && !meta.log.committedVoters.includes(meta.self)) return false;
    this.#caughtUpAt = this.#known;
    return true;
  }

  #self({ generation }: Pick<GroupLog, "generation">): ReplicaId {
    const { node, disk } = this.#options.driver.options;
    return generation === 0 ? this.#firstSelf : replicaId(node, disk, generation);
  }

  /** Opens the group once its log is durable. */
  async #start(replica: ReplicaGroup, options?: OpenOptions): Promise<void> {
    const { group } = replica;
    const { driver } = this.#options;
    this.#opening.add(group);
    try {
      await driver.open(replica, options);
    } finally {
      this.#opening.delete(group);
      this.#reportKnown();
    }
  }

  /**
   * Closes a group until its log is rebuilt. A log that can't be opened takes no part in replication, so the other
   * voters can't repair it.
   */
  #awaitRebuild(group: number): void {
    const replica = replicaIn(this.#options.driver.resident(group));
    this.#options.driver.closeGroup(group, "the log is corrupt on this node");
    this.#opening.add(group);
    this.#reportKnown();
    replica?.logClosed();
  }

  async #remove(group: number): Promise<void> {
    const { driver, folder } = this.#options;
    driver.closeGroup(group);
    // The group may have been waiting for a rebuild.
    this.#opening.delete(group);
    this.#beyondRepair.delete(group);
    this.#reportKnown();
    // Wait for other work on this log, but ignore its failure: the removal may succeed even if the disk was too full
    // for that work.
    await this.#busy.get(group)?.catch(() => {});
    if (this.isHere(group)) await folder.remove(group, { mayWait: true });
  }

  /**
   * Sends the Raft core a bound: a group that has a lower number and isn't open here was deleted, or is placed
   * elsewhere. The bound is lowered if necessary, so that no group that is still being opened falls below it.
   */
  #reportKnown(): void {
    let below = this.#known;
    for (const group of this.#opening) below = Math.min(below, group);
    this.#options.driver.submit({ kind: "known", below });
  }
}

function replicaIn(group: ReplicaGroup | undefined): Replica | undefined {
  return group?.machine instanceof Replica ? group.machine : undefined;
}

export function groupOf(stream: StoredStream): NewGroup {
  return newGroup({ ...stream, group: stream.id, appendTimeMicros: stream.createdMicros });
}

export function newGroup({ group, creation, appendTimeMicros }: NewLog, vote?: Vote): NewGroup {
  const checkpointState = createdStateBytes(creation);
  const { startOffset } = creation;
  return { group, checkpointState, startOffset, appendTimeMicros, note: encodeVoters(firstVotersOf(creation)), vote };
}
