import { present } from "../../base/assert.ts";
import type { Disk } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { readBatch } from "../../log/batch-reader.ts";
import { segmentName } from "../../log/format.ts";
import type { GroupState } from "../../log/group-state.ts";
import { syncNames } from "../../log/segment-recovery.ts";
import { positionAfter } from "../../log/stored-batch.ts";
import { checkpointPrefixBytes, decodeCheckpoint, encodeVoters } from "../../wire/checkpoint.ts";
import { flushJournaled } from "./journal-flush.ts";
import type { SnapshotLog } from "./new-journal.ts";
import { isChanged, type RepairPlan } from "./repair-plan.ts";
import { metaGroup } from "./streams-seen.ts";
import { truncateFile } from "./truncation.ts";
import type { VotersSeen } from "./voters.ts";

/**
 * Flushes the kept batches of each log to its segments, and returns the logs for a new journal's snapshot. The old
 * journal remains valid throughout.
 */
export async function flushLogs(
  disk: Disk,
  plan: RepairPlan,
  { voters, hash, catalogue }: { voters: VotersSeen; hash: Hash; catalogue: Uint8Array | undefined },
): Promise<SnapshotLog[]> {
  const { path, journal } = plan.checked;
  const logNumber = (plan.catalogue?.old?.known.logNumber ?? 0) + 1;
  const placed = catalogue ? [await writeCatalogue(disk, path, { hash, checkpoint: catalogue, logNumber })] : [];
  for (const log of plan.logs) {
    const { group, logNumber, base } = log.log.known;
    if (log.inSegments && isChanged(log)) {
      const name = segmentName(log.inSegments.segment);
      await truncateFile(disk, `${path}/groups/${group}/${logNumber}/${name}`, log.inSegments.position);
    }
    const place = await flushJournaled(disk, path, hash, log);
    if (!place) continue;
    const known = journal?.groups.get(group)?.state;
    const flushed = { ...place, commitIndex: place.end.index };
    const state: GroupState = {
      // Keep the term, but not the vote. With a new disk id this is a different replica, which has not voted.
      vote: { term: Math.max(known?.vote.term ?? 0, place.end.term) },
      life: 0,
      floor: known?.floor ?? { term: 0, index: 0 },
      base,
      hasFiles: true,
      flushed,
      end: place.end,
      openTruncation: undefined,
      note: known && known.note.length > 0 ? known.note : voters.noteOf(group),
    };
    placed.push({ group, logNumber, state });
  }
  return placed;
}

/** Writes a rebuilt catalogue beside the old one, under another log number. */
export async function writeCatalogue(
  disk: Disk,
  dataFolder: string,
  { hash, checkpoint, logNumber }: { hash: Hash; checkpoint: Uint8Array; logNumber: number },
): Promise<SnapshotLog> {
  const batch = present(readBatch(checkpoint, metaGroup, hash), "the new checkpoint is invalid");
  const folder = `${dataFolder}/groups/${metaGroup}/${logNumber}`;
  await disk.makeFolder(folder);
  const path = `${folder}/${segmentName(batch.index)}`;
  const file = present(await disk.open(path, { create: true }), `${path} could not be created`);
  await file.write([checkpoint], 0);
  await file.truncate(checkpoint.length);
  await file.sync();
  await file.close();
  await syncNames(disk, folder);
  const end = positionAfter(batch);
  const flushed = { end, segment: batch.index, position: checkpoint.length, commitIndex: end.index };
  const { voters } = decodeCheckpoint(batch.payload.subarray(checkpointPrefixBytes));
  const state: GroupState = {
    vote: { term: batch.term },
    life: 0,
    floor: { term: 0, index: 0 },
    base: { index: batch.index, offset: batch.baseOffset },
    hasFiles: true,
    flushed,
    end,
    openTruncation: undefined,
    note: encodeVoters(voters),
  };
  return { group: metaGroup, logNumber, state };
}
