/**
 * Transfers leadership at an operator's request. The leader of `_meta` writes new placements, with the preferred leader
 * first, and the reconciler (`placement/reconciler.ts`) carries them out.
 * @module
 */
import { TailraceError } from "../../model/errors.ts";
import { evenLeaders } from "../../placement/rebalance.ts";
import { type NodeId, nodeOf } from "../../raft/types.ts";
import type { LeadershipMoved, LeadershipRequest } from "../../routing/cluster-view.ts";
import { metaGroup, metaName } from "../../stream/meta-log.ts";
import type { Placement, StoredStream } from "../../wire/catalogue.ts";
import { type AdminContext, rejected, startedMaxMs } from "../common/admin-context.ts";
import { leaderOf, restingReplica } from "../common/group-status.ts";

const what = "Cannot change the leader";

/** Resolves when all transfers have completed or timed out. @throws {TailraceError} */
export async function transfer(context: AdminContext, request: LeadershipRequest): Promise<LeadershipMoved> {
  switch (request.kind) {
    case "stream":
      if (request.name === metaName) return await transferMeta(context, request.to);
      return await applyPlacements(context, [
        withNewLeader(context, streamOf(context, request.name), request.to, leadsOf(context)),
      ]);
    case "node":
      return await drainNode(context, request);
    case "spread":
      return await applyPlacements(context, spread(context));
  }
}

/** Moves all leadership away from a node. `_meta` comes last, because its leader makes the other changes. */
async function drainNode(
  context: AdminContext,
  { id, to }: Extract<LeadershipRequest, { kind: "node" }>,
): Promise<LeadershipMoved> {
  context.member(id);
  if (to !== undefined) context.member(to);
  const placements: Placement[] = [];
  const leads = leadsOf(context);
  let failure: string | undefined;
  let failed = 0;
  for (const stored of liveStreams(context)) {
    if (leaderOfStream(context, stored) !== id) continue;
    try {
      placements.push(withNewLeader(context, stored, to, leads));
    } catch (error) {
      if (!(error instanceof TailraceError)) throw error;
      failed += 1;
      failure ??= error.message;
    }
  }
  const moved = await applyPlacements(context, placements);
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
  { id, creation, nodes }: StoredStream,
  to: NodeId | undefined,
  leads: Map<NodeId, number>,
): Placement {
  const current = leaderOfStream(context, { id, nodes });
  if (to !== undefined && !nodes.includes(to)) {
    throw rejected(what, `node "${to}" is not a voter of "${creation.name}"`, `Name one of ${nodes.join(", ")}`);
  }
  if (to !== undefined) checkUp(context, to);
  // A removed node stays in the placement until its copy has moved.
  const { removed } = context.streams.catalogue.facts.chosen;
  const up = nodes.filter((node) => node !== current && context.isUp(node) && !removed.includes(node));
  const led = (node: NodeId) => leads.get(node) ?? 0;
  const chosen = to ?? up.sort((a, b) => led(a) - led(b))[0];
  if (chosen === undefined) {
    if (nodes.length === 1)
      throw rejected(what, `"${creation.name}" has only one copy`, "Raise its replication factor");
    throw rejected(what, `no other node with a copy of "${creation.name}" is up`, "Start one of them, or add a voter");
  }
  leads.set(chosen, led(chosen) + 1);
  return { id, nodes: [chosen, ...nodes.filter((node) => node !== chosen)] };
}

function checkUp(context: AdminContext, node: NodeId): void {
  if (!context.isUp(node)) throw rejected(what, `node "${node}" is down`, "Start it, then try again");
}

function spread(context: AdminContext): readonly Placement[] {
  const groups = liveStreams(context).map(({ id, nodes }) => ({ id, factor: 0, nodes }));
  const cluster = { voters: context.voters(), alive: (node: NodeId) => context.isUp(node) };
  return evenLeaders(groups, cluster, groups.length).map(({ id, nodes }) => ({ id, nodes }));
}

/** Writes placements, and waits until each preferred leader has taken over. */
async function applyPlacements(context: AdminContext, placements: readonly Placement[]): Promise<LeadershipMoved> {
  if (placements.length === 0) return nothingMoved;
  const { streams, driver } = context;
  context.dependencies.leadersChosen();
  await context.committed(what, streams.meta.append({ kind: "placed", placements }));
  const isDone = ({ id, nodes: [first] }: Placement) => {
    const g = driver.core.group(id);
    // Without a local replica, this node can't check the result, so the transfer counts as done.
    return g === undefined || restingReplica(driver, id) !== undefined || leaderOf(g) === first;
  };
  await context.until(() => placements.every(isDone));
  const late = placements.filter((placement) => !isDone(placement));
  const [first] = late;
  return {
    moved: placements.length - late.length,
    failed: late.length,
    failure: first && `node ${first.nodes[0]} has not taken over yet. It will become the leader once it has caught up`,
  };
}

function streamOf(context: AdminContext, name: string): StoredStream {
  const found = liveStreams(context).find(({ creation }) => creation.name === name);
  if (found) return found;
  const words = {
    what: `Cannot find stream "${name}"`,
    why: "no stream has that name",
    todo: "See tailrace streams ls",
  };
  throw new TailraceError("stream_not_found", words);
}

function liveStreams(context: AdminContext): readonly StoredStream[] {
  return [...context.streams.catalogue.streams()].filter(({ isDeleting }) => !isDeleting);
}

/** The leader of a stream, or its preferred leader if this node doesn't know the current leader. */
function leaderOfStream(context: AdminContext, { id, nodes }: Pick<StoredStream, "id" | "nodes">): NodeId | undefined {
  const g = context.driver.core.group(id);
  return (g && leaderOf(g)) ?? nodes[0];
}

/** The number of streams that each node leads. */
function leadsOf(context: AdminContext): Map<NodeId, number> {
  const leads = new Map<NodeId, number>();
  for (const stored of liveStreams(context)) {
    const leader = leaderOfStream(context, stored);
    if (leader !== undefined) leads.set(leader, (leads.get(leader) ?? 0) + 1);
  }
  return leads;
}

const nothingMoved: LeadershipMoved = { moved: 0, failed: 0, failure: undefined };

function failedMove(error: unknown): LeadershipMoved {
  if (!(error instanceof TailraceError)) throw error;
  return { moved: 0, failed: 1, failure: error.message };
}
