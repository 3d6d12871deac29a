/**
 * The groups of a simulated node: opens, rebuilds and removes them, as a real node does when the catalogue changes.
 * @module
 */

import type { GroupLog, NewGroup } from "../../log/state/types.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { hasMovedAway, isLeaving, mayLeave, upstreamCommit } from "../../placement/moved-away.ts";
import type { FirstVotes } from "../../raft/group.ts";
import { type NodeId, nodeOf, replicaId } from "../../raft/types.ts";
import { firstVote } from "../../replica/checkpoints.ts";
import { hexOf, replicaOf } from "../../replica/core-batch.ts";
import { isCorruption } from "../../replica/replica-errors.ts";
import { emptyState } from "../../replica/types.ts";
import { type CheckpointState, decodeCheckpoint, encodeCheckpoint, encodeVoters } from "../../wire/checkpoint.ts";
import type { Process } from "./process.ts";
import { SimStream, settingsOf } from "./stream.ts";
import { count, type GroupRecord, type World } from "./world.ts";

/** Pause before retrying an operation that failed because the disk was full, in milliseconds. */
const spaceRetryMs = 100;

/** A log that was just created for a new group. */
interface Created {
  readonly firstVotes: FirstVotes;
  readonly state: CheckpointState;
}

/** The groups on one disk. */
export class NodeGroups {
  readonly #world: World;
  readonly #node: NodeId;
  /** Groups that were created on this disk. */
  readonly #made: Set<number>;

  constructor(world: World, node: NodeId, made: ReadonlySet<number> = new Set()) {
    this.#world = world;
    this.#node = node;
    this.#made = new Set(made);
  }

  /** A copy of the set of groups that were created on this disk. */
  get made(): ReadonlySet<number> {
    return new Set(this.#made);
  }

  /**
   * Opens a group. Creates its log if it is missing, and rebuilds the log if it is corrupt.
   * @param firstVotes Set if the group is new.
   */
  async open(process: Process, record: GroupRecord, firstVotes?: FirstVotes): Promise<void> {
    const { group } = record;
    const { folder, driver } = process;
    if (record.isDeleted || driver.group(group)) return;
    const made = this.#newGroup(record);
    let created: Created | undefined;
    if (!folder.log(group)) {
      if (this.#made.has(group)) throw new Error(`${this.#node} has lost group ${group}`);
      created = firstVotes && { firstVotes, state: decodeCheckpoint(made.checkpointState) };
      const vote = created && firstVote(created.state.voters, folder.diskId);
      await this.#retryWhileFull(process, () => folder.create({ ...made, vote }).made);
      this.#made.add(group);
    }
    try {
      await this.#openLog(process, group, created);
    } catch (error) {
      if (!isCorruption(error)) throw error;
      await this.#rebuild(process, made);
      await this.#openLog(process, group);
    }
    // Mark the group as known only now, so that it doesn't count as deleted while it is still being opened.
    this.#knows(process, group);
  }

  /**
   * Removes the log of a group that was moved to other nodes. An empty replica of the next generation remains.
   * @returns False if the move is not complete, or if the leader has not yet agreed to the removal.
   */
  async leave(process: Process, record: GroupRecord): Promise<boolean> {
    const { group } = record;
    const { driver, folder, streams } = process;
    const log = folder.log(group);
    if (record.isDeleting || !log) return false;
    await this.#world.archive.readCommitted(log, log.commit.index);
    const g = driver.core.group(group);
    const found = driver.group(group);
    if (!process.isAlive || record.isDeleting || !g || found?.log !== log || found.changing > 0) return false;
    const commit = upstreamCommit(g);
    if (!hasMovedAway(g, g.log.voters.map(nodeOf))) {
      this.stay(process, group);
      return false;
    }
    if (commit === undefined || !mayLeave(g, commit)) return false;
    if (!isLeaving(g)) {
      driver.submit({ kind: "group", group, input: { kind: "leave" } });
      return false;
    }
    driver.closeGroup(group, "it was moved away");
    streams.delete(group);
    await this.#retryWhileFull(process, () => folder.rebuild(this.#newGroup(record), "it was moved away"));
    count(this.#world, "a replica was removed");
    this.#world.trace?.(`${this.#node} removes group ${group}`);
    if (this.#world.corrupted.get(group) === this.#node) this.#world.corrupted.delete(group);
    return true;
  }

  /** Rebuilds the log of a dormant replica that couldn't be loaded, because it is corrupt. */
  async rebuild(process: Process, record: GroupRecord): Promise<void> {
    process.driver.closeGroup(record.group, "its log is corrupt");
    process.streams.delete(record.group);
    if (record.isDeleted) return;
    await this.#rebuild(process, this.#newGroup(record));
    await this.#openLog(process, record.group);
  }

  /** Cancels the removal of a group's log. */
  stay({ driver }: Process, group: number): void {
    driver.submit({ kind: "group", group, input: { kind: "stay" } });
  }

  #newGroup({ group, voters, appendTimeMicros }: GroupRecord): NewGroup {
    const stored = voters.map(replicaOf);
    const state = { ...emptyState, name: "s", settings: settingsOf(this.#world) };
    const checkpointState = encodeCheckpoint({ ...state, voters: stored, termStarts: [] });
    return { group, checkpointState, startOffset: 0, appendTimeMicros, note: encodeVoters(stored) };
  }

  async #rebuild(process: Process, made: NewGroup): Promise<void> {
    await this.#retryWhileFull(process, () => process.folder.rebuild(made));
    count(this.#world, "a corrupt replica was rebuilt");
    this.#world.trace?.(`${this.#node} group ${made.group} is rebuilt`);
    this.#world.corrupted.delete(made.group);
  }

  async #openLog(process: Process, group: number, created?: Created): Promise<void> {
    const { folder, driver } = process;
    const log = folder.log(group);
    if (!log || !process.isAlive) return;
    const digests: (string | undefined)[] = [];
    for await (const header of log.headers(log.base.index)) digests[header.index] = hexOf(header.digest);
    this.#archiveBeforeDrop(process, log);
    const self = replicaId(this.#node, process.diskId, log.generation);
    this.#world.invariants.added(this.#node, { group, self }, digests, log.commit.index);
    const replica = driver.add(log, self, { mayBeDormant: true });
    if (created) await driver.open(replica, { made: Promise.resolve(), firstVotes: created.firstVotes });
    else if (!replica.isDormant) await driver.open(replica);
    if (driver.group(group) !== replica || driver.isStopped) return;
    process.streams.set(group, new SimStream(this.#world, replica, process, created?.state));
    this.#keepCommitted(process, log);
  }

  /** Removes the log of a deleted group. */
  async forget(process: Process, { group }: GroupRecord): Promise<void> {
    const { folder, driver, streams } = process;
    const log = folder.log(group);
    if (log) await this.#world.archive.readCommitted(log, log.commit.index);
    driver.closeGroup(group);
    streams.delete(group);
    if (log) {
      await this.#retryWhileFull(process, () => folder.remove(group));
      count(this.#world, "removed a group");
    }
    this.#knows(process, group);
  }

  /** Repeats work while the disk is full. */
  async #retryWhileFull({ clock }: Process, work: () => Promise<unknown>): Promise<void> {
    for (;;) {
      try {
        await work();
        return;
      } catch (error) {
        if (!(error instanceof NoSpaceError)) throw error;
        count(this.#world, "a group waited for space");
      }
      await new Promise<void>((resolve) => clock.after(spaceRetryMs, resolve));
    }
  }

  /**
   * Records that the node has learned of a group. If a group is missing on the node and its number is below that of the
   * first unknown group, the core treats it as deleted.
   */
  #knows({ known, driver }: Process, group: number): void {
    known.add(group);
    let below = 1;
    while (known.has(below)) below += 1;
    driver.submit({ kind: "known", below });
  }

  /** Archives committed batches for the checks at the end. */
  #keepCommitted(process: Process, log: GroupLog): void {
    let seen = log.base.index;
    let isArchiving = false;
    const archive = async () => {
      if (isArchiving) return;
      isArchiving = true;
      try {
        while (seen < log.commit.index && process.isAlive) {
          const upTo = log.commit.index;
          await this.#world.archive.readCommitted(log, upTo);
          seen = upTo;
        }
      } catch (error) {
        // If the log was truncated or replaced during the read, the read is retried at the next commit.
        if (process.isAlive) this.#world.trace?.(`${this.#node}: ${error}`);
      } finally {
        isArchiving = false;
      }
    };
    log.onCommit(() => void archive());
    void archive();
  }

  /**
   * Archives committed batches before their files are deleted, whether the driver or retention truncates the prefix.
   */
  #archiveBeforeDrop(process: Process, log: GroupLog): void {
    const { archive } = this.#world;
    const truncatePrefix = log.truncatePrefix.bind(log);
    log.truncatePrefix = async (baseIndex) => {
      await archive.readCommitted(log, baseIndex);
      const before = log.base.index;
      await truncatePrefix(baseIndex);
      if (process.isAlive && log.base.index > before) count(this.#world, "truncated a prefix");
    };
  }
}
