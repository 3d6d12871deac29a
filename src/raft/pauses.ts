/**
 * Remembers how long each peer has recently been silent, and derives extra time for the timeouts of its sessions. A
 * timeout drops all groups of a session at once. If a slow node stalls more often than its groups can elect new leaders,
 * most of them never have one.
 * @module
 */
import { slackMaxMs } from "../model/round-trip.ts";
import type { NodeId, RaftSettings } from "./types.ts";

/** A session waits for about this multiple of the peer's longest recent pause. */
const pausesTolerated = 3;
/** A pause is forgotten after this multiple of its length. */
const pausesRemembered = 60;

interface PausesContext {
  readonly settings: RaftSettings;
  readonly nowMs: number;
  /** The number of awake groups. */
  readonly groupCount: number;
}

export class Pauses {
  readonly #context: PausesContext;
  readonly #forgottenAtMs = new Map<NodeId, number>();

  constructor(context: PausesContext) {
    this.#context = context;
  }

  /** This node has waited for a message from `node` since `sinceMs`. Either node may have stalled. */
  note(node: NodeId, sinceMs: number): void {
    const { nowMs, settings } = this.#context;
    const pauseMs = Math.min(nowMs - sinceMs, slackMaxMs / pausesTolerated);
    if (pausesTolerated * pauseMs <= settings.electionMinMs) return;
    this.#forgottenAtMs.set(node, Math.max(this.#forgottenAtMs.get(node) ?? 0, nowMs + pausesRemembered * pauseMs));
  }

  /** Returns the time to add to a timeout that began at `sinceMs`. It is 0 if all groups could campaign at once. */
  patienceMs(node: NodeId, sinceMs: number): number {
    const { settings, groupCount } = this.#context;
    // The session's own groups would be the wrong measure: it has few while most groups lack a leader.
    const electionsMs = Math.floor(groupCount / settings.campaigningMaxGroups) * settings.electionMinMs;
    const pauseMs = ((this.#forgottenAtMs.get(node) ?? 0) - sinceMs) / pausesRemembered;
    // rule pauses-extend-timeouts: otherwise each stall of a slow node would cause thousands of elections
    return Math.min(Math.max(pausesTolerated * pauseMs - settings.electionMinMs, 0), electionsMs);
  }
}
