/**
 * Repairs corrupt bytes in a log's segments with batches from another replica.
 *
 * - Batches are accepted only if the digest chain proves that they are the lost ones. The first digest must chain from
 *   the stored batch before the corrupt range. The next stored batch must chain from the last digest, or that digest
 *   must match the one that the journal recorded for the end of the segments (the flushed position).
 * - Accepted batches therefore have the same length as the corrupt bytes. They are written in place, and need no
 *   journal record. A crash during the repair leaves each sector either corrupt or repaired.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { batchBytes, checkpointPrefix, digestFollows, readBatch } from "../format/batch-reader.ts";
import { BatchRejectedError, positionAfter, type VerifiedBatch, verifyStored } from "../format/stored-batch.ts";
import type { Segment } from "../segments/segment.ts";
import { missingIn } from "../state/corruption-errors.ts";
import type { LogPosition } from "../state/types.ts";
import type { ChangedLog } from "./log-changes.ts";

interface Place {
  readonly segment: Segment;
  readonly position: number;
}

/** A batch and its position. */
interface RepairedBatch {
  readonly place: Place;
  readonly batch: StoredBatch;
}

/**
 * Repairs a log from `index` on, with as many of the given batches as needed. Returns the index after the last repaired
 * batch.
 * @throws {BatchRejectedError} The batches are not the lost ones.
 * @throws {TailraceError} `damaged`: earlier batches are corrupt, too, or the disk can't read the segment.
 */
export async function repairLog(log: ChangedLog, index: number, bytes: Uint8Array): Promise<number> {
  const { state, segments, context } = log;
  const rejected = (why: string) => new BatchRejectedError(state.group, { index, why });
  if (index < state.base.index || index >= state.flushed.end.index) throw rejected("it is in no segment");
  const after = await placeBefore(log, index, bytes);
  if (!after) throw rejected("the log's first batch must be a valid checkpoint");
  const run = verifyStored(bytes, { after, group: state.group, hash: context.hash });
  const repaired: RepairedBatch[] = [];
  let place = await firstPlace(log, index);
  for (const verified of run.batches) {
    const { batch, end } = verified;
    place = beginningAt(log, batch.index) ?? place;
    // Each segment begins with a checkpoint, and has no other one. A mismatch means that a segment file is missing,
    // and a repair can't create files.
    const begins = batch.kind === BatchKind.checkpoint;
    if (!place || begins !== (place.position === 0))
      throw missingIn(segments.folder, `batch ${batch.index}`, state.group);
    repaired.push({ place, batch });
    place = { ...place, position: endOf({ place, batch }) };
    // rule repair-fits-chain: without this proof, a repair could write valid batches from another history
    const isProven = await isFollowed(log, verified, place);
    if (isProven) {
      await write(log, repaired);
      return end.index;
    }
    if (end.index === state.flushed.end.index) break;
  }
  throw rejected(run.rejected?.why ?? "the next stored batch does not follow it");
}

/**
 * The log position just before the batch at `index`. If that is the log's first batch, the previous batch is gone. Its
 * term and digest are then taken from the checkpoint at the start of `bytes`.
 */
async function placeBefore(log: ChangedLog, index: number, bytes: Uint8Array): Promise<LogPosition | undefined> {
  const { state, reader, context } = log;
  if (index > state.base.index) return positionAfter(await reader.headerAt(index - 1));
  const base = readBatch(bytes, state.group, context.hash);
  const previous = base && checkpointPrefix(base.payload);
  return (
    previous && { index, offset: state.base.offset, appendTimeMicros: 0, term: previous.term, digest: previous.digest }
  );
}

async function firstPlace(log: ChangedLog, index: number): Promise<Place | undefined> {
  const begun = beginningAt(log, index);
  if (begun) return begun;
  const { segment, position } = await log.segments.placeAfter(index - 1);
  const holder = log.segments.beginningAt(segment);
  return holder && { segment: holder, position };
}

function beginningAt({ segments }: ChangedLog, index: number): Place | undefined {
  const segment = segments.beginningAt(index);
  return segment && { segment, position: 0 };
}

/**
 * Whether this batch's digest is confirmed by the next stored batch, or by the digest recorded with the flushed
 * position. If so, this batch is proven to be the lost one.
 */
async function isFollowed(log: ChangedLog, { end }: VerifiedBatch, following: Place): Promise<boolean> {
  const { flushed } = log.state;
  if (end.index === flushed.end.index) return sameBytes(end.digest, flushed.end.digest);
  const { segment, position } = beginningAt(log, end.index) ?? following;
  const next = await segment.batchAt(position);
  return next?.index === end.index && digestFollows(next, end.digest, log.context.hash);
}

async function write({ state, segments, context }: ChangedLog, repaired: readonly RepairedBatch[]): Promise<void> {
  const written = new Set(repaired.map(({ place }) => place.segment));
  // A write to a bad sector may fail too, which would stop the node. Such a replica is rebuilt in new files.
  for (const { readFailure } of written) if (readFailure) throw readFailure;
  for (const segment of written) {
    await context.handles.use(segment.path, false, async (file) => {
      if (!file) throw missingIn(segments.folder, `batch ${segment.firstIndex}`, state.group);
      for (const { place, batch } of repaired) {
        if (place.segment === segment) await file.write([batch.header, batch.payload], place.position);
      }
      context.counters.syncs.other += 1;
      await file.sync();
    });
    const ends = repaired.filter(({ place }) => place.segment === segment).map(endOf);
    segment.repaired(Math.max(...ends));
  }
}

function endOf({ place, batch }: RepairedBatch): number {
  return place.position + batchBytes(batch);
}
