/**
 * Manages the sessions of this node's followers, with their heartbeats and flow control. Each follower's node has one
 * session, which all groups share.
 * @module
 */

import { nearRoundTripMaxMs } from "../model/round-trip.ts";
import { sessionEnded } from "./fetches.ts";
import { countFirstVote, isFirstFetch } from "./first-election.ts";
import type { WindowName } from "./group.ts";
import type { Hello } from "./inputs.ts";
import { checkQuorum } from "./quorum.ts";
import { onHeartbeatResponse } from "./reads.ts";
import { RoundTrips } from "./round-trips.ts";
import { resumeSending } from "./send-batches.ts";
import { stepFollowerMessage } from "./step.ts";
import type { Followers, NodeContext } from "./step-context.ts";
import { diskOf, type Fetch, type FollowerMessage, type LeaderMessage, type NodeId } from "./types.ts";

/** A session that a follower opened to this node. */
interface FollowerSession {
  readonly hello: Hello;
  /** Groups with a pending fetch (the follower's open request for batches). Updated in message order. */
  readonly groups: Set<number>;
  /** Fetches of new groups that wait for this node to win term 1, oldest first. To Raft, they are slow messages. */
  readonly held: Map<number, { readonly fetch: Fetch; readonly untilMs: number }>;
  /** When the last message arrived. */
  contactAtMs: number;
  /** When the timeout began: at the last message, or later if this node was late with the next heartbeat. */
  waitsSinceMs: number;
  /** Number of the latest heartbeat that the follower has acknowledged. */
  lastAcked: number;
  /** No message has arrived for an election timeout. */
  isSilent: boolean;
  readonly windows: Readonly<Record<WindowName, FlowControl>>;
  readonly heartbeats: RoundTrips;
  /** When the latest heartbeat was sent. */
  heartbeatAtMs: number;
  /** The latest round-trip times. The shortest one counts, so that a pause doesn't make a node look far away. */
  roundTripsMs: readonly number[];
  queue: LeaderMessage[];
}

const windowNames: readonly WindowName[] = ["main", "reserve"];
const roundTripsKept = 3;
/** Limit on the held fetches of a session. Further ones get `notYet`. */
const heldFetchesMax = 4096;

export class FollowerSessions implements Followers {
  readonly #node: NodeContext;
  readonly #sessions = new Map<NodeId, FollowerSession>();
  /** Sessions with messages to send at the end of the step. */
  #unflushed: FollowerSession[] = [];
  /** Sessions whose flow-control window has space for waiting groups. */
  readonly #resumable = new Set<FollowerSession>();
  /** Groups whose held fetches are handled at the end of the step. */
  readonly #released: number[] = [];
  /** No session times out before this time. */
  #nextMs = Number.POSITIVE_INFINITY;
  /** Number of the latest heartbeat since the start of this process. */
  #heartbeat = 0;
  #heartbeatAtMs = Number.POSITIVE_INFINITY;
  /** The first heartbeat from this time on is a periodic one. Far nodes get no others. */
  #periodicAtMs = 0;
  /** A heartbeat was requested in this step. It is sent at the end of the step. */
  #heartbeatIsDue = false;

  constructor(node: NodeContext) {
    this.#node = node;
  }

  /**
   * No timeout is due before this time. It is only a lower bound: received messages postpone timers without updating this
   * value.
   */
  get nextMs(): number {
    return this.#nextMs;
  }

  get heartbeatAtMs(): number {
    return this.#heartbeatAtMs;
  }

  addFetch(group: number, node: NodeId): void {
    const session = this.#sessions.get(node);
    session?.groups.add(group);
    if (session) this.#updateNextMs(session);
    const { nowMs, settings } = this.#node;
    if (this.#heartbeatAtMs === Number.POSITIVE_INFINITY) this.#heartbeatAtMs = nowMs + settings.heartbeatMs;
  }

  removeFetch(group: number, node: NodeId): void {
    const session = this.#sessions.get(node);
    session?.groups.delete(group);
    for (const window of windowNames) session?.windows[window].remove(group);
  }

  mayRead(group: number, node: NodeId, window: WindowName, isBusy: boolean): boolean {
    return this.#sessions.get(node)?.windows[window].admit(group, isBusy) ?? true;
  }

  addInFlight(node: NodeId, window: WindowName, bytes: number): void {
    const session = this.#sessions.get(node);
    session?.windows[window].addInFlight(bytes);
    // rule resume-when-window-opens: otherwise groups that wait for the flow-control window would wait forever
    if (session?.windows[window].canResume) this.#resumable.add(session);
  }

  /** Resumes the groups that were waiting for flow-control windows, as long as those windows have space. */
  resumeGroups(): void {
    if (this.#resumable.size === 0) return;
    for (const { windows, hello } of this.#resumable) {
      for (const window of windowNames) {
        for (let group = windows[window].next(); group !== undefined; group = windows[window].next()) {
          this.#node.inGroup(group, (found) => resumeSending(found, hello.from, window, this.#node));
        }
      }
    }
    this.#resumable.clear();
  }

  /** A group has opened, or its election is over. */
  release(group: number): void {
    this.#released.push(group);
  }

  /** Handles the held fetches of the released groups as if they arrived now. */
  stepReleased(): void {
    for (let group = this.#released.pop(); group !== undefined; group = this.#released.pop()) {
      for (const session of this.#sessions.values()) {
        const held = session.held.get(group);
        if (held) this.#stepGroup(session, held.fetch);
      }
    }
  }

  isAlive(node: NodeId): boolean {
    return this.#sessions.get(node)?.isSilent === false;
  }

  contactAtMs(node: NodeId): number | undefined {
    return this.#sessions.get(node)?.contactAtMs;
  }

  roundTripMs(node: NodeId): number | undefined {
    const measured = this.#sessions.get(node)?.roundTripsMs ?? [];
    return measured.length === 0 ? undefined : Math.min(...measured);
  }

  /** Returns the groups of the nodes from which no message has arrived since `sinceMs`. */
  *quietGroups(sinceMs: number): Iterable<number> {
    for (const { contactAtMs, isSilent, groups } of this.#sessions.values()) {
      if (contactAtMs < sinceMs && !isSilent) yield* groups;
    }
  }

  nextHeartbeat(): number {
    if (!this.#heartbeatIsDue) this.#heartbeat += 1;
    this.#heartbeatIsDue = true;
    return this.#heartbeat;
  }

  send(node: NodeId, message: LeaderMessage): void {
    const session = this.#sessions.get(node);
    if (session) this.#queue(session, message);
  }

  accepted(hello: Hello): void {
    const known = this.#sessions.get(hello.from);
    // rule newest-session-counts: otherwise an old session that arrives late would replace the follower's current one
    if (known && !isLater(hello, known.hello)) {
      this.#node.effect({ kind: "endSession", hello });
      return;
    }
    if (known) {
      // rule new-session-registers-anew: the old session's fetches end, so the follower must send them again
      this.#remove(known);
      this.#node.effect({ kind: "endSession", hello: known.hello });
    }
    const contactAtMs = this.#node.nowMs;
    const { sessionCreditBytes, heartbeatMs } = this.#node.settings;
    const windows = { main: new FlowControl(sessionCreditBytes), reserve: new FlowControl(sessionCreditBytes / 4) };
    const measured = { heartbeats: new RoundTrips(heartbeatMs / 2), heartbeatAtMs: 0, roundTripsMs: [] };
    // rule new-session-has-no-fetches: the follower may have voted for a new leader since its old session, so an
    // inherited fetch could confirm a stale read
    const groups = new Set<number>();
    // rule held-fetch-ends-with-session: an `unfetch` may have been lost with the old session
    const held: FollowerSession["held"] = new Map();
    const session = {
      hello,
      groups,
      held,
      contactAtMs,
      waitsSinceMs: contactAtMs,
      lastAcked: 0,
      isSilent: false,
      windows,
      ...measured,
      queue: [],
    };
    this.#sessions.set(hello.from, session);
  }

  ended(hello: Hello): void {
    const known = this.#sessions.get(hello.from);
    // rule ended-session-registers-nothing: a session's pending fetches end with it
    if (known && isSameSession(known.hello, hello)) this.#remove(known);
  }

  received(hello: Hello, messages: readonly FollowerMessage[]): void {
    const session = this.#sessions.get(hello.from);
    // A newer session has replaced this one.
    if (!session || !isSameSession(session.hello, hello)) return;
    const { nowMs, pauses } = this.#node;
    // A session without groups gets no heartbeats to respond to.
    if (session.groups.size > 0) pauses.note(hello.from, session.waitsSinceMs);
    session.contactAtMs = nowMs;
    session.waitsSinceMs = nowMs;
    if (session.isSilent) {
      session.isSilent = false;
      this.#updateNextMs(session);
      this.#quorumChanged(session, session.contactAtMs);
    }
    for (const message of messages) {
      if (message.kind === "heartbeatResponse") this.#heartbeatAcked(session, message.n);
      else this.#stepGroup(session, message);
    }
  }

  passTime(): void {
    const { nowMs } = this.#node;
    if (nowMs < this.#nextMs) return;
    for (const session of this.#sessions.values()) {
      this.#expireHeld(session);
      if (nowMs >= this.#silentAtMs(session)) {
        session.isSilent = true;
        this.#quorumChanged(session, session.waitsSinceMs);
      }
    }
    this.#nextMs = Number.POSITIVE_INFINITY;
    for (const session of this.#sessions.values()) {
      this.#updateNextMs(session);
      const [oldest] = session.held.values();
      if (oldest) this.#nextMs = Math.min(this.#nextMs, oldest.untilMs);
    }
  }

  /** Sends a heartbeat to all followers if one is due or was requested. */
  sendHeartbeats(): void {
    const { nowMs, settings } = this.#node;
    if (nowMs >= this.#heartbeatAtMs) this.nextHeartbeat();
    if (!this.#heartbeatIsDue) return;
    this.#heartbeatIsDue = false;
    const isPeriodic = nowMs >= this.#periodicAtMs;
    if (isPeriodic) {
      this.#periodicAtMs = nowMs + settings.heartbeatMs;
      this.#node.reportLags();
    }
    let isServing = false;
    for (const session of this.#sessions.values()) {
      if (session.groups.size === 0) continue;
      isServing = true;
      const roundTripMs = this.roundTripMs(session.hello.from) ?? 0;
      // Each linearizable read asks for a heartbeat. These could fill a slow link, and would save little time there.
      // Even the periodic ones of a few sessions would take an eighth of 256 kbit/s.
      const gapMs = Math.min(roundTripMs / 5, 2.5 * settings.heartbeatMs);
      if (roundTripMs > nearRoundTripMaxMs && (!isPeriodic || nowMs < session.heartbeatAtMs + gapMs)) continue;
      const isFirstSinceContact = session.heartbeatAtMs <= session.contactAtMs;
      // rule late-heartbeat-is-no-silence: a follower only responds, so this node's pause would add to the follower's
      if (isFirstSinceContact) session.waitsSinceMs = Math.max(session.contactAtMs, nowMs - settings.heartbeatMs);
      session.heartbeatAtMs = nowMs;
      session.heartbeats.sent(this.#heartbeat, nowMs);
      this.#queue(session, { kind: "heartbeat", n: this.#heartbeat, lastAcked: session.lastAcked });
    }
    this.#heartbeatAtMs = isServing ? this.#periodicAtMs : Number.POSITIVE_INFINITY;
  }

  /** Emits the messages of this step. */
  flush(): void {
    const unflushed = this.#unflushed;
    if (unflushed.length === 0) return;
    this.#unflushed = [];
    for (const session of unflushed) {
      const { hello, queue: messages } = session;
      if (messages.length === 0) continue;
      this.#node.effect({ kind: "toFollower", hello, messages });
      session.queue = [];
    }
  }

  #queue(session: FollowerSession, message: LeaderMessage): void {
    if (session.queue.length === 0) this.#unflushed.push(session);
    session.queue.push(message);
  }

  /** Removes a session with all its pending fetches. */
  #remove(session: FollowerSession): void {
    const { from } = session.hello;
    this.#sessions.delete(from);
    this.#resumable.delete(session);
    session.queue = [];
    for (const group of session.groups) this.#node.inGroup(group, (found) => sessionEnded(found, from, this.#node));
  }

  #stepGroup(session: FollowerSession, message: Exclude<FollowerMessage, { kind: "heartbeatResponse" }>): void {
    const { hello } = session;
    // A node can only fetch for the replicas on its current disk.
    const isForeign = message.kind === "fetch" && diskOf(message.replica) !== `${hello.from}/${hello.disk}`;
    if (isForeign) return;
    const { group } = message;
    // rule later-message-drops-held-fetch: its sender may follow a newer leader by now, and would confirm a stale read
    session.held.delete(group);
    if (message.kind === "fetch" && message.term === 1) {
      this.#node.inGroup(group, (found) => countFirstVote(found, message, this.#node));
      if (this.#hold(session, message)) return;
    }
    const isOpen = this.#node.inGroup(group, (found) => stepFollowerMessage(found, message, hello.from, this.#node));
    if (isOpen || message.kind !== "fetch") return;
    if (this.#node.isDormant(group)) {
      // A dormant replica's term is not at hand. The sender's own term tells it nothing new.
      this.#queue(session, { kind: "notLeader", group, term: message.term, leader: null });
      return;
    }
    // rule tell-of-deletion: send `gone` if the group was deleted or is placed elsewhere, `notYet` if it may open later
    this.#queue(session, { kind: this.#node.isGone(group) ? "gone" : "notYet", group });
  }

  /** Puts off a fetch that has come before this node could win term 1. Returns whether it did. */
  #hold(session: FollowerSession, fetch: Fetch): boolean {
    const { group } = fetch;
    // rule early-fetch-is-held: a rejection would cost the new stream a retry, or a second election
    if (!isFirstFetch(fetch) || !this.#node.maySoonLead(group)) return false;
    const untilMs = this.#node.nowMs + this.#node.settings.electionMinMs;
    if (session.held.size < heldFetchesMax) session.held.set(group, { fetch, untilMs });
    else this.#queue(session, { kind: "notYet", group });
    this.#nextMs = Math.min(this.#nextMs, untilMs);
    return true;
  }

  #expireHeld(session: FollowerSession): void {
    for (const [group, { untilMs }] of session.held) {
      if (this.#node.nowMs < untilMs) return;
      session.held.delete(group);
      // rule held-fetch-is-answered: a replica may wait for the response of a live node without a time limit
      this.#queue(session, { kind: "notYet", group });
    }
  }

  #heartbeatAcked(session: FollowerSession, n: number): void {
    session.lastAcked = Math.max(session.lastAcked, n);
    const sent = session.heartbeats.confirmed(n);
    if (sent) session.roundTripsMs = [...session.roundTripsMs.slice(1 - roundTripsKept), this.#node.nowMs - sent.atMs];
    for (const group of [...this.#node.readers]) {
      // rule heartbeat-response-needs-fetch: a node that doesn't fetch this group may already follow a newer leader
      if (!session.groups.has(group)) continue;
      this.#node.inGroup(group, (found) => onHeartbeatResponse(found, session.hello.from, n, this.#node));
    }
  }

  #quorumChanged(session: FollowerSession, sinceMs: number): void {
    for (const group of [...session.groups]) {
      this.#node.inGroup(group, (found) => {
        if (found.role.kind === "leader") checkQuorum(found, found.role, this.#node, sinceMs);
      });
    }
  }

  #updateNextMs(session: FollowerSession): void {
    this.#nextMs = Math.min(this.#nextMs, this.#silentAtMs(session));
  }

  #silentAtMs({ hello, groups, isSilent, waitsSinceMs }: FollowerSession): number {
    if (isSilent || groups.size === 0) return Number.POSITIVE_INFINITY;
    const { pauses, settings } = this.#node;
    return waitsSinceMs + settings.electionMaxMs + pauses.patienceMs(hello.from, waitsSinceMs);
  }
}

/** Whether a session replaces an earlier session of the same node. */
function isLater(hello: Hello, than: Hello): boolean {
  // The node has a different disk now, so the numbers aren't comparable. The session that arrived last wins.
  if (hello.disk !== than.disk) return true;
  if (hello.incarnation !== than.incarnation) return hello.incarnation > than.incarnation;
  return hello.number > than.number;
}

function isSameSession(a: Hello, b: Hello): boolean {
  return a.disk === b.disk && a.incarnation === b.incarnation && a.number === b.number;
}

/**
 * Flow control for a follower's node: limits the total bytes, across all groups, that are being read for that node or
 * that it has not acknowledged yet. This bounds the memory of both nodes, however many groups are behind.
 * Waiting groups are kept in two queues, which alternate: one for groups with nothing in flight, and one for the
 * others. So a group with a single new batch doesn't wait for groups that are far behind.
 */
class FlowControl {
  readonly #maxBytes: number;
  #bytes = 0;
  /** Waiting groups without batches in flight. */
  readonly #idle = new Set<number>();
  /** Waiting groups with batches in flight. */
  readonly #busy = new Set<number>();
  #isBusyNext = false;

  /** @param maxBytes While this many bytes are in flight, no new read starts. Reads in progress may exceed this. */
  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Whether a waiting group may continue. */
  get canResume(): boolean {
    return this.#isOpen && this.#idle.size + this.#busy.size > 0;
  }

  /** Adds bytes in flight. A negative number removes them. */
  addInFlight(bytes: number): void {
    this.#bytes += bytes;
  }

  /** Whether a group may read batches now. Otherwise it is queued. @param isBusy Whether it has batches in flight. */
  admit(group: number, isBusy: boolean): boolean {
    const isWaiting = this.#idle.has(group) || this.#busy.has(group);
    if (!isWaiting && this.#isOpen && !this.canResume) return true;
    if (!isWaiting) (isBusy ? this.#busy : this.#idle).add(group);
    return false;
  }

  /** Removes a group from the queues. */
  remove(group: number): void {
    this.#idle.delete(group);
    this.#busy.delete(group);
  }

  /** Removes the next group from the queues and returns it. Undefined if no group waits or the window is full. */
  next(): number | undefined {
    if (!this.#isOpen) return undefined;
    const [first, second] = this.#isBusyNext ? [this.#busy, this.#idle] : [this.#idle, this.#busy];
    this.#isBusyNext = !this.#isBusyNext;
    const [group] = first.size > 0 ? first : second;
    if (group !== undefined) this.remove(group);
    return group;
  }

  get #isOpen(): boolean {
    // rule limit-session-bytes: without a shared limit, many lagging groups could exhaust the memory of both nodes
    return this.#bytes < this.#maxBytes;
  }
}
