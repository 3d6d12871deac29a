/**
 * Finds the streams that have permanently lost a majority of their copies, and the copy from which each stream can
 * resume. The module is pure: `stream-recovery.ts` collects the input and acts on the result.
 * - The copy with the most up-to-date log (highest last term, then highest index) has every committed record that any
 *   other copy has. It would win an election among the copies (Raft, section 5.4.1).
 * - So all surviving copies must be compared. Nothing is decided while one of them is unreachable.
 * - A copy is lost with its disk, or when another replica has taken its place on that disk, as after corruption.
 * - A copy that is new or behind names voters that the stream no longer has. Their loss says nothing about the stream.
 * @module
 */

import { isPlaceholder, type NodeCopies, type StreamCopy } from "../peer/copies.ts";
import { diskOf, type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { DiskHistory } from "./disk-history.ts";

/** The streams of the cluster, and the copies that the nodes have reported. */
export interface CopiesSeen {
  readonly streams: Iterable<StoredStream>;
  /** The nodes whose disks the operator has declared lost. */
  readonly lostNodes: readonly NodeId[];
  /** The copies that each responding node has reported. */
  readonly answers: ReadonlyMap<NodeId, NodeCopies>;
  /** Nodes that aren't lost, but are down or still starting. They may have copies that are missing from `answers`. */
  readonly unsure: readonly NodeId[];
  readonly history: DiskHistory;
  /** The cluster's voters and removed nodes. No stream was ever placed on another node. */
  readonly everVoted: readonly NodeId[];
  /** The disks that recoveries have already given up. */
  readonly lostDisks: readonly string[];
}

/** A stream that lost a majority of its copies. */
export interface LostMajority {
  readonly stream: StoredStream;
  /** The most complete surviving copy, if any. */
  readonly best: StreamCopy | undefined;
  readonly lost: readonly ReplicaId[];
  /** Nodes that may have another copy of the stream, but don't respond or run on another disk. */
  readonly missing: readonly NodeId[];
  /**
   * True if recovery has to wait, because a copy is still being opened, is on a node that doesn't respond, still
   * reports a leader, or was chosen by an earlier recovery and hasn't resumed yet.
   */
  readonly isPending: boolean;
}

/**
 * Whether a replica is on a lost disk: the operator declared its node lost, and that node either doesn't answer or
 * reports a different disk.
 */
export function isLostReplica(
  { lostNodes, answers }: Pick<CopiesSeen, "lostNodes" | "answers">,
  replica: ReplicaId,
): boolean {
  const node = nodeOf(replica);
  return lostNodes.includes(node) && diskOf(replica) !== answers.get(node)?.disk;
}

/** A placeholder id for a replica on this node, used when the replica's disk is unknown. */
export function replicaSomewhere(node: NodeId): ReplicaId {
  return `${node}//0`;
}

/**
 * The copy from which a stream resumes. Undefined if no copy survives, or if the best survivor is a new replica that
 * never received data.
 */
export function copyLeft({ best, stream }: LostMajority): StreamCopy | undefined {
  return best && isBlank(best, stream) ? undefined : best;
}

function isBlank({ term, endOffset }: StreamCopy, { creation }: StoredStream): boolean {
  return term === 0 && endOffset === creation.startOffset;
}

/** The streams that can no longer elect a leader, ordered by name. */
export function lostMajorities(seen: CopiesSeen): LostMajority[] {
  const copiesOf = copiesByStream(seen);
  const found = [...seen.streams].flatMap((stream) => lossOf(stream, copiesOf.get(stream.id) ?? [], seen) ?? []);
  return found.sort((a, b) => (a.stream.creation.name < b.stream.creation.name ? -1 : 1));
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
  const waiting = { stream, best, lost: [], missing, isPending: true };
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
  return { ...waiting, isPending: mayLead || own === undefined || own.isCorrupt === true };
}

function copiesByStream({ answers }: Pick<CopiesSeen, "answers">): Map<number, StreamCopy[]> {
  const copiesOf = new Map<number, StreamCopy[]>();
  for (const { copies } of answers.values()) {
    for (const copy of copies) copiesOf.set(copy.group, [...(copiesOf.get(copy.group) ?? []), copy]);
  }
  return copiesOf;
}

function lossOf(stream: StoredStream, reported: readonly StreamCopy[], seen: CopiesSeen): LostMajority | undefined {
  const copies = reported.filter((copy) => !isPlaceholder(copy));
  const newest = mostComplete(copies);
  if (newest === undefined) return withoutCopies(stream, seen);
  const isMajority = (count: number) => 2 * count > newest.voters.length;
  const isGone = (replica: ReplicaId) => isLostReplica(seen, replica) || wasRebuilt(reported, replica);
  const gone = newest.voters.filter(isGone);
  const left = newest.voters.filter((voter) => !isGone(voter));
  const onLostDisks = gone.filter((voter) => isLostReplica(seen, voter)).length;
  const disksLeaveMajority = isMajority(newest.voters.length - onLostDisks);
  const isOutdated = disksLeaveMajority && isStranded(stream, copies, left);
  const replaced = left.filter((voter) => isOnEarlierDisk(seen, voter));
  const mayNeedEarlierDisks = onLostDisks > 0 || (gone.length > 0 && !isOutdated);
  if (mayNeedEarlierDisks && isMajority(left.length) && !isMajority(left.length - replaced.length)) {
    // The earlier disks could restore the majority, and only the operator knows whether they still exist.
    return { stream, best: newest, lost: gone, ...unseen(seen, replaced) };
  }
  if (isMajority(left.length) && !isOutdated) return undefined;
  const lost = isOutdated ? [...seen.lostNodes.map(replicaSomewhere), ...replacedIn(stream, reported)] : gone;
  // A copy still reports a leader, so wait. Either the leader hasn't noticed yet that it lost its majority, or the
  // followers haven't noticed that they lost their leader.
  if (copies.some(({ isLed }) => isLed)) return { stream, best: newest, lost, missing: [], isPending: true };
  const { soleVoter } = stream;
  const chosen = copies.find(({ replica }) => replica === soleVoter?.replica);
  // rule rebuilt-choice-is-void: a replica that was rebuilt can never resume
  const isChosen = soleVoter && soleVoter.replica !== "" && !isGone(soleVoter.replica);
  if (isChosen) {
    // An earlier recovery has chosen a copy. Only that copy knows whether it has resumed, and two copies must never
    // both resume.
    if (chosen === undefined) return { stream, best: undefined, lost, ...unseen(seen, [soleVoter.replica]) };
    if (chosen.endIndex === soleVoter.endIndex) return { stream, best: chosen, lost, missing: [], isPending: true };
  }
  // Replicas are also replaced when a stream moves away and back, so silent nodes may have been its voters in between.
  const silent = disksLeaveMajority ? seen.unsure.filter((node) => !seen.answers.has(node)) : [];
  const holders = [...silentHolders(stream, newest, seen), ...silent, ...formerHolders(stream, newest, seen)];
  const hasUnreadVoter = reported.some((copy) => isPlaceholder(copy) && copy.voters.includes(copy.replica));
  if (isOutdated) {
    // The stream may never have left the earlier disk of a node that the operator hasn't named.
    const missing = [...new Set([...replaced.map(nodeOf), ...seen.unsure, ...holders])];
    return { stream, best: newest, lost, missing, isPending: hasUnreadVoter || missing.length > 0 };
  }
  // An earlier disk has no further records if the log already names the replica that took its place.
  const isSuperseded = (voter: ReplicaId) =>
    replaced.includes(voter) && newest.voters.some((other) => diskOf(other) === seen.answers.get(nodeOf(voter))?.disk);
  const others = left.filter((voter) => !isSuperseded(voter) && !copies.some(({ replica }) => replica === voter));
  const { missing, isPending } = unseen(seen, [...others, ...holders.map(replicaSomewhere)]);
  return { stream, best: newest, lost, missing, isPending: isPending || hasUnreadVoter };
}

/** A replica that was rebuilt or repaired is gone although its disk is not. */
function wasRebuilt(copies: readonly StreamCopy[], replica: ReplicaId): boolean {
  return copies.some((copy) => copy.replica !== replica && diskOf(copy.replica) === diskOf(replica));
}

/** The replicas of the placement that have taken the place of a corrupt one, as far as their logs show. */
function replacedIn(stream: StoredStream, copies: readonly StreamCopy[]): ReplicaId[] {
  const isReplacement = (copy: StreamCopy) =>
    !copy.replica.endsWith("/0") && (copy.isCorrupt || !isBlank(copy, stream));
  return copies.flatMap((copy) =>
    stream.nodes.includes(nodeOf(copy.replica)) && isReplacement(copy) ? copy.replica : [],
  );
}

function isOnEarlierDisk({ answers }: CopiesSeen, replica: ReplicaId): boolean {
  const disk = answers.get(nodeOf(replica))?.disk;
  return disk !== undefined && disk !== diskOf(replica);
}

/** The nodes that don't respond, and to which the stream may have moved without `newest` knowing of it. */
function silentHolders(stream: StoredStream, newest: StreamCopy, seen: CopiesSeen): readonly NodeId[] {
  const { nodes } = stream;
  const voting = newest.voters.map(nodeOf);
  const isPlaced = (node: NodeId) => nodes.includes(node) || seen.lostNodes.includes(node);
  // A blank copy names the first voters. Even if they match the placement, the stream may have been elsewhere since.
  const isCurrent = !isBlank(newest, stream) && newest.voters.includes(newest.replica) && voting.every(isPlaced);
  const holders = isCurrent ? nodes : [...nodes, ...seen.unsure];
  return holders.filter((node) => !seen.answers.has(node) && !seen.lostNodes.includes(node));
}

/**
 * The nodes that the operator hasn't named, and that may have the stream on a disk that is not running. No surviving
 * copy needs to know that disk. The current placement is ignored, because a recovery changes it.
 */
function formerHolders(stream: StoredStream, newest: StreamCopy | undefined, seen: CopiesSeen): readonly NodeId[] {
  if (stream.isDeleting) return [];
  const { answers, history, everVoted, lostDisks, lostNodes } = seen;
  const isRunning = (replica: ReplicaId) => diskOf(replica) === answers.get(nodeOf(replica))?.disk;
  const absent = history.holders(stream.id).filter((one) => !isRunning(one) && !lostDisks.includes(diskOf(one)));
  const hasAbsentDisk = (node: NodeId) => absent.some((replica) => nodeOf(replica) === node);
  const unnamed = everVoted.filter((node) => !lostNodes.includes(node));
  if (newest === undefined || isBlank(newest, stream)) {
    return unnamed.filter((node) => hasAbsentDisk(node) || (answers.has(node) && !history.covers(stream.id)));
  }
  // A log that names a node's current disk is newer than the node's earlier disks.
  const superseded = newest.voters.filter(isRunning).map(nodeOf);
  return unnamed.filter((node) => hasAbsentDisk(node) && answers.has(node) && !superseded.includes(node));
}

/**
 * Whether every reported copy is a new replica that found no other replica to fetch the log from. Its list of voters
 * is then outdated: it names replicas that the stream no longer has. None of the current voters was reported, so they
 * must be on earlier disks, or on nodes that don't respond.
 */
function isStranded({ nodes }: StoredStream, copies: readonly StreamCopy[], voters: readonly ReplicaId[]): boolean {
  if (copies.some(({ replica, voters: own }) => own.includes(replica))) return false;
  // A node in the placement may have a copy even if it reported none: the node may be down, or still creating the copy.
  const mayVote = (node: NodeId) => nodes.includes(node) && !copies.some(({ replica }) => nodeOf(replica) === node);
  return !voters.map(nodeOf).some(mayVote) && !copies.some(({ replica }) => voters.includes(replica));
}

/**
 * Classifies replicas that no node reported. A replica is missing if its node doesn't answer or reports a different
 * disk. Otherwise the replica is still being opened.
 */
function unseen({ answers }: CopiesSeen, replicas: readonly ReplicaId[]): Pick<LostMajority, "missing" | "isPending"> {
  const missing = replicas.filter((replica) => answers.get(nodeOf(replica))?.disk !== diskOf(replica)).map(nodeOf);
  return { missing: [...new Set(missing)], isPending: replicas.length > 0 };
}

/**
 * Handles a stream for which no node reported a copy. The stream is lost if all nodes in its placement were declared
 * lost and none of them answers. If at least half of them were declared lost and another one doesn't answer, the result
 * is pending, because that node may still have a copy.
 */
function withoutCopies(stream: StoredStream, seen: CopiesSeen): LostMajority | undefined {
  const { lostNodes, answers, unsure } = seen;
  const { nodes } = stream;
  const lost = nodes.filter((node) => lostNodes.includes(node));
  const isSilent = (node: NodeId) => !lostNodes.includes(node) && !answers.has(node);
  const isLost = nodes.some(isSilent) ? 2 * lost.length >= nodes.length : !nodes.some((node) => answers.has(node));
  if (lost.length === 0 || !isLost) return undefined;
  // The stream may never have arrived at its placement.
  const silent = (stream.isDeleting ? nodes : [...nodes, ...unsure]).filter(isSilent);
  const missing = [...new Set([...silent, ...formerHolders(stream, undefined, seen)])];
  return { stream, best: undefined, lost: lost.map(replicaSomewhere), missing, isPending: missing.length > 0 };
}

/** Among equal logs, prefers one that is intact, and then a voter. */
export function mostComplete(copies: readonly StreamCopy[]): StreamCopy | undefined {
  const rank = ({ isCorrupt, voters, replica }: StreamCopy) => (isCorrupt ? 0 : 2) + (voters.includes(replica) ? 1 : 0);
  return copies.toSorted((a, b) => b.term - a.term || b.endIndex - a.endIndex || rank(b) - rank(a))[0];
}
