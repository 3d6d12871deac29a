/**
 * Describes a repair and its losses to the operator.
 * @module
 */
import { counted } from "../base/units.ts";
import { resumeHint } from "../model/branch.ts";
import { compareObserversHint, otherFoldersHint } from "../model/loss-plan.ts";
import { consumersName } from "../model/stream-name.ts";
import { archiveFeature, snapshotsFeature } from "../wire/features.ts";
import { describeLoss } from "./check/finding.ts";
import { metaGroup } from "./check/streams-seen.ts";
import {
  assumesNoPeers,
  emptyPolicy,
  isChanged,
  isCorruptLog,
  type LogPlan,
  type RepairPlan,
  resumesInCluster,
  startingEmpty,
} from "./repair-plan.ts";
import { describeStream } from "./report.ts";

export function planLines(plan: RepairPlan): string[] {
  const { checked, correctsId, kind, takesOver, logs, catalogue } = plan;
  const isAlone = kind === "new cluster";
  const lines = renameLines(plan);
  if (isAlone) {
    lines.push(
      "cluster: this folder starts a new cluster with a new id, as the only voter of each of its streams. Data that only " +
        "other nodes had is lost, and nodes of the old cluster are rejected",
    );
    if (catalogue?.streams.length === 0)
      lines.push("warning: this folder has no streams. If its node was restarted empty, repair another folder instead");
    const others = checked.names.facts.chosen.observers?.filter((node) => node !== checked.id.id?.nodeId) ?? [];
    if (others.length > 0) lines.push(`observers: not asked. ${compareObserversHint(others.join(", "))}`);
  }
  if (assumesNoPeers(plan)) lines.push("cluster: no other voter was found, so this node goes on as the only one");
  if (plan.hasPeers && checked.journal?.isCorrupt)
    lines.push(
      "cluster: the node rejoins its other voters, and copies what they have, if a majority of all voters still has its votes. If it has no other voter, use --alone instead",
    );
  if (correctsId) lines.push("id: the wrong byte is corrected. Nothing is lost");
  if (checked.journal?.isCorrupt) {
    lines.push(
      "journal: rebuilt from the intact data. The content of the lost frames is gone: terms and votes, creations and " +
        "deletions of streams, trims, and any batches that are not in segments",
    );
  }
  if (kind !== "in place") lines.push("disk id: replaced, so that no node mistakes this folder for the old one");
  if (checked.journal?.isCorrupt && plan.hasPeers)
    lines.push(
      'votes: lost. A stream with two replicas has no majority afterwards, and needs "tailrace cluster recover"',
      "warning: if half of the voters or more have lost their journal or disk, the cluster gets no leader. Then keep all folders, " +
        `and continue with --alone on the most complete one. ${otherFoldersHint}`,
    );
  if (takesOver && !isAlone) lines.push("voters: a repair was interrupted. The new disk id replaces the old one");
  if (catalogue) {
    const { streams, index, old } = catalogue;
    const isIntact = old !== undefined && !isCorruptLog(old) && checked.journal?.isCorrupt !== true;
    lines.push(
      `catalogue (_meta): rebuilt from the remaining streams (${streams.length}). New streams get ids above ${index}. ` +
        "Access tokens are not kept" +
        (isIntact ? "" : ". Deleted streams may reappear, and streams that have no log here may be missing"),
    );
    if (plan.observers.length > 0)
      lines.push(
        `observers: the node starts once ${plan.observers.join(", ")} can be asked, and takes the lost changes from there`,
      );
    if (catalogue.facts.policy === emptyPolicy) {
      lines.push(
        'access policy: lost, with its blocks. Only administrators have access until you run "tailrace acl set"',
      );
    } else if (catalogue.facts.policy) {
      lines.push(
        `access policy: version ${catalogue.facts.policy.version} is the newest in this folder. Any later blocks are lifted, rules that were removed later return, and later changes of quotas are lost: ` +
          'check "tailrace acl show" and "tailrace quotas ls" before you let clients connect',
      );
    } else if (!isIntact)
      lines.push("access policy: none was found. If there was one, set it before you let clients connect");
  }
  for (const { group, base, recordedBase } of logs.map(({ log }) => log.known)) {
    // Without any state in the journal, only the log itself tells where its stream began.
    const isUnrecorded = checked.journal?.isCorrupt === true && !checked.journal.groups.has(group);
    const start = recordedBase?.offset ?? (isUnrecorded ? checked.names.streamFacts.get(group)?.logStart : undefined);
    if (start === undefined || start >= base.offset) continue;
    const offsets = `offsets ${start} to ${base.offset - 1}`;
    const outcome = checked.names.streamFacts.get(group)?.reaches(base.offset)
      ? "are in the archive"
      : "were trimmed, or are lost";
    lines.push(`${describeStream(checked, group)}: ${offsets} ${outcome}`);
  }
  for (const log of logs.filter(isChanged)) lines.push(logLine(plan, log));
  if (logs.some(dropsIntactRecords)) lines.push(saveIntactRecords);
  for (const group of startingEmpty(plan))
    lines.push(
      `${describeStream(checked, group)}: will be empty when the node starts${plan.observers.length > 0 ? ", unless an observer has it" : ""}`,
    );
  if (isAlone && startingEmpty(plan).length > 0) lines.push(`other folders: keep them. ${otherFoldersHint}`);
  for (const { id, fork } of catalogue?.streams ?? [])
    if (fork?.isDraft) lines.push(`${describeStream(checked, id)}: an incomplete fork, which the node deletes`);
  lines.push(...pauseLines(plan));
  return checked.names.features.has(archiveFeature) ? [...lines, ...archiveLines(plan)] : lines;
}

function pauseLines(plan: RepairPlan): string[] {
  const { catalogue, logs } = plan;
  if ((catalogue?.streams ?? logs.filter(({ outcome }) => outcome === "resumed")).length === 0) return [];
  const resumption =
    "only copies: the cluster resumes each once this node and all observers run. An observer's longer copy is used, and consumers move back";
  const which = catalogue ? "all streams" : "the streams that may lose records";
  // `mergeCatalogues` prefers an observer's entries, which have no branch.
  const unless = catalogue && plan.observers.length > 0 ? ", except those that an observer restores completely" : "";
  const pause = `retention and expiry: paused for ${which}${unless}. ${resumeHint}`;
  return [...(resumesInCluster(plan) ? [resumption] : []), pause];
}

/** Describes what a repair means for archived records. Only a stream's log lists them. */
function archiveLines({ checked, logs, catalogue, emptied, bare, kind }: RepairPlan): string[] {
  const lines: string[] = [];
  for (const plan of logs) {
    const { group, base, recordedBase } = plan.log.known;
    if (group === metaGroup || !(isChanged(plan) || kind !== "in place" || recordedBase !== undefined)) continue;
    const seen = checked.names.streamFacts.get(group);
    const listedEnd = plan.end && seen?.offsets?.endOffset;
    const firstOffset = listedEnd ?? seen?.logStart ?? 0;
    const endOffset = Math.max(base.offset, plan.end ? 0 : (seen?.offsets?.endOffset ?? 0));
    if (firstOffset >= endOffset) continue;
    const outcome =
      plan.end && seen?.list
        ? `the node lists them again. If an object is missing, reads fail there until you trim the stream to offset ${endOffset}, which deletes the earlier records too`
        : "they become unreachable";
    lines.push(
      `${describeStream(checked, group)}: the repaired log doesn't list offsets ${firstOffset} to ${endOffset - 1}. If ` +
        `they are archived, ${outcome}. Prefer another replica, a backup, or "tailrace archive salvage"`,
    );
  }
  if (catalogue !== undefined || emptied.length + bare.length > 0) {
    lines.push(
      "archive: archived records of a stream that is missing or empty after the repair become unreachable. " +
        '"tailrace archive salvage" copies them into new streams',
    );
  } else if (logs.some(({ lost }) => lost !== undefined)) {
    lines.push('archive: it may still have lost records. "tailrace archive salvage" copies them into new streams');
  }
  if (catalogue !== undefined && catalogue.facts.archiveId === undefined) {
    lines.push(
      'archive: its id is lost. To archive again, remove the object archive/owner, and run "tailrace archive adopt --force"',
    );
  } else if (kind === "new cluster") {
    lines.push(
      'archive: the new cluster only reads it. Once the old cluster is gone for good, run "tailrace archive adopt"',
    );
  }
  return lines;
}

/** Describes the renames, which are the first step of a repair. */
export function renameLines({ misplaced }: RepairPlan): string[] {
  return misplaced.flatMap(({ file, rightFile, isNameTaken }) => [
    ...(isNameTaken ? [`move ${rightFile} to quarantine: another file holds this segment`] : []),
    `rename ${file} to ${rightFile}`,
  ]);
}

const saveIntactRecords =
  "intact records after the corruption: unless another node has them, save them before the repair. A standalone node may serve them " +
  'with "tailrace read STREAM --from OFFSET". If it doesn\'t, stop the node: "tailrace inspect DIR --stream STREAM --batch N --json" prints one batch';

function dropsIntactRecords({ log, validLostBatches, outcome }: LogPlan): boolean {
  return validLostBatches > 0 && log.known.group !== metaGroup && outcome !== "refilled" && outcome !== "quarantined";
}

const refilled =
  "this replica has no vote until it has copied the lost batches from the others, and consumers keep their positions. " +
  'If no majority of the replicas is intact, start the node and run "tailrace cluster recover"';

function logLine(plan: RepairPlan, { log, end, lost, validLostBatches, outcome }: LogPlan): string {
  const parts: string[] = [];
  if (outcome === "quarantined")
    parts.push("the catalogue doesn't list this stream, so its whole log is moved to quarantine");
  else if (end === undefined) parts.push("nothing is kept");
  else parts.push(`batches ${log.known.base.index} to ${end.index - 1} are kept (offsets below ${end.offset})`);
  if (lost === undefined) parts.push("nothing is lost");
  else parts.push(`lost: ${describeLoss(lost)}`);
  if (validLostBatches > 0)
    parts.push(`moved to quarantine: ${counted(validLostBatches, "intact batch", "intact batches")}`);
  if (lost !== undefined && outcome === "refilled") parts.push(refilled);
  else if (end !== undefined && lost !== undefined) {
    const { streamFacts, features, closedInLoss } = plan.checked.names;
    const seen = streamFacts.get(log.known.group);
    if (seen && features.has(snapshotsFeature)) parts.push(seen.keptSnapshotText);
    if (closedInLoss.has(log.known.group)) parts.push("its close is lost, so the stream is open again");
    parts.push(`offsets from ${end.offset} on will be reused for new records`);
  }
  if (lost !== undefined && plan.checked.names.of(log.known.group) === consumersName && outcome !== "refilled")
    parts.push("cursors, groups and subscriptions revert or are lost: list them first if the node still serves them");
  return `${describeStream(plan.checked, log.known.group)}: ${parts.join("; ")}`;
}
