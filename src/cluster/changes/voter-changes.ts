/**
 * Adds and removes voters at an operator's request. The leader of `_meta` writes the choice to the catalogue, and the
 * reconciler (`placement/reconciler.ts`) carries it out.
 * @module
 */
import { inSlices } from "../../base/slices.ts";
import type { Group } from "../../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import { RejectedError } from "../../replica/replica-errors.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { ChosenVoters } from "../../wire/catalogue.ts";
import { type AdminContext, listed, notReady, rejected } from "../common/admin-context.ts";
import { followersOf, nodesOf } from "../common/group-status.ts";

/** Maximum number of streams listed in an error. */
const namesMax = 5;

/** Resolves with the list of voters, once the node has become a voter. @throws {TailraceError} */
export async function addVoter(context: AdminContext, node: NodeId): Promise<readonly NodeId[]> {
  const what = `Cannot add node "${node}" to the voters`;
  const { streams } = context;
  const isVoter = context.voters().includes(node);
  if (!isVoter) {
    await context.waitUntilUp(node);
    const known = context.member(node);
    if (known.role === "observer") {
      throw rejected(what, "it was started as an observer", "Start it again with --role voter");
    }
    if (known.state !== "alive") throw rejected(what, `its state is "${known.state}"`, "Start it, then add it");
  }
  if (!isVoter || streams.catalogue.facts.chosen.removed.includes(node)) {
    await context.committed(what, streams.meta.chooseVoters(choose(node, "added")));
  }
  const isDone = await context.until(() => context.voters().includes(node));
  if (isDone) return context.voters();
  throw notReady(what, "it has not caught up with the catalogue yet", "It will become a voter once it has caught up");
}

/**
 * Resolves with the remaining voters. `force` skips the check that a majority of those voters is up.
 * @throws {TailraceError}
 */
export async function removeVoter(context: AdminContext, node: NodeId, force: boolean): Promise<readonly NodeId[]> {
  if (context.voters().includes(node)) await checkCopies(context, node);
  return await revokeVote(context, node, force);
}

/** Like `removeVoter`, but proceeds even if the node has the last copy of a stream. @throws {TailraceError} */
export async function revokeVote(context: AdminContext, node: NodeId, force: boolean): Promise<readonly NodeId[]> {
  const what = cannotRemove(node);
  const { streams, self } = context;
  const meta = context.meta(what);
  const isVoter = context.voters().includes(node);
  if (!isVoter && !streams.catalogue.facts.chosen.observers?.includes(node)) context.member(node);
  const remaining = meta.log.voters.filter((voter) => nodeOf(voter) !== node);
  if (remaining.length === 0) throw rejected(what, "it is the only voter", "Add another voter first");
  if (isVoter && !force) checkMajority(what, meta, remaining);
  await context.committed(what, streams.meta.chooseVoters(choose(node, "removed")));
  if (force && node !== self) await context.committed(what, forceRemove(context, node));
  const isDone = await context.until(() => !context.voters().includes(node));
  if (isDone) return context.voters();
  throw notReady(
    what,
    "the other voters have not confirmed the removal",
    "The node will be removed when a majority of them is up",
  );
}

/** Moves a node to one of the lists. */
function choose(node: NodeId, list: "added" | "removed"): (chosen: ChosenVoters) => ChosenVoters {
  const without = (nodes: readonly NodeId[]) => nodes.filter((other) => other !== node);
  return ({ added, removed, lostDisks, excluded = [], observers = [] }) => {
    const others = {
      added: without(added),
      removed: without(removed),
      excluded: without(excluded),
      observers: without(observers),
    };
    return { ...others, lostDisks, [list]: [...others[list], node] };
  };
}

function cannotRemove(node: NodeId): string {
  return `Cannot remove node "${node}" from the voters`;
}

/**
 * Rejects the removal if one of the node's streams has no copy on a live node. Otherwise the stream would be placed on
 * other nodes that have nothing to copy from, and the catalogue would no longer say where its records are.
 */
async function checkCopies(context: AdminContext, node: NodeId): Promise<void> {
  const { catalogue } = context.streams;
  const placements = [...catalogue.placement.sets.values()].flatMap(({ nodes }) =>
    nodes.includes(node) ? [nodes] : [],
  );
  const holders = [...new Set(placements.flat())];
  // Ask each node directly, because gossip needs a few seconds to notice that a node is down.
  const healths = await Promise.all(holders.map((holder) => context.healthOf(holder)));
  const down = new Set(holders.filter((_, at) => healths[at] === undefined));
  const isStranded = (nodes: readonly NodeId[]) => nodes.includes(node) && nodes.every((holder) => down.has(holder));
  if (!placements.some(isStranded)) return;
  const [names, strandedOn] = [[] as string[], new Set<NodeId>()];
  let count = 0;
  await inSlices(context.dependencies.clock, catalogue.scan(), (entry) => {
    if (entry.isDeleting || !isStranded(entry.nodes)) return;
    if (++count <= namesMax) names.push(entry.name);
    for (const holder of entry.nodes) strandedOn.add(holder);
  });
  if (count === 0) return;
  const needed = [...strandedOn].sort();
  // The catalogue doesn't say whether a stream has completed its move to the node.
  const has = needed.length === 1 ? "it may have the only copy" : "the nodes that are down may have all copies";
  throw rejected(
    cannotRemove(node),
    `it does not answer, and ${has} of ${listed(names, namesMax, count)}`,
    `Start the node with its data, then run this command again. Keep the node running until tailrace cluster status shows that it holds no stream. If the data is ` +
      `permanently lost, run "tailrace cluster recover ${needed.join(" ")}"`,
  );
}

/**
 * Removes the node's replicas from `_meta` one at a time, even if other voters are down. If another change of the
 * voters is in progress, waits for it first.
 */
async function forceRemove(context: AdminContext, node: NodeId): Promise<void> {
  const { driver } = context;
  let last: unknown;
  const isDone = await context.until(async () => {
    const voters = context.metaVoters();
    const gone = voters.find((voter) => nodeOf(voter) === node);
    const replica = driver.group(metaGroup);
    if (gone === undefined || replica === undefined) return true;
    const remaining = voters.filter((voter) => voter !== gone);
    try {
      await replica.change(remaining, true);
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      last = error;
    }
    return false;
  });
  if (!isDone) throw last;
}

/** A majority of the remaining voters must be following the leader. Otherwise nothing could be committed. */
function checkMajority(what: string, meta: Group, remaining: readonly ReplicaId[]): void {
  const following = new Set(followersOf(meta).flatMap(({ replica, fetch }) => (fetch ? [replica] : [])));
  const missing = remaining.filter((voter) => voter !== meta.self && !following.has(voter));
  if (2 * (remaining.length - missing.length) > remaining.length) return;
  const missingNodes = nodesOf(missing);
  const names = missingNodes.join(", ");
  throw rejected(
    what,
    `the remaining voters have no majority while ${names} ${missingNodes.length === 1 ? "is" : "are"} down`,
    `Start ${names}, or use --force`,
  );
}
