/**
 * Recovers streams that have permanently lost a majority of their copies. Runs on the leader of `_meta`. Each step is
 * safe to repeat:
 * 1. Every node reports its copies, or the operator has named it as lost (`survey.ts`).
 * 2. The losses are compared with the operator's plan.
 * 3. All folders that haven't answered are excluded (`exclusion.ts`).
 * 4. The nodes report again, and each stream that is still within the plan resumes (`resumption.ts`).
 * A run lists and resumes a limited number of streams. The others need another plan.
 * @module
 */

import { IdRows } from "../../base/id-rows.ts";
import { invalidField } from "../../model/errors.ts";
import { beyondPlan, type Loss, newPlanHint, whyBeyondPlan } from "../../model/loss-plan.ts";
import { consumersName } from "../../model/stream-name.ts";
import { diskOf, type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import type { RecoveredStream, RecoveryReport, RecoveryRequest } from "../../routing/cluster-view.ts";
import type { StoredStream } from "../../wire/catalogue.ts";
import { type AdminContext, listed, notReady, rejected } from "../common/admin-context.ts";
import { type DiskHistory, readDiskHistory } from "./disk-history.ts";
import { excludeAllBut } from "./exclusion.ts";
import { byName, copyLeft, findLosses, type Losses, type LostMajority, nodeToRepair } from "./lost-copies.ts";
import {
  cannotRecover,
  completeDecisions,
  namesMax,
  notReported,
  resume,
  unfinished,
  unfinishedHint,
} from "./resumption.ts";
import { type Survey, survey } from "./survey.ts";

/** Time to wait for the recovered streams, and for each of them if there are very many. */
const recoveryMaxMs = 30_000;
const resumptionMaxMs = 3;
/** A lost stream takes about 3 KB until the response is sent. */
const defaultListedMax = 50_000;
/** Gossip may never find a node that died before this node started, so the wait for the named nodes needs a limit. */
const gossipMaxMs = 5_000;

/** The input that stays the same throughout a recovery. */
interface Recovery {
  readonly context: AdminContext;
  readonly named: readonly NodeId[];
  readonly history: DiskHistory;
  /** Streams that are created later are left out. */
  readonly catalogueEnd: number;
  /** The term in which this node leads `_meta`. */
  readonly term: number;
  readonly listedMax: number;
  /** Default: all streams. */
  readonly only?: IdRows | undefined;
}

interface Scan extends Survey, Losses {
  /** The lost streams beyond `listedMax`. */
  readonly unlisted: { count: number; first?: LostMajority; readonly missing: Set<NodeId> };
  /** The voters that any copy names. */
  readonly voters: ReadonlySet<ReplicaId>;
  readonly tookMs: number;
}

/** @throws {TailraceError} */
export async function recoverStreams(
  context: AdminContext,
  request: RecoveryRequest,
  listedMax = defaultListedMax,
): Promise<RecoveryReport> {
  const { lostNodes: named, accepted } = request;
  const { clusterId } = context.dependencies;
  if (typeof accepted === "object" && accepted.subject !== clusterId) {
    const why = `the plan is for another cluster than this one, ${clusterId}`;
    throw rejected(cannotRecover, why, "Check --server, or save a new plan with --save-plan");
  }
  const { term } = context.meta(cannotRecover);
  const history = await readDiskHistory(context.streams.meta.batches(0));
  const recovery = { context, named, history, catalogueEnd: context.streams.catalogue.end, term, listedMax };
  const first = await firstScan(recovery);
  // A plan has passed this check, and its nodes may have returned since.
  if (typeof accepted !== "object") checkNames(recovery, first);
  const epoch = Math.max(0, ...[...first.answers.values()].map(({ epochs }) => epochs?.required ?? 0));
  const facts = { clusterId, down: first.silent, epoch, unlisted: first.unlisted.count };
  const report = (streams: readonly RecoveredStream[]) => ({
    ...facts,
    streams,
    dataFolders: corruptFolders(streams, first),
  });
  const unchanged = report(listable(first.lost).map((loss) => rowOf(loss, false)));
  if (accepted === undefined) return unchanged;
  await completeDecisions(context, first.resumed);
  const needsOnlyRepairs = first.lost.every((loss) => !loss.stream.isDeleting && nodeToRepair(loss) !== undefined);
  if (needsOnlyRepairs && named.length === 0) return unchanged;

  const wasCarriedOut = accepted !== "any" && epoch > (accepted.epoch ?? epoch);
  if (wasCarriedOut && !hasUnfinished(recovery, first, accepted.losses)) return unchanged;
  checkComplete(recovery, first);
  const planned = accepted === "any" ? lossesOf(first.lost) : accepted.losses;
  // Another stream is listed in the place of each that was deleted since the plan. It is left for the next plan.
  const plannedIds = new Set(planned.map(({ id }) => id));
  const checked = lossesOf(first.lost).filter(({ id }) => first.unlisted.count === 0 || plannedIds.has(id));
  // rule plan-is-checked-first: a rejected plan must not have excluded any disk
  const why = whyBeyondPlan(planned, checked);
  if (why !== undefined) throw rejected(cannotRecover, why, `Nothing was changed. ${newPlanHint}`);
  // rule exclude-before-resuming
  await excludeAllBut(context, first, {
    knownDisks: knownDisks(recovery, first),
    checkLeads: () => checkLeads(recovery),
  });
  const { first: next } = first.unlisted;
  if (next === undefined) return report(await resumeStreams(recovery, first, planned));
  const only = new IdRows();
  for (const { stream } of first.lost) only.add(stream.id);
  // The last row tells clients that know no `unlisted` that streams are left.
  return report([...(await resumeStreams({ ...recovery, only }, first, planned)), rowOf(next, false)]);
}

/**
 * For a plan that has excluded its disks already: whether it was interrupted before all its streams had resumed.
 * @throws {TailraceError} The plan would give up disks or records that the cluster has got since.
 */
function hasUnfinished({ context }: Recovery, { lost, silent }: Scan, planned: readonly Loss[]): boolean {
  // A copy that has resumed has a later term than the plan allows. But a stream without a copy always has term 0.
  const isEmptiedAgain = (loss: LostMajority) => loss.stream.soleVoter?.replica === "" && copyLeft(loss) === undefined;
  const left = lossesOf(lost);
  const isUnfinished = left.length > 0 && beyondPlan(planned, left).length === 0 && !lost.some(isEmptiedAgain);
  if (isUnfinished) return true;
  const { observers = [] } = context.streams.catalogue.facts.chosen;
  const members = silent.filter((node) => context.voters().includes(node) || observers.includes(node));
  if (left.length === 0 && members.length === 0) return false;
  const now =
    members.length > 0
      ? `these members don't answer now: ${listed(members, namesMax)}`
      : "it doesn't cover the streams that are lost now";
  const hint = `Nothing was changed. Start the nodes that are down. Only if that is impossible: ${newPlanHint.toLowerCase()}`;
  throw rejected(cannotRecover, `this plan or a later one was already carried out, and ${now}`, hint);
}

function corruptFolders(streams: readonly RecoveredStream[], { answers }: Survey): Record<string, string> {
  const nodes = new Set(
    streams.flatMap(({ node = "", isCorrupt, corrupt }) => (isCorrupt ? [node, ...corrupt] : corrupt)),
  );
  return Object.fromEntries(
    [...answers].flatMap(([node, { dataFolder }]) => (dataFolder && nodes.has(node) ? [[node, dataFolder]] : [])),
  );
}

/** Repeats the scan until all running nodes have reported, and the copies have stopped changing. */
async function firstScan(recovery: Recovery): Promise<Scan> {
  const { context, named } = recovery;
  // Right after its start, gossip doesn't know all nodes yet.
  const isKnown = (node: NodeId) => context.members().some(({ id, state }) => id === node && state !== "suspect");
  await context.until(() => named.every((node) => isKnown(node) || isListed(context, node)), gossipMaxMs);
  let found = await scan(recovery, []);
  await context.until(async () => {
    if (found.late.length === 0 && !found.lost.some(({ isPending }) => isPending)) return true;
    found = await scan(recovery, found.silent);
    return false;
  });
  if (found.late.length > 0) throw notReported(found.late);
  return found;
}

/** Whether the catalogue lists the node as removed or as an observer. Gossip may have forgotten it. */
function isListed({ streams }: AdminContext, node: NodeId): boolean {
  const { removed, observers = [] } = streams.catalogue.facts.chosen;
  return removed.includes(node) || observers.includes(node);
}

/** @param decidedEnd The index of the catalogue after the last decision. A node must know whether it was chosen. */
async function scan(recovery: Recovery, absent: readonly NodeId[], decidedEnd = recovery.catalogueEnd): Promise<Scan> {
  const { context, named, history, catalogueEnd, listedMax, only } = recovery;
  const [lost, resumed]: [LostMajority[], StoredStream[]] = [[], []];
  const unlisted: Scan["unlisted"] = { count: 0, missing: new Set() };
  const voters = new Set<ReplicaId>();
  const { clock } = context.dependencies;
  const startMs = clock.monotonicMs();
  const scope = { named, absent, catalogueEnd: decidedEnd, only };
  const surveyed = await survey(context, scope, ({ answers, silent }, { start, end }) => {
    const { catalogue } = context.streams;
    const { lostDisks } = catalogue.facts.chosen;
    const streams = [];
    for (const { id } of catalogue.scan(start)) {
      if (id >= Math.min(end, catalogueEnd)) break;
      if (only?.has(id) ?? true) streams.push(catalogue.stream(id) ?? []);
    }
    const found = findLosses({
      streams: streams.flat(),
      answers,
      unnamed: silent.filter((node) => !named.includes(node)),
      history,
      isGivenUp: (replica) => named.includes(nodeOf(replica)) || lostDisks.includes(diskOf(replica)),
    });
    resumed.push(...found.resumed);
    for (const loss of found.lost) {
      // No other stream can resume before `_consumers`.
      if (lost.length < listedMax || loss.stream.creation.name === consumersName) lost.push(loss);
      else {
        unlisted.count += 1;
        unlisted.first ??= loss;
        // rule unlisted-streams-need-their-disks: the recovery would exclude a disk that the operator hasn't given up
        for (const node of loss.missing) unlisted.missing.add(node);
      }
    }
    for (const { copies } of answers.values())
      for (const copy of copies) for (const voter of copy.voters) voters.add(voter);
  });
  return { ...surveyed, lost: byName(lost), resumed, unlisted, voters, tookMs: clock.monotonicMs() - startMs };
}

/** Rejects a name that is probably a mistake: that of an unknown node, or of one that has lost no disk. */
function checkNames(recovery: Recovery, first: Scan): void {
  const { context, named } = recovery;
  const known = knownDisks(recovery, first);
  for (const node of named) {
    const member = context.members().find(({ id }) => id === node);
    // No log needs to name the disks of these nodes.
    if (member?.role === "observer" || isListed(context, node)) continue;
    const disks = known.filter((disk) => disk.startsWith(`${node}/`));
    if (disks.length === 0 && member === undefined)
      throw invalidField(
        "node_id",
        `no node "${node}" is known`,
        "Run the command without names to see the missing nodes",
      );
    const running = first.answers.get(node)?.disk;
    if (running === undefined || disks.some((disk) => disk !== running)) continue;
    const hint = "Name only nodes whose disks are permanently lost. For corrupt or repaired copies, leave the node out";
    throw rejected(cannotRecover, `node "${node}" is running and still has its data`, hint);
  }
}

/** The disks that any log names. A standalone node's voter has no node id. */
function knownDisks({ context, history }: Recovery, { voters }: Scan): string[] {
  const replicas = new Set([...context.metaVoters(), ...history.voters, ...voters]);
  return [...new Set([...replicas].filter((replica) => nodeOf(replica) !== "").map(diskOf))];
}

function checkComplete({ named }: Recovery, { silent, lost, unlisted }: Scan): void {
  // rule every-node-answers-or-is-named: its folder is about to be excluded, and may have the best copies
  const unnamed = new Set([
    ...silent.filter((node) => !named.includes(node)),
    ...lost.flatMap(({ missing }) => missing),
    ...unlisted.missing,
  ]);
  if (unnamed.size === 0) return;
  const why = `records may be on disks that don't run, of these nodes: ${listed([...unnamed].sort(), namesMax)}`;
  throw rejected(
    cannotRecover,
    why,
    "Nothing was changed. Start them with those disks. If the disks are lost, name the nodes too",
  );
}

/** Another leader may have run a recovery that admits other folders. */
function checkLeads({ context, term }: Recovery): void {
  if (context.meta(unfinished).term !== term)
    throw notReady(unfinished, "the leader of the cluster has changed", unfinishedHint);
}

/** Resolves when the planned streams have leaders, or need the operator. */
async function resumeStreams(recovery: Recovery, first: Scan, planned: readonly Loss[]): Promise<RecoveredStream[]> {
  const { context } = recovery;
  /** Each stream that was lost in any scan, as it was last seen. */
  const losses = new Map(first.lost.map((loss) => [loss.stream.id, loss]));
  let open = new Set(losses.keys());
  let obstacle: Error | undefined;
  let decidedEnd = recovery.catalogueEnd;
  const waitMaxMs = Math.max(recoveryMaxMs, resumptionMaxMs * losses.size) + 2 * first.tookMs;
  await context.until(async () => {
    // rule survey-after-exclusion: until then, the old majority of a stream could still commit
    const { late, silent, lost, resumed } = await scan(recovery, first.silent, decidedEnd);
    // rule missed-answer-decides-nothing: the node's copies would count as lost
    if (late.length > 0 || silent.some((node) => !first.silent.includes(node))) return false;
    checkLeads(recovery);
    for (const loss of lost) {
      // A copy that is resuming no longer shows what was lost.
      if (!loss.isPending || nodeToRepair(loss) || !losses.has(loss.stream.id)) losses.set(loss.stream.id, loss);
    }
    open = new Set(lost.map(({ stream }) => stream.id));
    // rule resume-only-within-plan: a copy may have been lost since the first survey
    const excess = new Set(beyondPlan(planned, lossesOf(lost)).map(({ id }) => id));
    const allowed = lost.filter(({ stream }) => !excess.has(stream.id));
    obstacle = await resume(context, allowed);
    if (allowed.some(({ isPending }) => !isPending)) decidedEnd = context.streams.catalogue.end;
    await completeDecisions(context, resumed);
    const needsOperator = (loss: LostMajority) =>
      loss.missing.length > 0 || nodeToRepair(loss) !== undefined || (excess.has(loss.stream.id) && !loss.isPending);
    return lost.every(needsOperator);
  }, waitMaxMs);
  if (obstacle !== undefined) throw obstacle;
  const kept = [...losses.values()].filter(
    ({ stream }) => context.streams.catalogue.stream(stream.id)?.isDeleting === false,
  );
  return kept.map((loss) => rowOf(loss, !open.has(loss.stream.id)));
}

/** A stream that is being deleted loses nothing. */
function listable(lost: readonly LostMajority[]): LostMajority[] {
  return lost.filter(({ stream }) => !stream.isDeleting);
}

/** A stream that needs a repair first is left alone. */
function lossesOf(lost: readonly LostMajority[]): Loss[] {
  const rows = listable(lost).map((loss) => rowOf(loss, false));
  return rows.flatMap(({ id, name, endOffset, term, isCorrupt }) =>
    isCorrupt ? [] : { id, stream: name, from: endOffset, term },
  );
}

function rowOf(loss: LostMajority, isRecovered: boolean): RecoveredStream {
  const { stream, missing } = loss;
  const [left, toRepair] = [copyLeft(loss), nodeToRepair(loss)];
  const node = toRepair ?? (left && nodeOf(left.replica));
  return {
    id: stream.id,
    name: stream.creation.name,
    node,
    endOffset: left?.endOffset ?? 0,
    term: left?.term ?? 0,
    lost: loss.lost.filter((other) => other !== node),
    corrupt: loss.corrupt.filter((other) => other !== node),
    missing,
    isRecovered,
    ...(!isRecovered && toRepair !== undefined && { isCorrupt: true }),
  };
}
