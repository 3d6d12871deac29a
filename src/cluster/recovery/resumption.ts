/**
 * Resumes streams that can't elect a leader. Runs on the leader of `_meta`. Each step is safe to repeat:
 * 1. The stream's consumers move back to the end of the copy that is left.
 * 2. `_meta` records the branch, which pauses the stream's retention, and names that copy.
 * 3. The node with the copy makes its replica the only voter (`placement/reconciler.ts`), and other nodes copy from it.
 * 4. `_meta` records that the decision was carried out.
 * A stream whose deletion was waiting for a leader is deleted instead.
 * @module
 */

import { IdRows } from "../../base/id-rows.ts";
import type { MetaChange } from "../../catalogue/change.ts";
import { TailraceError } from "../../model/errors.ts";
import { consumersName } from "../../model/stream-name.ts";
import type { StreamCopy } from "../../peer/copies.ts";
import type { NodeId } from "../../raft/types.ts";
import type { RepairedCopies, ResumeProgress } from "../../routing/cluster-changes.ts";
import type { Placement, StoredStream } from "../../wire/catalogue.ts";
import { otherReaders } from "../changes/feature-gate.ts";
import { type AdminContext, listed, notReady } from "../common/admin-context.ts";
import { type LostMajority, nodeToRepair, repairedLosses } from "./lost-copies.ts";
import { survey } from "./survey.ts";

export const cannotRecover = "Cannot recover streams";
export const unfinished = "Cannot finish the recovery";
export const unfinishedHint =
  'Run the command again. It omits the streams that are already recovered: "tailrace streams describe" shows their branches';
/** Maximum number of decisions in one batch of `_meta`. */
const decisionsMax = 500;
export const namesMax = 10;

/**
 * One round of the recovery of streams whose only copy a repair has shortened on `node`. The repair had the operator's
 * consent. The node repeats its request until no stream waits.
 * @throws {TailraceError}
 */
export async function resumeRepaired(context: AdminContext, { node, ids }: RepairedCopies): Promise<ResumeProgress> {
  // A new leader may not have applied all creations yet.
  const unknown = ids.filter((id) => id >= context.streams.catalogue.end);
  const streams = ids.flatMap((id) => context.streams.catalogue.stream(id) ?? []);
  const only = new IdRows();
  for (const id of ids) only.add(id);
  const copies = new Map<NodeId, StreamCopy[]>();
  const surveyed = await survey(context, { only }, (part, { start, end }) => {
    for (const [node, answer] of part.answers) {
      const wanted = answer.copies.filter(({ group }) => group >= start && group < end && only.has(group));
      copies.set(node, [...(copies.get(node) ?? []), ...wanted]);
    }
  });
  if (surveyed.late.length > 0) throw notReported(surveyed.late);
  const answers = new Map(
    [...surveyed.answers].map(([id, answer]) => [id, { ...answer, copies: copies.get(id) ?? [] }]),
  );
  const readers = otherReaders(context);
  const seen = context.members().flatMap(({ id, role }) => (role === "observer" && readers.includes(id) ? id : []));
  // rule repair-awaits-known-observers: one that gossip has forgotten may have the records that the repair has lost
  const observers = [...seen, ...(context.streams.catalogue.facts.chosen.observers ?? [])];
  const losses = repairedLosses({ streams, answers, node, observers });
  const obstacle = await resume(context, losses);
  if (obstacle !== undefined) throw obstacle;
  const waiting = new Set(losses.map(({ stream }) => stream.id));
  await completeDecisions(
    context,
    streams.filter(({ id }) => !waiting.has(id)),
  );
  return { waitingIds: [...waiting, ...unknown], missing: [...new Set(losses.flatMap(({ missing }) => missing))] };
}

export function notReported(nodes: readonly NodeId[]): TailraceError {
  const why = `these nodes are up, but have not reported all their copies: ${listed(nodes, namesMax)}`;
  return notReady(cannotRecover, why, "Run the command again in a few seconds. If a node hangs, restart it first");
}

/**
 * Takes steps 1 and 2 for the streams that don't have to wait.
 * @returns The error for which streams have to wait for `_consumers`, if any.
 */
export async function resume(
  context: AdminContext,
  losses: readonly LostMajority[],
): Promise<TailraceError | undefined> {
  const deleting = losses.filter(({ stream, missing }) => stream.isDeleting && missing.length === 0);
  const end = ({ stream }: LostMajority) =>
    context.committed(unfinished, context.streams.endDeletion(stream.id), unfinishedHint);
  for (let at = 0; at < deleting.length; at += decisionsMax)
    await Promise.all(deleting.slice(at, at + decisionsMax).map(end));
  const decisions = losses.flatMap((loss) => {
    const { stream, best, missing, isPending } = loss;
    if (nodeToRepair(loss) !== undefined) return [];
    if (best === undefined || missing.length > 0 || isPending || stream.isDeleting) return [];
    const { id, nodes, soleVoter: last } = stream;
    const soleVoter = { replica: best.replica, endIndex: best.endIndex, number: (last?.number ?? 0) + 1 };
    return [{ placement: { id, nodes, soleVoter }, endOffset: best.endOffset }];
  });
  const consumersId = context.streams.catalogue.idOf(consumersName);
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
      if (error instanceof TailraceError && error.code === "unavailable") return consumersUnavailable(error);
      throw error;
    }
    await record(context, some);
  }
  return undefined;
}

function consumersUnavailable(cause: TailraceError): TailraceError {
  const why = `their consumers must be moved back first, but "${consumersName}" is unavailable (${cause.why})`;
  return notReady(cannotRecover, why, "Run the command again, with a new plan if it asks for one");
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

function append(context: AdminContext, change: MetaChange): Promise<number> {
  return context.committed(unfinished, context.streams.meta.append(change), unfinishedHint);
}

/** Records that the decisions about these streams were carried out. */
export async function completeDecisions(context: AdminContext, streams: readonly StoredStream[]): Promise<void> {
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
