/**
 * Graceful leave: a member announces its departure before it stops, so that no other member suspects it.
 * @module
 */
import { broadcast, type Gossip } from "./state.ts";

export function leave(g: Gossip): void {
  switch (g.standing.kind) {
    case "member": {
      if (g.view.size === 0) {
        finishLeave(g);
        return;
      }
      const { id, instance } = g.self;
      g.standing = { kind: "leaving", deadlineMs: g.nowMs + g.settings.leaveMs };
      // rule announce-leaving: otherwise the other members would report this member as failed
      broadcast(g, { kind: "left", id, instance, incarnation: g.incarnation });
      return;
    }
    // Announce nothing: another process may hold this node id, and must not be reported as having left.
    case "contending":
    case "displaced":
      finishLeave(g);
      return;
    case "leaving":
    case "gone":
      return;
  }
}

/** Completes the leave once the `left` rumor has reached its retransmit limit, nobody is left to tell, or at the deadline. */
export function endLeave(g: Gossip): void {
  if (g.standing.kind !== "leaving") return;
  if (!g.broadcasts.has(g.self.id) || g.view.size === 0 || g.nowMs >= g.standing.deadlineMs) finishLeave(g);
}

function finishLeave(g: Gossip): void {
  g.standing = { kind: "gone" };
  g.effects.push({ kind: "gone" });
}
