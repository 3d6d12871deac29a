/**
 * Keeps the calls of an election that arrive before this node has opened the group. The nodes of a new stream create
 * their logs at about the same time, and beside older nodes its first voter asks for votes at once. A dormant replica
 * must first be loaded. If the request were dropped, the stream might have no leader until the next election timeout.
 * To Raft, a kept call is only a slow message.
 * @module
 */
import { setNewest } from "../base/bounded-map.ts";
import type { RaftCall } from "./types.ts";

/** Limit on the groups with kept calls. The oldest are dropped first. */
const groupsMax = 1024;

/** Whether a call wakes a dormant replica. A response doesn't, because the replica no longer waits for it. */
export function wakes({ kind }: RaftCall): boolean {
  return kind === "vote" || kind === "lead" || kind === "stepUp";
}

export class EarlyCalls {
  /** The last call of each group: a request for a vote, or the announcement of its winner. */
  readonly #kept = new Map<number, { readonly call: RaftCall; readonly atMs: number }>();

  keep(call: RaftCall, nowMs: number, hasDormancy: boolean): void {
    const isFirstElection = call.term === 1 && (call.kind === "lead" || (call.kind === "vote" && !call.pre));
    if (hasDormancy ? wakes(call) : isFirstElection)
      setNewest(this.#kept, call.group, { call, atMs: nowMs }, groupsMax);
  }

  /** Removes and returns the call of a group, unless it arrived before `sinceMs`. */
  take(group: number, sinceMs: number): RaftCall | undefined {
    const kept = this.#kept.get(group);
    this.#kept.delete(group);
    return kept !== undefined && kept.atMs >= sinceMs ? kept.call : undefined;
  }
}
