/**
 * Repairs a data folder. A repair deletes nothing, and can be run again after a kill at any step:
 * - Misplaced segments are renamed, and the folder is checked again.
 * - Data that is not kept is moved or copied to `aside/`. This step doesn't fix the corruption yet.
 * - The loss is recorded (`record-loss.ts`).
 * - If the journal is intact, each corrupt stream is truncated by the log's normal truncation code. If the stream
 *   has other voters, the log becomes a new replica first.
 * - If the journal is corrupt, or the folder needs a new disk id, the journaled batches are flushed to segments. A new
 *   journal and `id` file are written beside the old ones, and replace them. Moving the old journal to quarantine is
 *   the commit point.
 * - If the catalogue has no other voter, logs whose only voter was the folder's old disk get the new disk as voter. With
 *   `--alone`, this applies to all logs.
 *
 * `--new-disk-id` is for a copy of a node's folder. The original node may still be running, so the copy doesn't inherit
 * the original's role as a voter. If the original was the only voter, the copy starts a new cluster.
 * @module
 */

import { present } from "../base/assert.ts";
import { shellWord } from "../base/shell-word.ts";
import { counted } from "../base/units.ts";
import type { Disk, DiskReads } from "../host/disk.ts";
import { systemHash } from "../host/hash.ts";
import type { OfflineHost } from "../host/host.ts";
import { openToRepair, type RepairableFolder } from "../log/data-folder.ts";
import { shortenFile, writeSynced } from "../log/disk/files.ts";
import { type FolderId, makeId, writeId } from "../log/format/folder-id.ts";
import { membersFileName, peersMarkerName } from "../log/format/format.ts";
import { type Members, readMembers, writeMembers } from "../log/members-file.ts";
import { draftName, exchange, isExchangeOpen, writeDraft } from "../log/recovery/new-journal.ts";
import { keepRepaired, repairedIn } from "../log/repaired-marker.ts";
import { type BeginStep, unshownStep } from "../model/begin-step.ts";
import { newClusterId } from "../model/cluster-id.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import type { LossPlan } from "../model/loss-plan.ts";
import { groupOf } from "../replica/cluster-replicas.ts";
import { hexOf } from "../replica/core-batch.ts";
import { resumeLog } from "../replica/sole-voter.ts";
import { type CheckedFolder, checkFolder } from "./check/folder-check.ts";
import { metaGroup } from "./check/streams-seen.ts";
import { VotersSeen } from "./check/voters.ts";
import { flushLogs } from "./flush-logs.ts";
import { catalogueCheckpoint } from "./new-catalogue.ts";
import { formerDisks, plannedFolder, Quarantine } from "./quarantine.ts";
import { recordLoss } from "./record-loss.ts";
import { renameSegments } from "./rename-segments.ts";
import { countRepair, repairCountOf } from "./repair-count.ts";
import { planLines, renameLines } from "./repair-lines.ts";
import { checkWithinPlan, isCarriedOut } from "./repair-losses.ts";
import {
  assumesNoPeers,
  dropsBytes,
  isChanged,
  isNeeded,
  type LogPlan,
  losesUnflushed,
  type NewCatalogue,
  planRepair,
  type RepairPlan,
  type RepairRequest,
  withPolicy,
} from "./repair-plan.ts";
import { corruptionsIn, findingLines, isCorrupt, jsonOfCheck, startFirstLines } from "./report.ts";
import { consumersIdOf, isOwn, keptEndOf, rewindConsumers } from "./rewind-consumers.ts";
import { checkBootstrap } from "./small-files.ts";
import { repeatSoleVoter, takeOver } from "./take-over.ts";

export interface RepairOptions extends RepairRequest {
  readonly acceptLoss?: boolean;
  /** Accepts the losses that it lists. */
  readonly saved?: LossPlan | undefined;
  /** With `newDiskId`: the new node id. */
  readonly nodeId?: string;
  readonly step?: BeginStep;
}

const startHint = 'Next: start the node, and run "tailrace cluster status"';
const growHint =
  "Next: stop all other nodes, and move their data folders away, even those that were restarted empty: they belong to the old cluster, but keep them, because they may have other records. " +
  'Start this node, then the others with empty folders and with its address in --seeds, and run "tailrace cluster status"';
const newIdHint =
  "cluster: its id was lost. If it has observers, compare their folders first, and continue with the most complete one. Start all other nodes with empty folders";

export type Print = (lines: readonly string[]) => Promise<void>;

/**
 * Repairs a folder that the caller has locked.
 * @param host Its disk's `lock` method must succeed, even though the caller already holds the folder's lock.
 * @param print Gets a description of each step, and finally the outcome.
 */
export async function repairOn(host: OfflineHost, folder: string, options: RepairOptions, print: Print): Promise<void> {
  const { disk } = host;
  await checkBootstrap(disk, folder);
  if (await isExchangeOpen(disk, folder)) {
    const quarantine = await Quarantine.make(disk, folder);
    await exchange(disk, folder, () => quarantine.move("journal"));
  } else {
    // An earlier repair may have been interrupted before its commit point.
    await disk.remove(`${folder}/${draftName}`);
  }
  const quarantines: string[] = [];
  let step = await nextStep(host, folder, options, print);
  if (step.kind === "carried out") {
    const line = "this plan was already carried out, so there is nothing to repair";
    return await print([line, options.alone ? growHint : startHint]);
  }
  const isRenamed = step.kind === "renamed";
  // This terminates, because each round leaves fewer misplaced files.
  for (; step.kind === "renamed"; step = await nextStep(host, folder, options, print))
    quarantines.push(...step.quarantines);
  if (step.kind === "prepared") {
    const { plan, quarantine } = step;
    quarantines.push(quarantine.name);
    // The consent to an earlier repair was for the node that this folder no longer is.
    if (plan.kind === "new cluster" || options.newDiskId) await keepRepaired(disk, folder, []);
    if (plan.kind === "new cluster") await disk.remove(`${folder}/${membersFileName}`);
    if (plan.kind !== "in place") await exchange(disk, folder, () => quarantine.move("journal"));
    else if (plan.correctsId) await replaceId(disk, folder, plan.checked.id.bytes);
    const named = await applyThroughLog(host, folder, plan, print, options.step);
    if (named > 0) await print([`this node is now the only voter of ${counted(named, "stream")}`]);
    if (plan.kind === "new cluster") await disk.remove(`${folder}/${peersMarkerName}`);
    await confirm(disk, folder, options.step);
  } else if (!isRenamed) {
    // A repair that was killed may have been complete.
    if (options.saved?.losses.length) await countRepair(disk, folder);
    await print(["no corruption found: there is nothing to repair", startHint]);
    return;
  }
  await countRepair(disk, folder);
  const kept = quarantines.map((name) => `${folder}/${name}`).join(" and ");
  const catalogue = step.kind === "prepared" ? step.plan.catalogue : undefined;
  await print([
    ...(catalogue && !catalogue.clusterId && !options.alone ? [newIdHint] : []),
    `repaired: the folder is intact. ${kept === "" ? "Nothing was lost" : `Quarantined data is in ${kept}`}`,
    step.kind === "prepared" && options.alone ? growHint : startHint,
  ]);
}

type Step =
  | { readonly kind: "intact" }
  | { readonly kind: "carried out" }
  /** Segments were renamed, and the folder must be checked again. */
  | { readonly kind: "renamed"; readonly quarantines: readonly string[] }
  | { readonly kind: "prepared"; readonly plan: RepairPlan; readonly quarantine: Quarantine };

/** Checks the folder, and performs the first step of the resulting plan. */
async function nextStep(host: OfflineHost, folder: string, options: RepairOptions, print: Print): Promise<Step> {
  const { disk } = host;
  const voters = new VotersSeen();
  const visit = voters.visit.bind(voters);
  return await checkFolder(
    { path: folder, disk },
    { hash: systemHash, visit, alone: options.alone, step: options.step },
    async (checked): Promise<Step> => {
      const plan = await planFor(checked, options, disk);
      if (options.saved && isCarriedOut(plan, options.saved)) return { kind: "carried out" };
      if (!isNeeded(plan)) return { kind: "intact" };
      if (options.saved) checkWithinPlan(plan, options.saved);
      else if (!options.acceptLoss && isCorrupt(checked)) {
        throw new DataFolderError(
          `${folder} is corrupt`,
          `Run "tailrace repair ${shellWord(folder)}" to see what a repair would lose, then add --accept-loss to this command`,
        );
      }
      if (plan.misplaced.length > 0) {
        await print(renameLines(plan));
        return { kind: "renamed", quarantines: await renameSegments(disk, folder, systemHash, plan.misplaced) };
      }
      await print([...(plan.kind === "in place" ? startFirstLines(checked) : []), ...planLines(plan)]);
      const id = plan.kind !== "in place" ? newId(host, checked, options) : undefined;
      const quarantine = await prepare(host, folder, plan, { voters, id, step: options.step });
      if (id && options.newDiskId) await print([`node id: ${id.nodeId}`]);
      return { kind: "prepared", plan, quarantine };
    },
  );
}

/** The steps before the commit point: quarantines the dropped data, and writes the new journal if one is needed. */
async function prepare(
  host: OfflineHost,
  folder: string,
  plan: RepairPlan,
  { voters, id, step = unshownStep }: { voters: VotersSeen; id: FolderId | undefined; step: BeginStep | undefined },
): Promise<Quarantine> {
  const { disk } = host;
  const { checked, logs } = plan;
  const quarantine = await Quarantine.make(disk, folder);
  await quarantine.write("report.json", [
    new TextEncoder().encode(`${JSON.stringify(jsonOfCheck(checked, 0), undefined, 2)}\n`),
  ]);
  await quarantine.copyFrom("id", 0);
  for (const log of logs.filter((one) => dropsBytes(plan, one))) {
    await quarantine.takeDropped(log, plan.kind === "in place");
    for (const { file, position } of log.log.excess) await shortenFile(disk, `${folder}/${file}`, position);
  }
  if (plan.catalogue?.old) await quarantine.copyLog(plan.catalogue.old);
  if (plan.catalogue && plan.observers.length > 0)
    await writeMembers(disk, folder, systemHash, awaitingObservers(plan, plan.catalogue));
  if (id) {
    // Without a journal, the next run would find the new catalogue after a kill, and take its voter for another node.
    if (assumesNoPeers(plan)) await quarantine.write(`${plannedFolder}/id`, [writeId(id, systemHash)]);
    const catalogue = checkpointOf(host, plan, id.diskId);
    const logs = await flushLogs(disk, plan, {
      voters,
      hash: systemHash,
      catalogue,
      countDone: step("flushing streams", plan.logs.length),
    });
    const packs = checked.journal?.hasTable === true || checked.names.facts.features.includes("packed_streams");
    await writeDraft(disk, folder, systemHash, { id, logs, packs });
  }
  return quarantine;
}

/** Makes the node compare its rebuilt catalogue with those of the observers (`cluster/start/refill-catalogue.ts`). */
function awaitingObservers({ checked, members, observers }: RepairPlan, catalogue: NewCatalogue): Members {
  const { index, old } = catalogue;
  const { laterChanges, deleted, changedEnd } = checked.names;
  const gapEnds = old?.findings.flatMap(({ kind, lost }) =>
    kind === "damage" ? (lost?.endIndex ?? old.knownEnd.index) : [],
  );
  // A catalogue that is rebuilt twice still lacks what the first repair has lost.
  const from = members?.rebuilt ?? {
    intactEnd: (checked.names.lacksPages ? undefined : old?.end?.index) ?? old?.known.base.index ?? 0,
    end: checked.journal?.isCorrupt || !gapEnds ? undefined : Math.max(changedEnd, ...gapEnds),
    laterChanges: [...laterChanges],
    deleted: [...deleted].filter((id) => laterChanges.has(id)),
  };
  const clusterId = hexOf(present(catalogue.clusterId, "observers are asked only if the cluster is known"));
  return { clusterId, isSoleVoter: true, observers, rebuilt: { ...from, index } };
}

/** The first checkpoint of a rebuilt catalogue. */
function checkpointOf(
  { clock, random }: OfflineHost,
  { catalogue, logs, emptied, observers }: RepairPlan,
  diskId: Uint8Array,
  generation = 0,
): Uint8Array | undefined {
  const nowMicros = clock.nowMicros();
  const clusterId = Buffer.from(newClusterId(nowMicros, random.bytes(16)), "hex");
  const resumed = logs.flatMap(({ log, outcome }) => (outcome === "resumed" ? log.known.group : []));
  const undecided = new Set(observers.length > 0 ? [...resumed, ...emptied] : []);
  const options = { hash: systemHash, nowMicros, clusterId, undecided };
  return catalogue && catalogueCheckpoint(catalogue, { diskId, generation }, options);
}

/** A new disk id and checksum key. A copied folder also gets a new node id. */
function newId({ random }: OfflineHost, { id }: CheckedFolder, { newDiskId, nodeId }: RepairOptions): FolderId {
  const made = makeId(random, nodeId);
  return newDiskId || !id.id ? made : { ...made, nodeId: id.id.nodeId };
}

/** Replaces the corrupt `id` file. */
async function replaceId(disk: Disk, folder: string, bytes: Uint8Array): Promise<void> {
  await writeSynced(disk, `${folder}/id.new`, [bytes]);
  await disk.rename(`${folder}/id.new`, `${folder}/id`);
  await disk.syncFolder(folder);
}

/**
 * Opens the folder as a node does, records the branches, rewinds consumers, truncates logs, changes voters, and stops cleanly. Returns the
 * number of logs with a new voter.
 */
async function applyThroughLog(
  host: OfflineHost,
  folder: string,
  plan: RepairPlan,
  print: Print,
  step?: BeginStep,
): Promise<number> {
  const open = () => openToRepair({ ...host, path: folder, hash: systemHash });
  let opened = await open();
  const truncate = async (logs: readonly LogPlan[]) => {
    if (plan.kind !== "in place") return;
    await truncateLogs(opened, plan, logs);
    // Recovery doesn't list a segment that is corrupt above the flushed position, so its kept part can't be read yet.
    if (!logs.some(losesUnflushed)) return;
    await opened.close();
    opened = await open();
  };
  try {
    const consumersId = consumersIdOf(plan);
    // Only a corrupt catalogue makes a log an orphan, so orphans go before the catalogue is rebuilt.
    const isFirst = ({ log, outcome }: LogPlan) => outcome === "quarantined" || log.known.group === metaGroup;
    const streams = plan.logs.filter((one) => !isFirst(one));
    await truncate(plan.logs.filter(isFirst));
    // rule branch-before-truncation: otherwise a killed repair would leave an intact log that is silently shorter
    await recordBranches(host, opened, plan);
    const own = plan.logs.filter((one) => isChanged(one) && isOwn(opened, plan, one.log.known.group));
    await truncate(streams.filter(({ log }) => log.known.group === consumersId));
    for (const line of await rewindConsumers(opened, plan)) await print([line]);
    await truncate(streams.filter(({ log }) => log.known.group !== consumersId));
    // rule truncated-log-keeps-vote
    if (plan.kind === "in place") for (const { log } of own) await keepVote(opened, plan, log.known.group);
    return await takeOver(opened, plan.formerDisks, plan.kind === "new cluster", step);
  } finally {
    await opened.close();
  }
}

/** A rebuilt catalogue has the branches in its checkpoint. A new journal begins with that checkpoint. */
async function recordBranches(host: OfflineHost, folder: RepairableFolder, plan: RepairPlan): Promise<void> {
  const hasObservers = plan.observers.length > 0;
  if (plan.catalogue) {
    const checkpoint =
      plan.kind === "in place" && checkpointOf(host, plan, folder.diskId, folder.log(metaGroup)?.generation);
    if (checkpoint) await folder.log(metaGroup)?.install(checkpoint);
    if (!hasObservers) return;
  }
  // After a lost journal, only the opened folder knows the voters of some logs.
  const ends = plan.logs
    .filter(({ outcome, log }) => outcome === "resumed" && isOwn(folder, plan, log.known.group))
    .map(({ log: { known }, end }) => [known.group, keptEndOf(plan, known.group, end?.offset)] as const);
  await recordLoss(folder, new Map(ends), { disk: host.disk, path: plan.checked.path, hasObservers });
}

/** The lost batches of a log may include the one that made this folder its only voter. */
async function keepVote(folder: RepairableFolder, plan: RepairPlan, group: number): Promise<void> {
  const kept = folder.log(group);
  if (kept !== undefined) return await repeatSoleVoter(kept);
  const stream = plan.checked.names.catalogue.get(group);
  if (stream === undefined || plan.catalogue || !isOwn(folder, plan, metaGroup)) return;
  // The node would create the log with the voters of the stream's creation, and in its first term. An observer's longer
  // copy of that term would then stop the leader.
  const { log, made } = folder.create(groupOf(stream));
  const knownTerm = plan.checked.journal?.groups.get(group)?.state.vote.term ?? 0;
  await Promise.all([made, resumeLog(log, { diskId: folder.diskId, generation: 0 }, { knownTerm })]);
  log.detach();
}

/** Truncates or removes each changed log according to its plan. The dropped data must be in quarantine already. */
async function truncateLogs(folder: RepairableFolder, plan: RepairPlan, logs: readonly LogPlan[]): Promise<void> {
  for (const { log, end, inSegments, lost } of logs.filter(isChanged)) {
    const { group } = log.known;
    if (folder.peek(group) === undefined) continue;
    // Other voters count on the batches that this replica acknowledged. If the shorter log kept its name, it could
    // help to elect a leader that lacks them.
    const isShared = group !== metaGroup && !isOwn(folder, plan, group);
    if (end === undefined || inSegments === undefined) {
      const stream = plan.checked.names.catalogue.get(group);
      await (isShared && stream ? folder.rebuild(groupOf(stream)) : folder.remove(group));
    } else if (lost !== undefined || log.excess.length === 0) {
      // rule shortened-replica-is-new
      if (isShared) await folder.nextGeneration(group);
      await folder.truncateCorrupt(group, inSegments);
    }
  }
}

/** Checks that the repair has left no corruption. */
async function confirm(disk: Disk, folder: string, step?: BeginStep): Promise<void> {
  await checkFolder({ path: folder, disk }, { hash: systemHash, step, takeFaultless() {} }, async (checked) => {
    if (!isCorrupt(checked)) return;
    const lines = corruptionsIn(checked).flatMap((one) => findingLines(checked, one));
    throw new Error(`the folder is still corrupt after the repair: ${lines.join("; ")}`);
  });
}

/** @throws {DataFolderError} The `id` file is beyond repair. */
export async function planFor(checked: CheckedFolder, request: RepairRequest, disk: DiskReads): Promise<RepairPlan> {
  const { id, path: folder } = checked;
  if (id.id) {
    const disks = await formerDisks(disk, folder, id.id, systemHash);
    const names = await disk.list(folder);
    // rule lost-journal-keeps-peers: otherwise the folder would become a cluster of its own
    const [members, hadPeers] = [await readMembers(disk, folder, systemHash), !!names?.includes(peersMarkerName)];
    const plan = planRepair(checked, request, {
      disks,
      members,
      hadPeers,
      repairCount: await repairCountOf(disk, folder),
      waiting: new Set(await repairedIn(disk, folder)),
    });
    return names?.includes("policy") ? withPolicy(plan) : plan;
  }
  const what = `${folder}/id is corrupt and can't be repaired: the journal can't be read without it`;
  throw new DataFolderError(what, "Restore this file from a copy of the same folder");
}
