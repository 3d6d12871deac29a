/**
 * `tailrace cluster recover`.
 * @module
 */

import type { NodeClient } from "../../client/index.ts";
import {
  lossNotices,
  outcomeAdvice,
  planOf,
  previewAdvice,
  requestFor,
  unnamedIn,
} from "../../cluster/diagnosis/recovery.ts";
import { type LossPlan, lossWords } from "../../model/loss-plan.ts";
import type { RecoveredStream, RecoverStreamsResponse } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResults } from "../common/output.ts";
import { type PlanOptions, printPreview, readPlan, savePlan } from "../common/plan-file.ts";
import { columns } from "../common/table.ts";

interface RecoverOptions extends ClientOptions, PlanOptions {
  readonly acceptLoss?: boolean;
}

type Recovering = Pick<NodeClient["cluster"], "recoverStreams">;

const progressEveryMs = 15_000;
const olderNode = "a node runs an older version, which has no plans. Upgrade all running nodes first.";

/** Resolves with the exit code, which is `failed` if no plan could be saved, or a stream is not recovered. */
export function recoverStreams(lostNodeIds: string[], options: RecoverOptions): Promise<number> {
  if (options.plan !== undefined && lostNodeIds.length > 0)
    throw new CommandError("With --plan, name no nodes: the plan has their names.", exitCodes.usage);
  const plan = options.plan === undefined ? undefined : readPlan(options.plan, "cluster recover");
  return withCluster(options.server, async (client) => {
    const cluster: Recovering = { recoverStreams: (request) => withProgress(client.cluster.recoverStreams(request)) };
    if (plan === undefined) return await (options.acceptLoss ? acceptLoss : preview)(cluster, lostNodeIds, options);
    const outcome = await cluster.recoverStreams(requestFor(plan));
    if (outcome.clusterId === "") throw new CommandError(`Cannot carry out the plan: ${olderNode}`);
    return await printOutcome(outcome, plan, options);
  });
}

/** Among a million streams, a call takes minutes. */
async function withProgress<T>(call: Promise<T>): Promise<T> {
  let waitedS = 0;
  const timer = setInterval(() => {
    waitedS += progressEveryMs / 1000;
    notice(`the cluster is still checking the copies of its streams, after ${waitedS} s`);
  }, progressEveryMs);
  return await call.finally(() => clearInterval(timer));
}

async function preview(cluster: Recovering, lostNodeIds: string[], options: RecoverOptions): Promise<number> {
  const found = await cluster.recoverStreams({ lostNodeIds });
  const plan = planOf(found, lostNodeIds);
  const file = plan && options.savePlan !== undefined ? await savePlan(options.savePlan, plan) : undefined;
  await printPreview(options, found.streams.map(jsonOf), textOf(found, false, previewAdvice(found, lostNodeIds, file)));
  if (plan !== undefined || options.savePlan === undefined) return exitCodes.ok;
  const why = found.clusterId === "" ? olderNode : `first start or name ${unnamedIn(found, lostNodeIds).join(", ")}.`;
  throw new CommandError(`No plan was saved: ${why}`);
}

/** Prints the plan first, because the answer to the recovery may be lost. */
async function acceptLoss(cluster: Recovering, lostNodeIds: string[], options: RecoverOptions): Promise<number> {
  const found = await cluster.recoverStreams({ lostNodeIds });
  const plan = planOf(found, lostNodeIds);
  if (plan === undefined && found.clusterId !== "") {
    await printResults(options, found.streams.map(jsonOf), textOf(found, false, previewAdvice(found, lostNodeIds)));
    throw new CommandError(`Cannot recover streams: first start or name ${unnamedIn(found, lostNodeIds).join(", ")}.`);
  }
  for (const loss of plan?.losses ?? []) notice(`giving up ${lossWords(loss)} of ${JSON.stringify(loss.stream)}`);
  const outcome = await cluster.recoverStreams(plan ? requestFor(plan) : { lostNodeIds, acceptLoss: true });
  return await printOutcome(outcome, plan ?? { lostNodes: lostNodeIds, losses: [] }, options);
}

async function printOutcome(
  outcome: RecoverStreamsResponse,
  plan: Pick<LossPlan, "lostNodes" | "losses">,
  options: RecoverOptions,
): Promise<number> {
  const { streams } = outcome;
  await printResults(options, streams.map(jsonOf), textOf(outcome, true, outcomeAdvice(outcome, plan)));
  if (options.json && (plan.losses.length > 0 || streams.some(({ recovered }) => recovered)))
    for (const line of lossNotices) notice(line);
  return streams.every(({ recovered }) => recovered) ? exitCodes.ok : exitCodes.failed;
}

function textOf({ streams }: RecoverStreamsResponse, isDone: boolean, advice: readonly string[]): string {
  const rows = streams.map((stream) => [
    stream.stream,
    stream.nodeId || "none",
    stream.corrupt ? "unknown" : lossWords({ from: toPosition(stream.endOffset, "end_offset") }),
    stream.lostNodeIds.join(", ") || "-",
    stateOf(stream, isDone),
  ]);
  const table =
    rows.length === 0 ? [] : [columns([["STREAM", "COPY LEFT", "MAY BE LOST", "LOST COPIES", "STATE"], ...rows]), ""];
  return [...table, ...advice].join("\n");
}

function stateOf({ recovered, missingNodeIds, corrupt, nodeId }: RecoveredStream, isDone: boolean): string {
  if (recovered) return "recovered";
  if (missingNodeIds.length > 0) return `waiting for ${missingNodeIds.join(", ")}`;
  if (corrupt) return `waiting for a repair on ${nodeId}`;
  return isDone ? "not done yet" : "accepts no appends";
}

function jsonOf(recovery: RecoveredStream): object {
  const { stream, nodeId, endOffset, lostNodeIds, missingNodeIds, recovered, corrupt } = recovery;
  const copy = nodeId === "" ? null : { node: nodeId, endOffset: toPosition(endOffset, "end_offset") };
  return { stream, copy, lost: lostNodeIds, missing: missingNodeIds, recovered, ...(corrupt && { corrupt }) };
}
