/**
 * Manages the sessions to the nodes that this node follows: one for each node, which all groups share. A session is
 * replaced when messages stop arriving in either direction. Its timeouts grow with the round-trip time to the node,
 * and with its recent pauses.
 * @module
 */

import { slackMaxMs, slackMs } from "../model/round-trip.ts";
import { sessionClosed, sessionOpened, upstreamLost } from "./follower.ts";
import { lagToleranceMs } from "./lag.ts";
import { RoundTrips } from "./round-trips.ts";
import { stepLeaderMessage } from "./step.ts";
import { earlyElectionDelay, electionTimeout, type NodeContext, type Upstreams } from "./step-context.ts";
import type { FollowerMessage, LeaderMessage, NodeId, RaftSettings } from "./types.ts";

/** A session that this node opens to follow another node. */
interface UpstreamSession {
  readonly node: NodeId;
  /** Each new session to the node gets a higher number. */
  number: number;
  state: "closed" | "opening" | "open";
  /** Groups that follow the node. */
  readonly groups: Set<number>;
  /** When the last message, or part of a message, arrived. */
  contactAtMs: number;
  /** After this time without a message, the groups look for other leaders. */
  timeoutMs: number;
  /** Added to the timeouts. It follows from the latest round trip, and is 0 for a near node. */
  slackMs: number;
  /** The session doesn't time out before this time, because that would waste the part of a message that has arrived. */
  keepUntilMs: number;
  /** The heartbeat responses, which the other node confirms in its heartbeats. */
  readonly responses: RoundTrips;
  /** The last message was sent after this time, because it follows the response to something that was sent then. */
  sentAfterMs: number;
  /** The bytes of batches that have arrived: in all, and during the latest round trip. */
  receivedBytes: number;
  roundTripBytes: number;
  /** When to open the session again. */
  reopenAtMs: number;
  /** How many times the session has closed or failed to open. Reset when it opens. */
  failures: number;
  /** Number of the latest heartbeat response that the other node has confirmed. */
  lastAcked: number;
  /** When this node last had a sign that its own messages arrive, or that such a sign may be held up by batches. */
  lastAckedAtMs: number;
  /** Messages to send at the end of the step. */
  queue: FollowerMessage[];
}

export class UpstreamSessions implements Upstreams {
  readonly #node: NodeContext;
  readonly #sessions = new Map<NodeId, UpstreamSession>();
  /** Sessions with messages to send at the end of the step. */
  #unflushed: UpstreamSession[] = [];
  #nextMs = Number.POSITIVE_INFINITY;

  constructor(node: NodeContext) {
    this.#node = node;
  }

  /**
   * No timer is due before this time. Received messages postpone timers, but this value is recomputed only once the
   * time has passed.
   */
  get nextMs(): number {
    return this.#nextMs;
  }

  follow(group: number, node: NodeId): boolean {
    const { nowMs } = this.#node;
    const known = this.#sessions.get(node);
    const session = known ?? newSession(node, this.#node);
    if (!known) this.#sessions.set(node, session);
    if (session.groups.size === 0) {
      // No group was using the session, so its silence so far means nothing. Its timeouts begin now.
      session.contactAtMs = nowMs;
      session.lastAckedAtMs = nowMs;
      session.responses.reset();
      if (session.state === "open") session.sentAfterMs = nowMs;
    }
    session.groups.add(group);
    if (session.state === "closed" && session.reopenAtMs <= nowMs) this.#open(session);
    this.#updateNextMs(session);
    return session.state === "open";
  }

  unfollow(group: number, node: NodeId): void {
    this.#sessions.get(node)?.groups.delete(group);
  }

  /**
   * Sends a message if the session is open. Otherwise the message can be dropped, because groups fetch again when the
   * session opens.
   */
  send(node: NodeId, message: FollowerMessage): void {
    const session = this.#sessions.get(node);
    if (session?.state === "open") this.#queue(session, message);
  }

  heardAtMs(node: NodeId): number | undefined {
    const session = this.#sessions.get(node);
    return session?.state === "open" ? heardAtMs(session, this.#node.settings) : undefined;
  }

  /** Returns the groups of the nodes that haven't been heard since `sinceMs`. */
  *quietGroups(sinceMs: number): Iterable<number> {
    for (const session of this.#sessions.values()) {
      if (heardAtMs(session, this.#node.settings) < sinceMs) yield* session.groups;
    }
  }

  isSilent(node: NodeId): boolean {
    const session = this.#sessions.get(node);
    return session === undefined || this.#node.nowMs >= session.contactAtMs + session.timeoutMs;
  }

  slackMs(node: NodeId): number | undefined {
    return this.#sessions.get(node)?.slackMs;
  }

  creditBytes(node: NodeId): number {
    const { creditBytes, sessionCreditBytes } = this.#node.settings;
    const session = this.#sessions.get(node);
    if (!session || session.slackMs === 0) return creditBytes;
    return Math.max(creditBytes, Math.min(2 * session.roundTripBytes, sessionCreditBytes));
  }

  opened(node: NodeId, number: number): void {
    const session = this.#sessions.get(node);
    if (session?.number !== number || session.state !== "opening") return;
    const { nowMs } = this.#node;
    session.state = "open";
    session.failures = 0;
    session.contactAtMs = nowMs;
    session.lastAcked = 0;
    session.lastAckedAtMs = nowMs;
    session.responses.reset();
    // Opening takes several round trips if it needs a new connection. Heartbeats soon correct the estimate.
    session.slackMs = slackMs(nowMs - session.sentAfterMs);
    session.sentAfterMs = nowMs;
    for (const group of [...session.groups]) {
      this.#node.inGroup(group, (found) => sessionOpened(found, node, this.#node));
    }
  }

  closed(node: NodeId, number: number, refused: boolean): void {
    const session = this.#sessions.get(node);
    if (session?.number !== number || session.state === "closed") return;
    this.#disconnect(session);
    // A refused connection means that the process isn't running, so there is no need to wait for the election timeout.
    if (refused) this.#upstreamLost(session, earlyElectionDelay(this.#node));
  }

  received(node: NodeId, number: number, messages: readonly LeaderMessage[]): void {
    const session = this.#sessions.get(node);
    if (session?.number !== number || session.state !== "open") return;
    const { nowMs } = this.#node;
    this.#endWait(session);
    for (const message of messages) {
      if (message.kind === "heartbeat") {
        this.#heartbeat(session, message);
        continue;
      }
      // On a slow link, heartbeat responses may wait behind thousands of fetches.
      if (message.kind === "following") session.lastAckedAtMs = nowMs;
      if (message.kind === "batches") for (const { bytes } of message.batches) session.receivedBytes += bytes.length;
      this.#node.inGroup(message.group, (found) => stepLeaderMessage(found, message, node, this.#node));
    }
  }

  /** A part of a message has arrived. The longer the message has taken so far, the longer a stall is tolerated. */
  receiving(node: NodeId, number: number, forMs: number): void {
    const session = this.#sessions.get(node);
    if (session?.number !== number || session.state !== "open") return;
    const { nowMs } = this.#node;
    this.#endWait(session);
    session.lastAckedAtMs = nowMs;
    session.keepUntilMs = Math.max(session.keepUntilMs, nowMs + Math.min(forMs, slackMaxMs));
  }

  passTime(): void {
    if (this.#node.nowMs < this.#nextMs) return;
    for (const session of this.#sessions.values()) this.#passTimeOf(session);
    this.#nextMs = Number.POSITIVE_INFINITY;
    for (const session of this.#sessions.values()) this.#updateNextMs(session);
  }

  /** Emits the messages of this step. */
  flush(): void {
    const unflushed = this.#unflushed;
    if (unflushed.length === 0) return;
    this.#unflushed = [];
    for (const session of unflushed) {
      const { node: to, number, queue: messages } = session;
      if (messages.length === 0) continue;
      this.#node.effect({ kind: "toLeader", to, number, messages });
      session.queue = [];
    }
  }

  #queue(session: UpstreamSession, message: FollowerMessage): void {
    if (session.queue.length === 0) this.#unflushed.push(session);
    session.queue.push(message);
  }

  #endWait(session: UpstreamSession): void {
    const { nowMs, pauses } = this.#node;
    // A session without groups gets no heartbeats.
    if (session.groups.size > 0) pauses.note(session.node, session.contactAtMs);
    session.contactAtMs = nowMs;
  }

  #heartbeat(session: UpstreamSession, { n, lastAcked }: Extract<LeaderMessage, { kind: "heartbeat" }>): void {
    const { nowMs, settings } = this.#node;
    this.#queue(session, { kind: "heartbeatResponse", n });
    if (lastAcked > session.lastAcked) {
      session.lastAcked = lastAcked;
      session.lastAckedAtMs = nowMs;
    }
    const response = session.responses.confirmed(lastAcked);
    session.responses.sent(n, nowMs, session.receivedBytes);
    if (!response) return;
    session.sentAfterMs = response.atMs;
    // The confirmation has waited for the next heartbeat.
    session.slackMs = slackMs(nowMs - response.atMs - settings.heartbeatMs);
    session.roundTripBytes = session.receivedBytes - response.receivedBytes;
    this.#updateNextMs(session);
  }

  #passTimeOf(session: UpstreamSession): void {
    if (session.groups.size === 0) return;
    const { nowMs, settings } = this.#node;
    const isSilent = nowMs >= timeoutAtMs(session, session.contactAtMs, this.#node);
    const isUnconfirmed = nowMs >= timeoutAtMs(session, session.lastAckedAtMs + settings.electionMaxMs, this.#node);
    if (session.state === "open" && (isSilent || isUnconfirmed)) {
      // Messages are lost in at least one direction. A new connection may help.
      this.#node.effect({ kind: "closeSession", to: session.node, number: session.number });
      this.#disconnect(session);
    }
    if (isSilent) {
      this.#endWait(session);
      this.#upstreamLost(session, 0);
    }
    if (session.groups.size > 0 && session.state === "closed" && nowMs >= session.reopenAtMs) this.#open(session);
  }

  #open(session: UpstreamSession): void {
    session.number += 1;
    session.state = "opening";
    session.sentAfterMs = this.#node.nowMs;
    this.#node.effect({ kind: "openSession", to: session.node, number: session.number });
  }

  /** Closes the session, and schedules its reopening. */
  #disconnect(session: UpstreamSession): void {
    session.state = "closed";
    session.queue = [];
    session.keepUntilMs = 0;
    session.reopenAtMs = this.#node.nowMs + reopenDelayMs(session.failures, this.#node.settings);
    session.failures += 1;
    this.#updateNextMs(session);
    for (const group of [...session.groups]) this.#node.inGroup(group, (found) => sessionClosed(found, session.node));
  }

  #upstreamLost(session: UpstreamSession, delayMs: number): void {
    session.contactAtMs = this.#node.nowMs;
    session.timeoutMs = electionTimeout(this.#node);
    for (const group of [...session.groups]) {
      this.#node.inGroup(group, (found) => upstreamLost(found, delayMs, this.#node));
    }
  }

  #updateNextMs(session: UpstreamSession): void {
    this.#nextMs = Math.min(this.#nextMs, dueMs(session, this.#node));
  }
}

function newSession(node: NodeId, context: NodeContext): UpstreamSession {
  const { nowMs, settings } = context;
  return {
    node,
    number: 0,
    state: "closed",
    groups: new Set(),
    contactAtMs: nowMs,
    timeoutMs: electionTimeout(context),
    slackMs: 0,
    keepUntilMs: 0,
    responses: new RoundTrips(settings.heartbeatMs / 2),
    sentAfterMs: nowMs,
    receivedBytes: 0,
    roundTripBytes: 0,
    reopenAtMs: nowMs,
    failures: 0,
    lastAcked: 0,
    lastAckedAtMs: nowMs,
    queue: [],
  };
}

/**
 * Returns the delay before a session is opened again: zero for the first attempt after the session broke, then longer
 * after each failure.
 */
function reopenDelayMs(failures: number, settings: RaftSettings): number {
  if (failures === 0) return 0;
  return Math.min(settings.heartbeatMs * 2 ** (failures - 1), settings.electionMinMs);
}

function heardAtMs({ contactAtMs, sentAfterMs }: UpstreamSession, settings: RaftSettings): number {
  return Math.min(contactAtMs, sentAfterMs + lagToleranceMs(settings));
}

/** Returns when a wait that began at `sinceMs` times out. */
function timeoutAtMs(session: UpstreamSession, sinceMs: number, { pauses }: NodeContext): number {
  const patienceMs = pauses.patienceMs(session.node, sinceMs);
  return Math.max(sinceMs + session.timeoutMs + Math.max(session.slackMs, patienceMs), session.keepUntilMs);
}

/** Returns when the session's next timer is due. */
function dueMs(session: UpstreamSession, context: NodeContext): number {
  const { groups, state, contactAtMs, reopenAtMs, lastAckedAtMs } = session;
  if (groups.size === 0) return Number.POSITIVE_INFINITY;
  const silentAtMs = timeoutAtMs(session, contactAtMs, context);
  switch (state) {
    case "closed":
      return Math.min(silentAtMs, reopenAtMs);
    case "opening":
      return silentAtMs;
    case "open":
      return Math.min(silentAtMs, timeoutAtMs(session, lastAckedAtMs + context.settings.electionMaxMs, context));
  }
}
