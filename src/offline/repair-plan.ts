/**
 * Decides what a repair does to a folder, and to each of its logs. The module is pure.
 * @module
 */
import { sameBytes } from "../base/bytes.ts";
import type { SegmentPosition } from "../log/state/group-state.ts";
import type { LogPosition } from "../log/state/types.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { lifetimeOf } from "../model/lifetime.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { createdStateOf } from "../replica/checkpoints.ts";
import { isOwnLog, isSuccessor, votersIn } from "../replica/own-log.ts";
import type { CatalogueFacts, StoredStream } from "../wire/catalogue.ts";
import type { StoredReplica } from "../wire/checkpoint.ts";
import type { Lost } from "./check/finding.ts";
import type { CheckedFolder } from "./check/folder-check.ts";
import type { CheckedJournal } from "./check/journal-check.ts";
import type { CheckedLog } from "./check/log-check.ts";
import type { Misplaced } from "./check/misplaced.ts";
import { metaGroup } from "./check/streams-seen.ts";

/** The plan for one log. */
export interface LogPlan {
  readonly log: CheckedLog;
  /** End of the log after the repair; `undefined` if all of it is quarantined. */
  readonly end: LogPosition | undefined;
  /** End of the kept batches that are in segments; `undefined` if there are none. */
  readonly inSegments: SegmentPosition | undefined;
  /** Batches that the log loses, if any. */
  readonly lost: Lost | undefined;
  /** How many of the lost batches are valid. They are quarantined. */
  readonly validLostBatches: number;
  /** The stream is no longer in the catalogue. */
  readonly isOrphan: boolean;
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

/** The plan of a repair. */
export interface RepairPlan {
  readonly checked: CheckedFolder;
  /** These files are renamed first. Then the folder is checked again. */
  readonly misplaced: readonly Misplaced[];
  /** The repair corrects one corrupt byte in the `id` file. */
  readonly correctsId: boolean;
  /** The journal is rebuilt, and the folder gets a new disk id. */
  readonly isNewDisk: boolean;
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
  /** The folder leaves its cluster, and becomes the only voter of all its logs in a new cluster. */
  readonly isAlone: boolean;
  /** The catalogue has other voters after the repair. */
  readonly hasPeers: boolean;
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
 * @param former Disk ids that the folder had before earlier repairs.
 * @throws {DataFolderError} Only other nodes can repair the catalogue.
 */
export function planRepair(checked: CheckedFolder, request: RepairRequest, former: readonly Uint8Array[]): RepairPlan {
  const { id, journal, names } = checked;
  const isJournalLost = journal?.isCorrupt === true;
  const own = [...(id.id ? [id.id.diskId] : []), ...former];
  const metaState = journal?.groups.get(metaGroup)?.state;
  const isShared =
    (metaState !== undefined && isSuccessor(metaState)) ||
    votersOf(checked).some(({ diskId }) => !own.some((disk) => sameBytes(disk, diskId)));
  // `newDiskId` is for a copy of a node's folder, and the original node may still be running. If the original is the
  // only voter, the copy must start a new cluster. Otherwise the copy stays in the cluster, but doesn't inherit the
  // original's role as a voter.
  const alone = request.alone === true || (request.newDiskId === true && !isShared);
  const formerDisks = request.newDiskId ? [] : isJournalLost ? own : former;
  const takesOver = !isJournalLost && journal !== undefined && hasVoterOf(journal, formerDisks);
  const isNewDisk = isJournalLost || alone || request.newDiskId === true;
  const meta = checked.logs.find(({ known }) => known.group === metaGroup);
  const isCatalogueCorrupt = isJournalLost || (meta !== undefined && isCorruptLog(meta));
  const { deleted, catalogue: listed } = names;
  // A stream's id is the index of the catalogue batch that created it. If that batch is intact but the catalogue
  // doesn't list the stream, the stream was deleted, even if the journal lost its own record of the deletion.
  const isDeleted = (group: number) => deleted.has(group) || (!listed.has(group) && group < (meta?.end?.index ?? 0));
  const living = checked.logs.filter(({ known }) => !isDeleted(known.group));
  const newestOf = new Map(living.map(({ known: { group } }) => [names.of(group), group]));
  const all = checked.logs.map((log) => {
    const { group } = log.known;
    const name = names.of(group);
    // If the catalogue is corrupt, two kinds of log are orphans: a nameless log, which a rebuilt catalogue can't list,
    // and the older of two logs with the same name, because its stream was deleted.
    const isNamed = name !== undefined && newestOf.get(name) === group;
    const isOrphan = isCatalogueCorrupt && group !== metaGroup && !isNamed;
    return planLog(log, isOrphan);
  });
  const kept = new Set(all.filter(({ end }) => end !== undefined).map(({ log }) => log.known.group));
  const there = new Set(checked.logs.map(({ known }) => known.group));
  // A listed stream with no log here is recreated empty only if the folder gets a new journal and is the only voter.
  // If the journal is intact and doesn't mention the stream, the stream was deleted, or never created on this node.
  const emptied = [...listed.keys()].filter((group) => {
    // If a newer stream has its name, this stream was deleted.
    const newest = newestOf.get(names.of(group)) ?? group;
    if (newest > group && kept.has(newest)) return false;
    return !kept.has(group) && !deleted.has(group) && ((isNewDisk && (alone || !isShared)) || there.has(group));
  });
  const metaPlan = all.find(({ log }) => log === meta);
  const losesBatches = isCatalogueCorrupt && (metaPlan?.end === undefined || metaPlan.lost !== undefined);
  const hasOthers = isCatalogueCorrupt && [...kept].some((group) => group !== metaGroup && !listed.has(group));
  if (isShared && !alone && losesBatches && (!isNewDisk || metaPlan?.end === undefined))
    throw repairedByOthers(checked);
  // A lost log can be replaced by a new replica only if the catalogue has caught up with its stream's creation.
  const isUnknown = ({ known: { group }, end }: CheckedLog) => end === undefined && !listed.has(group);
  if (isShared && !isNewDisk && living.some(isUnknown)) throw repairedByOthers(checked);
  // Lost frames may have had the last changes of the catalogue, such as the revocation of a token.
  const isRebuilt = alone || (!isShared && (losesBatches || hasOthers || isJournalLost));
  const made = isRebuilt ? newCatalogue(checked, meta, kept, emptied) : undefined;
  const catalogue = made && alone ? forNewCluster(made) : made;
  const logs = catalogue ? all.filter((plan) => plan !== metaPlan) : all;
  const bare = alone ? living.filter((log) => isBare(log, journal)).map(({ known }) => known.group) : [];
  return {
    checked,
    misplaced: checked.misplaced,
    correctsId: id.finding !== undefined,
    isNewDisk,
    formerDisks,
    takesOver,
    isAlone: alone,
    hasPeers: isShared && !alone,
    logs,
    catalogue,
    emptied,
    bare,
  };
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

/**
 * A rebuilt catalogue skips this many indexes. A new stream's id is a catalogue index, and must not repeat the id of a
 * stream that was lost without a trace.
 */
export const skippedIndexes = 1000;

function newCatalogue(
  { names, journal, logs }: CheckedFolder,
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
    clusterId: names.clusterId,
    settings: names.settings,
    facts: names.salvaged,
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
export function assumesNoPeers({ checked, catalogue, isAlone }: RepairPlan): boolean {
  return checked.journal?.isCorrupt === true && catalogue !== undefined && !isAlone;
}

/** Whether there is anything to do. */
export function isNeeded({ misplaced, correctsId, isNewDisk, takesOver, logs, catalogue }: RepairPlan): boolean {
  return (
    misplaced.length > 0 || correctsId || isNewDisk || takesOver || catalogue !== undefined || logs.some(isChanged)
  );
}

/** Whether the repair keeps all data and the folder's identity. */
export function losesNothing({ isNewDisk, takesOver, logs, catalogue, emptied, bare }: RepairPlan): boolean {
  const isKept = logs.every(
    ({ lost, validLostBatches, isOrphan }) => lost === undefined && validLostBatches === 0 && !isOrphan,
  );
  return isKept && !isNewDisk && !takesOver && catalogue === undefined && emptied.length === 0 && bare.length === 0;
}

/** Whether a log's loss begins above the position up to which the journal knows its segments to be synced. */
export function losesUnflushed({ log, lost }: LogPlan): boolean {
  return lost !== undefined && lost.firstIndex >= log.known.flushed.end.index;
}

/** Whether the repair changes a log. */
export function isChanged({ log, isOrphan }: LogPlan): boolean {
  return isOrphan || isCorruptLog(log);
}

/**
 * Whether the repair removes bytes from a log's files. A new journal has no record of unfinished truncations, so the
 * repair must finish them first. Otherwise recovery would find the truncated batches, and keep them.
 */
export function dropsBytes({ isNewDisk }: RepairPlan, plan: LogPlan): boolean {
  return isChanged(plan) || (isNewDisk && plan.log.known.hasOpenTruncation);
}

/** Whether a log may have had more batches than the repair keeps. A lost frame doesn't say which logs it extended. */
export function isShortened({ checked, takesOver, hasPeers }: RepairPlan, plan: LogPlan): boolean {
  if (plan.log.known.group === metaGroup) return false;
  if (checked.journal?.isCorrupt || (takesOver && hasPeers)) return true;
  return isChanged(plan) && (plan.lost !== undefined || plan.end === undefined);
}

/** The logs that may lose records, and that no other voter can refill. */
export function shortenedOnlyCopies(plan: RepairPlan): LogPlan[] {
  const { checked, logs, formerDisks } = plan;
  const disks = [...(checked.id.id ? [checked.id.id.diskId] : []), ...formerDisks];
  return logs.filter((one) => {
    const state = checked.journal?.groups.get(one.log.known.group)?.state;
    return isShortened(plan, one) && (state === undefined || isOwnLog(state, disks));
  });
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

export function repairedByOthers({ path, journal }: CheckedFolder): DataFolderError {
  const move = journal?.isCorrupt
    ? "Move"
    : "Start the node: it repairs itself from the others. If it doesn't start, move";
  return new DataFolderError(
    `The catalogue in ${path} is corrupt or incomplete, and only the other nodes of its cluster can repair it`,
    `${move} the folder away and start the node with an empty one. ` +
      "Only if a majority of the disks is permanently lost, and no other folder is more complete, use --alone --accept-loss",
  );
}

function planLog(log: CheckedLog, isOrphan: boolean): LogPlan {
  const { known, knownEnd, batches } = log;
  const end = isOrphan ? undefined : log.end;
  const from = end ?? known.base;
  const losesBatches = knownEnd.index > from.index;
  return {
    log,
    end,
    inSegments: isOrphan ? undefined : log.inSegments,
    lost: losesBatches
      ? { firstIndex: from.index, endIndex: knownEnd.index, firstOffset: from.offset, endOffset: knownEnd.offset }
      : undefined,
    validLostBatches: batches - (from.index - known.base.index),
    isOrphan,
  };
}

export function isCorruptLog({ findings }: CheckedLog): boolean {
  return findings.some(({ kind }) => kind === "damage");
}
