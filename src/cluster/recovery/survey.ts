/**
 * Asks every node that may have a copy of a stream for its copies. The copies of a million streams would take
 * gigabytes, so the nodes are asked about a part of the catalogue at a time.
 * @module
 */
import { firstOf } from "../../base/id-classes.ts";
import type { IdRows } from "../../base/id-rows.ts";
import { sleep } from "../../base/sleep.ts";
import { excludes, noEpochs } from "../../model/epochs.ts";
import type { GroupRange, NodeCopies } from "../../peer/copies.ts";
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
  /** Parts without one of these streams may be skipped. */
  readonly only?: IdRows | undefined;
}

const partStreamsMax = 10_000;

/**
 * Resolves with the first part. A node also counts as late if it has not answered for all parts alike.
 * @param visit Gets each part, with the ids that it covers.
 */
export async function survey(
  context: AdminContext,
  scope: SurveyScope,
  visit: (part: Survey, groups: GroupRange) => void,
): Promise<Survey> {
  let groups = partFrom(context, scope.only?.next(0) ?? 0);
  const first = await surveyPart(context, scope, groups);
  visit(first, groups);
  const late = new Set(first.late);
  while (groups.end < Number.POSITIVE_INFINITY && late.size === 0) {
    const start = scope.only ? scope.only.next(groups.end) : groups.end;
    if (start === undefined) break;
    // A sole node answers without any wait.
    await sleep(context.dependencies.clock, 0);
    groups = partFrom(context, start);
    const part = await surveyPart(context, { ...scope, absent: first.silent }, groups);
    for (const node of part.late) late.add(node);
    // rule parts-have-the-same-answers: the copies of a node that stops meanwhile would count as lost
    for (const node of new Set([...first.answers.keys(), ...part.answers.keys()]))
      if (first.answers.get(node)?.disk !== part.answers.get(node)?.disk) late.add(node);
    visit(part, groups);
  }
  return { ...first, late: [...late] };
}

function partFrom({ streams }: AdminContext, start: number): GroupRange {
  const [last, next] = firstOf(streams.catalogue.scan(start), partStreamsMax + 1).slice(partStreamsMax - 1);
  return { start, end: last && next ? last.id + 1 : Number.POSITIVE_INFINITY };
}

async function surveyPart(context: AdminContext, scope: SurveyScope, groups: GroupRange): Promise<Survey> {
  const { named = [], absent = [], catalogueEnd = 0 } = scope;
  const { facts, placement } = context.streams.catalogue;
  const { removed, excluded = [], observers = [] } = facts.chosen;
  // rule survey-includes-known-observers: gossip doesn't know the nodes that have been down since the others started
  const needed = new Set([...context.voters(), ...placement.loads.keys(), ...observers, ...named]);
  // rule survey-includes-removed-nodes: one may have stopped before its streams had moved
  const nodes = [...new Set([...context.members().map(({ id }) => id), ...needed, ...removed])].sort();
  const answers = new Map<NodeId, NodeCopies>();
  const ask = async (node: NodeId) => {
    const copies = await context.dependencies.copiesOf(node, nodes, groups);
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
