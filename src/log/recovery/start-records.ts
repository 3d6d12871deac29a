import type { NoSpaceError } from "../../model/disk-errors.ts";
import { RecordKind, segmentPositionBody } from "../format/format.ts";
import type { FrameBuilder } from "../format/frame-writer.ts";
import type { Contributor } from "../journal/journal.ts";
import { flushedPositionOf } from "../state/log-state.ts";
import { addRecords, type LogRecord, positionRecord } from "../write/log-records.ts";
import type { FoundLog } from "./recovery.ts";

/**
 * Records the results of recovery in the first journal writes (frames) after startup: new flushed positions, completed
 * truncations, and batches that were dropped because their predecessor was missing.
 */
export class StartRecords implements Contributor {
  readonly #logs: FoundLog[];
  readonly #added: FoundLog[] = [];

  constructor(logs: readonly FoundLog[]) {
    this.#logs = [...logs];
  }

  contribute(frame: FrameBuilder): boolean {
    for (let found = this.#logs[0]; found; found = this.#logs[0]) {
      const { state, dropped } = found;
      if (!frame.fits(segmentPositionBody.bytes, segmentPositionBody.bytes, 0)) return false;
      const flushed = flushedPositionOf(state);
      const records: LogRecord[] = [];
      // rule record-recovered-position: otherwise the next recovery would see a gap, and drop the batches after it
      if (found.moved) records.push(positionRecord(RecordKind.mark, flushed));
      // rule record-truncation-done: otherwise the next recovery would truncate again, and destroy newer batches
      if (state.openTruncation) records.push({ kind: RecordKind.cutDone, bodyBytes: 0 });
      // rule record-dropped-batches: dropped batches stay in the journal, so the next recovery would find them again
      if (dropped > 0) records.push(positionRecord(RecordKind.cut, { ...flushed, end: state.durable }));
      addRecords(frame, state, records);
      this.#logs.shift();
      this.#added.push(found);
    }
    return true;
  }

  written(): void {
    for (const { state } of this.#added) state.openTruncation = undefined;
  }

  rejected(error: NoSpaceError): void {
    throw error;
  }
}
