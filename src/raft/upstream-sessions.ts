/**
 * Manages the sessions to the nodes that this node follows. A session is replaced when messages stop arriving in either
 * direction.
 * @module
 */
import { sessionClosed, sessionOpened, upstreamLost } from "./follower.ts";
import { newUpstreamSession, reopenDelayMs, type UpstreamSession, upstreamSessionDueMs } from "./sessions.ts";
import { stepLeaderMessage } from "./step.ts";
import { between, type NodeContext } from "./step-context.ts";
import type { FollowerMessage, LeaderMessage, NodeId } from "./types.ts";

export class UpstreamSessions {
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

  /** Uses the session for a group. Returns whether it is open. */
  follow(group: number, node: NodeId): boolean {
    const { nowMs } = this.#node;
    const known = this.#sessions.get(node);
    const session = known ?? newUpstreamSession(node, nowMs, this.#electionTimeout());
    if (!known) this.#sessions.set(node, session);
    if (session.groups.size === 0) {
      // The session was unused, so nothing has been missed. Its timeouts begin now.
      session.heardAtMs = nowMs;
      session.lastAckedAtMs = nowMs;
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

  /** Returns when the other node was last heard from. Undefined if the session isn't open. */
  heardAtMs(node: NodeId): number | undefined {
    const session = this.#sessions.get(node);
    return session?.state === "open" ? session.heardAtMs : undefined;
  }

  opened(node: NodeId, number: number): void {
    const session = this.#sessions.get(node);
    if (session?.number !== number || session.state !== "opening") return;
    const { nowMs } = this.#node;
    session.state = "open";
    session.failures = 0;
    session.heardAtMs = nowMs;
    session.lastAcked = 0;
    session.lastAckedAtMs = nowMs;
    for (const group of [...session.groups]) {
      this.#node.inGroup(group, (found) => sessionOpened(found, node, this.#node));
    }
  }

  closed(node: NodeId, number: number, refused: boolean): void {
    const session = this.#sessions.get(node);
    if (session?.number !== number || session.state === "closed") return;
    this.#disconnect(session);
    if (!refused) return;
    // The process isn't running, so there is no need to wait for the election timeout.
    const { earlyElectionMinMs, earlyElectionMaxMs } = this.#node.settings;
    this.#upstreamLost(session, between(this.#node, earlyElectionMinMs, earlyElectionMaxMs));
  }

  received(node: NodeId, number: number, messages: readonly LeaderMessage[]): void {
    const session = this.#sessions.get(node);
    if (session?.number !== number || session.state !== "open") return;
    const { nowMs } = this.#node;
    session.heardAtMs = nowMs;
    for (const message of messages) {
      if (message.kind !== "beat") {
        this.#node.inGroup(message.group, (found) => stepLeaderMessage(found, message, node, this.#node));
        continue;
      }
      this.#queue(session, { kind: "echo", n: message.n });
      if (message.echoed <= session.lastAcked) continue;
      session.lastAcked = message.echoed;
      session.lastAckedAtMs = nowMs;
    }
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

  #passTimeOf(session: UpstreamSession): void {
    if (session.groups.size === 0) return;
    const { nowMs, settings } = this.#node;
    const isSilent = nowMs >= session.heardAtMs + session.timeoutMs;
    const isUnheard = nowMs >= session.lastAckedAtMs + settings.electionMaxMs + session.timeoutMs;
    if (session.state === "open" && (isSilent || isUnheard)) {
      // Messages are lost in at least one direction. A new connection may help.
      this.#node.effect({ kind: "closeSession", to: session.node, number: session.number });
      this.#disconnect(session);
    }
    if (isSilent) this.#upstreamLost(session, 0);
    if (session.groups.size > 0 && session.state === "closed" && nowMs >= session.reopenAtMs) this.#open(session);
  }

  #open(session: UpstreamSession): void {
    session.number += 1;
    session.state = "opening";
    this.#node.effect({ kind: "openSession", to: session.node, number: session.number });
  }

  /** Closes the session, and schedules its reopening. */
  #disconnect(session: UpstreamSession): void {
    session.state = "closed";
    session.queue = [];
    session.reopenAtMs = this.#node.nowMs + reopenDelayMs(session.failures, this.#node.settings);
    session.failures += 1;
    this.#updateNextMs(session);
    for (const group of [...session.groups]) this.#node.inGroup(group, (found) => sessionClosed(found, session.node));
  }

  #upstreamLost(session: UpstreamSession, delayMs: number): void {
    session.heardAtMs = this.#node.nowMs;
    session.timeoutMs = this.#electionTimeout();
    for (const group of [...session.groups]) {
      this.#node.inGroup(group, (found) => upstreamLost(found, delayMs, this.#node));
    }
  }

  #updateNextMs(session: UpstreamSession): void {
    this.#nextMs = Math.min(this.#nextMs, upstreamSessionDueMs(session, this.#node.settings));
  }

  #electionTimeout(): number {
    return between(this.#node, this.#node.settings.electionMinMs, this.#node.settings.electionMaxMs);
  }
}
