/**
 * The context of a step: time, settings, and all that a group can do outside its own state. `RaftNode` implements it.
 * Groups never access each other.
 * @module
 */

import type { Effect, RaftEvent } from "./effects.ts";
import type { Group } from "./group.ts";
import type { NodeId, RaftSettings } from "./types.ts";
import type { OutgoingMessage } from "./unsent-messages.ts";

/** The context for groups. */
export interface StepContext {
  readonly nowMs: number;
  readonly settings: RaftSettings;
  /** Returns a number from 0 (inclusive) to 1 (exclusive). */
  random(): number;
  /** Uses the session to a node, and opens it if necessary. Returns whether it is open now. */
  follow(group: number, node: NodeId): boolean;
  /** Stops using that session. */
  unfollow(group: number, node: NodeId): void;
  /** Adds or removes a pending fetch in the session of a follower. */
  addFetch(group: number, node: NodeId): void;
  removeFetch(group: number, node: NodeId): void;
  /** Whether the limit `campaigningMaxGroups` allows another campaign. */
  readonly mayStartCampaign: boolean;
  /** This node's disk doesn't respond: another node should lead each group that this one leads. */
  diskHangs(): void;
  /**
   * Whether batches may be read for a node now. If not, the group waits for the node's flow-control window: see
   * `resumeSending()`.
   */
  mayRead(group: number, node: NodeId, isBusy: boolean): boolean;
  /**
   * Adds to the count of bytes that are being read for a node, or that the node has not acknowledged yet. Negative
   * numbers subtract.
   */
  addInFlight(node: NodeId, bytes: number): void;
  /** Whether a follower's node has been heard from within the election timeout. */
  isAlive(node: NodeId): boolean;
  /** Sends a new heartbeat to all followers at the end of this step, and returns its number. */
  nextHeartbeat(): number;
  send(message: OutgoingMessage): void;
  effect(effect: Effect): void;
}

/** The context for sessions. */
export interface NodeContext extends StepContext {
  /** The groups that this node leads and that have pending linearizable reads. */
  readonly readers: ReadonlySet<number>;
  /** Runs a step of a group. Returns false if the group isn't open. */
  inGroup(group: number, step: (group: Group) => void): boolean;
  /** Whether a group that isn't open was deleted. Otherwise it may still be created. */
  isGone(group: number): boolean;
}

/** Sends a message as soon as all earlier saves are durable. A group's messages stay in order. */
export function send(g: Group, context: StepContext, message: OutgoingMessage): void {
  // rule promises-before-messages
  if (g.pendingSaves > 0) g.unsent.push(message);
  else context.send(message);
}

/** Persists term, vote and floor. Later messages wait until the save is durable. */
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

export function emitEvent(g: Group, context: StepContext, what: RaftEvent): void {
  context.effect({ kind: "event", group: g.group, event: what, term: g.term });
}

/** Returns a random number from `low` to `high`. */
export function between(context: StepContext, low: number, high: number): number {
  return low + context.random() * (high - low);
}
