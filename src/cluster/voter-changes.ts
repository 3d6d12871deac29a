/**
 * Who votes in a cluster, as a person says: written to `_meta`, and done by what brings groups there in any case
 * (`reconciler.ts`). For the node that leads `_meta`.
 * @module
 */
import type { Group } from "../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import { RejectedError } from "../replica/replica-errors.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { ChosenVoters } from "../wire/catalogue.ts";
import { type ChangeGround, notYet, refused } from "./change-ground.ts";
import { followersOf } from "./group-facts.ts";

/** Streams that are named in one error. */
const namesMax = 5;

/** Resolves with the voters, once the node is one. @throws {TailraceError} */
export async function addVoter(ground: ChangeGround, node: NodeId): Promise<readonly NodeId[]> {
  const what = `Cannot add node "${node}" to the voters`;
  const { streams } = ground;
  const isVoter = ground.voters().includes(node);
  if (!isVoter) {
    await ground.started(node);
    const known = ground.known(node);
    if (known.role === "observer") {
      throw refused(what, "it was started as an observer", "Start it again with --role voter");
    }
    if (known.state !== "alive") throw refused(what, `it is ${known.state}`, "Start it, then add it");
  }
  if (!isVoter || streams.chosenVoters.removed.includes(node)) {
    const change = ({ added, removed, lostDisks }: ChosenVoters): ChosenVoters => ({
      added: [...added.filter((other) => other !== node), node],
      removed: removed.filter((other) => other !== node),
      lostDisks,
    });
    await ground.written(what, streams.chooseVoters(change));
  }
  const isDone = await ground.until(() => ground.voters().includes(node));
  if (isDone) return ground.voters();
  throw notYet(what, "it has not caught up with the cluster's own log", "It will become a voter when it has");
}

/** Resolves with the voters, once the node is none. `force`: whether or not the others are up. @throws {TailraceError} */
export async function removeVoter(ground: ChangeGround, node: NodeId, force: boolean): Promise<readonly NodeId[]> {
  if (ground.voters().includes(node)) await checkCopies(ground, node);
  return await takeVote(ground, node, force);
}

/** Like `removeVoter`, but also if streams lose their last copy with the node. @throws {TailraceError} */
export async function takeVote(ground: ChangeGround, node: NodeId, force: boolean): Promise<readonly NodeId[]> {
  const what = cannotRemove(node);
  const { streams, self } = ground;
  const meta = ground.meta(what);
  const isVoter = ground.voters().includes(node);
  if (!isVoter) ground.known(node);
  const left = meta.log.voters.filter((voter) => nodeOf(voter) !== node);
  if (left.length === 0) throw refused(what, "it is the only voter", "Add another one first");
  if (isVoter && !force) checkMajority(what, meta, left);
  const change = ({ added, removed, lostDisks }: ChosenVoters): ChosenVoters => ({
    added: added.filter((other) => other !== node),
    removed: [...removed.filter((other) => other !== node), node],
    lostDisks,
  });
  await ground.written(what, streams.chooseVoters(change));
  if (force && node !== self) await ground.written(what, removeAnyhow(ground, node));
  const isDone = await ground.until(() => !ground.voters().includes(node));
  if (isDone) return ground.voters();
  throw notYet(what, "the other voters have not confirmed it", "It will be removed when a majority of them is up");
}

function cannotRemove(node: NodeId): string {
  return `Cannot remove node "${node}" from the voters`;
}

/**
 * The streams of a removed node are placed on others at once. If no node with a copy is up, they can't move, and the catalogue no
 * longer says where their records are.
 */
async function checkCopies(ground: ChangeGround, node: NodeId): Promise<void> {
  const placed = [...ground.streams.stored()].filter(({ nodes, isDeleting }) => nodes.includes(node) && !isDeleting);
  const holders = [...new Set(placed.flatMap(({ nodes }) => nodes))];
  // Gossip needs some seconds to notice that a node is down.
  const isServing = async (holder: NodeId) =>
    holder === ground.self || (await ground.askHealthOf(holder)) !== undefined;
  const serving = await Promise.all(holders.map(isServing));
  const down = new Set(holders.filter((_, at) => !serving[at]));
  const stranded = placed.filter(({ nodes }) => nodes.every((holder) => down.has(holder)));
  if (stranded.length === 0) return;
  const names = stranded.slice(0, namesMax).map(({ creation }) => creation.name);
  const more = stranded.length > namesMax ? ` and ${stranded.length - namesMax} more` : "";
  const needed = [...new Set(stranded.flatMap(({ nodes }) => nodes))].sort();
  const has = needed.length === 1 ? "it has the only copy" : "no node that is up has a copy";
  throw refused(
    cannotRemove(node),
    `it does not answer, and ${has} of ${names.join(", ")}${more}`,
    `Start it with its data, remove it, and stop it when tailrace cluster status shows that it holds no stream. If the data is ` +
      `lost for good, run "tailrace cluster recover ${needed.join(" ")}"`,
  );
}

/** One replica at a time, whether or not the others are up. Where another change is under way, that one ends first. */
async function removeAnyhow(ground: ChangeGround, node: NodeId): Promise<void> {
  const { driver } = ground;
  let last: unknown;
  const isDone = await ground.until(async () => {
    const voters = driver.core.group(metaGroup)?.log.voters ?? [];
    const gone = voters.find((voter) => nodeOf(voter) === node);
    const replica = driver.group(metaGroup);
    if (gone === undefined || replica === undefined) return true;
    const left = voters.filter((voter) => voter !== gone);
    try {
      await replica.change(left, true);
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      last = error;
    }
    return false;
  });
  if (!isDone) throw last;
}

/** The remaining voters must have a majority that follows. Otherwise nothing could be committed. */
function checkMajority(what: string, meta: Group, left: readonly ReplicaId[]): void {
  const standing = new Set(followersOf(meta).flatMap(({ replica, isStanding }) => (isStanding ? [replica] : [])));
  const missing = left.filter((voter) => voter !== meta.self && !standing.has(voter));
  if (2 * (left.length - missing.length) > left.length) return;
  const names = [...new Set(missing.map(nodeOf))].join(", ");
  throw refused(what, `without it, ${names} must be up for a majority`, `Start ${names}, or use --force`);
}
