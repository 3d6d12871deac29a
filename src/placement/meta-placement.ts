/**
 * Chooses the voters of `_meta`, which are the voters of the cluster. It keeps the current voters, and adds nodes that
 * have joined, up to the configured number. An operator's choices take precedence. A node that an operator added is a
 * voter regardless of that number. A node that an operator removed doesn't become a voter automatically, even if there
 * are too few voters.
 * @module
 */
import { type Member, mayBeUp } from "../model/member.ts";
import type { NodeId } from "../raft/types.ts";
import { countInRegion, lowestRanked } from "./candidates.ts";

/** The cluster, as one node knows it. */
export interface MetaView {
  readonly self: NodeId;
  /** The nodes in the latest set of voters. */
  readonly voters: readonly NodeId[];
  readonly members: readonly Pick<Member, "id" | "role" | "region" | "state" | "votersWanted">[];
  /** This node's `--voters-wanted`. */
  readonly wanted: number;
  /** The nodes that an operator has added and removed. */
  readonly added: ReadonlySet<NodeId>;
  readonly removed: ReadonlySet<NodeId>;
}

/**
 * Returns the nodes that should hold `_meta`. Leadership moves to the first node of a placement, so the current leader
 * is listed first and keeps leading.
 */
export function metaPlacement(view: MetaView): readonly NodeId[] {
  const { self, voters, members, added, removed } = view;
  const nodes = [...new Set([self, ...voters, ...added])].filter((node) => !removed.has(node));
  const regions = new Map(members.map(({ id, region }) => [id, region]));
  const candidates = eligible(view).map(({ id }) => id);
  const wanted = votersWanted(view);
  while (nodes.length < wanted) {
    const others = candidates.filter((node) => !nodes.includes(node));
    const next = lowestRanked(others, (node) => [countInRegion({ regions }, nodes, node)]);
    if (next === undefined) break;
    nodes.push(next);
  }
  return nodes;
}

/** Whether a node without a vote should expect one. It does while any seat is free, which another node may yet take. */
export function expectsVote(view: MetaView): boolean {
  const { self, voters, added, removed } = view;
  if (!eligible(view).some(({ id }) => id === self)) return false;
  const seated = new Set([...voters, ...added].filter((node) => !removed.has(node)));
  return seated.has(self) || seated.size < votersWanted(view);
}

/**
 * The highest number that an eligible member wants. When a cluster grows, the new nodes have the new number first. If
 * only the leader's counted, a sole voter would have to restart before any other node could take over.
 */
function votersWanted(view: MetaView): number {
  return Math.max(view.wanted, ...eligible(view).map((member) => member.votersWanted ?? 0));
}

function eligible({ members, removed }: MetaView): MetaView["members"] {
  return members.filter((member) => member.role === "voter" && mayBeUp(member) && !removed.has(member.id));
}
