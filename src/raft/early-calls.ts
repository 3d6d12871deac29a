/**
 * Keeps the calls of a group's first election that arrive before this node has opened the group. The nodes of a new
 * stream create their logs at about the same time, and the quickest one campaigns at once. If its request were dropped,
 * the stream would have no leader until the next election timeout. To Raft, a kept call is only a slow message.
 * @module
 */
import { setNewest } from "../base/bounded-map.ts";
import type { Call } from "./types.ts";

/** Limit on the groups with kept calls. The oldest are dropped first. */
const groupsMax = 1024;

export class EarlyCalls {
  /** The last call of each group: a request for a vote, or the announcement of its winner. */
  readonly #kept = new Map<number, { readonly call: Call; readonly atMs: number }>();

  keep(call: Call, nowMs: number): void {
    const isFirstElection = call.term === 1 && (call.kind === "lead" || (call.kind === "vote" && !call.pre));
    if (isFirstElection) setNewest(this.#kept, call.group, { call, atMs: nowMs }, groupsMax);
  }

  /** Removes and returns the call of a group, unless it arrived before `sinceMs`. */
  take(group: number, sinceMs: number): Call | undefined {
    const kept = this.#kept.get(group);
    this.#kept.delete(group);
    return kept !== undefined && kept.atMs >= sinceMs ? kept.call : undefined;
  }
}
