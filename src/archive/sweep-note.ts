/**
 * The bounds that one sweep (`live/sweep.ts`) notes for the next. A sweep deletes only below these bounds.
 * @module
 */

import { readNote, writeNote } from "./notes.ts";
import { archiveFolder } from "./objects.ts";
import type { Store } from "./store.ts";

export interface SweepNote {
  readonly clusterId: string;
  /** No earlier than the end of the sweep. */
  readonly atMicros: number;
  /** Stream id and bound, for the streams that have objects below their bound. */
  readonly bounds: readonly (readonly [number, number])[];
}

/** The bound of a deleted stream. */
export const wholeStream = Number.MAX_SAFE_INTEGER;

export const sweepKey = `${archiveFolder}sweep`;

export function readSweepNote(store: Store): Promise<SweepNote | undefined> {
  return readNote(store, sweepKey, "Remove it: that only delays the next deletions");
}

export function writeSweepNote(store: Store, note: SweepNote): Promise<void> {
  return writeNote(store, sweepKey, note);
}
