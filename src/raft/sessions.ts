/**
 * The state of sessions. A node has one session to each node that it follows, and one from each of its followers, and
 * all groups share these sessions. Heartbeats are per session.
 * @module
 */

import type { FlowControl } from "./flow-control.ts";
import type { Hello } from "./inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId, RaftSettings } from "./types.ts";

/** A session that this node opens to follow another one. */
export interface UpstreamSession {
  readonly node: NodeId;
  /** Each new session to the node gets a higher number. */
  number: number;
  state: "closed" | "opening" | "open";
  /** Groups that follow the node. */
  readonly groups: Set<number>;
  heardAtMs: number;
  /** After this time without a message, the groups look for other leaders. */
  timeoutMs: number;
  /** When to open the session again. */
  reopenAtMs: number;
  /** Number of failed attempts to open the session since it was last open. */
  failures: number;
  /**
   * The number of the latest heartbeat response that the other node has received, and when that node reported receiving
   * it.
   */
  lastAcked: number;
  lastAckedAtMs: number;
  /** Messages to send at the end of the step. */
  queue: FollowerMessage[];
}

/** A session that a follower opened to this node. */
export interface FollowerSession {
  readonly hello: Hello;
  /** Groups with a pending fetch. Updated in the order of the session's messages. */
  readonly groups: Set<number>;
  heardAtMs: number;
  lastAcked: number;
  isSilent: boolean;
  readonly flowControl: FlowControl;
  queue: LeaderMessage[];
}

/** Whether a session replaces another one of the same node. */
export function isLater(hello: Hello, than: Hello): boolean {
  // The node has another disk, so the numbers aren't comparable. The session that arrived last wins.
  if (hello.disk !== than.disk) return true;
  if (hello.incarnation !== than.incarnation) return hello.incarnation > than.incarnation;
  return hello.number > than.number;
}

export function isSameSession(a: Hello, b: Hello): boolean {
  return a.disk === b.disk && a.incarnation === b.incarnation && a.number === b.number;
}

/** Returns when the session's next timer is due. */
export function upstreamSessionDueMs(session: UpstreamSession, { electionMaxMs }: RaftSettings): number {
  const { groups, state, heardAtMs, timeoutMs, reopenAtMs, lastAckedAtMs } = session;
  if (groups.size === 0) return Number.POSITIVE_INFINITY;
  const silentAtMs = heardAtMs + timeoutMs;
  switch (state) {
    case "closed":
      return Math.min(silentAtMs, reopenAtMs);
    case "opening":
      return silentAtMs;
    case "open":
      return Math.min(silentAtMs, lastAckedAtMs + electionMaxMs + timeoutMs);
  }
}

export function newUpstreamSession(node: NodeId, nowMs: number, timeoutMs: number): UpstreamSession {
  return {
    node,
    number: 0,
    state: "closed",
    groups: new Set(),
    heardAtMs: nowMs,
    timeoutMs,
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
export function reopenDelayMs(failures: number, settings: RaftSettings): number {
  if (failures === 0) return 0;
  return Math.min(settings.heartbeatMs * 2 ** (failures - 1), settings.electionMinMs);
}
