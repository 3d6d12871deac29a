/**
 * The replication core of one node: its groups, and the sessions, timers and batched calls that they share. It has no
 * clock, disk or network. The driver passes inputs with the current time, and executes the returned effects.
 * @module
 */
import { Deadlines } from "../base/deadlines.ts";
import { metaGroup } from "../model/stream-name.ts";
import { isIdle, isOnDemand, maySleep, needsLeader } from "./dormancy.ts";
import { EarlyCalls } from "./early-calls.ts";
import type { Effect, RaftEvent } from "./effects.ts";
import { beginFirstElection, isFirstCandidate } from "./first-election.ts";
import { FollowerSessions } from "./follower-sessions.ts";
import { type FirstNumbers, type Group, isCampaigning, type OpenedGroup, openGroup } from "./group.ts";
import type { Input } from "./inputs.ts";
import { currentAtMs, hasLagListeners, lagToleranceMs, reportLag, trackLeader } from "./lag.ts";
import { stepDownForDisk } from "./leader.ts";
import { Pauses } from "./pauses.ts";
import { checkQuorum } from "./quorum.ts";
import { deadlineOf, stepCall, stepInput, stepTime } from "./step.ts";
import { electionTimeout, type NodeContext } from "./step-context.ts";
import { stop } from "./step-down.ts";
import type { NodeId, RaftCall, RaftSettings } from "./types.ts";
import type { OutgoingMessage } from "./unsent-messages.ts";
import { UpstreamSessions } from "./upstream-sessions.ts";

export interface RaftNodeOptions {
  readonly settings: RaftSettings;
  /** Returns a number from 0 (inclusive) to 1 (exclusive). */
  readonly random: () => number;
  /** Whether a group that isn't open has a dormant replica on this node. Default: none has. */
  readonly isDormant?: (group: number) => boolean;
  /** Whether a group's log is being created or loaded. Default: none is. */
  readonly isOpening?: (group: number) => boolean;
}

/** After a stall of this node, timeouts wait for this many heartbeat intervals. */
const stallGraceHeartbeats = 3;
const catalogueStopped: RaftEvent = "stopped: the catalogue is stopped";

/** The replication core of one node. */
export class RaftNode implements NodeContext {
  readonly settings: RaftSettings;
  nowMs = 0;
  readonly random: () => number;
  readonly isDormant: (group: number) => boolean;
  hasDormancy = false;
  lastSlotAtMs = 0;
  congestedUntilMs = 0;
  observers: readonly NodeId[] = [];
  readonly pauses = new Pauses(this);
  readonly upstreams = new UpstreamSessions(this);
  readonly followers = new FollowerSessions(this);
  readonly readers = new Set<number>();
  readonly #isOpening: (group: number) => boolean;
  readonly #groups = new Map<number, Group>();
  readonly #deadlines = new Deadlines();
  readonly #campaigning = new Set<number>();
  /** Groups whose lag may have changed since they last reported it. */
  readonly #mayLag = new Set<number>();
  /** Groups that had to report changes of their lag when they were last checked. */
  readonly #reporting = new Set<number>();
  readonly #watchers: Set<number>[] = [];
  readonly #calls = new Map<NodeId, RaftCall[]>();
  readonly #earlyCalls = new EarlyCalls();
  #effects: Effect[] = [];
  /** If a group has a lower number and isn't open, it was deleted or is placed on other nodes. */
  #knownBelow = 0;
  #wakeAtMs = Number.POSITIVE_INFINITY;
  #steppedAtMs = 0;
  /** When the timers run again after a stall. Undefined while they run. */
  #resumeAtMs: number | undefined;
  #isGraceExtended = false;
  #isCatalogueStopped = false;
  /** Above all numbers that replicas used before they fell asleep. */
  #firstNumbers: FirstNumbers = { fetchId: 0, generation: 0 };

  constructor({ settings, random, isDormant = () => false, isOpening = () => false }: RaftNodeOptions) {
    this.isDormant = isDormant;
    this.#isOpening = isOpening;
    this.settings = settings;
    this.random = random;
  }

  /** Returns the state of a group. Callers must not change it. */
  group(group: number): Group | undefined {
    return this.#groups.get(group);
  }

  /** The states of all groups. Callers must not change them. */
  groups(): Iterable<Group> {
    return this.#groups.values();
  }

  /**
   * Returns a set of all open groups, to which each group is added again when it is opened, stepped or closed. The caller
   * deletes those that need no further visit, so that its rounds cost nothing for idle groups.
   */
  watchGroups(): Set<number> {
    const changed = new Set(this.#groups.keys());
    this.#watchers.push(changed);
    return changed;
  }

  /** The number of groups that are open, and so awake. */
  get groupCount(): number {
    return this.#groups.size;
  }

  /** Whether a replica should fall asleep. @param lingerMs See `isIdle` in `dormancy.ts`. */
  isIdle(g: Group, nowMs: number, lingerMs: number): boolean {
    this.nowMs = Math.max(nowMs, this.nowMs);
    return isIdle(g, this, lingerMs);
  }

  /** Returns the lag of a replica (`lag.ts`) in milliseconds. Undefined if it isn't known. */
  lagMs(group: number, nowMs: number): number | undefined {
    const found = this.#groups.get(group);
    const atMs = found && currentAtMs(found, nowMs, this);
    return atMs !== undefined && Number.isFinite(atMs) ? Math.max(nowMs - atMs, 0) : undefined;
  }

  /** Applies one input. The driver executes the returned effects in order. */
  step(input: Input, nowMs: number): Effect[] {
    this.#noticeStall(nowMs);
    this.nowMs = Math.max(nowMs, this.nowMs);
    this.#handle(input);
    this.#passTime();
    this.#flush();
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  // StepContext

  get campaignCount(): number {
    return this.#campaigning.size;
  }

  diskHangs(): void {
    for (const group of this.#groups.keys()) this.inGroup(group, (found) => stepDownForDisk(found, this));
  }

  send(outgoing: OutgoingMessage): void {
    switch (outgoing.lane) {
      case "leader":
        this.upstreams.send(outgoing.node, outgoing.message);
        return;
      case "follower":
        this.followers.send(outgoing.node, outgoing.message);
        return;
      case "call": {
        const calls = this.#calls.get(outgoing.node);
        if (calls) calls.push(outgoing.message);
        else this.#calls.set(outgoing.node, [outgoing.message]);
        return;
      }
    }
  }

  effect(effect: Effect): void {
    this.#effects.push(effect);
  }

  // NodeContext

  inGroup(group: number, step: (group: Group) => void): boolean {
    const found = this.#groups.get(group);
    if (!found) return false;
    step(found);
    this.#stepped(found);
    return true;
  }

  reportLags(): void {
    if (this.#reporting.size > 0) this.#addQuietGroups();
    for (const group of this.#mayLag) {
      const found = this.#groups.get(group);
      // rule only-reporting-groups-are-scanned: a slow peer would cost each heartbeat a scan of all groups. That makes this
      // node slow too, and if the scan takes a heartbeat interval, every step repeats it
      const isReporting = found !== undefined && hasLagListeners(found);
      if (isReporting) this.#reporting.add(group);
      else this.#reporting.delete(group);
      if (!isReporting || !reportLag(found, this)) this.#mayLag.delete(group);
    }
  }

  #addQuietGroups(): void {
    const sinceMs = this.nowMs - lagToleranceMs(this.settings);
    for (const sessions of [this.upstreams, this.followers]) {
      for (const group of sessions.quietGroups(sinceMs)) if (this.#reporting.has(group)) this.#mayLag.add(group);
    }
  }

  isGone(group: number): boolean {
    return group < this.#knownBelow;
  }

  maySoonLead(group: number): boolean {
    const found = this.#groups.get(group);
    if (found) return isFirstCandidate(found);
    return this.#isOpening(group) || !(this.isDormant(group) || this.isGone(group));
  }

  // Inputs

  #handle(input: Input): void {
    switch (input.kind) {
      case "tick":
        // The timer may fire a little early. NaN makes `#flush()` set the timer again, even for the same time.
        this.#wakeAtMs = Number.NaN;
        return;
      case "open":
        this.#open(input.opened);
        return;
      case "close":
        this.#close(input.group, "stopped: the group was closed");
        return;
      case "allowDormancy":
        this.hasDormancy = true;
        return;
      case "observers":
        this.observers = input.nodes;
        for (const { group, role } of this.#groups.values()) {
          if (role.kind === "leader") this.inGroup(group, (found) => checkQuorum(found, role, this));
        }
        return;
      case "sleep":
        this.#sleep(input.group);
        return;
      case "known":
        this.#knownBelow = input.below;
        return;
      case "group":
        this.inGroup(input.group, (found) => stepInput(found, input.input, this));
        return;
      case "sessionOpened":
        this.upstreams.opened(input.to, input.number);
        return;
      case "sessionClosed":
        this.upstreams.closed(input.to, input.number, input.refused);
        return;
      case "accepted":
        this.followers.accepted(input.hello);
        return;
      case "ended":
        this.followers.ended(input.hello);
        return;
      case "fromFollower":
        this.followers.received(input.hello, input.messages);
        return;
      case "fromLeader":
        this.upstreams.received(input.node, input.number, input.messages);
        return;
      case "receiving":
        this.upstreams.receiving(input.node, input.number, input.forMs);
        return;
      case "called":
        for (const call of input.calls) {
          const isOpen = this.inGroup(call.group, (found) => stepCall(found, call, this));
          // rule early-vote-is-kept: otherwise the candidate would have to ask again, or wait for an election timeout
          if (!isOpen) this.#earlyCalls.keep(call, this.nowMs, this.hasDormancy);
        }
        return;
    }
  }

  /** Updates the node's bookkeeping for a group after that group has been stepped. */
  #stepped(group: Group): void {
    // A campaign that this very step has asked for is no timeout, so it doesn't wait after a stall.
    if (this.#resumeAtMs !== undefined && group.role.kind === "follower" && group.role.campaignAtMs === this.nowMs) {
      stepTime(group, this);
    }
    trackLeader(group, this);
    for (const changed of this.#watchers) changed.add(group.group);
    this.#deadlines.set(group.group, deadlineOf(group, this.settings.electionMaxMs));
    if (group.role.kind === "leader" && group.role.reads.length > 0) this.readers.add(group.group);
    else this.readers.delete(group.group);
    if (group.pendingFetches.size > 0) this.#mayLag.add(group.group);
    else this.#reporting.delete(group.group);
    if (isCampaigning(group)) this.#campaigning.add(group.group);
    else if (this.#campaigning.delete(group.group)) this.followers.release(group.group);
    if (group.group === metaGroup && group.role.kind === "stopped" && !this.#isCatalogueStopped) this.#stopAll();
  }

  /** Without its catalogue, the node would never learn that a stream was moved, recovered or deleted. */
  #stopAll(): void {
    this.#isCatalogueStopped = true;
    for (const group of this.#groups.keys()) this.inGroup(group, (found) => stop(found, catalogueStopped, this));
  }

  #open(opened: OpenedGroup): void {
    const group = openGroup(opened, this.nowMs + electionTimeout(this), this.#firstNumbers);
    group.activeAtMs = this.nowMs;
    // A replica that wakes for a request campaigns at once, and one that has uncommitted batches after a timeout.
    if (isOnDemand(group, this) && group.role.kind === "follower") {
      if (opened.isLeaderNeeded || !needsLeader(group, this)) group.role.campaignAtMs = Number.POSITIVE_INFINITY;
    }
    this.#groups.set(opened.group, group);
    if (this.#isCatalogueStopped) {
      this.inGroup(opened.group, (found) => stop(found, catalogueStopped, this));
      return;
    }
    // A sole voter knows the commit index at once.
    if (group.commitIsCurrent) this.effect({ kind: "commit", group: opened.group, index: group.log.commit });
    // rule first-election-only-at-creation: a replica that has led term 1 may have lost batches that it had sent
    if (opened.firstVotes) beginFirstElection(group, opened.firstVotes, this);
    this.followers.release(opened.group);
    const early = this.#earlyCalls.take(opened.group, this.nowMs - this.settings.electionMinMs);
    if (early) stepCall(group, early, this);
    if (opened.isLeaderNeeded) stepInput(group, { kind: "leaderNeeded" }, this);
    this.#stepped(group);
  }

  #sleep(group: number): void {
    const found = this.#groups.get(group);
    if (!found || !maySleep(found, this)) return;
    // rule numbers-outlive-sleep: otherwise a late response or read result could pass for one of the woken replica
    this.#firstNumbers = {
      fetchId: Math.max(this.#firstNumbers.fetchId, found.lastFetchId),
      generation: Math.max(this.#firstNumbers.generation, found.log.generation + 1),
    };
    this.#close(group, "fell asleep");
  }

  #close(group: number, why: RaftEvent): void {
    const found = this.#groups.get(group);
    if (!found) return;
    stop(found, why, this);
    this.#groups.delete(group);
    for (const changed of this.#watchers) changed.add(group);
    this.readers.delete(group);
    this.#reporting.delete(group);
    this.#campaigning.delete(group);
    this.#deadlines.set(group, Number.POSITIVE_INFINITY);
  }

  // Timers, and the end of a step

  /**
   * A late timer shows that this node didn't run, so the silence of its peers and its disk means nothing yet. The grace
   * is extended only once: a node that stalls all the time must still notice failures.
   */
  #noticeStall(nowMs: number): void {
    const { heartbeatMs, electionMinMs } = this.settings;
    const hasStalled = nowMs > this.#steppedAtMs + electionMinMs / 2 && nowMs > this.#wakeAtMs + heartbeatMs / 2;
    this.#steppedAtMs = nowMs;
    if (hasStalled && this.#resumeAtMs !== undefined && !this.#isGraceExtended) {
      this.#isGraceExtended = true;
      // rule second-stall-extends-grace: just long enough to read messages, so that it ends before a third stall
      this.#resumeAtMs = nowMs + heartbeatMs / 4;
    }
    // rule own-stall-is-no-timeout: otherwise timeouts would depose leaders whose messages are waiting to be read
    if (hasStalled) this.#resumeAtMs ??= nowMs + stallGraceHeartbeats * heartbeatMs;
  }

  #passTime(): void {
    if (this.#resumeAtMs !== undefined && this.nowMs < this.#resumeAtMs) return;
    this.#resumeAtMs = undefined;
    this.#isGraceExtended = false;
    this.upstreams.passTime();
    this.followers.passTime();
    // The groups' timers run after those of the sessions, because a lost upstream can make a campaign due at once.
    for (let due = this.#deadlines.takeDue(this.nowMs); due !== undefined; due = this.#deadlines.takeDue(this.nowMs)) {
      this.inGroup(due, (found) => stepTime(found, this));
    }
  }

  #flush(): void {
    this.followers.stepReleased();
    this.followers.resumeGroups();
    this.followers.sendHeartbeats();
    this.upstreams.flush();
    this.followers.flush();
    if (this.#calls.size > 0) this.#flushCalls();
    const timeoutAtMs =
      this.#resumeAtMs ?? Math.min(this.#deadlines.nextMs, this.upstreams.nextMs, this.followers.nextMs);
    const atMs = Math.min(timeoutAtMs, this.followers.heartbeatAtMs);
    if (atMs === this.#wakeAtMs) return;
    this.#wakeAtMs = atMs;
    this.effect({ kind: "wake", atMs });
  }

  #flushCalls(): void {
    const { callMaxGroups } = this.settings;
    for (const [to, calls] of this.#calls) {
      for (let at = 0; at < calls.length; at += callMaxGroups) {
        this.effect({ kind: "call", to, calls: calls.slice(at, at + callMaxGroups) });
      }
    }
    this.#calls.clear();
  }
}
