/**
 * Transfers leadership at an operator's request. The leader of `_meta` writes new placements, with the preferred leader
 * first, and the reconciler (`placement/reconciler.ts`) carries them out.
 * @module
 */
import { sleep } from "../../base/sleep.ts";
import type { EntryFacts } from "../../catalogue/catalogue.ts";
import { TailraceError } from "../../model/errors.ts";
import { PlacedGroups } from "../../placement/placed-groups.ts";
import { evenLeaders } from "../../placement/rebalance.ts";
import { type NodeId, nodeOf } from "../../raft/types.ts";
import type { LeadershipMoved, LeadershipRequest } from "../../routing/cluster-view.ts";
import { metaGroup, metaName } from "../../stream/meta-log.ts";
import type { Placement } from "../../wire/catalogue.ts";
import { type AdminContext, rejected, startedMaxMs } from "../common/admin-context.ts";
import { leaderOf, restingReplica } from "../common/group-status.ts";

const what = "Cannot change the leader";
/** Maximum number of placements in one batch of `_meta`. */
const placementsMax = 2_000;
/** The time that it takes to plan a batch grows with the square of its size. */
const plannedMax = 500;

/** Resolves when all transfers have completed or timed out. @throws {TailraceError} */
export async function transfer(context: AdminContext, request: LeadershipRequest): Promise<LeadershipMoved> {
  switch (request.kind) {
    case "stream":
      if (request.name === metaName) return await transferMeta(context, request.to);
      return await applyPlacements(context, [
        [withNewLeader(context, streamOf(context, request.name), request.to, leadsOf(context))],
      ]);
    case "node":
      return await drainNode(context, request);
    case "spread":
      return await applyPlacements(context, await spread(context));
  }
}

/** Moves all leadership away from a node. `_meta` comes last, because its leader makes the other changes. */
async function drainNode(
  context: AdminContext,
  { id, to }: Extract<LeadershipRequest, { kind: "node" }>,
): Promise<LeadershipMoved> {
  context.member(id);
  if (to !== undefined) context.member(to);
  const leads = leadsOf(context);
  let failure: string | undefined;
  let failed = 0;
  function* batches(): Iterable<Placement[]> {
    let placements: Placement[] = [];
    let visited = 0;
    for (const entry of context.streams.catalogue.scan()) {
      try {
        if (!entry.isDeleting && leaderOfStream(context, entry) === id)
          placements.push(withNewLeader(context, entry, to, leads));
      } catch (error) {
        if (!(error instanceof TailraceError)) throw error;
        failed += 1;
        failure ??= error.message;
      }
      if (++visited % placementsMax > 0) continue;
      yield placements;
      placements = [];
    }
    yield placements;
  }
  const moved = await applyPlacements(context, batches());
  const meta = id === context.self ? await transferMeta(context, to).catch(failedMove) : nothingMoved;
  return {
    moved: moved.moved + meta.moved,
    failed: failed + moved.failed + meta.failed,
    failure: failure ?? moved.failure ?? meta.failure,
  };
}

async function transferMeta(context: AdminContext, to: NodeId | undefined): Promise<LeadershipMoved> {
  const { driver } = context;
  const meta = context.meta(what);
  if (to === context.self) return nothingMoved;
  const chosen = to === undefined ? undefined : meta.log.voters.findLast((voter) => nodeOf(voter) === to);
  if (to !== undefined && chosen === undefined) throw rejected(what, `node "${to}" is not a voter`, "Name a voter");
  if (to !== undefined) checkUp(context, to);
  // After a change of leader, the followers need a moment to start fetching from the new leader.
  await context.until(
    () => (chosen === undefined ? meta.pendingFetches.size > 0 : meta.pendingFetches.has(chosen)),
    startedMaxMs,
  );
  await context.committed(what, driver.group(metaGroup)?.transfer(chosen) ?? Promise.resolve());
  return { moved: 1, failed: 0, failure: undefined };
}

/**
 * Returns the stream's placement with a new preferred leader, and increments that node's count in `leads`. The new
 * leader is `to`, or else the live node that leads the fewest streams.
 */
function withNewLeader(
  context: AdminContext,
  entry: EntryFacts,
  to: NodeId | undefined,
  leads: Map<NodeId, number>,
): Placement {
  const { id, nodes } = entry;
  const current = leaderOfStream(context, { id, nodes });
  if (to !== undefined && !nodes.includes(to)) {
    throw rejected(what, `node "${to}" is not a voter of "${entry.name}"`, `Name one of ${nodes.join(", ")}`);
  }
  if (to !== undefined) checkUp(context, to);
  // A removed node stays in the placement until its copy has moved.
  const { removed } = context.streams.catalogue.facts.chosen;
  const up = nodes.filter((node) => node !== current && context.isUp(node) && !removed.includes(node));
  const led = (node: NodeId) => leads.get(node) ?? 0;
  const chosen = to ?? up.sort((a, b) => led(a) - led(b))[0];
  if (chosen === undefined) {
    if (nodes.length === 1) throw rejected(what, `"${entry.name}" has only one copy`, "Raise its replication factor");
    throw rejected(what, `no other node with a copy of "${entry.name}" is up`, "Start one of them, or add a voter");
  }
  leads.set(chosen, led(chosen) + 1);
  return { id, nodes: [chosen, ...nodes.filter((node) => node !== chosen)] };
}

function checkUp(context: AdminContext, node: NodeId): void {
  if (!context.isUp(node)) throw rejected(what, `node "${node}" is down`, "Start it, then try again");
}

/** Each batch is planned when the one before it has been written. */
async function spread(context: AdminContext): Promise<Iterable<readonly Placement[]>> {
  const groups = new PlacedGroups((id) => {
    const entry = context.streams.catalogue.peek(id);
    return entry?.isDeleting === false ? { id, factor: 0, nodes: entry.nodes } : undefined;
  });
  await groups.read(context.dependencies.clock, context.streams.catalogue.scan());
  const cluster = { voters: context.voters(), alive: (node: NodeId) => context.isUp(node) };
  return (function* () {
    for (let hasMore = true; hasMore;) {
      const planned = evenLeaders(groups.sample(plannedMax), cluster, plannedMax);
      hasMore = planned.length === plannedMax;
      yield planned.map(({ id, nodes }) => ({ id, nodes }));
    }
  })();
}

/** Writes batches of placements, and waits until each preferred leader has taken over. */
async function applyPlacements(
  context: AdminContext,
  batches: Iterable<readonly Placement[]>,
): Promise<LeadershipMoved> {
  const { streams, driver } = context;
  const isLate = ({ id, nodes: [first] }: Placement) => {
    const g = driver.core.group(id);
    // Without a local replica, this node can't check the result, so the transfer counts as done.
    return g !== undefined && restingReplica(driver, id) === undefined && leaderOf(g) !== first;
  };
  const awaited: Placement[] = [];
  let count = 0;
  for (const placements of batches) {
    if (placements.length === 0) {
      await sleep(context.dependencies.clock, 0);
      continue;
    }
    context.dependencies.leadersChosen();
    await context.committed(what, streams.meta.append({ kind: "placed", placements }));
    count += placements.length;
    awaited.push(...placements.filter(({ id }) => driver.core.group(id)));
  }
  await context.until(() => !awaited.some(isLate));
  const late = awaited.filter(isLate);
  const [first] = late;
  return {
    moved: count - late.length,
    failed: late.length,
    failure: first && `node ${first.nodes[0]} has not taken over yet. It will become the leader once it has caught up`,
  };
}

function streamOf({ streams: { catalogue } }: AdminContext, name: string): EntryFacts {
  const found = catalogue.peek(catalogue.idOf(name) ?? metaGroup);
  if (found?.isDeleting === false) return found;
  const words = {
    what: `Cannot find stream "${name}"`,
    why: "no stream has that name",
    todo: "See tailrace streams ls",
  };
  throw new TailraceError("stream_not_found", words);
}

/** The leader of a stream, or its preferred leader if this node doesn't know the current leader. */
function leaderOfStream(context: AdminContext, { id, nodes }: Pick<EntryFacts, "id" | "nodes">): NodeId | undefined {
  const g = context.driver.core.group(id);
  return (g && leaderOf(g)) ?? nodes[0];
}

/** The number of streams that each node leads. */
function leadsOf({ streams: { catalogue }, driver }: AdminContext): Map<NodeId, number> {
  const leads = new Map([...catalogue.placement.loads].map(([node, { leaders }]) => [node, leaders]));
  for (const g of driver.core.groups()) {
    const [leader, [preferred]] = [leaderOf(g), catalogue.nodesOf(g.group)];
    if (leader === undefined || preferred === undefined) continue;
    leads.set(preferred, (leads.get(preferred) ?? 0) - 1);
    leads.set(leader, (leads.get(leader) ?? 0) + 1);
  }
  return leads;
}

const nothingMoved: LeadershipMoved = { moved: 0, failed: 0, failure: undefined };

function failedMove(error: unknown): LeadershipMoved {
  if (!(error instanceof TailraceError)) throw error;
  return { moved: 0, failed: 1, failure: error.message };
}
