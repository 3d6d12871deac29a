/**
 * Graceful leave: a member announces its departure before it stops, so that nobody suspects it.
 * @module
 */
import { broadcast, type Gossip } from "./state.ts";
import type { Effect } from "./types.ts";

export function leave(g: Gossip, out: Effect[]): void {
  switch (g.standing.kind) {
    case "member": {
      if (g.view.size === 0) {
        finishLeave(g, out);
        return;
      }
      const { id, instance } = g.self;
      g.standing = { kind: "leaving", deadlineMs: g.nowMs + g.settings.leaveMs };
      // rule announce-leaving
      broadcast(g, out, { kind: "left", id, instance, incarnation: g.incarnation });
      return;
    }
    // Announce nothing: another process may hold this node id, and must not be reported as having left.
    case "contending":
    case "displaced":
      finishLeave(g, out);
      return;
    case "leaving":
    case "gone":
      return;
  }
}

/** Completes the leave once its rumor has been sent the usual number of times, or at the deadline. */
export function endLeave(g: Gossip, out: Effect[]): void {
  if (g.standing.kind !== "leaving") return;
  if (!g.broadcasts.has(g.self.id) || g.nowMs >= g.standing.deadlineMs) finishLeave(g, out);
}

function finishLeave(g: Gossip, out: Effect[]): void {
  g.standing = { kind: "gone" };
  out.push({ kind: "gone" });
}
