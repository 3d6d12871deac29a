/**
 * Recovers streams that have permanently lost a majority of their copies. Runs on the leader of `_meta`. Each step is
 * safe to repeat:
 * 1. `_meta` records the lost disks. From then on, all nodes reject messages from those disks. Otherwise two of the
 *    disks could come back, form a majority of a stream's old voters, and elect a leader.
 * 2. The lost nodes lose their votes, so that their streams are placed on other nodes.
 * 3. `_meta` names the one copy that each stream continues with. The node with that copy makes its replica the only
 *    voter (`placement/reconciler.ts`), and other nodes copy the stream from that replica. The stream's consumers
 *    move back to the end of that copy first, and `_meta` records the branch, which pauses the stream's retention.
 * 4. Once the stream has a leader, `_meta` records that the decision was carried out. A stream whose deletion was
 *    waiting for a leader is deleted.
 * @module
 */

import type { MetaChange } from "../catalogue/change.ts";
import { TailraceError } from "../model/errors.ts";
import { consumersName } from "../model/stream-name.ts";
import type { NodeCopies } from "../peer/copies.ts";
import { diskOf, type NodeId, nodeOf } from "../raft/types.ts";
import type { RepairedCopies, ResumeProgress } from "../routing/cluster-changes.ts";
import type { RecoveredStream } from "../routing/cluster-view.ts";
import type { ChosenVoters, Placement, StoredStream } from "../wire/catalogue.ts";
import { isGuaranteed } from "../wire/features.ts";
import { type AdminContext, notReady, rejected } from "./admin-context.ts";
import { readDiskHistory } from "./disk-history.ts";
import { otherReaders } from "./feature-gate.ts";
import { nodesOf } from "./group-status.ts";
import {
  type CopiesSeen,
  copyLeft,
  isLostReplica,
  type LostMajority,
  lostMajorities,
  repairedLosses,
} from "./lost-copies.ts";
import { revokeVote } from "./voter-changes.ts";

const what = "Cannot recover streams";
const unfinished = "Cannot finish the recovery";
const unfinishedHint =
  'Run the command again. It omits the streams that are already recovered: "tailrace streams describe" shows their branches';
/** Time to wait for the recovered streams. There may be thousands, and each needs an election. */
const recoveryMaxMs = 30_000;
/**
 * Maximum wait for gossip to find the nodes that the operator declared lost. The wait needs a limit, because gossip may
 * never find a node that died before this node started.
 */
const gossipMaxMs = 5_000;
/** Maximum number of decisions in one batch of `_meta`. */
const decisionsMax = 500;

/** The input that stays the same throughout a recovery. */
type Recovery = Pick<CopiesSeen, "lostNodes" | "history">;

/** Resolves with the streams that lost their majority, and the result for each. @throws {TailraceError} */
export async function recoverStreams(
  context: AdminContext,
  lostNodes: readonly NodeId[],
  acceptLoss: boolean,
): Promise<readonly RecoveredStream[]> {
  const recovery = { lostNodes, history: await readDiskHistory(context.streams.meta.batches(0)) };
  const scan = async () => {
    const seen = {
      ...recovery,
      ...(await askAll(context, lostNodes)),
      streams: [...context.streams.catalogue.streams()],
    };
    return { ...seen, found: lostMajorities(seen) };
  };
  // Right after startup, gossip doesn't know all nodes yet. Wait for it, so that a live node isn't taken for lost.
  const isKnown = (node: NodeId) => context.members().some(({ id, state }) => id === node && state !== "suspect");
  await context.until(() => lostNodes.every(isKnown), gossipMaxMs);
  let seen = await scan();
  // Wait for copies that are still being opened: a node that has just started will report them in a moment.
  const isOpening = ({ best, missing, isPending }: LostMajority) => !best && isPending && missing.length === 0;
  await context.until(async () => {
    const { answers, found } = seen;
    if (silentNode(context, answers) === undefined && !found.some(isOpening)) return true;
    seen = await scan();
    return false;
  });
  const { answers, found } = seen;
  const silent = silentNode(context, answers);
  if (silent !== undefined) throw notReported(silent);
  checkLost(context, seen, found);
  if (!acceptLoss) return found.filter(({ stream }) => !stream.isDeleting).map((loss) => recovered(loss, false));
  checkDisksKnown(context, seen, found);
  // Giving up the disks can't be undone, and would recover none of these streams.
  const mustWait = (loss: LostMajority) => !loss.best && loss.missing.length > 0 && !loss.stream.isDeleting;
  if (found.length > 0 && found.every(mustWait)) return found.map((loss) => recovered(loss, false));
  await declareLost(context, seen);
  return await resumeStreams(context, recovery, found, [...answers.keys()]);
}

/**
 * One round of the recovery of streams whose only copy a repair has shortened on `node`. The repair had the operator's
 * consent. The node repeats its request until no stream waits.
 * @throws {TailraceError}
 */
export async function resumeRepaired(context: AdminContext, { node, ids }: RepairedCopies): Promise<ResumeProgress> {
  // A new leader may not have applied all creations yet.
  const unknown = ids.filter((id) => id >= context.streams.catalogue.end);
  const streams = ids.flatMap((id) => context.streams.catalogue.stream(id) ?? []);
  const { answers } = await askAll(context, []);
  const silent = silentNode(context, answers);
  if (silent !== undefined) throw notReported(silent);
  const readers = otherReaders(context);
  const observers = context
    .members()
    .flatMap(({ id, role }) => (role === "observer" && readers.includes(id) ? id : []));
  const losses = repairedLosses({ streams, answers, node, observers });
  const obstacle = await decide(context, losses);
  if (obstacle !== undefined) throw consumersUnavailable(obstacle);
  await endDeletions(context, stuckDeletions(losses));
  const waiting = new Set(losses.map(({ stream }) => stream.id));
  await completeDecisions(
    context,
    streams.filter(({ id }) => !waiting.has(id)),
  );
  return { waitingIds: [...waiting, ...unknown], missing: [...new Set(losses.flatMap(({ missing }) => missing))] };
}

/** A running node that hasn't listed its copies. It may have the best one, even if it is an observer. */
function silentNode(context: AdminContext, answers: ReadonlyMap<NodeId, NodeCopies>): NodeId | undefined {
  return context.members().find(({ id }) => !answers.has(id) && context.isUp(id))?.id;
}

function notReported(node: NodeId): TailraceError {
  const hint = "Run the command again in a few seconds. If the node hangs, restart it first";
  return notReady(what, `node "${node}" is up, but has not reported which copies it has`, hint);
}

/**
 * The gate of the feature `branches`. Unlike other gates, it skips the nodes that don't answer, because lost nodes never
 * will. One that returns with an older version stops at the catalogue.
 */
export async function checkCanBranch(context: AdminContext): Promise<void> {
  if (isGuaranteed("branches", context.streams.catalogue.facts)) return;
  const others = context.maybeUp().filter((node) => node !== context.self);
  const answers = await Promise.all(others.map((node) => context.dependencies.askWhetherReads(node, "branches")));
  const older = others.filter((_, at) => answers[at] === false);
  if (older.length === 0) return;
  const why = `retention could delete the records that are left, because these nodes are too old to pause it: ${older.join(", ")}`;
  throw rejected(what, why, "Upgrade those nodes first");
}

function consumersIdOf({ streams }: AdminContext): number | undefined {
  return [...streams.catalogue.streams()].find(({ creation }) => creation.name === consumersName)?.id;
}

/**
 * Chooses the copy that each stream continues with, and waits until the stream has a leader there.
 * @param running The nodes that answered when the loss was recorded.
 */
async function resumeStreams(
  context: AdminContext,
  recovery: Recovery,
  found: readonly LostMajority[],
  running: readonly NodeId[],
): Promise<readonly RecoveredStream[]> {
  /**
   * The streams that lost their majority, with the copy that was last seen. More may be added later, because a leader
   * needs a moment to notice that it has lost its majority.
   */
  const losses = new Map(found.map((loss) => [loss.stream.id, loss]));
  const open = new Set(losses.keys());
  /** Streams that were seen to continue. They may have fallen asleep since then. */
  const resumed = new Set<number>();
  let obstacle: TailraceError | undefined;
  await context.until(async () => {
    const streams = [...context.streams.catalogue.streams()];
    const seen = { ...recovery, ...(await askAll(context, recovery.lostNodes)), streams };
    const { answers, unsure } = seen;
    // One missed answer must not discard a copy. For a named node, it would even make its current disk count as lost.
    if (running.some((node) => !answers.has(node))) return false;
    const left = new Map(lostMajorities(seen).map((loss) => [loss.stream.id, loss]));
    for (const [id, loss] of left) {
      const earlier = losses.get(id) ?? loss;
      // While the stream has to wait, its copy may only be out of sight.
      const { best } = loss.isPending ? earlier : loss;
      losses.set(id, copyLeft(loss) ? loss : { ...earlier, best, missing: loss.missing });
    }
    obstacle = await decide(context, [...left.values()]);
    await completeDeletions(context, [...left.values()]);
    const led = new Set(
      [...answers.values()].flatMap(({ copies }) => copies).flatMap(({ group, isLed }) => (isLed ? group : [])),
    );
    // A stream counts as recovered only if it also has a leader. Being absent from `left` is not enough, because the
    // chosen node may still have to create its copy.
    for (const id of led) resumed.add(id);
    for (const id of left.keys()) resumed.delete(id);
    const continues = ({ id }: StoredStream) => resumed.has(id);
    await completeDecisions(context, streams.filter(continues));
    open.clear();
    for (const stream of streams) {
      if (losses.has(stream.id) && !stream.isDeleting && !continues(stream)) open.add(stream.id);
    }
    // A node that is down, or has started on another disk, needs the operator.
    const isAbsent = (node: NodeId) => !context.isUp(node) || (answers.has(node) && !unsure.includes(node));
    return [...open].every((id) => left.get(id)?.missing.some(isAbsent) || needsRepair(left.get(id)));
  }, recoveryMaxMs);
  if (obstacle !== undefined) throw consumersUnavailable(obstacle);
  const kept = new Set(
    [...context.streams.catalogue.streams()].flatMap(({ id, isDeleting }) => (isDeleting ? [] : id)),
  );
  return [...losses.values()]
    .filter(({ stream }) => kept.has(stream.id))
    .map((loss) => recovered(loss, !open.has(loss.stream.id)));
}

function consumersUnavailable(cause: TailraceError): TailraceError {
  const why = `their consumers must be moved back first, but "${consumersName}" is unavailable (${cause.why})`;
  return notReady(what, why, "Start the nodes that hold it, or name them as lost too. Then run the command again");
}

/** Asks all nodes, including this one, for their copies. */
async function askAll(
  context: AdminContext,
  lostNodes: readonly NodeId[],
): Promise<Omit<CopiesSeen, "streams" | keyof Recovery>> {
  const answers = new Map<NodeId, NodeCopies>();
  const started = new Set<NodeId>();
  const members = context.members().map(({ id }) => id);
  // Gossip doesn't know the voters that have been down since the other nodes started.
  const voters = context.voters();
  const all = [...new Set([...members, ...voters, ...lostNodes])];
  const ask = async (node: NodeId) => {
    // Note which nodes have finished starting: a node of an older version lists only the copies that it has opened.
    const health = await context.healthOf(node);
    if (health?.kind === "serving" || health?.kind === "degraded") started.add(node);
    const copies = await context.dependencies.copiesOf(node, all);
    if (copies) answers.set(node, copies);
  };
  await Promise.all(members.map(ask));
  // A node that votes again after a recovery has a new disk, which isn't lost.
  const isLost = (node: NodeId) =>
    lostNodes.includes(node) || (wasDeclaredLost(context, node) && !voters.includes(node));
  const isUnsure = (node: NodeId) => (answers.has(node) ? !started.has(node) : !isLost(node));
  const mayVote = context.members().flatMap(({ id, role }) => (role === "voter" ? id : []));
  // Gossip forgets a removed node, which may have stopped before its streams had moved.
  const { removed, lostDisks } = context.streams.catalogue.facts.chosen;
  const everVoted = [...new Set([...voters, ...removed])];
  const unsure = [...new Set([...mayVote, ...everVoted])].filter(isUnsure);
  return { answers, unsure, everVoted, lostDisks };
}

function wasDeclaredLost(context: AdminContext, node: NodeId): boolean {
  return context.streams.catalogue.facts.chosen.lostDisks.some((disk) => disk.startsWith(`${node}/`));
}

/** Rejects the request if one of `lostNodes` is unknown or still has its data. */
function checkLost(context: AdminContext, seen: CopiesSeen, found: readonly LostMajority[]): void {
  const replicas = replicasKnown(context, seen);
  const { lostNodes, answers, history } = seen;
  for (const node of lostNodes) {
    const ofNode = replicas.filter((replica) => nodeOf(replica) === node);
    const wasLost = wasDeclaredLost(context, node);
    const wasRemoved = context.streams.catalogue.facts.chosen.removed.includes(node);
    if (ofNode.length === 0 && !wasLost && !wasRemoved) context.member(node);
    // The node may have had such a stream on an earlier disk that no log names.
    if (found.some((loss) => !history.covers(loss.stream.id) && !copyLeft(loss))) continue;
    if (answers.has(node) && !wasLost && !ofNode.some((replica) => isLostReplica(seen, replica))) {
      const why = `node "${node}" is running and still has its data`;
      const hint =
        "Name only nodes whose disks are permanently lost. For corrupt or repaired copies, leave the node out";
      throw rejected(what, why, hint);
    }
  }
}

/**
 * Rejects the request if a stream had a copy on a lost node, and no log has that node's disk id. Such a disk can't be
 * recorded as lost, so it could come back and accept appends alongside the recovered copy.
 */
function checkDisksKnown(context: AdminContext, seen: CopiesSeen, found: readonly LostMajority[]): void {
  const { lostNodes, answers } = seen;
  const known = new Set(replicasKnown(context, seen).map(nodeOf));
  const unknown = lostNodes.filter((named) => !known.has(named) && !wasDeclaredLost(context, named));
  for (const node of unknown) {
    // A node that is running or long gone may have to be named too, but shouldn't force the deletion of streams that
    // another node lost.
    const isDown = !answers.has(node) && context.members().some(({ id }) => id === node);
    if (unknown.length < lostNodes.length && !isDown) continue;
    const loss = found.find(({ stream, lost }) => !stream.isDeleting && lost.some((one) => nodeOf(one) === node));
    if (loss === undefined) continue;
    throw rejected(
      what,
      `node "${node}" was removed before stream "${loss.stream.creation.name}" had moved to other nodes, and the cluster no longer knows the id of the node's disk`,
      "Start the node with its data. If the data is permanently lost, run this command without --accept-loss and delete the " +
        "streams that it lists. Then run it with --accept-loss to complete their deletion",
    );
  }
}

/** Records the lost disks, so that they can't come back, and removes the lost nodes from the voters. */
async function declareLost(context: AdminContext, seen: CopiesSeen): Promise<void> {
  const { lostNodes, answers } = seen;
  const disks = replicasKnown(context, seen)
    .filter((replica) => isLostReplica(seen, replica))
    .map(diskOf);
  const { lostDisks: known } = context.streams.catalogue.facts.chosen;
  if (disks.some((disk) => !known.includes(disk))) {
    const change = (chosen: ChosenVoters): ChosenVoters => ({
      ...chosen,
      lostDisks: [...new Set([...chosen.lostDisks, ...disks])],
    });
    await context.committed(what, context.streams.meta.chooseVoters(change));
  }
  // A node that came back with an empty folder stays a voter, and copies its data from the other nodes again.
  const gone = lostNodes.filter((node) => !answers.has(node));
  for (const node of gone) if (context.voters().includes(node)) await revokeVote(context, node, true);
}

function replicasKnown(context: AdminContext, { answers, history }: CopiesSeen): readonly string[] {
  const voters = [...answers.values()].flatMap(({ copies }) => copies.flatMap((copy) => copy.voters));
  return [...new Set([...context.metaVoters(), ...history.voters, ...voters])];
}

/**
 * Records in `_meta` which copy each stream continues with. Skips streams that already have a decision, or that have to
 * wait for a copy.
 * @returns The error for which streams have to wait for `_consumers`, if any.
 */
async function decide(context: AdminContext, losses: readonly LostMajority[]): Promise<TailraceError | undefined> {
  const decisions = losses.flatMap((loss) => {
    const { stream, best, missing, isPending } = loss;
    if (needsRepair(loss)) return [];
    if (best === undefined || missing.length > 0 || isPending || stream.isDeleting) return [];
    const { id, nodes, soleVoter: last } = stream;
    const soleVoter = { replica: best.replica, endIndex: best.endIndex, number: (last?.number ?? 0) + 1 };
    return [{ placement: { id, nodes, soleVoter }, endOffset: best.endOffset }];
  });
  const consumersId = consumersIdOf(context);
  const ofConsumers = decisions.find(({ placement }) => placement.id === consumersId);
  if (ofConsumers !== undefined) await record(context, [ofConsumers]);
  // With its last copy, `_consumers` has lost all positions. Waiting for it would keep every stream from recovering.
  const isGone = losses.some(({ stream, best, isPending }) => stream.id === consumersId && !best && !isPending);
  const others = decisions.filter((decision) => decision !== ofConsumers);
  for (let at = 0; at < others.length; at += decisionsMax) {
    const some = others.slice(at, at + decisionsMax);
    try {
      if (consumersId !== undefined && !isGone) await context.dependencies.rewindConsumers?.(endsOf(some));
    } catch (error) {
      if (error instanceof TailraceError && error.code === "unavailable") return error;
      throw error;
    }
    await record(context, some);
  }
  return undefined;
}

interface Decision {
  readonly placement: Placement;
  readonly endOffset: number;
}

function endsOf(decisions: readonly Decision[]): Map<number, number> {
  return new Map(decisions.map(({ placement, endOffset }) => [placement.id, endOffset]));
}

/** The branches come first, so the chosen node has paused a stream's retention before it resumes the stream. */
async function record(context: AdminContext, decisions: readonly Decision[]): Promise<void> {
  if (!context.streams.catalogue.uses("branches")) await append(context, { kind: "featureUsed", feature: "branches" });
  await append(context, { kind: "branched", ends: endsOf(decisions) });
  await place(
    context,
    decisions.map(({ placement }) => placement),
  );
}

function append(context: AdminContext, change: MetaChange): Promise<void> {
  return context.committed(unfinished, context.streams.meta.append(change), unfinishedHint);
}

/** Records that the decisions about these streams were carried out. */
async function completeDecisions(context: AdminContext, streams: readonly StoredStream[]): Promise<void> {
  const placements = streams.flatMap(({ id, nodes, soleVoter: last }) =>
    last && last.replica !== ""
      ? [{ id, nodes, soleVoter: { replica: "", endIndex: 0, number: last.number + 1 } }]
      : [],
  );
  await place(context, placements);
}

async function place(context: AdminContext, placements: readonly Placement[]): Promise<void> {
  for (let at = 0; at < placements.length; at += decisionsMax) {
    await append(context, { kind: "placed", placements: placements.slice(at, at + decisionsMax) });
  }
}

/**
 * Completes pending deletions. A deletion waits for the stream's leader to stop appends, but these streams will never
 * have a leader again. A stream without a placement may be among them: the catalogue doesn't say which node had it.
 */
async function completeDeletions(context: AdminContext, losses: readonly LostMajority[]): Promise<void> {
  const unplaced = [...context.streams.catalogue.streams()].filter(
    ({ isDeleting, nodes }) => isDeleting && nodes.length === 0,
  );
  await endDeletions(context, [...stuckDeletions(losses), ...unplaced]);
}

function stuckDeletions(losses: readonly LostMajority[]): StoredStream[] {
  return losses.flatMap(({ stream, missing }) => (stream.isDeleting && missing.length === 0 ? stream : []));
}

async function endDeletions(context: AdminContext, streams: readonly StoredStream[]): Promise<void> {
  const ids = new Set(streams.map(({ id }) => id));
  await Promise.all(
    [...ids].map((id) => context.committed(unfinished, context.streams.endDeletion(id), unfinishedHint)),
  );
}

/** A corrupt copy can't lead, and only a repair shows where it ends. */
function needsRepair(loss: LostMajority | undefined): boolean {
  return loss !== undefined && copyLeft(loss)?.isCorrupt === true;
}

function recovered(loss: LostMajority, isRecovered: boolean): RecoveredStream {
  const { stream, lost, missing } = loss;
  const left = copyLeft(loss);
  return {
    name: stream.creation.name,
    node: left && nodeOf(left.replica),
    endOffset: left?.endOffset ?? 0,
    lost: nodesOf(lost),
    missing,
    isRecovered,
    ...(!isRecovered && needsRepair(loss) && { isCorrupt: true }),
  };
}
