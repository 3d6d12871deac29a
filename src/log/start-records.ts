import type { NoRoomError } from "../base/disk-errors.ts";
import { markBody, RecordKind } from "./format.ts";
import type { FrameBuilder } from "./frame-writer.ts";
import { writeSegmentPosition } from "./group-state.ts";
import type { Contributor } from "./journal.ts";
import { flushedPositionOf } from "./log-state.ts";
import type { FoundLog } from "./recovery.ts";

/**
 * Writes the results of recovery to the first frames: new flushed positions, completed truncations and dropped batches.
 */
export class StartRecords implements Contributor {
  readonly #logs: FoundLog[];
  readonly #added: FoundLog[] = [];
  readonly #all: boolean;

  constructor(logs: readonly FoundLog[], all: boolean) {
    this.#logs = [...logs];
    this.#all = all;
  }

  contribute(frame: FrameBuilder): boolean {
    if (!this.#all) return true;
    for (let found = this.#logs[0]; found; found = this.#logs[0]) {
      const { state, dropped } = found;
      if (!frame.fits(markBody.bytes, markBody.bytes, 0)) return false;
      const mark = flushedPositionOf(state);
      // rule record-recovered-position
      if (found.moved) {
        writeSegmentPosition(
          frame.bytes,
          frame.add(RecordKind.mark, state.group, state.logNumber, markBody.bytes),
          mark,
        );
      }
      // rule record-truncation-done
      if (state.openTruncation) frame.add(RecordKind.cutDone, state.group, state.logNumber, 0);
      // rule record-dropped-batches
      if (dropped > 0) {
        const at = frame.add(RecordKind.cut, state.group, state.logNumber, markBody.bytes);
        writeSegmentPosition(frame.bytes, at, { ...mark, end: state.durable });
      }
      this.#logs.shift();
      this.#added.push(found);
    }
    return true;
  }

  written(): void {
    for (const { state } of this.#added) state.openTruncation = undefined;
  }

  rejected(error: NoRoomError): void {
    throw error;
  }
}
