/**
 * The object that names the one cluster that may upload to an archive, evict, and delete. It is no lock: it keeps a
 * restored cluster away from the archive of its original, and a node from using an unmounted folder.
 * @module
 */

import { readNote, writeNote } from "./notes.ts";
import { archiveFolder } from "./objects.ts";
import type { Store } from "./store.ts";

/** Ids are hexadecimal. */
export interface Owner {
  /** The id of the cluster that began the archive. Its catalogue, and that of each restored cluster, has the same. */
  readonly archiveId: string;
  /** Absent in a backup's copy of an archive, until a cluster adopts it. */
  readonly clusterId?: string;
}

export const ownerKey = `${archiveFolder}owner`;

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
