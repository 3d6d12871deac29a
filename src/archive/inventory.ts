/**
 * Which pieces of a store a backup may use. Besides pieces and manifests, a store has two kinds of notes
 * (docs/internals/format.md, "Backups"): that a piece is damaged, and that pieces are being removed.
 * @module
 */

import { type BeginStep, unshownStep } from "../model/begin-step.ts";
import { ArchiveError } from "./archive-error.ts";
import { PieceSet } from "./piece-set.ts";
import { pieceOf, piecesFolder } from "./pieces.ts";
import { isDraft, type Listed, type Store } from "./store.ts";

export interface Inventory {
  /** They exist, are not cold or known to be damaged, and are not being removed. */
  readonly usable: PieceSet;
  /** They have the wrong size, or a restore or check has found them corrupt or missing. */
  readonly damaged: PieceSet;
  /** The keys that have a note of damage, also those below `archive/`. */
  readonly noted: ReadonlySet<string>;
  /** How many pieces are in a cold storage class. */
  readonly coldCount: number;
  /** Keys that may be removed at any time. */
  readonly removing: ReadonlySet<string>;
}

export const damagedFolder = "damaged/";
export const removalsFolder = "removing/";
/** About a megabyte. */
const removalKeysMax = 10_000;

/** @param replaced Keys that this process has written again. Their notes of damage are ignored. */
export async function takeInventory(
  store: Store,
  replaced: ReadonlySet<string>,
  step: BeginStep = unshownStep,
): Promise<Inventory> {
  // Read the removals first: if one ends before it is read, the later listing shows its result.
  const removing = await keysIn(store, await store.list(removalsFolder));
  const [usable, damaged] = [new PieceSet(), new PieceSet()];
  const notes = (await store.list(damagedFolder)).map(({ key }) => key.slice(damagedFolder.length));
  const noted = new Set(notes.filter((key) => !replaced.has(key)));
  for (const key of noted) {
    const piece = pieceOf(key);
    if (piece !== undefined) damaged.add(piece);
  }
  let coldCount = 0;
  const countListed = step("listing files");
  for await (const page of store.scan(piecesFolder)) {
    for (const { key, bytes, isCold } of page) {
      const piece = pieceOf(key);
      if (piece === undefined) continue;
      if (piece.bytes !== bytes) damaged.add(piece);
      else if (isCold) coldCount += 1;
      else if (!noted.has(key) && !removing.has(key)) usable.add(piece);
    }
    countListed(page.length);
  }
  return { usable, damaged, noted, coldCount, removing };
}

/** Notes that pieces are about to be removed. Returns the keys of the notes. */
export async function announceRemoval(store: Store, keys: readonly string[]): Promise<string[]> {
  const notes: string[] = [];
  for (let at = 0; at < keys.length; at += removalKeysMax) {
    const note = removalsFolder + crypto.randomUUID();
    await store.put(note, new TextEncoder().encode(`${keys.slice(at, at + removalKeysMax).join("\n")}\n`));
    notes.push(note);
  }
  return notes;
}

/** The keys that these notes of removal list. */
export async function keysIn(store: Store, removals: readonly Listed[]): Promise<Set<string>> {
  const keys = new Set<string>();
  for (const removal of removals.filter(({ key }) => !isDraft(key))) {
    for (const key of new TextDecoder().decode(await store.get(removal.key)).split("\n")) keys.add(key);
  }
  return keys;
}

export function noteDamage(store: Store, key: string, fault: string): Promise<void> {
  return store.put(damagedFolder + key, new TextEncoder().encode(`${fault}\n`));
}

export async function forgetDamage(store: Store, key: string): Promise<void> {
  try {
    await store.remove(damagedFolder + key);
  } catch (error) {
    // A backup needs no permission to delete. A note that stays only makes the next backup copy the piece again.
    if (!(error instanceof ArchiveError)) throw error;
  }
}
