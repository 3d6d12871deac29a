/**
 * The context of a step: the time, the settings, and the operations that reach outside a group. `RaftNode` implements
 * it. Groups never access each other.
 * @module
 */

import type { Effect, RaftEvent } from "./effects.ts";
import type { Group, WindowName } from "./group.ts";
import type { Pauses } from "./pauses.ts";
import {
  type FollowerMessage,
  type LeaderMessage,
  type NodeId,
  nodeOf,
  type RaftCall,
  type RaftSettings,
} from "./types.ts";
import type { OutgoingMessage } from "./unsent-messages.ts";

/** The context for a step of one group. */
export interface StepContext {
  readonly nowMs: number;
  readonly settings: RaftSettings;
  /** Returns a number from 0 (inclusive) to 1 (exclusive). */
  readonly random: () => number;
  readonly upstreams: Upstreams;
  readonly followers: Followers;
  /** The number of groups that count toward `campaigningMaxGroups`. */
  readonly campaignCount: number;
  /** When the last of the idle groups that wait for that limit tries again. */
  lastSlotAtMs: number;
  /** Until this time, few idle groups campaign, because a response was late. */
  congestedUntilMs: number;
  /** Whether groups may be dormant. */
  readonly hasDormancy: boolean;
  /** The other live nodes that observe every group. */
  readonly observers: readonly NodeId[];
  /** This node's disk doesn't respond, so other nodes should take over the groups that this node leads. */
  diskHangs(): void;
  send(message: OutgoingMessage): void;
  effect(effect: Effect): void;
}

/** The context for replication sessions between nodes. All groups share these sessions. */
export interface NodeContext extends StepContext {
  readonly pauses: Pauses;
  /** The groups that this node leads and that have pending linearizable reads. */
  readonly readers: ReadonlySet<number>;
  /** Tells the replicas that fetch from this node about changes in the lag of its groups. */
  reportLags(): void;
  /** Runs a step of a group. Returns false if the group isn't open. */
  inGroup(group: number, step: (group: Group) => void): boolean;
  /** Whether a group that isn't open was deleted. Otherwise it may still be created. */
  isGone(group: number): boolean;
  /** Whether a group that isn't open has a dormant replica on this node. */
  isDormant(group: number): boolean;
  /** Whether this node may be about to win a group's first election: it is the candidate, or may soon open the group. */
  maySoonLead(group: number): boolean;
}

/** The sessions to the nodes that this node follows, as a group uses them. */
export interface Upstreams {
  /** Makes a group use the session to a node, and opens the session if necessary. Returns whether it is open now. */
  follow(group: number, node: NodeId): boolean;
  unfollow(group: number, node: NodeId): void;
  /**
   * Returns the time that the node's last message describes. That is when it arrived, unless it may have been on its way
   * for long. Undefined if the session isn't open.
   */
  heardAtMs(node: NodeId): number | undefined;
  /** Whether nothing has arrived from a node for an election timeout. Only its slack keeps such a session open. */
  isSilent(node: NodeId): boolean;
  /** Returns how much longer than for a near node a response may take. Undefined if there has been no session. */
  slackMs(node: NodeId): number | undefined;
  /** Returns the flow-control window of a group. It is larger for a far node if the link can carry more. */
  creditBytes(node: NodeId): number;
}

/** The sessions from the nodes that follow this node, as a group uses them. */
export interface Followers {
  addFetch(group: number, node: NodeId): void;
  removeFetch(group: number, node: NodeId): void;
  /** Whether batches may be read for a node now. If not, the group waits until `resumeGroups()` resumes it. */
  mayRead(group: number, node: NodeId, window: WindowName, isBusy: boolean): boolean;
  /** Counts bytes that are being read for a node, or that it hasn't acknowledged yet. A negative number subtracts. */
  addInFlight(node: NodeId, window: WindowName, bytes: number): void;
  /** Whether a message from the node has arrived within the election timeout. */
  isAlive(node: NodeId): boolean;
  /** Sends a new heartbeat to all followers at the end of this step, and returns its number. */
  nextHeartbeat(): number;
  /** Returns when the node's last message arrived. Undefined without a session. */
  contactAtMs(node: NodeId): number | undefined;
  /** Returns the round-trip time to a node. Undefined if it hasn't been measured. */
  roundTripMs(node: NodeId): number | undefined;
}

export function sendToLeader(g: Group, context: StepContext, node: NodeId, message: FollowerMessage): void {
  send(g, context, { lane: "leader", node, message });
}

export function sendToFollower(g: Group, context: StepContext, node: NodeId, message: LeaderMessage): void {
  send(g, context, { lane: "follower", node, message });
}

export function sendCall(g: Group, context: StepContext, message: RaftCall): void {
  send(g, context, { lane: "call", node: nodeOf(message.to), message });
}

/** Sends a message as soon as all earlier saves are durable. A group's messages stay in order. */
function send(g: Group, context: StepContext, message: OutgoingMessage): void {
  // rule promises-before-messages: otherwise a crash could make this replica forget a vote or term that it has sent
  if (g.pendingSaves > 0) g.unsent.push(message);
  else context.send(message);
}

/** Persists term, vote and floor (see `LogFloor`). Later messages wait until the save is durable. */
export function save(g: Group, context: StepContext): void {
  g.pendingSaves += 1;
  context.effect({ kind: "save", group: g.group, term: g.term, votedFor: g.votedFor, floor: g.floor });
}

/** Called when a save is durable. Sends the waiting messages once no more saves are pending. */
export function saved(g: Group, context: StepContext): void {
  g.pendingSaves -= 1;
  if (g.pendingSaves > 0) return;
  for (const message of g.unsent.takeAll()) context.send(message);
}

export function emitEvent(g: Group, context: StepContext, event: RaftEvent): void {
  context.effect({ kind: "event", group: g.group, event, term: g.term });
}

/** Returns a random election timeout. */
export function electionTimeout(context: StepContext): number {
  return between(context, context.settings.electionMinMs, context.settings.electionMaxMs);
}

/** Returns a short random delay, for a campaign that need not wait for the election timeout. */
export function earlyElectionDelay(context: StepContext): number {
  return between(context, context.settings.earlyElectionMinMs, context.settings.earlyElectionMaxMs);
}

/** Returns a random number from `low` to `high`. */
export function between(context: StepContext, low: number, high: number): number {
  return low + context.random() * (high - low);
}
