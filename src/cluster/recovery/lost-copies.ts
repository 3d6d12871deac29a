/**
 * Finds the streams that have lost their majority, and the copy from which each can resume. The module is pure.
 * - **A stream is lost if none of its running copies can win an election.** Each copy counts the voters of its own log,
 *   so the rule also holds during a change of voters.
 * - The copy with the most up-to-date log (highest last term, then highest index) has every committed record that any
 *   other copy has (Raft, section 5.4.1).
 * - The operator's names decide nothing here. They are the consent to do without the disks that don't run.
 * @module
 */

import { isPlaceholder, type NodeCopies, type StreamCopy } from "../../peer/copies.ts";
import { isMajority } from "../../raft/group.ts";
import { diskOf, type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import { firstVotersOf } from "../../replica/checkpoints.ts";
import { nameOf } from "../../replica/core-batch.ts";
import type { StoredStream } from "../../wire/catalogue.ts";
import { nodesOf } from "../common/group-status.ts";
import type { DiskHistory } from "./disk-history.ts";

/** The streams of the cluster, and the copies that the nodes have reported. */
export interface CopiesSeen {
  readonly streams: Iterable<StoredStream>;
  readonly answers: ReadonlyMap<NodeId, NodeCopies>;
  /** The nodes that don't answer, and that the operator hasn't named. */
  readonly unnamed: readonly NodeId[];
  readonly history: DiskHistory;
  /** Whether an operator has given up the disk of a replica that doesn't run. */
  readonly isGivenUp: (replica: ReplicaId) => boolean;
}

export interface Losses {
  /** Ordered by name. */
  readonly lost: readonly LostMajority[];
  /** The streams whose chosen copy has resumed, although the catalogue doesn't say so yet. */
  readonly resumed: readonly StoredStream[];
}

/** A stream that lost a majority of its copies. */
export interface LostMajority {
  readonly stream: StoredStream;
  /** The most complete surviving copy, if any. */
  readonly best: StreamCopy | undefined;
  /** The nodes whose copies are lost. */
  readonly lost: readonly NodeId[];
  /** The nodes whose copies are corrupt. */
  readonly corrupt: readonly NodeId[];
  /** The nodes that may have a copy on a disk that doesn't run, and that the operator hasn't named. */
  readonly missing: readonly NodeId[];
  /** A copy is still being opened, still reports a leader, or was chosen and hasn't resumed yet. */
  readonly isPending: boolean;
}

export function findLosses(seen: CopiesSeen): Losses {
  const copiesOf = copiesByStream(seen);
  const [lost, resumed]: [LostMajority[], StoredStream[]] = [[], []];
  for (const stream of seen.streams) {
    const reported = copiesOf.get(stream.id) ?? [];
    const canLead = canElect(reported) || canElect([...reported, ...expectedCopies(stream, reported, seen)]);
    const corrupt = canLead ? corruptCandidate(reported) : undefined;
    if (!canLead || chosenCopy(stream, reported)) lost.push(lossOf(stream, reported, seen));
    else if (corrupt) lost.push(awaitingRepair(stream, corrupt, reported));
    else if (stream.soleVoter?.replica) resumed.push(stream);
  }
  return { lost: byName(lost), resumed };
}

export function byName(lost: LostMajority[]): LostMajority[] {
  return lost.sort((a, b) => (a.stream.creation.name < b.stream.creation.name ? -1 : 1));
}

function canElect(copies: readonly StreamCopy[]): boolean {
  return copies.some((copy) => canWin(copy, copies));
}

/** The best copy that could lead, if all of those are corrupt. It keeps its vote, so no other copy may resume in its place. */
function corruptCandidate(copies: readonly StreamCopy[]): StreamCopy | undefined {
  if (!copies.some(({ isCorrupt }) => isCorrupt)) return undefined;
  const candidates = copies.filter((copy) => canWin(copy, copies));
  return candidates.every(({ isCorrupt }) => isCorrupt) ? mostComplete(candidates) : undefined;
}

function awaitingRepair(stream: StoredStream, best: StreamCopy, copies: readonly StreamCopy[]): LostMajority {
  const corrupt = nodesOf(copies.flatMap(({ replica, isCorrupt }) => (isCorrupt ? replica : [])));
  return { stream, best, lost: corrupt, corrupt, missing: [], isPending: false };
}

function canWin(candidate: StreamCopy, copies: readonly StreamCopy[]): boolean {
  const hasVoteOf = (voter: ReplicaId) => copies.some((copy) => isNamed(copy, voter) && lead(candidate, copy) >= 0);
  return candidate.voters.some((voter) => isNamed(candidate, voter)) && isMajority(candidate.voters, hasVoteOf);
}

/** A standalone node names its replica without a node id. */
function isNamed({ replica }: Pick<StreamCopy, "replica">, voter: ReplicaId): boolean {
  return replica === voter || (voter.startsWith("/") && replica.endsWith(voter));
}

/** The blank copies that running nodes are about to create. */
function expectedCopies(stream: StoredStream, reported: readonly StreamCopy[], { answers }: CopiesSeen): StreamCopy[] {
  const voters = firstVotersOf(stream.creation).map(nameOf);
  const blank = {
    group: stream.id,
    voters,
    term: 0,
    endIndex: 1,
    endOffset: stream.creation.startOffset,
    isLed: false,
  };
  return [...answers].flatMap(([node, { disk }]) => {
    const copy = { ...blank, replica: `${disk}/0` };
    const isHolder = stream.nodes.includes(node) || voters.some((voter) => isNamed(copy, voter));
    return isHolder && !reported.some(({ replica }) => diskOf(replica) === disk) ? copy : [];
  });
}

/** The copy that an earlier recovery has chosen, until it has resumed. No other may be chosen meanwhile. */
function chosenCopy({ soleVoter }: StoredStream, reported: readonly StreamCopy[]): StreamCopy | undefined {
  // rule rebuilt-choice-is-void: a replica that was rebuilt can never resume
  return reported.find(({ replica, endIndex }) => replica === soleVoter?.replica && endIndex === soleVoter.endIndex);
}

function lossOf(stream: StoredStream, reported: readonly StreamCopy[], seen: CopiesSeen): LostMajority {
  const { answers, unnamed, history, isGivenUp } = seen;
  const chosen = chosenCopy(stream, reported);
  const best = chosen ?? mostComplete(reported.filter((copy) => !isPlaceholder(copy)));
  const voters = copyLeft({ stream, best })?.voters ?? [];
  const isRunning = (replica: ReplicaId) => diskOf(replica) === answers.get(nodeOf(replica))?.disk;
  const holders = [...(best?.voters ?? firstVotersOf(stream.creation).map(nameOf)), ...history.holders(stream.id)];
  const absent = holders.filter((replica) => nodeOf(replica) !== "" && !isRunning(replica));
  // A log that names a node's current disk is newer than the node's earlier disks.
  const superseded = voters.filter(isRunning).map(nodeOf);
  // rule earlier-disk-is-named: a node may have been started on an empty folder by mistake
  const replaced = absent.filter(
    (one) => answers.has(nodeOf(one)) && !superseded.includes(nodeOf(one)) && !isGivenUp(one),
  );
  const corrupt = reported.flatMap(({ replica, isCorrupt }) => (isCorrupt ? replica : []));
  const gone = voters.length > 0 ? voters.filter((voter) => !reported.some((copy) => isNamed(copy, voter))) : absent;
  const isOpening = (copy: StreamCopy) => isPlaceholder(copy) && copy.voters.includes(copy.replica);
  return {
    stream,
    best,
    lost: nodesOf([...gone, ...corrupt]).filter((node) => node !== ""),
    corrupt: nodesOf(corrupt),
    missing: [...unnamed, ...nodesOf(stream.isDeleting ? [] : replaced)].sort(),
    isPending: chosen !== undefined || reported.some((copy) => copy.isLed || isOpening(copy)),
  };
}

/** The copy from which a stream resumes. Undefined if no copy survives, or only one that never received data. */
export function copyLeft({ best, stream }: Pick<LostMajority, "best" | "stream">): StreamCopy | undefined {
  return best?.term === 0 && best.endOffset === stream.creation.startOffset ? undefined : best;
}

/** A corrupt copy can't lead, and only a repair shows where it ends. */
export function nodeToRepair(loss: LostMajority): NodeId | undefined {
  if (loss.best === undefined) return loss.corrupt[0];
  // A corrupt only voter is never replaced, even if it seems blank.
  const { replica, voters, isCorrupt } = loss.best;
  const counts = copyLeft(loss) !== undefined || (voters.length === 1 && voters[0] === replica);
  return counts && isCorrupt ? nodeOf(replica) : undefined;
}

/** The streams whose only voter was on `node`, until a repair shortened its log and took its vote. */
interface RepairedSeen extends Pick<CopiesSeen, "streams" | "answers"> {
  readonly node: NodeId;
  readonly observers: readonly NodeId[];
}

/** Those of the streams that haven't resumed yet. Their voter is known, so only their holders must answer. */
export function repairedLosses(seen: RepairedSeen): LostMajority[] {
  const copiesOf = copiesByStream(seen);
  return [...seen.streams].flatMap((stream) => repairedLossOf(stream, copiesOf.get(stream.id) ?? [], seen) ?? []);
}

function repairedLossOf(
  stream: StoredStream,
  reported: readonly StreamCopy[],
  seen: RepairedSeen,
): LostMajority | undefined {
  const { node, observers, answers } = seen;
  const own = reported.find(({ replica }) => nodeOf(replica) === node);
  // Of equal copies the first wins, and the stream needn't move.
  const best = mostComplete([...(own ? [own] : []), ...reported].filter((copy) => !isPlaceholder(copy)));
  const missing = [...new Set([node, ...stream.nodes, ...observers])].filter((holder) => !answers.has(holder));
  const waiting = { stream, best, lost: [], corrupt: [], missing, isPending: true };
  const { replica: chosen, endIndex } = stream.soleVoter ?? {};
  const isReplaced = (replica: ReplicaId) => own !== undefined && nodeOf(replica) === node && replica !== own.replica;
  if (chosen && !isReplaced(chosen)) {
    // Two copies must never both resume.
    const copy = reported.find(({ replica }) => replica === chosen);
    if (copy === undefined || copy.endIndex === endIndex) return waiting;
  }
  const voting = reported.filter(({ replica, voters }) => voters.includes(replica));
  if (voting.some((copy) => copy === own || copy.isLed)) return undefined;
  // A voter of an earlier term is one that the stream has left.
  const mayLead = voting.some((copy) => isPlaceholder(copy) || copy.term >= (best?.term ?? 0));
  // Only its repair shows how many records such a copy has.
  const mayBeLonger = reported.some((copy) => copy.isCorrupt && copy.term === 0);
  return { ...waiting, isPending: mayLead || mayBeLonger || own === undefined || own.isCorrupt === true };
}

function copiesByStream({ answers }: Pick<CopiesSeen, "answers">): Map<number, StreamCopy[]> {
  const copiesOf = new Map<number, StreamCopy[]>();
  for (const { copies } of answers.values()) {
    for (const copy of copies) copiesOf.set(copy.group, [...(copiesOf.get(copy.group) ?? []), copy]);
  }
  return copiesOf;
}

/** Among equal logs, prefers one that is intact, and then a voter. */
export function mostComplete(copies: readonly StreamCopy[]): StreamCopy | undefined {
  const rank = ({ isCorrupt, voters, replica }: StreamCopy) => (isCorrupt ? 0 : 2) + (voters.includes(replica) ? 1 : 0);
  return copies.toSorted((a, b) => lead(b, a) || rank(b) - rank(a))[0];
}

/** Positive if the first log is more up to date. */
function lead(a: StreamCopy, b: StreamCopy): number {
  return a.term - b.term || a.endIndex - b.endIndex;
}
