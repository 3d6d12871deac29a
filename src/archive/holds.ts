/**
 * A hold keeps the sweep from deleting the archived objects that a backup shares.
 * @module
 */

import { readNote, writeNote } from "./notes.ts";
import { archiveFolder, type ObjectRange } from "./objects.ts";
import { isDraft, type Store } from "./store.ts";

export const holdsFolder = `${archiveFolder}holds/`;

interface Hold {
  /** Stream id, start index and end index. */
  readonly ranges: readonly (readonly [number, number, number])[];
}

/** @param name The backup's name. */
export function writeHold(store: Store, name: string, held: readonly ObjectRange[]): Promise<void> {
  const hold: Hold = { ranges: held.map(({ streamId, startIndex, endIndex }) => [streamId, startIndex, endIndex]) };
  return writeNote(store, holdsFolder + name, hold);
}

export function removeHold(store: Store, name: string): Promise<void> {
  return store.remove(holdsFolder + name);
}

/** The names of the backups that have written a hold, the oldest first. */
export async function holdNames(store: Store): Promise<string[]> {
  const holds = await store.list(holdsFolder);
  return holds.flatMap(({ key }) => (isDraft(key) ? [] : key.slice(holdsFolder.length))).sort();
}

/** Reads all holds. @throws {ArchiveError} A hold can't be read, so nothing may be deleted. */
export async function readHolds(store: Store): Promise<HeldRanges> {
  const held = new HeldRanges();
  for (const name of await holdNames(store)) {
    const hold = await readNote<Hold>(store, holdsFolder + name, "Remove it, and the backup of that name");
    for (const [streamId, startIndex, endIndex] of hold?.ranges ?? []) held.add({ streamId, startIndex, endIndex });
  }
  return held;
}

/** Overlapping ranges are merged, because consecutive backups hold nearly the same. */
export class HeldRanges {
  readonly #byStream = new Map<number, ObjectRange[]>();

  add(range: ObjectRange): void {
    const { streamId } = range;
    const known = this.#byStream.get(streamId) ?? [];
    const joined = [range, ...known.filter((other) => overlap(other, range))];
    const startIndex = Math.min(...joined.map((each) => each.startIndex));
    const endIndex = Math.max(...joined.map((each) => each.endIndex));
    const apart = known.filter((other) => !overlap(other, range));
    this.#byStream.set(streamId, [...apart, { streamId, startIndex, endIndex }]);
  }

  /** Whether any batch of `range` is held. */
  has(range: ObjectRange): boolean {
    return this.#byStream.get(range.streamId)?.some((held) => overlap(held, range)) ?? false;
  }
}

function overlap(a: ObjectRange, b: ObjectRange): boolean {
  return a.startIndex < b.endIndex && b.startIndex < a.endIndex;
}
