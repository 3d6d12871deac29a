/**
 * Derives the plan and the operator's next step from the response of `RecoverStreams`.
 * @module
 */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { shellWord } from "../../base/shell-word.ts";
import { counted } from "../../base/units.ts";
import { resumeHint } from "../../model/branch.ts";
import { earlierRepairHint, type LossPlan } from "../../model/loss-plan.ts";
import { repairStep } from "../../model/repair-advice.ts";
import type {
  RecoveredStream,
  RecoverStreamsRequestSchema,
  RecoverStreamsResponse,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { epochIn, planMessage } from "../../wire/recovery.ts";

export const lossNotices = [
  "Lost offsets are reused. Cursors, groups and subscriptions have moved back to match: do the same for readers that keep their own offset.",
  `A recovery pauses the retention and expiry of its streams. ${resumeHint}.`,
];

/** Undefined while nodes must be started or named, and if the cluster is too old for plans. */
export function planOf(preview: RecoverStreamsResponse, lostNodes: readonly string[]): LossPlan | undefined {
  const { clusterId, streams } = preview;
  if (clusterId === "" || unnamedIn(preview, lostNodes).length > 0) return undefined;
  const losses = streams
    .filter(({ corrupt }) => !corrupt)
    .map(({ streamId, stream, endOffset, lastTerm }) => ({
      id: toPosition(streamId, "stream_id"),
      stream,
      from: toPosition(endOffset, "end_offset"),
      term: toPosition(lastTerm, "last_term"),
    }));
  return { command: "cluster recover", subject: clusterId, lostNodes, losses, ...epochIn(preview) };
}

export function requestFor(plan: LossPlan): MessageInitShape<typeof RecoverStreamsRequestSchema> {
  // rule plan-does-not-accept-loss: a node that ignores the plan must change nothing
  return { lostNodeIds: [...plan.lostNodes], plan: planMessage(plan) };
}

/** The advice before a recovery. The last line is the next step. @param planFile The saved plan, if any. */
export function previewAdvice(preview: RecoverStreamsResponse, named: readonly string[], planFile?: string): string[] {
  const { streams, downNodeIds } = preview;
  if (streams.length === 0 && named.length === 0)
    return ["No stream has lost a majority of its copies.", 'Next: run "tailrace cluster status".'];
  const unnamed = unnamedIn(preview, named);
  const nodes = [...new Set([...named, ...unnamed])].sort();
  const [down, replaced] = [
    nodes.filter((id) => downNodeIds.includes(id)),
    nodes.filter((id) => !downNodeIds.includes(id)),
  ];
  const corrupt = corruptIn(streams);
  const lines = [
    streams.length === 0 && "No stream has lost a majority of its copies.",
    preview.unlisted > 0 &&
      `Not listed: ${counted(preview.unlisted, "more stream")} with a lost majority. This plan gives up their lost disks too, and later plans recover them.`,
    down.length > 0 &&
      `Down: ${down.join(", ")}. If a node's disk still exists, start the node with it instead. A recovery excludes their disks for good.`,
    replaced.length > 0 &&
      `On a new disk: ${replaced.join(", ")}. If an earlier disk still exists, go back to it instead. Otherwise leave the node running: it keeps its current disk.`,
    corrupt.length > 0 && `Corrupt copies on ${corrupt.join(", ")} don't count. A repair may save a part of them.`,
    streams.some((stream) => stream.corrupt) && `${earlierRepairHint}.`,
    streams.some(({ nodeId }) => nodeId === "") && "A stream without a copy starts again with no records.",
    streams.some(({ stream }) => stream === "_consumers") &&
      "_consumers holds the cursors, groups and subscriptions. List them after the recovery, and create the lost ones again.",
    "Nothing was changed.",
  ].filter((line) => line !== false);
  const condition = nodes.length === 0 ? "" : `only if the disks of ${nodes.join(", ")} are lost for good, `;
  const plan = `${condition}run "${planFile === undefined ? saveCommand(nodes) : `tailrace cluster recover --plan ${shellWord(planFile)}`}"`;
  // A corrupt copy may have records that the intact ones lack.
  const [node] = [...streams.flatMap(({ corrupt, nodeId }) => (corrupt ? nodeId : [])), ...corrupt];
  if (node === undefined) return [...lines, `Next: ${plan}.`];
  // A recovery leaves a stream alone if its best copy is corrupt.
  const instead = streams.every(({ corrupt }) => corrupt) && named.length === 0 ? "" : `. To do without, ${plan}`;
  const awaited = downNodeIds.filter((id) => !named.includes(id));
  const start =
    awaited.length === 0 ? "" : `start ${awaited.join(", ")}, whose copies may be intact. Only if that is impossible, `;
  return [...lines, `Next: ${start}${repairStep({ node, folder: folderOf(preview, node) })}${instead}.`];
}

/** The advice after a recovery. The last line is the next step. */
export function outcomeAdvice(outcome: RecoverStreamsResponse, plan: Pick<LossPlan, "lostNodes" | "losses">): string[] {
  const [{ streams, downNodeIds }, named] = [outcome, plan.lostNodes];
  // The recovery of a command that was killed goes on, and a repetition doesn't list its streams.
  const mayHaveRecovered = streams.some(({ recovered }) => recovered) || plan.losses.length > streams.length;
  const lines = [
    streams.length === 0 && "No stream was left to recover.",
    named.length > 0 && `The lost disks of ${named.join(", ")} can't rejoin the cluster.`,
    ...(mayHaveRecovered ? lossNotices : []),
  ].filter((line) => line !== false);
  const waiting = streams.filter(({ recovered }) => !recovered);
  const node = waiting.find(({ corrupt }) => corrupt)?.nodeId;
  if (node !== undefined) return [...lines, `Next: ${repairStep({ node, folder: folderOf(outcome, node) })}.`];
  if (waiting.length > 0) return [...lines, `Next: run "${saveCommand(named)}" for the streams that are left.`];
  const start =
    downNodeIds.length === 0
      ? ""
      : `start ${downNodeIds.join(", ")} with empty data folders, or other nodes instead. Then `;
  return [...lines, `Next: ${start}run "tailrace cluster status".`];
}

/** The nodes that must be started or named before a recovery. */
export function unnamedIn({ streams, downNodeIds }: RecoverStreamsResponse, named: readonly string[]): string[] {
  if (streams.length === 0 && named.length === 0) return [];
  const missing = new Set([...downNodeIds, ...streams.flatMap(({ missingNodeIds }) => missingNodeIds)]);
  return [...missing].filter((id) => !named.includes(id)).sort();
}

function corruptIn(streams: readonly RecoveredStream[]): string[] {
  return [...new Set(streams.flatMap(({ corruptNodeIds }) => corruptNodeIds))].sort();
}

function saveCommand(nodes: readonly string[]): string {
  return ["tailrace cluster recover", ...nodes, "--save-plan plan.json"].join(" ");
}

function folderOf({ dataFolders }: Pick<RecoverStreamsResponse, "dataFolders">, node: string): string | undefined {
  return dataFolders.find(({ nodeId }) => nodeId === node)?.path;
}
