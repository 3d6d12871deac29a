/**
 * Flushes journaled batches to their segments before the journal is replaced. The log's own flush can't do this: it
 * needs an open journal, and this one may be corrupt.
 * @module
 */
import { present } from "../../base/assert.ts";
import { BatchKind } from "../../base/batch.ts";
import type { Disk, DiskFile } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { whyNotAfter } from "../../log/batch-chain.ts";
import { batchBytes } from "../../log/batch-reader.ts";
import { segmentName } from "../../log/format.ts";
import type { SegmentPosition } from "../../log/group-state.ts";
import { syncNames } from "../../log/segment-recovery.ts";
import { positionAfter } from "../../log/stored-batch.ts";
import type { JournaledBatch } from "./known-log.ts";
import type { LogPlan } from "./repair-plan.ts";

/** Bytes that are written by one call. */
const writeBytes = 1 << 20;

/**
 * Appends the kept batches that only the journal has to the log's segments, and syncs them. If an interrupted repair
 * has written some, they are overwritten with the same bytes. Returns the new end of the segments.
 */
export async function flushJournaled(
  disk: Disk,
  path: string,
  hash: Hash,
  plan: LogPlan,
): Promise<SegmentPosition | undefined> {
  const { log, end, inSegments } = plan;
  if (!end) return undefined;
  const { group, logNumber, base } = log.known;
  const folder = `${path}/groups/${group}/${logNumber}`;
  const start = { index: base.index, offset: base.offset, appendTimeMicros: 0, term: 0, digest: new Uint8Array(32) };
  let place: SegmentPosition = inSegments ?? { end: start, segment: base.index, position: 0, commitIndex: base.index };
  if (place.end.index >= end.index) return place;
  await disk.makeFolder(folder);
  let file: DiskFile | undefined = inSegments && (await openSegment(disk, folder, place.segment));
  let parts: Uint8Array[] = [];
  const write = async () => {
    if (!file || parts.length === 0) return;
    const bytes = parts.reduce((sum, part) => sum + part.length, 0);
    await file.write(parts, place.position - bytes);
    parts = [];
  };
  const seal = async () => {
    await write();
    await file?.truncate(place.position);
    await file?.sync();
    await file?.close();
  };
  for (let index = place.end.index; index < end.index; index++) {
    const copies = await log.known.journaled.at(index);
    const { batch } = followingOf(copies, place, hash);
    if (batch.kind === BatchKind.checkpoint) {
      await seal();
      file = await openSegment(disk, folder, index);
      place = { ...place, segment: index, position: 0 };
    }
    parts.push(batch.header, batch.payload);
    const position = place.position + batchBytes(batch);
    place = { end: positionAfter(batch), segment: place.segment, position, commitIndex: index + 1 };
    if (parts.reduce((sum, part) => sum + part.length, 0) >= writeBytes) await write();
  }
  await seal();
  await syncNames(disk, folder);
  return place;
}

function followingOf(copies: readonly JournaledBatch[], { end }: SegmentPosition, hash: Hash): JournaledBatch {
  const next = copies.find(({ batch }) => whyNotAfter(end, batch, hash) === undefined);
  return present(next, `batch ${end.index} has disappeared from the journal`);
}

async function openSegment(disk: Disk, folder: string, first: number): Promise<DiskFile> {
  const path = `${folder}/${segmentName(first)}`;
  return present(await disk.open(path, { create: true }), `${path} could not be created`);
}
