/**
 * A node of a script: the replication core, a disk, and a simple driver.
 * @module
 */
import { present } from "../../base/assert.ts";
import { BatchKind } from "../../model/batch.ts";
import type { Effect } from "../effects.ts";
import { type FirstVotes, upstreamOf } from "../group.ts";
import type { GroupInput, Input } from "../inputs.ts";
import { takesAppends } from "../leader.ts";
import { RaftNode } from "../node.ts";
import type { Batch, LeaderMessage, NodeId, RaftSettings, ReplicaId } from "../types.ts";
import { batchAfter, type Content, corrupted, firstBad, nothing, shortName } from "./batches.ts";
import { DataFolder } from "./data-folder.ts";

/** The environment of a machine. */
export interface World {
  readonly nowMs: number;
  readonly settings: RaftSettings;
  /** Executes effects that concern other nodes or the output. */
  perform(machine: Machine, effect: Effect): void;
  print(line: string, group?: number): void;
  /** Called after each step. */
  stepped(): void;
}

export class Machine {
  readonly node: NodeId;
  readonly #world: World;
  folder: DataFolder;
  /** Undefined while the process isn't running. */
  raft: RaftNode | undefined;
  wakeAtMs = Number.POSITIVE_INFINITY;
  /** The written batches of each group, synced or not. */
  readonly #written = new Map<number, readonly Batch[]>();
  readonly #inputs: { group: number; input: GroupInput }[] = [];
  /** Results of a sync that has begun. */
  readonly #unreported: { group: number; input: GroupInput }[] = [];
  /** Results of reads that the script delays. Undefined if it doesn't. */
  #delayedReads: { group: number; input: GroupInput }[] | undefined;
  /** Groups whose logs are to be verified. */
  readonly #checks = new Set<number>();
  #checksAreHeld = false;
  /** The start of the corrupt range that is to be repaired, by group. */
  readonly #corruptAt = new Map<number, number>();
  #isStepping = false;
  /** The disk is full, and rejects the leader's batches. */
  isFull = false;
  /** The value of every random draw: 0 gives the shortest timeouts, and 1 the longest. */
  random = 0.5;

  constructor(node: NodeId, world: World) {
    this.node = node;
    this.#world = world;
    this.folder = new DataFolder("a");
  }

  /** Starts the process with the state on its disk. */
  start(): void {
    this.folder.incarnation += 1;
    this.raft = new RaftNode({ settings: this.#world.settings, random: () => this.random });
    this.wakeAtMs = Number.POSITIVE_INFINITY;
    for (const group of this.folder.groups()) {
      this.#written.set(group, this.folder.log(group));
      this.step({ kind: "open", opened: this.folder.opened(group, this.node) });
    }
  }

  /** Opens a log that was just created. */
  openCreated(group: number, firstVotes: FirstVotes | undefined): void {
    this.#written.set(group, this.folder.log(group));
    this.step({ kind: "open", opened: { ...this.folder.opened(group, this.node), firstVotes, mayBeDormant: true } });
  }

  /** Ends the process. */
  kill(): void {
    this.folder.crash();
    this.raft = undefined;
    this.#delayedReads = undefined;
    this.#inputs.length = 0;
    this.#unreported.length = 0;
  }

  /** Replaces the disk by an empty one. */
  wipe(): void {
    this.folder = new DataFolder(String.fromCharCode(this.folder.disk.charCodeAt(0) + 1));
  }

  replica(group: number): ReplicaId {
    return this.folder.replica(group, this.node);
  }

  written(group: number): readonly Batch[] {
    return this.#written.get(group) ?? [];
  }

  /** Applies an input, and all inputs that result from it on this node. */
  step(input: Input): void {
    this.#stepOnce(input);
    this.#drain();
  }

  stepGroup(group: number, input: GroupInput): void {
    this.step({ kind: "group", group, input });
  }

  /** Campaigns at once, as if the leader transferred leadership to it. */
  campaign(group: number): void {
    const { self, term } = present(this.raft?.group(group), "the group is open");
    this.step({ kind: "called", from: this.node, calls: [{ kind: "stepUp", group, term, from: self, to: self }] });
  }

  /** A client appends a batch. */
  append(group: number, content: Content): void {
    this.stepGroup(group, { kind: "leaderNeeded" });
    const found = this.raft?.group(group);
    if (!found || !takesAppends(found)) {
      this.#world.print(`${this.node} rejects appends`, group);
      return;
    }
    this.#appendOwn(group, found.term, content);
    this.#drain();
  }

  /** Syncs the `count` oldest writes. By default, all. */
  sync(count = Number.POSITIVE_INFINITY): void {
    this.#inputs.push(...this.#synced(count));
    this.#drain();
  }

  /** Syncs everything written so far, without reporting it. */
  beginSync(): void {
    this.#unreported.push(...this.#synced(Number.POSITIVE_INFINITY));
  }

  /** Reports the results of `beginSync()`. */
  endSync(): void {
    this.#inputs.push(...this.#unreported.splice(0));
    this.#drain();
  }

  /** Rolls back batches from `end` on, because the disk is full. */
  rollBack(group: number, end: number): void {
    this.#set(
      group,
      this.written(group).filter(({ index }) => index < end),
    );
    this.folder.write({ kind: "truncate", group, index: end });
    this.stepGroup(group, { kind: "rolledBack", end });
  }

  /** Trims the log up to a checkpoint. */
  trim(group: number, index: number): void {
    const log = this.written(group);
    const { before } = present(
      log.find((batch) => batch.index === index),
      "the checkpoint is here",
    );
    if (!before) throw new Error(`${this.node} has no checkpoint at ${index}`);
    this.#set(
      group,
      log.filter((batch) => batch.index >= index),
    );
    this.folder.write({ kind: "base", group, index });
    this.stepGroup(group, { kind: "baseMoved", index, before });
  }

  /** Corrupts a batch on disk and in later reads. */
  corrupt(group: number, index: number, part: "payload" | "digest"): void {
    const spoil = (batch: Batch) => (batch.index === index ? corrupted(batch, part) : batch);
    this.folder.replace(group, this.folder.log(group).map(spoil));
    this.#set(group, this.written(group).map(spoil));
  }

  /** Delays the results of reads. */
  holdReads(): void {
    this.#delayedReads = [];
  }

  releaseReads(): void {
    this.#inputs.push(...(this.#delayedReads ?? []));
    this.#delayedReads = undefined;
    this.#drain();
  }

  /** Delays the verification of logs. */
  holdChecks(): void {
    this.#checksAreHeld = true;
  }

  releaseChecks(): void {
    this.#checksAreHeld = false;
    this.#check();
    this.#drain();
  }

  /** Repairs the log with batches of another replica. They must fit this log's chain of digests. */
  repair(group: number, from: Machine): void {
    const good = new Map(from.written(group).map((batch) => [batch.index, batch]));
    const repaired = this.written(group).map((batch) => {
      const other = good.get(batch.index);
      return other?.term === batch.term ? other : batch;
    });
    if (this.#firstBad(repaired) !== undefined) throw new Error(`the batches of ${from.node} do not fit`);
    this.folder.replace(group, repaired.slice(0, this.folder.log(group).length));
    this.#set(group, repaired);
    const start = present(this.#corruptAt.get(group), "a repair was requested");
    const digests = repaired.filter(({ index }) => index >= start).map(({ digest }) => digest);
    this.stepGroup(group, { kind: "repaired", isWhole: true, from: start, digests });
  }

  /** Verifies received batches, as a driver does, and removes those that don't follow the log. */
  verified(message: LeaderMessage): LeaderMessage {
    if (message.kind !== "batches") return message;
    const { group, batches } = message;
    const [first] = batches;
    const found = this.raft?.group(group);
    const isRestarting = found && upstreamOf(found)?.restartAt !== undefined;
    const own = this.written(group).at(-1);
    const before = isRestarting ? first?.before : own;
    if (!before || (!isRestarting && first?.index !== (own?.index ?? -1) + 1)) return message;
    const bad = firstBad(before, batches);
    if (bad === undefined) return message;
    return { ...message, batches: batches.filter(({ index }) => index < bad), bad };
  }

  #synced(count: number): { group: number; input: GroupInput }[] {
    const inputs: { group: number; input: GroupInput }[] = [];
    for (let i = 0; i < count; i++) {
      const write = this.folder.syncOne((group) => this.raft?.group(group)?.log.commit ?? 0);
      if (!write) break;
      const { kind, group } = write;
      if (kind === "save") inputs.push({ group, input: { kind: "saved" } });
      if (kind === "append" || kind === "install") {
        const last = kind === "append" ? present(write.batches.at(-1), "something was appended") : write.checkpoint;
        const { generation } = write;
        inputs.push({ group, input: { kind: "synced", generation, end: last.index + 1 } });
      }
    }
    return inputs;
  }

  #stepOnce(input: Input): void {
    const raft = present(this.raft, `node ${this.node} runs`);
    this.#isStepping = true;
    for (const effect of raft.step(input, this.#world.nowMs)) this.#run(effect);
    this.#isStepping = false;
    if (this.#inputs.length === 0) this.#world.stepped();
  }

  /** Applies the inputs that come from the disk. */
  #drain(): void {
    if (this.#isStepping) return;
    for (let next = this.#inputs.shift(); next && this.raft; next = this.#inputs.shift()) {
      this.#stepOnce({ kind: "group", ...next });
    }
    if (this.raft && !this.folder.isHeld && this.folder.hasWrites) this.sync();
  }

  #run(effect: Effect): void {
    switch (effect.kind) {
      case "save": {
        const { group, term, votedFor, floor } = effect;
        this.folder.write({ kind: "save", group, saved: { term, votedFor, floor } });
        return;
      }
      case "append":
        this.#control(effect);
        return;
      case "write":
        this.#write(effect);
        return;
      case "truncate": {
        const { group, index } = effect;
        this.#world.print(`${shortName(this.replica(group))} truncates its log to ${index}`, group);
        this.#set(
          group,
          this.written(group).filter((batch) => batch.index < index),
        );
        this.folder.write({ kind: "truncate", group, index });
        return;
      }
      case "install": {
        const { group, generation, checkpoint } = effect;
        this.#set(group, [checkpoint]);
        this.folder.write({ kind: "install", group, generation, checkpoint });
        return;
      }
      case "read":
        this.#read(effect);
        return;
      case "verifyLog":
        this.#checks.add(effect.group);
        if (!this.#checksAreHeld) this.#check();
        return;
      case "repair":
        this.#corruptAt.set(effect.group, effect.index);
        this.#world.print(`${this.node} repairs its log from batch ${effect.index}`, effect.group);
        return;
      case "wake":
        this.wakeAtMs = effect.atMs;
        return;
      default:
        this.#world.perform(this, effect);
    }
  }

  #check(): void {
    for (const group of this.#checks) {
      this.#inputs.push({ group, input: { kind: "logVerified", badAt: this.#firstBad(this.written(group)) } });
    }
    this.#checks.clear();
  }

  #control({ group, term, batch }: Extract<Effect, { kind: "append" }>): void {
    const content: Content =
      batch.kind === "leaderChange"
        ? { kind: BatchKind.leaderChange }
        : { kind: BatchKind.voters, voters: batch.voters };
    this.#appendOwn(group, term, content);
  }

  #appendOwn(group: number, term: number, content: Content): void {
    const before = present(this.written(group).at(-1), "a log has a batch");
    const batch = batchAfter(before, { index: before.index + 1, term }, content);
    this.#append(group, [batch]);
    const generation = this.raft?.group(group)?.log.generation ?? 0;
    this.folder.write({ kind: "append", group, generation, batches: [batch] });
    this.#inputs.push({ group, input: { kind: "appended", batches: [batch] } });
  }

  #write({ group, generation, batches }: Extract<Effect, { kind: "write" }>): void {
    if (this.isFull) {
      this.#inputs.push({ group, input: { kind: "writeRejected", generation } });
      return;
    }
    this.#append(group, batches);
    this.folder.write({ kind: "append", group, generation, batches });
  }

  #read({ group, to, id, generation, from, below, maxBytes }: Extract<Effect, { kind: "read" }>): void {
    const batches: Batch[] = [];
    let bytes = 0;
    for (const batch of this.written(group)) {
      if (batch.index < from || batch.index >= below) continue;
      if (batches.length > 0 && bytes + batch.bytes.length > maxBytes) break;
      batches.push(batch);
      bytes += batch.bytes.length;
    }
    (this.#delayedReads ?? this.#inputs).push({ group, input: { kind: "read", to, id, generation, batches } });
  }

  #append(group: number, batches: readonly Batch[]): void {
    this.#set(group, [...this.written(group), ...batches]);
  }

  #set(group: number, log: readonly Batch[]): void {
    this.#written.set(group, log);
  }

  #firstBad(log: readonly Batch[]): number | undefined {
    return firstBad(log[0]?.before ?? nothing, log);
  }
}
