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

/** The cluster, as the leader of `_meta` knows it. */
export interface MetaView {
  readonly self: NodeId;
  /** The nodes in the latest set of voters. */
  readonly voters: readonly NodeId[];
  readonly members: readonly Pick<Member, "id" | "role" | "region" | "state">[];
  /** Members become voters automatically up to this number. */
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
  const { self, voters, members, wanted, added, removed } = view;
  const nodes = [...new Set([self, ...voters, ...added])].filter((node) => !removed.has(node));
  const regions = new Map(members.map(({ id, region }) => [id, region]));
  const candidates = members
    .filter((member) => member.role === "voter" && mayBeUp(member) && !removed.has(member.id))
    .map(({ id }) => id);
  while (nodes.length < wanted) {
    const others = candidates.filter((node) => !nodes.includes(node));
    const next = lowestRanked(others, (node) => [countInRegion({ regions }, nodes, node)]);
    if (next === undefined) break;
    nodes.push(next);
  }
  return nodes;
}
