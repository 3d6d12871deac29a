/**
 * Formats the output of `tailrace cluster recover`: the streams that lost a majority of their copies, and the records
 * at risk.
 * @module
 */
import { resumeHint } from "../../model/branch.ts";
import type { RecoveredStream } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { columns } from "../common/table.ts";

const revertedSettings =
  "Changes of settings in the lost part revert too. So retention and expiry of these streams would be paused until you resume them.";

export const pauseNotice = `Retention and expiry of the recovered streams are paused. ${resumeHint}.`;

/** @param isDone Whether the loss was accepted. False for a dry run. */
export function recoveryText(
  streams: readonly RecoveredStream[],
  lostNodes: readonly string[],
  isDone: boolean,
): string {
  const nodes = lostNodes.join(", ");
  if (streams.length === 0 && nodes === "") {
    return "No stream has lost a majority of its copies to corruption, as far as the running nodes know.\nIf nodes are down, start them, or name those whose disks are permanently lost. If all copies are corrupt at the same record, repair them first.";
  }
  if (streams.length === 0) {
    const outcome = isDone
      ? "The loss is recorded: lost disks can't rejoin, lost nodes that are down are no longer voters, and deletions no longer wait for them."
      : "Nothing was changed. With --accept-loss, lost disks can't rejoin, lost nodes that are down stop being voters, and deletions stop waiting for them.";
    return `The loss of ${nodes} has not cost any stream a majority of its copies, apart from any that an earlier run has recovered.\n${outcome}`;
  }
  const rows = streams.map((stream) => [
    stream.stream,
    stream.nodeId === "" ? "none" : stream.nodeId,
    lossOf(stream),
    stream.lostNodeIds.join(", "),
    stateOf(stream, isDone),
  ]);
  const table = columns([["STREAM", "COPY LEFT", "MAY BE LOST", "LOST COPIES", "STATE"], ...rows]);
  return `${table}\n\n${adviceOn(streams, lostNodes, isDone)}`;
}

export function recoveryJson(recovery: RecoveredStream): object {
  const { stream, nodeId, endOffset, lostNodeIds, missingNodeIds, recovered, corrupt } = recovery;
  const copy = nodeId === "" ? null : { node: nodeId, endOffset: toPosition(endOffset, "end_offset") };
  return { stream, copy, lost: lostNodeIds, missing: missingNodeIds, recovered, ...(corrupt && { corrupt }) };
}

function lossOf({ nodeId, corrupt, endOffset }: RecoveredStream): string {
  if (corrupt) return "unknown";
  return nodeId === "" ? "all records" : `records from offset ${endOffset} on`;
}

function stateOf({ recovered, missingNodeIds, corrupt, nodeId }: RecoveredStream, isDone: boolean): string {
  if (recovered) return "accepts appends";
  if (missingNodeIds.length > 0) return `waiting for ${missingNodeIds.join(", ")}`;
  if (corrupt) return `waiting for a repair on ${nodeId}`;
  return isDone ? "not done yet" : "accepts no appends";
}

function adviceOn(streams: readonly RecoveredStream[], lostNodes: readonly string[], isDone: boolean): string {
  const lines: string[] = [];
  const isAnyEmpty = streams.some(({ nodeId, missingNodeIds }) => nodeId === "" && missingNodeIds.length === 0);
  if (isAnyEmpty) lines.push(`A stream without a copy ${isDone ? "was" : "would be"} recreated with no records.`);
  const isAnyCorrupt = streams.some(({ lostNodeIds }) => lostNodeIds.some((node) => !lostNodes.includes(node)));
  if ((isAnyEmpty || isAnyCorrupt) && !isDone) {
    lines.push(
      'Corrupt copies don\'t count, and would be deleted. If one may have more than the copy that is left, first stop its node, run "tailrace repair", and start it again.',
    );
  }
  if (streams.some(({ corrupt }) => corrupt)) {
    lines.push('A copy that is left is corrupt. Stop its node, run "tailrace repair", start it, and run this again.');
  }
  if (!isDone && streams.some(({ nodeId }) => nodeId !== "")) lines.push(revertedSettings);
  if (streams.some(({ stream }) => stream === "_consumers")) {
    lines.push(
      "_consumers holds the cursors, groups and subscriptions. List them after the recovery, and create the lost ones again.",
    );
  }
  const missing = [...new Set(streams.flatMap(({ missingNodeIds }) => missingNodeIds))].sort().join(", ");
  if (missing !== "") {
    lines.push(
      `Start ${missing}, which may have the records. If those disks are lost too, add those nodes to this command.`,
      "If such a node is running, the records may be on an earlier disk of it. If no such disk exists, add the node and leave it running: it keeps the copies that it has now.",
    );
  }
  if (!isDone && lostNodes.length === 0) {
    lines.push("Nothing was changed. To continue with the copies that are left, run this again with --accept-loss.");
  } else if (!isDone) {
    lines.push(
      `Nothing was changed. If the disks of ${lostNodes.join(", ")} are permanently lost, run this again with --accept-loss.`,
      `If a disk still exists, start its node on that disk instead, and ${isAnyCorrupt ? "run this again without its name" : "nothing is lost"}.`,
    );
  } else if (
    streams.some(({ recovered, missingNodeIds, corrupt }) => !recovered && !corrupt && missingNodeIds.length === 0)
  ) {
    lines.push("Not all streams accept appends yet. Run the command again in a few seconds.");
  } else if (streams.every(({ recovered }) => recovered)) {
    lines.push(
      "Streams with several replicas are now being copied to other nodes. See tailrace cluster status for the progress.",
    );
  }
  if (streams.some(({ recovered }) => recovered)) {
    lines.push(
      "Lost offsets are reused. Cursors, groups and subscriptions have moved back to match: do the same for readers that keep their own offset.",
      pauseNotice,
    );
  }
  return lines.join("\n");
}
