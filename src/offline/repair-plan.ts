/**
 * Decides what a repair does to a folder, and to each of its logs. The module is pure.
 * @module
 */
import { sameBytes } from "../base/bytes.ts";
import type { Members } from "../log/members-file.ts";
import type { SegmentPosition } from "../log/state/group-state.ts";
import type { LogPosition } from "../log/state/types.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { lifetimeOf } from "../model/lifetime.ts";
import { skippedIndexes } from "../model/rebuilt-index.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { createdStateOf } from "../replica/checkpoints.ts";
import { bytesOf } from "../replica/core-batch.ts";
import type { CatalogueFacts, StoredStream } from "../wire/catalogue.ts";
import type { StoredReplica } from "../wire/checkpoint.ts";
import { hasOtherVoters, isOwnLog, isSuccessor, votersIn } from "../wire/own-log.ts";
import type { Lost } from "./check/finding.ts";
import type { CheckedFolder } from "./check/folder-check.ts";
import type { CheckedJournal } from "./check/journal-check.ts";
import type { CheckedLog } from "./check/log-check.ts";
import type { Misplaced } from "./check/misplaced.ts";
import { metaGroup } from "./check/streams-seen.ts";

/**
 * - `in place`: the folder keeps its journal and its disk id.
 * - `new disk`: the journal is rebuilt, and the folder gets a new disk id.
 * - `new cluster`: the folder also leaves its cluster, and becomes the only voter of all its logs.
 */
export type RepairKind = "in place" | "new disk" | "new cluster";

/**
 * - `kept`: the log loses no batch.
 * - `refilled`: it may lose batches, and copies them from its stream's voters.
 * - `resumed`: it may lose batches that no other voter has, and its stream goes on without them.
 * - `quarantined`: its stream is no longer in the catalogue.
 */
export type LogOutcome = "kept" | "refilled" | "resumed" | "quarantined";

/**
 * - `kept`: the catalogue's log stays, and is planned like any other log. Peers refill the batches that it loses.
 * - `rebuilt`: a new catalogue is written from the remains of the old one, and from the streams' logs.
 * - `rebuilt for a new cluster`: the new catalogue also drops the cluster's id and the placements.
 * - `needs peers`: the repair fails, because the running node must first copy the catalogue from the other voters.
 */
type CatalogueOutcome = "kept" | "rebuilt" | "rebuilt for a new cluster" | "needs peers";

/** The plan for one log. */
export interface LogPlan {
  readonly log: CheckedLog;
  readonly outcome: LogOutcome;
  /** End of the log after the repair; `undefined` if all of it is quarantined. */
  readonly end: LogPosition | undefined;
  /** End of the kept batches that are in segments; `undefined` if there are none. */
  readonly inSegments: SegmentPosition | undefined;
  /** Batches that the log loses, if any. */
  readonly lost: Lost | undefined;
  /** How many of the lost batches are valid. They are quarantined. */
  readonly validLostBatches: number;
}

/** A rebuilt catalogue. */
export interface NewCatalogue {
  /** The remains of the old catalogue, which are copied to quarantine. */
  readonly old: CheckedLog | undefined;
  /** First index of the new catalogue's log. It is above all existing stream ids. */
  readonly index: number;
  readonly offset: number;
  readonly term: number;
  /** Lower bound for the append time of the new checkpoint. */
  readonly sinceMicros: number;
  readonly streams: readonly StoredStream[];
  /** Ids of the streams whose logs are lost completely. */
  readonly emptied: readonly number[];
  /** The next offsets of the other streams, by id. */
  readonly ends: ReadonlyMap<number, number>;
  readonly clusterId: Uint8Array | undefined;
  readonly settings: VersionedSettings | undefined;
  /** The archive's id stays when the cluster gets a new id, so that the new cluster can adopt the archive. */
  readonly facts: Omit<CatalogueFacts, "clusterId">;
}

/** What a folder knows outside its journal and logs. */
interface FolderFiles {
  readonly members: Members | undefined;
  /** How many repairs were completed. */
  readonly repairCount: number;
  /** The node has met another voter. Only the folders of earlier releases lack `members`. */
  readonly hadPeers: boolean;
  /** The disk ids that the folder had before earlier repairs. */
  readonly disks: readonly Uint8Array[];
  /** The streams whose only copy an earlier repair has shortened, and that the cluster has yet to resume. */
  readonly waiting: ReadonlySet<number>;
}

/** The part of a plan that concerns the whole folder. */
interface FolderPlan extends Pick<FolderFiles, "waiting" | "members" | "repairCount"> {
  readonly checked: CheckedFolder;
  readonly kind: RepairKind;
  /**
   * The folder's previous disk ids. If a log's only voter is on one of these disks, the current disk replaces it as
   * voter. Empty with `--new-disk-id`: the folder is then a copy, and the previous ids belong to the original.
   */
  readonly formerDisks: readonly Uint8Array[];
  /**
   * Some logs still have one of `formerDisks` as their only voter, because an earlier repair was interrupted after it
   * changed the disk id.
   */
  readonly takesOver: boolean;
  /** The catalogue has other voters after the repair. */
  readonly hasPeers: boolean;
  /** The observers of a sole voter. They may have the batches that this folder loses, so the node asks them at its start. */
  readonly observers: readonly string[];
}

/** A folder's logs, compared with its catalogue. */
interface Inventory {
  /** The catalogue's log. */
  readonly meta: CheckedLog | undefined;
  /** The catalogue's log or the journal is corrupt. */
  readonly isCatalogueCorrupt: boolean;
  /** All logs except those of deleted streams. */
  readonly living: readonly CheckedLog[];
  /** The id of the newest living log with each name. */
  readonly newestOf: ReadonlyMap<string | undefined, number>;
}

export interface RepairPlan extends FolderPlan {
  /** These files are renamed first. Then the folder is checked again. */
  readonly misplaced: readonly Misplaced[];
  /** The repair corrects one corrupt byte in the `id` file. */
  readonly correctsId: boolean;
  /** The plans of all logs, changed or not. */
  readonly logs: readonly LogPlan[];
  /** Set if the catalogue is rebuilt. In that case, `logs` doesn't include the catalogue. */
  readonly catalogue: NewCatalogue | undefined;
  /** Streams in the catalogue whose logs are lost completely. The node recreates them as empty streams. */
  readonly emptied: readonly number[];
  /** Streams for which this folder has only batch 0, because their replicas were on other nodes. */
  readonly bare: readonly number[];
}

/** Changes that the user can request even if nothing is corrupt. */
export interface RepairRequest {
  /** Give the folder a new disk id and node id. */
  readonly newDiskId?: boolean;
  /** Take the folder out of its cluster. That also changes its disk id. */
  readonly alone?: boolean;
}

/**
 * Plans a repair.
 * @throws {DataFolderError} Only other nodes can repair the catalogue.
 */
export function planRepair(checked: CheckedFolder, request: RepairRequest, files: FolderFiles): RepairPlan {
  const folder = planFolder(checked, request, files);
  const inventory = inventoryOf(checked);
  const { meta, living, newestOf } = inventory;
  const logs = checked.logs.map((log) => planLog(folder, log, isOrphan(checked, inventory, log)));
  const kept = new Set(logs.filter(({ end }) => end !== undefined).map(({ log }) => log.known.group));
  const emptied = emptiedStreams(folder, kept, newestOf);
  const plan = { ...folder, misplaced: checked.misplaced, correctsId: checked.id.finding !== undefined, emptied };
  const streamLogs = logs.filter(({ log }) => log !== meta);

  switch (catalogueOutcome(folder, inventory, logs)) {
    case "kept":
      return { ...plan, logs, catalogue: undefined, bare: [] };
    case "rebuilt":
      return { ...plan, logs: streamLogs, catalogue: newCatalogue(folder, meta, kept, emptied), bare: [] };
    case "rebuilt for a new cluster": {
      const catalogue = forNewCluster(newCatalogue(folder, meta, kept, emptied));
      const bare = living.filter((log) => isBare(log, checked.journal)).map(({ known }) => known.group);
      return { ...plan, logs: streamLogs, catalogue, bare };
    }
    case "needs peers":
      throw repairedByOthers(checked);
  }
}

function planFolder(checked: CheckedFolder, request: RepairRequest, files: FolderFiles): FolderPlan {
  const { disks: former, waiting, members, repairCount, hadPeers } = files;
  const { id, journal, names } = checked;
  const isJournalLost = journal?.isCorrupt === true;
  const own = [...(id.id ? [id.id.diskId] : []), ...former];
  const metaState = journal?.groups.get(metaGroup)?.state;
  // A lost frame may have added the other voters. An earlier repair may have left the catalogue to them.
  const mayHaveLostVoters = isJournalLost || (metaState === undefined && checked.logs.length > 0);
  const isShared =
    (mayHaveLostVoters && (members ? !members.isSoleVoter : hadPeers)) ||
    (metaState !== undefined && isSuccessor(metaState)) ||
    votersOf(checked).some(({ diskId }) => !own.some((disk) => sameBytes(disk, diskId)));
  const formerDisks = request.newDiskId ? [] : isJournalLost ? own : former;
  const takesOver = !isJournalLost && journal !== undefined && hasVoterOf(journal, formerDisks);
  const plan = { checked, formerDisks, takesOver, waiting, members, repairCount, observers: [] };
  // `newDiskId` is for a copy of a node's folder, and the original node may still be running. If the original is the
  // only voter, the copy must start a new cluster. Otherwise the copy stays in the cluster, but doesn't inherit the
  // original's role as a voter.
  if (request.alone || (request.newDiskId && !isShared)) return { ...plan, kind: "new cluster", hasPeers: false };
  const kind = isJournalLost || request.newDiskId ? "new disk" : "in place";
  if (isShared) return { ...plan, kind, hasPeers: true };
  // The observers of a folder that has lost its cluster's id would reject it.
  const isKnown = members !== undefined || names.clusterId !== undefined;
  const listed = isKnown && !members?.rebuilt ? (names.facts.chosen.observers ?? []) : [];
  const observers = [...new Set([...listed, ...(members?.observers ?? [])])].filter((node) => node !== id.id?.nodeId);
  return { ...plan, kind, hasPeers: false, observers };
}

function inventoryOf({ journal, logs, names }: CheckedFolder): Inventory {
  const meta = logs.find(({ known }) => known.group === metaGroup);
  // A stream's id is the index of the catalogue batch that created it. If that batch is intact but the catalogue
  // doesn't list the stream, the stream was deleted, even if the journal lost its own record of the deletion.
  const isDeleted = (group: number) =>
    names.deleted.has(group) || (!names.lacksPages && !names.catalogue.has(group) && group < (meta?.end?.index ?? 0));
  const living = logs.filter(({ known }) => !isDeleted(known.group));
  return {
    meta,
    isCatalogueCorrupt: journal?.isCorrupt === true || names.lacksPages || (meta !== undefined && isCorruptLog(meta)),
    living,
    newestOf: new Map(living.map(({ known: { group } }) => [names.of(group), group])),
  };
}

/**
 * If the catalogue is corrupt, two kinds of log are orphans: a nameless log, which a rebuilt catalogue can't list, and
 * the older of two logs with the same name, because its stream was deleted.
 */
function isOrphan({ names }: CheckedFolder, inventory: Inventory, { known: { group } }: CheckedLog): boolean {
  if (!inventory.isCatalogueCorrupt || group === metaGroup) return false;
  const name = names.of(group);
  return name === undefined || inventory.newestOf.get(name) !== group;
}

function catalogueOutcome(folder: FolderPlan, inventory: Inventory, logs: readonly LogPlan[]): CatalogueOutcome {
  switch (folder.kind) {
    case "new cluster":
      return "rebuilt for a new cluster";
    case "new disk":
      // Without peers, only a lost journal causes a new disk. Its frames may have held the catalogue's last changes,
      // such as the revocation of a token.
      return folder.hasPeers ? "kept" : "rebuilt";
    case "in place": {
      const listed = folder.checked.names.catalogue;
      const metaPlan = logs.find(({ log }) => log === inventory.meta);
      const isShortened = metaPlan?.end === undefined || metaPlan.lost !== undefined;
      const losesChanges = inventory.isCatalogueCorrupt && (isShortened || folder.checked.names.lacksPages);
      if (folder.hasPeers) {
        // A lost log can be replaced by a new replica only if the catalogue has caught up with its stream's creation.
        const losesUnlisted = inventory.living.some(({ known, end }) => end === undefined && !listed.has(known.group));
        return losesChanges || losesUnlisted ? "needs peers" : "kept";
      }
      const keepsUnlisted = logs.some(
        ({ log, end }) => log !== inventory.meta && end !== undefined && !listed.has(log.known.group),
      );
      return losesChanges || (inventory.isCatalogueCorrupt && keepsUnlisted) ? "rebuilt" : "kept";
    }
  }
}

/**
 * A listed stream with no log here is recreated empty only if the folder gets a new journal and is the only voter.
 * If the journal is intact and doesn't mention the stream, the stream was deleted, or never created on this node.
 * @param newestOf The id of the newest log with each name.
 */
function emptiedStreams(
  { checked, kind, hasPeers }: FolderPlan,
  kept: ReadonlySet<number>,
  newestOf: ReadonlyMap<string | undefined, number>,
): number[] {
  const { names, logs } = checked;
  const there = new Set(logs.map(({ known }) => known.group));
  return [...names.catalogue.keys()].filter((group) => {
    // If a newer stream has its name, this stream was deleted.
    const newest = newestOf.get(names.of(group)) ?? group;
    if ((newest > group && kept.has(newest)) || kept.has(group) || names.deleted.has(group)) return false;
    return there.has(group) || (kind !== "in place" && !hasPeers);
  });
}

/** Whether a log is a rebuilt replica with only batch 0: the stream had moved away, or was about to be copied here. */
function isBare({ known, end }: CheckedLog, journal: CheckedJournal | undefined): boolean {
  return known.group !== metaGroup && end?.index === 1 && (journal?.groups.get(known.group)?.state.generation ?? 0) > 0;
}

/** Adapts a catalogue for a new cluster: it gets a new cluster id, and the placements of its streams are cleared. */
function forNewCluster(catalogue: NewCatalogue): NewCatalogue {
  return {
    ...catalogue,
    clusterId: undefined,
    streams: catalogue.streams.map((stream) => ({ ...stream, nodes: [] })),
  };
}

function newCatalogue(
  { checked: { names, journal, logs }, members, observers }: FolderPlan,
  meta: CheckedLog | undefined,
  kept: ReadonlySet<number>,
  emptied: readonly number[],
): NewCatalogue {
  const ids = [...kept].filter((group) => group !== metaGroup);
  const highest = [...names.catalogue.keys(), ...logs.map(({ known }) => known.group)].reduce(
    (a, b) => Math.max(a, b),
    metaGroup,
  );
  const index = Math.max(meta?.knownEnd.index ?? 0, highest + 1) + skippedIndexes;
  const vote = journal?.groups.get(metaGroup)?.state.vote;
  const ends = new Map(logs.flatMap(({ known, end }) => (end ? [[known.group, end.offset] as const] : [])));
  const { salvaged } = names;
  return {
    old: meta,
    ends,
    index,
    offset: meta?.knownEnd.offset ?? index,
    emptied,
    term: Math.max(meta?.end?.term ?? 0, vote?.term ?? 0),
    sinceMicros: meta?.end?.appendTimeMicros ?? 0,
    streams: [...ids, ...emptied]
      .sort((a, b) => a - b)
      .flatMap((group) => names.stream(group) ?? [])
      .map((stream) => completedIfCopied(stream, ends.get(stream.id))),
    clusterId: names.clusterId ?? (members && bytesOf(members.clusterId)),
    settings: names.settings,
    facts: observers.length === 0 ? salvaged : { ...salvaged, chosen: { ...salvaged.chosen, observers } },
  };
}

/** The completion of a fork may be lost. As a draft it would expire, with all records that were appended since. */
function completedIfCopied(stream: StoredStream, endOffset = 0): StoredStream {
  const { fork, lifetime: _, ...lasting } = stream;
  if (!fork?.isDraft || stream.isDeleting || endOffset < fork.endOffset + Math.sign(fork.partialBytes)) return stream;
  const lifetime = lifetimeOf(createdStateOf(stream.creation).settings);
  return { ...lasting, fork: { ...fork, isDraft: false }, ...(lifetime && { lifetime }) };
}

export const emptyPolicy = { version: 1, text: '{"rules":[]}' };

/** For a folder that had an access policy. Without any, the rebuilt catalogue would open all streams. */
export function withPolicy(plan: RepairPlan): RepairPlan {
  const { catalogue } = plan;
  if (catalogue === undefined || catalogue.facts.policy !== undefined) return plan;
  return { ...plan, catalogue: { ...catalogue, facts: { ...catalogue.facts, policy: emptyPolicy } } };
}

/** Whether the folder becomes the catalogue's only voter, although lost frames may have named others. */
export function assumesNoPeers({ kind, hasPeers }: RepairPlan): boolean {
  return kind === "new disk" && !hasPeers;
}

/** Whether the cluster decides where the folder's only copies resume, because an observer may have more. */
export function resumesInCluster({ hasPeers, observers }: Pick<RepairPlan, "hasPeers" | "observers">): boolean {
  return hasPeers || observers.length > 0;
}

/** Whether there is anything to do. */
export function isNeeded({ misplaced, correctsId, kind, takesOver, logs, catalogue }: RepairPlan): boolean {
  return (
    misplaced.length > 0 ||
    correctsId ||
    kind !== "in place" ||
    takesOver ||
    catalogue !== undefined ||
    logs.some(isChanged)
  );
}

/** Whether the repair keeps all data and the folder's identity. */
export function losesNothing({ kind, takesOver, logs, catalogue, emptied, bare }: RepairPlan): boolean {
  const isKept = logs.every(
    ({ lost, validLostBatches, outcome }) => lost === undefined && validLostBatches === 0 && outcome !== "quarantined",
  );
  return (
    isKept && kind === "in place" && !takesOver && catalogue === undefined && emptied.length === 0 && bare.length === 0
  );
}

/** The streams that are empty when the node starts, and that no other replica refills. */
export function startingEmpty({ logs, emptied, bare }: RepairPlan): number[] {
  const refilled = new Set(logs.flatMap(({ log, outcome }) => (outcome === "refilled" ? log.known.group : [])));
  return [...new Set([...emptied, ...bare])].filter((id) => !refilled.has(id));
}

/** Whether a log's loss begins above the position up to which the journal knows its segments to be synced. */
export function losesUnflushed({ log, lost }: LogPlan): boolean {
  return lost !== undefined && lost.firstIndex >= log.known.flushed.end.index;
}

/** Whether the repair changes a log. */
export function isChanged({ log, outcome }: LogPlan): boolean {
  return outcome === "quarantined" || isCorruptLog(log);
}

/**
 * Whether the repair removes bytes from a log's files. A new journal has no record of unfinished truncations, so the
 * repair must finish them first. Otherwise recovery would find the truncated batches, and keep them.
 */
export function dropsBytes({ kind }: RepairPlan, plan: LogPlan): boolean {
  return isChanged(plan) || (kind !== "in place" && plan.log.known.hasOpenTruncation);
}

/** The voters of the catalogue's log. */
export function votersOf({ journal, names }: CheckedFolder): readonly StoredReplica[] {
  const note = journal?.groups.get(metaGroup)?.state.note;
  return note && note.length > 0 ? votersIn(note) : names.voters;
}

/** Whether any log has one of these disks as its only voter. */
function hasVoterOf(journal: CheckedJournal, disks: readonly Uint8Array[]): boolean {
  return [...journal.groups.values()].some(({ state }) => isOwnLog(state, disks));
}

function repairedByOthers({ path }: CheckedFolder): DataFolderError {
  return new DataFolderError(
    `The catalogue in ${path} is corrupt or incomplete, and only the other nodes of its cluster can repair it`,
    "Start the node with this folder, and start the other voters: it copies the catalogue from them. Repair again if the status then asks for it. " +
      "Only if a majority of the disks is permanently lost, and no other folder is more complete, use --alone --accept-loss",
  );
}

function planLog(folder: FolderPlan, log: CheckedLog, isOrphan: boolean): LogPlan {
  const { known, knownEnd, batches } = log;
  const end = isOrphan ? undefined : log.end;
  const from = end ?? known.base;
  const losesBatches = knownEnd.index > from.index;
  const isCut = isCorruptLog(log) && (losesBatches || end === undefined);
  return {
    log,
    outcome: isOrphan ? "quarantined" : outcomeOf(folder, known.group, isCut),
    end,
    inSegments: isOrphan ? undefined : log.inSegments,
    lost: losesBatches
      ? { firstIndex: from.index, endIndex: knownEnd.index, firstOffset: from.offset, endOffset: knownEnd.offset }
      : undefined,
    validLostBatches: batches - (from.index - known.base.index),
  };
}

/** @param isCut Whether the log is known to lose batches. */
function outcomeOf(folder: FolderPlan, group: number, isCut: boolean): LogOutcome {
  const { checked, kind, formerDisks, takesOver, waiting } = folder;
  // A catalogue without peers is rebuilt instead.
  if (group === metaGroup) return isCut ? "refilled" : "kept";
  // A lost frame doesn't say which logs it extended.
  if (!isCut && !checked.journal?.isCorrupt && !(takesOver && resumesInCluster(folder))) return "kept";
  // A log that waits to be resumed has no vote, but the consent to its earlier repair still counts.
  if (waiting.has(group)) return "resumed";
  const state = checked.journal?.groups.get(group)?.state;
  const disks = [...(checked.id.id ? [checked.id.id.diskId] : []), ...formerDisks];
  return kind !== "new cluster" && state !== undefined && hasOtherVoters(state, disks) ? "refilled" : "resumed";
}

export function isCorruptLog({ findings }: CheckedLog): boolean {
  return findings.some(({ kind }) => kind === "damage");
}
