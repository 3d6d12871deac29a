/**
 * Reads the frames of a journal for a check. An intact journal is read in the same way as at node startup. A node
 * refuses to start with a corrupt journal; this module instead salvages all surviving frames. The journal is a ring of
 * files, and a *ring position* is a byte position across all of them.
 * @module
 */
import { getU64, roundUp, viewOf } from "../../base/bytes.ts";
import { frameHeader, recordHeader } from "../../log/format/format.ts";
import { type Frame, FrameReader, type FrameRecord } from "../../log/format/frame-reader.ts";
import type { RingPlace } from "../../log/journal/ring-place.ts";
import { endOf, type Run, replay, type SurveyedRing } from "../../log/journal/ring-scan.ts";

/** A frame (one checksummed write to the journal), with its location and the journal records that it contains. */
export interface PlacedFrame {
  readonly frame: Frame;
  /** Path within the data folder. */
  readonly file: string;
  readonly position: number;
  readonly records: readonly FrameRecord[];
}

/** The file size used to compute ring positions: the size of the largest file, rounded up to a whole MiB. */
export function ringFileBytes(runs: readonly Run[]): number {
  return roundUp(Math.max(1, ...runs.map(({ sizeBytes }) => sizeBytes)), 1 << 20);
}

/**
 * Converts a ring position to a journal file (its number, and its path in the data folder) and a position in that file.
 */
export function locate(ringPosition: number, fileBytes: number): { slot: number; file: string; position: number } {
  const slot = Math.floor(ringPosition / fileBytes);
  return { slot, file: `journal/${slot}`, position: ringPosition % fileBytes };
}

/**
 * The frames to replay in order, with ring positions.
 * @throws {DataFolderError} A frame was written by a newer version.
 */
export function framesToReplay(place: RingPlace, ring: SurveyedRing, fileBytes: number): AsyncGenerator<Frame> {
  return ring.corruptions.length === 0 ? replay(place, ring, fileBytes) : salvage(place, ring, fileBytes);
}

/** Yields every valid frame that has not been reclaimed, wherever it is in its file. */
async function* salvage({ owner, hash }: RingPlace, ring: SurveyedRing, fileBytes: number): AsyncGenerator<Frame> {
  const found: { reader: FrameReader; slot: number; position: number; number: number; freed: number }[] = [];
  for (const { file, slot } of ring.runs) {
    const reader = new FrameReader(file, owner, hash);
    for await (const { position, number, freed } of reader.framesBeyond(0)) {
      found.push({ reader, slot, position, number, freed });
    }
  }
  found.sort((a, b) => a.number - b.number);
  const freed = found.at(-1)?.freed ?? 0;
  // A file's first frame is a snapshot of every log's state, so a replay that begins there needs no older frame.
  const first = ring.runs.filter(({ last }) => last > freed).map((run) => run.first);
  const from = Math.min(freed + 1, ...first);
  for (const { reader, slot, position, number } of found) {
    const frame = number >= from ? await reader.frameAt(position) : undefined;
    if (frame) yield { ...frame, position: slot * fileBytes + position };
  }
}

/** Position of a torn frame after the newest valid frame; `undefined` if there is none. */
export async function tornFrameAt({ newest }: SurveyedRing): Promise<number | undefined> {
  if (!newest) return undefined;
  const position = endOf(newest);
  const header = new Uint8Array(frameHeader.bytes);
  if ((await newest.file.read(header, position)) < header.length) return undefined;
  const view = viewOf(header);
  const isFrame = view.getUint32(frameHeader.magicAt, true) === frameHeader.magic;
  return isFrame && getU64(view, frameHeader.numberAt) > newest.last ? position : undefined;
}

/**
 * Whether a frame's records match the length and record count in its header. The frame's checksum is valid, so a
 * mismatch means a bug in the writer.
 */
export function hasValidLayout({ bytes }: Frame): boolean {
  const view = viewOf(bytes);
  let [at, count] = [frameHeader.bytes as number, 0];
  while (at < bytes.length) {
    if (at + recordHeader.bytes > bytes.length) return false;
    const length = view.getUint32(at + recordHeader.lengthAt, true);
    if (length < recordHeader.bytes || length % 8 !== 0) return false;
    at += length;
    count += 1;
  }
  return at === bytes.length && count === view.getUint32(frameHeader.recordsAt, true);
}
