/**
 * Which pieces of a store a backup may use. Besides pieces and manifests, a store has two kinds of notes
 * (docs/internals/format.md, "Backups"): that a piece is damaged, and that pieces are being removed.
 * @module
 */
import { ArchiveError } from "./archive-error.ts";
import { type Piece, pieceOf, piecesFolder } from "./pieces.ts";
import { isDraft, type Listed, type Store } from "./store.ts";

export interface Inventory {
  /** By key. They exist, are not cold or known to be damaged, and are not being removed. */
  readonly usable: ReadonlyMap<string, Piece>;
  /** By key. They have the wrong size, or a restore or check has found them corrupt or missing. */
  readonly damaged: ReadonlyMap<string, Piece>;
  /** The keys that have a note of damage, also those below `archive/`. */
  readonly noted: ReadonlySet<string>;
  /** How many pieces are in a cold storage class. */
  readonly coldCount: number;
  /** Keys that may be removed at any time. */
  readonly removing: ReadonlySet<string>;
}

export const damagedFolder = "damaged/";
export const removalsFolder = "removing/";

/** @param replaced Keys that this process has written again. Their notes of damage are ignored. */
export async function takeInventory(store: Store, replaced: ReadonlySet<string>): Promise<Inventory> {
  // Read the removals first: if one ends before it is read, the later listing shows its result.
  const removing = await keysIn(store, await store.list(removalsFolder));
  const [usable, damaged] = [new Map<string, Piece>(), new Map<string, Piece>()];
  const notes = (await store.list(damagedFolder)).map(({ key }) => key.slice(damagedFolder.length));
  const noted = new Set(notes.filter((key) => !replaced.has(key)));
  for (const key of noted) {
    const piece = pieceOf(key);
    if (piece !== undefined) damaged.set(key, piece);
  }
  let coldCount = 0;
  for (const { key, bytes, isCold } of await store.list(piecesFolder)) {
    const piece = pieceOf(key);
    if (piece === undefined) continue;
    if (piece.bytes !== bytes) damaged.set(key, piece);
    else if (isCold) coldCount += 1;
    else if (!damaged.has(key) && !removing.has(key)) usable.set(key, piece);
  }
  return { usable, damaged, noted, coldCount, removing };
}

/** Notes that pieces are about to be removed. Returns the key of the note. */
export async function announceRemoval(store: Store, keys: readonly string[]): Promise<string> {
  const key = removalsFolder + crypto.randomUUID();
  await store.put(key, new TextEncoder().encode(`${keys.join("\n")}\n`));
  return key;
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
