import { present } from "../base/assert.ts";
import { concurrently } from "../base/concurrently.ts";
import type { Disk } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import { whyNotAfter } from "../log/format/batch-chain.ts";
import { readBatches } from "../log/format/batch-reader.ts";
import { positionAfter } from "../log/format/stored-batch.ts";
import type { SnapshotLog } from "../log/recovery/new-journal.ts";
import { flushOffline } from "../log/recovery/offline-flush.ts";
import { truncateFiles } from "../log/segments/segment-truncation.ts";
import {
  type GroupState,
  newGroupState,
  noFloor,
  nothingFlushed,
  type SegmentPosition,
} from "../log/state/group-state.ts";
import type { LogPosition } from "../log/state/types.ts";
import type { StoredBatch } from "../model/batch.ts";
import { checkpointPrefixBytes, decodeCheckpoint, encodeVoters } from "../wire/checkpoint.ts";
import { isOwnLog, isSuccessor, votersIn } from "../wire/own-log.ts";
import type { JournaledBatches } from "./check/journal-check.ts";
import { logFolderPath } from "./check/segment-places.ts";
import { metaGroup } from "./check/streams-seen.ts";
import type { VotersSeen } from "./check/voters.ts";
import { assumesNoPeers, dropsBytes, type LogPlan, type RepairPlan } from "./repair-plan.ts";

/** A small log spends its time waiting for syncs, which concurrent flushes share. */
const logsAtOnce = 16;

interface FlushOptions {
  readonly voters: VotersSeen;
  readonly hash: Hash;
  readonly catalogue: Uint8Array | undefined;
  readonly countDone: () => void;
}

/**
 * Flushes each log to its segments, up to the last batch that the repair keeps. Returns the state of each log, for the
 * snapshot that begins a new journal. The old journal remains valid throughout.
 */
export async function flushLogs(
  disk: Disk,
  plan: RepairPlan,
  { voters, hash, catalogue, countDone }: FlushOptions,
): Promise<SnapshotLog[]> {
  const { path, journal } = plan.checked;
  const logNumber = (plan.catalogue?.old?.known.logNumber ?? 0) + 1;
  const logs = catalogue ? [await writeCatalogue(disk, path, { hash, checkpoint: catalogue, logNumber })] : [];
  const flush = async (kept: LogPlan): Promise<SnapshotLog[]> => {
    if (!kept.end) return [];
    const { known } = kept.log;
    const { group, logNumber, base } = known;
    const inSegments = kept.inSegments ?? nothingFlushed(base);
    if (kept.inSegments && dropsBytes(plan, kept))
      await truncateFiles(disk, `${path}/${logFolderPath(known)}`, inSegments);
    const batches = journaledBetween(known.journaled, inSegments.end, kept.end.index, hash);
    const flushed = await flushOffline({ disk, hash, path }, { ...known, inSegments }, batches);
    const old = journal?.groups.get(group)?.state;
    const note = inheritedNote(plan, group) ?? (old && old.note.length > 0 ? old.note : voters.noteOf(group));
    // A start applies the catalogue up to its commit index, and the leader may lack the batches beyond the old one.
    const knownCommit = group === metaGroup && plan.hasPeers ? (old?.flushed.commitIndex ?? base.index) : Infinity;
    const state = {
      ...flushedState(base, { ...flushed, commitIndex: Math.min(flushed.commitIndex, knownCommit) }, note),
      // Keep the term, but not the vote. With a new disk id this is a different replica, which has not voted.
      vote: { term: Math.max(old?.vote.term ?? 0, flushed.end.term) },
      floor: old?.floor ?? noFloor,
      // Only the generation keeps `takeOver` from mistaking such a log for its stream's only voter.
      generation: old && plan.kind !== "new cluster" && isSuccessor(old) ? old.generation : 0,
    };
    // The lost frames have added other voters, so this prefix of the catalogue must not lead.
    if (group === metaGroup && plan.hasPeers && isOwnLog(state, plan.formerDisks))
      state.generation = present(votersIn(note)[0], "the log has one voter").generation + 1;
    return [{ group, logNumber, state }];
  };
  return logs.concat((await concurrently(plan.logs, logsAtOnce, (kept) => flush(kept).finally(countDone))).flat());
}

/**
 * A stream without a placement belongs to this folder, but the lost journal may have had the batch with which a restore or
 * a repair has made it so. Its note then names the former disk, which `takeOver` replaces, also after an interruption.
 */
function inheritedNote(plan: RepairPlan, group: number): Uint8Array | undefined {
  const [diskId] = plan.formerDisks;
  const isOwn = assumesNoPeers(plan) && plan.checked.names.stream(group)?.nodes.length === 0;
  return isOwn && diskId ? encodeVoters([{ diskId, generation: 0 }]) : undefined;
}

/** Writes a rebuilt catalogue beside the old one, in a new folder that is named after `logNumber`. */
export async function writeCatalogue(
  disk: Disk,
  path: string,
  { hash, checkpoint, logNumber }: { hash: Hash; checkpoint: Uint8Array; logNumber: number },
): Promise<SnapshotLog> {
  const batches = readBatches(checkpoint, metaGroup, hash);
  const batch = present(batches[0], "the new catalogue has a checkpoint");
  const base = { index: batch.index, offset: batch.baseOffset };
  const empty = nothingFlushed(base);
  const log = { group: metaGroup, logNumber, flushed: empty, inSegments: empty };
  const flushed = await flushOffline({ disk, hash, path }, log, batches);
  const { voters } = decodeCheckpoint(batch.payload.subarray(checkpointPrefixBytes));
  return { group: metaGroup, logNumber, state: flushedState(base, flushed, encodeVoters(voters)) };
}

/** The journaled batches that continue the log from `after` up to `endIndex`. */
async function* journaledBetween(
  journaled: JournaledBatches,
  after: LogPosition,
  endIndex: number,
  hash: Hash,
): AsyncGenerator<StoredBatch> {
  for (let end = after; end.index < endIndex;) {
    const next = (await journaled.at(end.index)).find(({ batch }) => whyNotAfter(end, batch, hash) === undefined);
    const { batch } = present(next, `batch ${end.index} has disappeared from the journal`);
    yield batch;
    end = positionAfter(batch);
  }
}

/** The state of a new replica whose batches are all in segments. */
function flushedState(base: GroupState["base"], flushed: SegmentPosition, note: Uint8Array): GroupState {
  const { end } = flushed;
  return { ...newGroupState(base.offset, note), vote: { term: end.term }, base, hasFiles: true, flushed, end };
}
