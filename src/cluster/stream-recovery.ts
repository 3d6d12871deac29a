/**
 * Lets streams continue that lost a majority of their copies for good. For the node that leads `_meta`. Each step is safe to repeat:
 * 1. The lost nodes lose their votes, so that their streams are placed on others.
 * 2. `_meta` names the lost disks. From then on no node takes anything from a node with such a disk: two of them could come back,
 *    be a majority of a stream as it was, and elect a leader.
 * 3. `_meta` names for each stream the one copy that continues. Its node makes it the only voter (`reconciler.ts`), and others
 *    copy the stream from there.
 * 4. Once the stream has a leader, `_meta` says that this was done. A stream whose deletion waited for a leader is deleted.
 * @module
 */
import { diskOf, type NodeId, nodeOf } from "../raft/types.ts";
import type { RecoveredStream } from "../server/api/cluster-view.ts";
import type { NodeCopies } from "../server/peer/copies.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { ChosenVoters, Placement, StoredStream } from "../wire/catalogue.ts";
import { type ChangeGround, notYet, refused } from "./change-ground.ts";
import { type CopiesSeen, copyLeft, isLostReplica, type LostMajority, lostMajorities } from "./lost-copies.ts";
import { takeVote } from "./voter-changes.ts";

const what = "Cannot recover streams";
/** How long streams are waited for, milliseconds: each of thousands gets a new term. */
const recoveryMaxMs = 30_000;
/** How long gossip may take to find the nodes that are named, milliseconds. A node that died before this one started stays unknown. */
const gossipMaxMs = 5_000;
/** Decisions in one batch of `_meta`. */
const decisionsMax = 500;

/** Resolves with the streams that lost their majority, and what became of them. @throws {TailraceError} */
export async function recoverStreams(
  ground: ChangeGround,
  lostNodes: readonly NodeId[],
  acceptLoss: boolean,
): Promise<readonly RecoveredStream[]> {
  const look = async () => {
    const { answers, unsure } = await askAll(ground, lostNodes);
    return { answers, found: lostMajorities({ streams: ground.streams.stored(), lostNodes, answers, unsure }) };
  };
  // Right after a start, gossip doesn't know all nodes yet: one that is up must not count as lost.
  const isKnown = (node: NodeId) => ground.members().some(({ id, state }) => id === node && state !== "suspect");
  await ground.until(() => lostNodes.every(isKnown), gossipMaxMs);
  let seen = await look();
  const isSilent = (answers: ReadonlyMap<NodeId, NodeCopies>, node: NodeId) => !answers.has(node) && ground.isUp(node);
  // A node that has just started answers in a moment, and tells then which copies it has.
  const isOpening = ({ best, missing, isPending }: LostMajority) => !best && isPending && missing.length === 0;
  await ground.until(async () => {
    const { answers, found } = seen;
    if (!ground.members().some(({ id }) => isSilent(answers, id)) && !found.some(isOpening)) return true;
    seen = await look();
    return false;
  });
  const { answers, found } = seen;
  checkLost(ground, lostNodes, answers);
  if (!acceptLoss) return found.filter(({ stream }) => !stream.isDeleting).map((loss) => recovered(loss, false));
  checkDisksKnown(ground, lostNodes, answers, found);
  await giveUpDisks(ground, lostNodes, answers);
  return await letContinue(ground, lostNodes, found);
}

/** Chooses the copy that each stream continues with, and waits until the stream has a leader there. */
async function letContinue(
  ground: ChangeGround,
  lostNodes: readonly NodeId[],
  found: readonly LostMajority[],
): Promise<readonly RecoveredStream[]> {
  /** As each was when it was found. More may follow: a leader needs a moment to notice that it has lost its majority. */
  const losses = new Map(found.map((loss) => [loss.stream.id, loss]));
  const open = new Set<number>();
  await ground.until(async () => {
    const streams = [...ground.streams.stored()];
    const { answers, unsure } = await askAll(ground, lostNodes);
    const left = new Map(lostMajorities({ streams, lostNodes, answers, unsure }).map((loss) => [loss.stream.id, loss]));
    for (const [id, loss] of left) if (!losses.has(id)) losses.set(id, loss);
    await decide(ground, [...left.values()]);
    await endDeletions(ground, [...left.values()]);
    const led = new Set(
      [...answers.values()].flatMap(({ copies }) => copies).flatMap(({ group, isLed }) => (isLed ? group : [])),
    );
    // That nothing is wrong with the copies there are does not tell that one continues: its node may have yet to make it.
    const continues = ({ id }: StoredStream) => led.has(id) && !left.has(id);
    await endDecisions(ground, streams.filter(continues));
    open.clear();
    for (const stream of streams) {
      if (losses.has(stream.id) && !stream.isDeleting && !continues(stream)) open.add(stream.id);
    }
    return [...open].every((id) => left.get(id)?.missing.some((node) => !ground.isUp(node)));
  }, recoveryMaxMs);
  const kept = new Set([...ground.streams.stored()].flatMap(({ id, isDeleting }) => (isDeleting ? [] : id)));
  return [...losses.values()]
    .filter(({ stream }) => kept.has(stream.id))
    .map((loss) => recovered(loss, !open.has(loss.stream.id)));
}

/** All copies on nodes that answer, this one too. */
async function askAll(
  ground: ChangeGround,
  lostNodes: readonly NodeId[],
): Promise<Pick<CopiesSeen, "answers" | "unsure">> {
  const answers = new Map<NodeId, NodeCopies>();
  const started = new Set<NodeId>();
  const members = ground.members().map(({ id }) => id);
  const all = [...new Set([...members, ...lostNodes])];
  const ask = async (node: NodeId) => {
    // A node that is starting lists only the copies that it has opened so far.
    const health = node === ground.self ? ground.health() : await ground.askHealthOf(node);
    if (health?.kind === "serving" || health?.kind === "degraded") started.add(node);
    const copies = await ground.copiesOf(node, all);
    if (copies) answers.set(node, copies);
  };
  await Promise.all(members.map(ask));
  const isLost = (node: NodeId) => lostNodes.includes(node) || wasDeclaredLost(ground, node);
  const isUnsure = (node: NodeId) => (answers.has(node) ? !started.has(node) : !isLost(node));
  const unsure = ground.members().flatMap(({ id, role }) => (role === "voter" && isUnsure(id) ? id : []));
  return { answers, unsure };
}

function wasDeclaredLost(ground: ChangeGround, node: NodeId): boolean {
  return ground.streams.chosenVoters.lostDisks.some((disk) => disk.startsWith(`${node}/`));
}

/** Refuses nodes that are not lost, and such as nobody has heard of. */
function checkLost(ground: ChangeGround, lostNodes: readonly NodeId[], answers: ReadonlyMap<NodeId, NodeCopies>): void {
  const replicas = replicasKnown(ground, answers);
  const seen = { lostNodes, answers };
  for (const node of lostNodes) {
    const ofNode = replicas.filter((replica) => nodeOf(replica) === node);
    const wasLost = wasDeclaredLost(ground, node);
    if (ofNode.length === 0 && !wasLost) ground.known(node);
    if (!answers.has(node) && ground.isUp(node)) {
      const todo = "Run the command again in some seconds. If the node hangs, stop it first";
      throw notYet(what, `node "${node}" is up, but does not tell which data it has`, todo);
    }
    if (answers.has(node) && !wasLost && !ofNode.some((replica) => isLostReplica(seen, replica))) {
      const why = `node "${node}" answers, and its data is not lost`;
      throw refused(
        what,
        why,
        "Name only nodes whose disks are lost for good. See tailrace cluster status for what is wrong",
      );
    }
  }
}

/** A disk that no log names can't be declared lost. It could come back, and accept appends beside the copy that continues. */
function checkDisksKnown(
  ground: ChangeGround,
  lostNodes: readonly NodeId[],
  answers: ReadonlyMap<NodeId, NodeCopies>,
  found: readonly LostMajority[],
): void {
  const known = new Set(replicasKnown(ground, answers).map(nodeOf));
  for (const node of lostNodes.filter((named) => !known.has(named) && !wasDeclaredLost(ground, named))) {
    const loss = found.find(({ stream, lost }) => !stream.isDeleting && lost.some((one) => nodeOf(one) === node));
    if (loss === undefined) continue;
    throw refused(
      what,
      `node "${node}" was removed before "${loss.stream.creation.name}" had moved, and the cluster no longer knows its disk`,
      "Start it with its data. If that is lost for good, delete the streams that this command lists without --accept-loss, " +
        "then run it again to complete their deletion",
    );
  }
}

/** The lost nodes vote no more, and their disks may not come back. */
async function giveUpDisks(
  ground: ChangeGround,
  lostNodes: readonly NodeId[],
  answers: ReadonlyMap<NodeId, NodeCopies>,
): Promise<void> {
  const seen = { lostNodes, answers };
  const disks = replicasKnown(ground, answers)
    .filter((replica) => isLostReplica(seen, replica))
    .map(diskOf);
  const { lostDisks: known } = ground.streams.chosenVoters;
  if (disks.some((disk) => !known.includes(disk))) {
    const change = (chosen: ChosenVoters): ChosenVoters => ({
      ...chosen,
      lostDisks: [...new Set([...chosen.lostDisks, ...disks])],
    });
    await ground.written(what, ground.streams.chooseVoters(change));
  }
  // One that came back with an empty folder keeps its place, and is filled again.
  const gone = lostNodes.filter((node) => !answers.has(node));
  for (const node of gone) if (ground.voters().includes(node)) await takeVote(ground, node, true);
}

function replicasKnown(ground: ChangeGround, answers: ReadonlyMap<NodeId, NodeCopies>): readonly string[] {
  const meta = ground.driver.core.group(metaGroup)?.log.voters ?? [];
  const voters = [...answers.values()].flatMap(({ copies }) => copies.flatMap((copy) => copy.voters));
  return [...new Set([...meta, ...voters])];
}

/** Names the copies that continue, where that can be said and was not. */
async function decide(ground: ChangeGround, losses: readonly LostMajority[]): Promise<void> {
  const placements = losses.flatMap(({ stream, best, missing, isPending }) => {
    if (best === undefined || missing.length > 0 || isPending || stream.isDeleting) return [];
    const { id, nodes, soleVoter: last } = stream;
    const soleVoter = { replica: best.replica, endIndex: best.endIndex, number: (last?.number ?? 0) + 1 };
    return [{ id, nodes, soleVoter }];
  });
  await place(ground, placements);
}

/** Says of the decisions about these streams that they were carried out. */
async function endDecisions(ground: ChangeGround, streams: readonly StoredStream[]): Promise<void> {
  const placements = streams.flatMap(({ id, nodes, soleVoter: last }) =>
    last && last.replica !== ""
      ? [{ id, nodes, soleVoter: { replica: "", endIndex: 0, number: last.number + 1 } }]
      : [],
  );
  await place(ground, placements);
}

async function place(ground: ChangeGround, placements: readonly Placement[]): Promise<void> {
  for (let at = 0; at < placements.length; at += decisionsMax) {
    await ground.written(what, ground.streams.place(placements.slice(at, at + decisionsMax)));
  }
}

/** A deletion waits until the stream's leader takes no more appends. These streams will never have a leader. */
async function endDeletions(ground: ChangeGround, losses: readonly LostMajority[]): Promise<void> {
  const stuck = losses.filter(({ stream, missing }) => stream.isDeleting && missing.length === 0);
  await Promise.all(stuck.map(({ stream }) => ground.written(what, ground.streams.endDeletion(stream.id))));
}

function recovered(loss: LostMajority, isRecovered: boolean): RecoveredStream {
  const { stream, lost, missing } = loss;
  const left = copyLeft(loss);
  return {
    ...{ name: stream.creation.name, node: left && nodeOf(left.replica), endOffset: left?.endOffset ?? 0 },
    ...{ lost: [...new Set(lost.map(nodeOf))].sort(), missing, isRecovered },
  };
}
