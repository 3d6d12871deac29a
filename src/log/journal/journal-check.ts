/**
 * Checks the frames of a journal that is in use.
 * Ordinary reads verify only the batches, not the frames around them. So without this check, a corrupt frame would stay
 * hidden until recovery needs it after a crash.
 * @module
 */
import { FrameReader } from "../format/frame-reader.ts";
import type { RingPlace } from "./ring-place.ts";
import { endOf, openJournalFiles } from "./ring-scan.ts";

/** Small enough that checking a window doesn't delay requests. */
const windowBytes = 256 << 10;

/** A journal that is in use. */
export interface CheckedJournal {
  /** Frames from this number on may not be synced yet, and are not checked. */
  readonly endFrame: number;
  /** Maps each file's number to the number of the frame that the file now begins with, or to 0 if the file is free. */
  firstFrames(): ReadonlyMap<number, number>;
  isClosing(): boolean;
  /** Gets the size of each frame, and may delay the check. */
  readonly pace: ((bytes: number) => Promise<void>) | undefined;
}

export interface CorruptFrame {
  /** A path within the data folder, and a position. */
  readonly location: string;
  /** False once the frame's file has been reclaimed: recovery then no longer reads the frame. */
  isNeeded(): boolean;
}

/** Returns the first corrupt frame. Writes nothing. */
export async function findCorruptFrame(place: RingPlace, journal: CheckedJournal): Promise<CorruptFrame | undefined> {
  const firstFrames = journal.firstFrames();
  const files = await openJournalFiles(place);
  try {
    for (const { slot, file } of files) {
      const first = firstFrames.get(slot) ?? 0;
      if (first === 0 || first >= journal.endFrame) continue;
      const end = Math.min(journal.endFrame, ...[...firstFrames.values()].filter((other) => other > first));
      let next = first;
      let position = 0;
      for await (const frame of new FrameReader(file, place.owner, place.hash, windowBytes).frames()) {
        if (journal.isClosing()) return undefined;
        if (frame.number !== next || ++next === end) break;
        position = endOf({ lastPosition: frame.position, lastBytes: frame.bytes.length });
        await journal.pace?.(position - frame.position);
      }
      const isNeeded = () => journal.firstFrames().get(slot) === first;
      // The file may have been reclaimed and overwritten during the check.
      if (next < end && isNeeded()) return { location: `journal/${slot}, from byte ${position}`, isNeeded };
    }
    return undefined;
  } finally {
    for (const { file } of files) await file.close();
  }
}
