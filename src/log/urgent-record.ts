/**
 * A log's journal records that are not batches, such as truncations and votes. They may use the journal's reserved
 * space, because some of them release disk space.
 * @module
 */
import type { NoRoomError } from "../base/disk-errors.ts";
import type { LogContext } from "./context.ts";
import type { FrameBuilder } from "./frame-writer.ts";

/** Records that are written in one frame. */
export interface UrgentRecord {
  readonly fits: (frame: FrameBuilder) => boolean;
  readonly add: (frame: FrameBuilder) => void;
  /** Called as soon as the records are durable, before the next snapshot. */
  readonly written: () => void;
}

/**
 * Writes the records with the next frame.
 * @throws {NoRoomError} None of the records were written.
 * @throws {Error} The data folder failed.
 */
export async function writeRecord(context: LogContext, group: number, record: UrgentRecord): Promise<void> {
  const { journal } = context;
  let isInFrame = false;
  const settled = new Promise<void>((resolve, reject) => {
    journal.submit({
      urgent: true,
      repeats: true,
      contribute: (frame) => {
        // rule record-after-position: an unwritten flushed position describes the log before this record
        isInFrame = context.writeFlushedPosition(group, frame) && record.fits(frame);
        if (isInFrame) record.add(frame);
        return isInFrame;
      },
      written: () => {
        // rule position-is-not-the-record: the frame may have had room for the flushed position only
        if (!isInFrame) return;
        record.written();
        resolve();
      },
      rejected: (error: NoRoomError) => reject(error),
    });
  });
  // If the journal has failed, `settled` never settles.
  await Promise.race([settled, journal.idle().then(() => settled)]);
}
