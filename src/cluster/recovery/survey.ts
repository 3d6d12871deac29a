/**
 * Asks every node that may have a copy of a stream for its copies.
 * @module
 */
import { excludes, noEpochs } from "../../model/epochs.ts";
import type { NodeCopies } from "../../peer/copies.ts";
import type { NodeId } from "../../raft/types.ts";
import type { AdminContext } from "../common/admin-context.ts";

export interface Survey {
  readonly answers: ReadonlyMap<NodeId, NodeCopies>;
  /** The nodes that may have copies, and have not answered. Sorted by id. */
  readonly silent: readonly NodeId[];
  /** The nodes that run, but have not listed all their copies. The survey must be repeated for them. */
  readonly late: readonly NodeId[];
}

export interface SurveyScope {
  /** Further nodes to ask. */
  readonly named?: readonly NodeId[];
  /** Nodes to ask only if gossip has found them, because a vanished host takes seconds to time out. */
  readonly absent?: readonly NodeId[];
  /** A node is late until it has applied the catalogue up to this index. */
  readonly catalogueEnd?: number;
}

export async function survey(context: AdminContext, scope: SurveyScope = {}): Promise<Survey> {
  const { named = [], absent = [], catalogueEnd = 0 } = scope;
  const { facts, placement } = context.streams.catalogue;
  const { removed, excluded = [], observers = [] } = facts.chosen;
  // rule survey-includes-known-observers: gossip doesn't know the nodes that have been down since the others started
  const needed = new Set([...context.voters(), ...placement.loads.keys(), ...observers, ...named]);
  // rule survey-includes-removed-nodes: one may have stopped before its streams had moved
  const nodes = [...new Set([...context.members().map(({ id }) => id), ...needed, ...removed])].sort();
  const answers = new Map<NodeId, NodeCopies>();
  const ask = async (node: NodeId) => {
    const copies = await context.dependencies.copiesOf(node, nodes);
    if (copies) answers.set(node, copies);
  };
  await Promise.all(nodes.filter((node) => node !== "" && (!absent.includes(node) || context.isUp(node))).map(ask));
  const isBehind = (answer: NodeCopies) => (answer.catalogueEnd ?? catalogueEnd) < catalogueEnd;
  const late = nodes.filter((node) => {
    const answer = answers.get(node);
    // rule survey-awaits-running-nodes: a node that is slow or starting may have the best copy
    return answer ? isBehind(answer) : context.isUp(node);
  });
  const all = [...answers.values()];
  for (const [node, { epochs = noEpochs }] of answers)
    if (all.some((other) => excludes(other.epochs ?? noEpochs, epochs))) answers.delete(node);
  const mayHaveCopies = (node: NodeId) => node !== "" && (needed.has(node) || !excluded.includes(node));
  return { answers, silent: nodes.filter((node) => !answers.has(node) && mayHaveCopies(node)), late };
}
