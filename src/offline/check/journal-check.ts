/**
 * Checks that no frame of the journal is missing, and replays the frames. A frame is one checksummed write to the
 * journal. Its *records* are batches and changes to the state of logs, not a stream's records (see
 * docs/internals/format.md).
 * @module
 */

import { present } from "../../base/assert.ts";
import type { Hash } from "../../host/hash.ts";
import { batchBytes, readBatch, readHeaderInFrame } from "../../log/format/batch-reader.ts";
import { FrameKind, RecordKind } from "../../log/format/format.ts";
import { type FrameRecord, recordsOf } from "../../log/format/frame-reader.ts";
import { JournalReplay, type ReplayedGroup } from "../../log/journal/journal-replay.ts";
import type { RingPlace } from "../../log/journal/ring-place.ts";
import { type Run, type SurveyedRing, surveyRing } from "../../log/journal/ring-scan.ts";
import type { SegmentPosition } from "../../log/state/group-state.ts";
import { PackedLogs } from "../../log/state/packed-logs.ts";
import type { UnflushedBatch } from "../../log/state/unflushed.ts";
import type { StoredBatch } from "../../model/batch.ts";
import type { Finding } from "./finding.ts";
import {
  framesToReplay,
  hasValidLayout,
  locate,
  type PlacedFrame,
  ringFileBytes,
  tornFrameAt,
} from "./journal-frames.ts";
import { AllGroups, checkTable } from "./table-check.ts";

/** A batch and its location in the journal. */
export interface JournaledBatch {
  readonly batch: StoredBatch;
  /** Path within the data folder. */
  readonly file: string;
  readonly position: number;
}

/** A log's batches that the journal holds. */
export interface JournaledBatches {
  /** Index after the last batch; 0 if there is none. */
  readonly endIndex: number;
  /** The batches with this index, newest first. Only a corrupt journal can have several batches with one index. */
  at(index: number): Promise<JournaledBatch[]>;
}

/** The state of a log before its files are read. */
export interface KnownLog {
  readonly group: number;
  readonly logNumber: number;
  readonly base: { readonly index: number; readonly offset: number };
  readonly flushed: SegmentPosition;
  /** A truncation may not have been applied to the files yet. If so, bytes above the flushed position are obsolete. */
  readonly hasOpenTruncation: boolean;
  readonly journaled: JournaledBatches;
  /** The base according to a corrupt journal, if the segments from there up to `base` are missing. */
  readonly recordedBase?: KnownLog["base"];
}

/** The result of the journal's check. */
export interface CheckedJournal {
  readonly ring: SurveyedRing;
  readonly findings: readonly Finding[];
  readonly isCorrupt: boolean;
  readonly isClean: boolean;
  readonly frames: number;
  readonly bytes: number;
  /** The listed and the packed groups. */
  readonly groups: AllGroups;
  /** Whether the folder has a table of logs, or had one. */
  readonly hasTable: boolean;
  /** The state that the journal records for the stream whose id is `group`. */
  known(group: number): KnownLog | undefined;
  /** Closes the files. Journaled batches can't be read afterwards. */
  close(): Promise<void>;
}

/**
 * Reads the whole journal.
 * @param path The data folder.
 * @param visit Called for each frame that is replayed.
 * @throws {DataFolderError} The journal was written by a newer version.
 */
export async function checkJournal(
  place: RingPlace,
  path: string,
  visit: (frame: PlacedFrame) => void = () => {},
): Promise<CheckedJournal> {
  const ring = await surveyRing(place);
  const findings: Finding[] = ring.corruptions.map(({ path: file, position, why }) => ({
    kind: "damage" as const,
    file: file.slice(path.length + 1),
    position,
    what: `${why}: the content of the lost frames is unknown`,
  }));
  const replayed = new JournalReplay(place.hash);
  const hasLostFrames = findings.length > 0;
  const copies = hasLostFrames ? new JournaledCopies() : undefined;
  let frames = 0;
  const fileBytes = ringFileBytes(ring.runs);
  let previousFrame = 0;
  for await (const frame of framesToReplay(place, ring, fileBytes)) {
    if (frame.number !== previousFrame + 1) forgetOpenTruncations(replayed.groups);
    previousFrame = frame.number;
    const isReadable = hasValidLayout(frame);
    const records = isReadable ? [...recordsOf(frame)] : [];
    const invalid = records.find((record) => !isValid(place, record));
    if (invalid || !isReadable) {
      const { file, position } = locate((invalid ?? frame).position, fileBytes);
      const what = `frame ${frame.number} has a valid checksum, but invalid content`;
      findings.push({ kind: "damage", file, position, what });
    }
    const valid = invalid ? records.filter((record) => isValid(place, record)) : records;
    replayed.apply(frame, valid);
    copies?.apply(valid);
    visit({ frame, records, ...locate(frame.position, fileBytes) });
    frames += 1;
  }
  replayed.finish();
  if (ring.corruptions.some(({ mayHideNewest }) => mayHideNewest)) forgetOpenTruncations(replayed.groups);
  const table = await checkTable(place, replayed, { hasLostFrames });
  const groups = new AllGroups(replayed.groups, table?.packed ?? new PackedLogs());
  if (table?.finding) findings.push(table.finding);
  // rule corrupt-table-is-corrupt-journal: a replica that has lost its vote needs a new disk id, or it could vote twice
  const isCorrupt = hasLostFrames || table?.finding !== undefined;
  const torn = await tornFrameAt(ring);
  if (torn !== undefined && !isCorrupt) {
    const what =
      "the newest frame is incomplete: the write was interrupted, or the frame was corrupted later. The two look the same";
    findings.push({ kind: "crash", file: `journal/${ring.newest?.slot}`, position: torn, what });
  }
  const read = batchReader(ring.runs, fileBytes, place.hash);
  return {
    ring,
    findings,
    isCorrupt,
    frames,
    groups,
    hasTable: table !== undefined,
    isClean: ring.newest?.lastKind === FrameKind.clean && !isCorrupt,
    bytes: ring.runs.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0),
    known: (group) => {
      const known = groups.get(group);
      return known && knownLog(group, known, copies?.of(group, known, read) ?? unflushedOf(group, known, read));
    },
    close: async () => {
      for (const { file } of ring.runs) await file.close();
    },
  };
}

/**
 * Treats all unfinished truncations as finished. Call this when frames are lost, because a lost frame may have recorded
 * the end of a truncation. The segments may have received acknowledged batches since then, and repeating the truncation
 * would remove those batches.
 */
export function forgetOpenTruncations(groups: Pick<AllGroups, "values">): void {
  for (const { state } of groups.values()) state.openTruncation = undefined;
}

/** Returns false for a record whose batch is corrupt or belongs to another stream. */
function isValid(place: RingPlace, { kind, body, group }: FrameRecord): boolean {
  if (kind !== RecordKind.batch && kind !== RecordKind.made) return true;
  return readBatch(body, group, place.hash) !== undefined;
}

function knownLog(group: number, { logNumber, state }: ReplayedGroup, journaled: JournaledBatches): KnownLog {
  const { base, flushed, openTruncation } = state;
  return { group, logNumber, base, flushed, hasOpenTruncation: openTruncation !== undefined, journaled };
}

/** Location of a batch in the journal's ring of files. */
type CopyPlace = Pick<UnflushedBatch, "ringPosition" | "bytes">;

type BatchReader = (group: number, at: CopyPlace) => Promise<JournaledBatch>;

/** Returns a function that reads batches from the journal's files. */
function batchReader(runs: readonly Run[], fileBytes: number, hash: Hash): BatchReader {
  return async (group, at) => {
    const { slot, file, position } = locate(at.ringPosition, fileBytes);
    const run = runs.find((candidate) => candidate.slot === slot);
    const bytes = new Uint8Array(at.bytes);
    await present(run, `journal file ${slot} is missing`).file.readRecent(bytes, position);
    const batch = present(readBatch(bytes, group, hash), "a journaled batch has changed during the check");
    return { batch, file, position };
  };
}

/** The unflushed batches of one log, for a journal that is intact. */
function unflushedOf(group: number, { unflushed }: ReplayedGroup, read: BatchReader): JournaledBatches {
  return {
    endIndex: unflushed.count > 0 ? unflushed.endIndex : 0,
    at: async (index) => {
      if (index < unflushed.startIndex || index >= unflushed.endIndex) return [];
      return [await read(group, unflushed.entry(index))];
    },
  };
}

/**
 * All batches in a journal that has lost frames. A lost frame may have truncated some of them, so an index can have
 * several candidates. The digest chain selects the right one.
 */
class JournaledCopies {
  readonly #logs = new Map<string, Map<number, CopyPlace[]>>();

  /** @param records Their batches must have been verified. */
  apply(records: readonly FrameRecord[]): void {
    for (const { kind, group, logNumber, body, position: ringPosition } of records) {
      if (kind !== RecordKind.batch && kind !== RecordKind.made) continue;
      const batch = present(readHeaderInFrame(body, group), "a valid record has no batch");
      const log = `${group}/${logNumber}`;
      const places = this.#logs.get(log) ?? new Map<number, CopyPlace[]>();
      this.#logs.set(log, places);
      const copies = places.get(batch.index) ?? [];
      places.set(batch.index, [{ ringPosition, bytes: batchBytes(batch) }, ...copies]);
    }
  }

  of(group: number, { logNumber }: ReplayedGroup, read: BatchReader): JournaledBatches {
    const places = this.#logs.get(`${group}/${logNumber}`) ?? new Map<number, CopyPlace[]>();
    let endIndex = 0;
    for (const index of places.keys()) endIndex = Math.max(endIndex, index + 1);
    return {
      endIndex,
      at: async (index) => await Promise.all((places.get(index) ?? []).map((copy) => read(group, copy))),
    };
  }
}
