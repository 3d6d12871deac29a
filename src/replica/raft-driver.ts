/**
 * Runs the Raft core of one node: executes its effects on logs and the network, and feeds it the results, one input at
 * a time.
 * See also: the core (`raft/`), the requests of one group (`replica-group.ts`), effects on its log (`log-effects.ts`).
 * @module
 */

import { setNewest } from "../base/bounded-map.ts";
import { joinBytes } from "../base/bytes.ts";
import { none, pushed } from "../base/lists.ts";
import { Semaphore } from "../base/semaphore.ts";
import type { Timer } from "../host/clock.ts";
import type { GroupLog, LogFacts } from "../log/state/types.ts";
import { DiskError, NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { wakes } from "../raft/early-calls.ts";
import type { Effect } from "../raft/effects.ts";
import type { FirstVotes } from "../raft/group.ts";
import type { GroupInput, Hello, Input } from "../raft/inputs.ts";
import { RaftNode } from "../raft/node.ts";
import type { BatchInfo, FollowerMessage, LeaderMessage, NodeId, RaftCall, ReplicaId } from "../raft/types.ts";
import { Dormancy } from "./dormancy.ts";
import type { RaftDriverOptions } from "./driver-options.ts";
import { FullDisks } from "./full-disks.ts";
import { IdleReplicas, type ReplicaFacts, type ReplicaMemory } from "./idle-replicas.ts";
import { createdGroup, loadGroup, storedVoters } from "./load-group.ts";
import { receive, runLogEffect } from "./log-effects.ts";
import type { StoredRange } from "./peer-net.ts";
import { type GroupDriver, ReplicaGroup } from "./replica-group.ts";

type GroupEffect = Exclude<
  Effect,
  { kind: "openSession" | "closeSession" | "endSession" | "toLeader" | "toFollower" | "call" | "wake" | "event" }
>;

export interface OpenOptions {
  readonly made?: Promise<void> | undefined;
  readonly staysDormant?: boolean;
  readonly firstVotes?: FirstVotes | undefined;
}

/** Maximum number of groups that are loaded concurrently. */
const openingMax = 8;
/** Delay before retrying to load a group after running out of file handles. */
const openRetryMs = 100;
/** Maximum number of distinct sets of voters that dormant replicas share. Most clusters have a few. */
const sharedVotersMax = 4096;

export class RaftDriver implements GroupDriver {
  readonly core: RaftNode;
  readonly options: RaftDriverOptions;
  readonly dormancy: Dormancy = new Dormancy(this);
  readonly fullDisks: FullDisks;
  readonly idle: IdleReplicas = new IdleReplicas((log, self) => this.votersOf(log, self));
  /** Tells this process from the node's earlier ones, even if its data folder was restored from an older copy. */
  readonly startedMicros: number;
  /** Called if a dormant replica can't be loaded. It stays dormant, unless the callback closes it. */
  wakeFailed: (replica: ReplicaGroup, error: unknown) => void = (_, error) => this.reportIfBug(error);
  /** Called when the other voters couldn't repair a log. The repair is retried unless the callback closes the group. */
  repairFailed: GroupDriver["repairFailed"] = () => {};
  /** The replicas that have objects. */
  readonly #groups = new Map<number, ReplicaGroup>();
  readonly #opening = new Semaphore(openingMax);
  readonly #sharedVoters = new Map<string, readonly ReplicaId[]>();
  /** Saves building the key of `#sharedVoters`. The logs without objects share their notes. */
  readonly #votersByNote = new WeakMap<
    Uint8Array,
    { readonly self: ReplicaId; readonly voters: readonly ReplicaId[] }
  >();
  #inputs: Input[] = [];
  #isRunning = false;
  #isScheduled = false;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: RaftDriverOptions) {
    this.options = options;
    this.startedMicros = options.clock.nowMicros();
    const isDormant = (group: number) =>
      this.#groups.get(group)?.isDormant ?? this.idle.source?.logOf(group) !== undefined;
    const isOpening = (group: number) => this.#groups.get(group)?.isOpening === true;
    this.core = new RaftNode({ settings: options.settings, random: options.random, isDormant, isOpening });
    this.fullDisks = new FullDisks(this.core, options);
  }

  /** Adds a group with a local log. It takes part in replication once `open` has run, or something has woken it. */
  add(log: GroupLog, self: ReplicaId, { mayBeDormant = false } = {}): ReplicaGroup {
    const replica = new ReplicaGroup(this, log, self, mayBeDormant);
    this.#groups.set(log.group, replica);
    // Without the recorded commit index, every replica would need an election after a start.
    if (replica.isOnDemand) log.setCommit(log.knownCommit);
    return replica;
  }

  /**
   * Loads a group into the core, retrying while the process is out of file handles.
   * @param options.made Resolves when the log has been created. Otherwise everything in the log must be durable.
   * @param options.staysDormant Loads the group only if something wakes it during the creation.
   * @param options.firstVotes Set if the log is being created with `firstVote`.
   */
  async open(replica: ReplicaGroup, { made, staysDormant = false, firstVotes }: OpenOptions = {}): Promise<void> {
    replica.isOpening = true;
    replica.isWanted = !staysDormant;
    try {
      if (made) await made;
      if (!replica.isWanted) return;
      if (replica.gate) {
        await replica.gate;
        replica.gate = undefined;
        if (!replica.isOpen) return;
      }
      if (!made) while (!(await this.#load(replica))) await this.sleep(openRetryMs);
      else if (replica.isOpen) replica.opened(createdGroup(replica.log, replica, firstVotes));
    } finally {
      replica.isOpening = false;
    }
  }

  /** Returns false if the process is out of file handles. */
  async #load(replica: ReplicaGroup): Promise<boolean> {
    await this.#opening.acquire();
    try {
      const loaded = await loadGroup(replica.log, replica.self, replica.storedCommit);
      if (replica.isOpen) replica.opened(loaded);
      return true;
    } catch (error) {
      if (!(error instanceof NoSpaceError) || !replica.isOpen) throw error;
      return false;
    } finally {
      this.#opening.release();
    }
  }

  /** Returns the load, if this call has begun one. It never rejects. */
  wake(replica: ReplicaGroup): Promise<void> | undefined {
    replica.isWanted = true;
    if (!replica.isDormant || replica.isOpening || !replica.isOpen) return undefined;
    return this.open(replica).catch((error: unknown) => {
      replica.notifyRole();
      this.wakeFailed(replica, error);
    });
  }

  /** Whether the core has seen all inputs, and their effects have run. */
  get isAtRest(): boolean {
    return !this.#isRunning && this.#inputs.length === 0;
  }

  /** The voters according to a log. Equal sets are the same array, so they cost no memory for each replica. */
  votersOf({ note }: Pick<LogFacts, "note">, self: ReplicaId): readonly ReplicaId[] {
    const known = this.#votersByNote.get(note);
    if (known?.self === self) return known.voters;
    const key = self + String.fromCharCode(...note);
    const voters = this.#sharedVoters.get(key) ?? storedVoters(note, self);
    setNewest(this.#sharedVoters, key, voters, sharedVotersMax);
    this.#votersByNote.set(note, { self, voters });
    return voters;
  }

  /** Forgets the objects of a dormant replica. */
  drop({ group }: ReplicaGroup, memory: ReplicaMemory): void {
    this.idle.remember(group, memory);
    this.#groups.delete(group);
  }

  /** Closes a group. @param why The error message for requests that are still waiting. */
  closeGroup(group: number, why = "the stream was deleted"): void {
    const replica = this.#groups.get(group);
    this.idle.forget(group);
    if (!replica) return;
    this.submit({ kind: "close", group });
    this.#groups.delete(group);
    replica.end(why);
  }

  /** Makes an idle replica resident, so a pass over all streams must use `peek`. */
  group(group: number): ReplicaGroup | undefined {
    const { source } = this.idle;
    if (!this.#groups.has(group) && source?.logOf(group)) source.open(group);
    return this.#groups.get(group);
  }

  /** Undefined for a replica without objects. Such a replica is dormant. */
  resident(group: number): ReplicaGroup | undefined {
    return this.#groups.get(group);
  }

  /** Creates nothing. The result is valid until the next `await`. */
  peek(group: number): ReplicaFacts | undefined {
    return this.#groups.get(group) ?? this.idle.peek(group);
  }

  /** The replicas that have objects, awake or not. */
  residents(): Iterable<ReplicaGroup> {
    return this.#groups.values();
  }

  get groupCount(): number {
    return this.options.folder.groupCount;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  /** Stops accepting inputs. The outcome of waiting requests is unknown. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.dormancy.stop();
    for (const replica of this.#groups.values()) replica.end("the node stopped");
  }

  // From the network.

  sessionOpened(to: NodeId, number: number): void {
    this.submit({ kind: "sessionOpened", to, number });
  }

  sessionClosed(to: NodeId, number: number, refused: boolean): void {
    this.submit({ kind: "sessionClosed", to, number, refused });
  }

  accepted(hello: Hello): void {
    this.submit({ kind: "accepted", hello });
  }

  ended(hello: Hello): void {
    this.submit({ kind: "ended", hello });
  }

  fromFollower(hello: Hello, messages: readonly FollowerMessage[]): void {
    // rule fetch-wakes-nothing: otherwise an observer that looks for a leader would keep waking the voters
    this.submit({ kind: "fromFollower", hello, messages });
  }

  /**
   * Batches are verified before the core sees them, and are held back while their log is being truncated or replaced.
   */
  fromLeader(node: NodeId, number: number, messages: readonly LeaderMessage[]): void {
    for (const message of messages) {
      if (message.kind === "batches") this.#batches(node, number, message);
      else this.submit({ kind: "fromLeader", node, number, messages: [message] });
    }
  }

  called(from: NodeId, calls: readonly RaftCall[]): void {
    this.submit({ kind: "called", from, calls });
    // The core keeps these calls until the replicas are loaded.
    for (const call of calls) if (wakes(call)) this.group(call.group)?.wake();
  }

  /** Reads committed batches from index `from` on, for another replica that is repairing its log. */
  async range(group: number, from: number, maxBytes: number): Promise<StoredRange> {
    const replica = this.group(group);
    if (!replica) return { batches: new Uint8Array(0), baseIndex: 0 };
    const { log, voters, self } = replica;
    // An observer gets only committed batches. After a restart only a leader could tell it so, and the one voter may be asking.
    const belowIndex = voters.length === 1 && voters[0] !== self ? log.durableEnd.index : log.commit.index;
    if (from < log.base.index || from >= belowIndex) return { batches: new Uint8Array(0), baseIndex: log.base.index };
    const batches = await log.read({ from: { index: from }, belowIndex, maxBytes });
    const bytes = joinBytes(batches.flatMap(({ header, payload }) => [header, payload]));
    return { batches: bytes, baseIndex: log.base.index };
  }

  /** Steps the core with an input, then with the inputs that result from it. */
  submit(input: Input): void {
    if (this.#isStopped) return;
    this.#inputs.push(input);
    if (!this.#isRunning) this.#run();
  }

  /** Steps the core in a later microtask, for callers that are in the middle of an operation. */
  submitLater(group: number, input: GroupInput): void {
    if (this.#isStopped) return;
    this.#inputs.push({ kind: "group", group, input });
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      if (!this.#isRunning) this.#run();
    });
  }

  /**
   * Like `submitLater`, for a batch that a log appended. A group's batches that go into the same journal frame are
   * reported in a single step.
   */
  appended(group: number, batch: BatchInfo): void {
    const last = this.#inputs.at(-1);
    const isSame = last?.kind === "group" && last.group === group && last.input.kind === "appended";
    if (isSame) last.input.batches.push(batch);
    else this.submitLater(group, { kind: "appended", batches: [batch] });
  }

  /** Reports a bug from code that has no caller to throw to. */
  broken(error: unknown): void {
    const { broken } = this.options;
    if (broken) broken(error);
    else
      queueMicrotask(() => {
        throw error;
      });
  }

  /**
   * Reports an error of background work, unless it is expected. A corrupt, removed or closing log fails with a
   * `TailraceError`, and the data folder reports disk errors itself.
   */
  reportIfBug(error: unknown): void {
    if (error instanceof TailraceError || error instanceof DiskError || error instanceof NoSpaceError) return;
    this.broken(error);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.options.clock.after(ms, resolve));
  }

  /** Called when a group's log has been truncated or replaced. Resumes the work that waited for it. */
  changed(replica: ReplicaGroup): void {
    replica.changing -= 1;
    if (replica.changing > 0) return;
    replica.reportDurable();
    replica.answerCommitted();
    const { held } = replica;
    replica.held = none;
    for (const { node, number, message } of held) this.#batches(node, number, message);
  }

  #run(): void {
    this.#isRunning = true;
    try {
      for (let next = this.#inputs.shift(); next && !this.#isStopped; next = this.#inputs.shift()) {
        const effects = this.core.step(next, this.options.clock.monotonicMs());
        this.options.stepped?.(next, effects);
        for (const effect of effects) this.#execute(effect);
      }
    } catch (error) {
      // Only a part of the step's effects ran, so no further step is safe. Don't rethrow: the caller could mistake the
      // error for a failure of its own call.
      this.#isStopped = true;
      this.#timer?.cancel();
      this.broken(error);
    } finally {
      this.#isRunning = false;
    }
  }

  #execute(effect: Effect): void {
    const { net, node: from, disk, incarnation } = this.options;
    switch (effect.kind) {
      case "openSession":
        net.open(effect.to, { from, disk, incarnation, number: effect.number });
        return;
      case "closeSession":
        net.closeSession(effect.to, effect.number);
        return;
      case "endSession":
        net.end(effect.hello);
        return;
      case "toLeader":
        net.toLeader(effect.to, effect.number, effect.messages);
        return;
      case "toFollower":
        net.toFollower(effect.hello, effect.messages);
        return;
      case "call":
        net.call(effect.to, effect.calls);
        return;
      case "wake":
        this.#wake(effect.atMs);
        return;
      case "event":
        this.#groups.get(effect.group)?.notifyRole();
        return;
      default:
        this.#executeInGroup(effect);
    }
  }

  #executeInGroup(effect: GroupEffect): void {
    const replica = this.#groups.get(effect.group);
    if (!replica) return;
    switch (effect.kind) {
      case "commit":
        // rule commit-reaches-log: readers use the log's commit index, so they would not see the new batches otherwise
        replica.log.setCommit(effect.index);
        replica.answerCommitted();
        replica.applyTrims();
        return;
      case "answerRead":
      case "rejectRead":
        replica.answer(effect);
        return;
      case "changed":
        replica.changed(effect);
        return;
      case "transferred":
        replica.transferred(effect);
        return;
      default:
        runLogEffect(replica, effect);
    }
  }

  #wake(atMs: number): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    if (atMs === Number.POSITIVE_INFINITY) return;
    const delayMs = Math.max(atMs - this.options.clock.monotonicMs(), 0);
    this.#timer = this.options.clock.after(delayMs, () => {
      this.#timer = undefined;
      this.submit({ kind: "tick" });
    });
  }

  #batches(node: NodeId, number: number, message: Extract<LeaderMessage, { kind: "batches" }>): void {
    const replica = this.#groups.get(message.group);
    if (replica && replica.changing > 0) {
      // Hold only the responses to the newest fetch: the core would drop the others anyway.
      const earlier = replica.held[0]?.message.id === message.id ? replica.held : none;
      replica.held = pushed(earlier, { node, number, message });
      return;
    }
    const checked = replica?.state ? receive(replica, message, this.options.hash) : message;
    this.submit({ kind: "fromLeader", node, number, messages: [checked] });
  }
}
