/**
 * Asks whether all nodes support a feature. The answer can change in both directions, because nodes may be downgraded,
 * and older ones may join.
 * @module
 */
import type { NodeId } from "../raft/types.ts";
import type { NodeFeature } from "../server/peer/health.ts";
import type { AdminContext } from "./admin-context.ts";

/** Returns the answer of each other node, sorted by id: undefined if it doesn't respond. Never rejects. */
export async function askNodes(context: AdminContext, feature: NodeFeature): Promise<Map<NodeId, boolean | undefined>> {
  const ask = async (node: NodeId) => [node, await context.dependencies.askWhetherReads(node, feature)] as const;
  const others = catalogueReaders(context).filter((node) => node !== context.self);
  return new Map(await Promise.all(others.map(ask)));
}

/** All nodes that replicate the catalogue, including those that are down and may start again. */
function catalogueReaders(context: AdminContext): readonly NodeId[] {
  const { streams } = context;
  const holders = [...streams.stored()].flatMap(({ nodes }) => nodes);
  const needed = new Set([...context.voters(), ...holders]);
  const removed = new Set(streams.chosenVoters.removed);
  const isGone = (node: NodeId) => removed.has(node) && !needed.has(node) && !context.isUp(node);
  const members = context.members().map(({ id }) => id);
  return [...new Set([...members, ...needed])].filter((node) => !isGone(node)).sort();
}
