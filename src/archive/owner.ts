/**
 * The object that names the one cluster that may upload to an archive, evict, and delete. It is no lock: it keeps a
 * restored cluster away from the archive of its original, and a node from using an unmounted folder.
 * @module
 */

import { ArchiveError } from "./archive-error.ts";
import { readNote, writeNote } from "./notes.ts";
import { archiveFolder } from "./objects.ts";
import { isDraft, type Store } from "./store.ts";

/** Ids are hexadecimal. */
export interface Owner {
  /** The id of the cluster that began the archive. Its catalogue, and that of each restored cluster, has the same. */
  readonly archiveId: string;
  /** Absent in a backup's copy of an archive, until a cluster adopts it. */
  readonly clusterId?: string;
  /**
   * Random. A failed first use leaves its owner object behind, perhaps where only a node that is down would find it. So a
   * finalized cluster marks each claim, and its catalogue names the one that counts.
   */
  readonly claimId?: string;
}

export const ownerKey = `${archiveFolder}owner`;

const claimsFolder = `${archiveFolder}claims/`;
/** An older claim was left by a process that has ended. By the store's clock. */
const claimMaxAgeMs = 600_000;
const claimTriesMax = 20;
const claimPauseMs = 100;

export function readOwner(store: Store): Promise<Owner | undefined> {
  return readNote(
    store,
    ownerKey,
    'Remove it, then run "tailrace archive adopt --force" on the cluster that uses this archive',
  );
}

export function writeOwner(store: Store, owner: Owner): Promise<void> {
  return writeNote(store, ownerKey, owner);
}

/** The key of a claim that would block other candidates. @param nowMs By the store's clock. */
export async function pendingClaim(store: Store, nowMs: number): Promise<string | undefined> {
  const claims = await store.list(claimsFolder);
  return claims.find(({ key, modifiedMs }) => !isDraft(key) && nowMs - modifiedMs <= claimMaxAgeMs)?.key;
}

/**
 * Writes the owner unless the store has one. Not every store has conditional writes, and some ignore the condition. So
 * each candidate writes a claim and then lists all claims: of two candidates, at least one sees the other. The one with
 * the higher id withdraws, and the other waits for that.
 * @throws {ArchiveError}
 */
export async function claimOwner(store: Store, owner: Owner, sleep: (ms: number) => Promise<void>): Promise<void> {
  const ownKey = claimsFolder + owner.archiveId;
  const withdraw = () =>
    store.remove(ownKey).catch((error: unknown) => {
      // A backup needs no permission to delete.
      if (!(error instanceof ArchiveError)) throw error;
    });
  await writeNote(store, ownKey, owner);
  for (let tries = 1; ; tries++) {
    const claims = await store.list(claimsFolder);
    // Read it after the listing, because a winner writes the owner before it removes its claim.
    if ((await readOwner(store)) !== undefined) return await withdraw();
    const own = claims.find(({ key }) => key === ownKey);
    const isAbandoned = (modifiedMs: number) => own !== undefined && own.modifiedMs - modifiedMs > claimMaxAgeMs;
    const rivals = claims.filter(({ key, modifiedMs }) => key !== ownKey && !isDraft(key) && !isAbandoned(modifiedMs));
    if (own !== undefined && rivals.length === 0) {
      // If this fails, the claim stays: the write may still take effect.
      await writeOwner(store, owner);
      return await withdraw();
    }
    if (tries === claimTriesMax || rivals.some(({ key }) => key < ownKey)) {
      await withdraw();
      throw new ArchiveError(
        rivals[0] === undefined
          ? { why: `${store.name} has accepted ${ownKey}, but doesn't list it`, hint: "Try again, and check the store" }
          : {
              why: `Another cluster is claiming ${store.name}`,
              hint: `Give each cluster a location of its own, or remove ${rivals[0].key} if that cluster is gone`,
            },
      );
    }
    await sleep(claimPauseMs);
  }
}
