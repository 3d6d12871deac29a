import type { Manifest } from "../archive/manifest.ts";
import { archiveFolder } from "../archive/objects.ts";
import { readOwner } from "../archive/owner.ts";
import type { Store } from "../archive/store.ts";
import {
  archivedPieceOf,
  chainsOf,
  describeRun,
  type KeyedPiece,
  strandedHint,
  strandedLine,
} from "../archive/stranded.ts";
import { readSweepNote, wholeStream } from "../archive/sweep-note.ts";
import { BackupError, isBackupFailure } from "./backup-error.ts";

/** Each line costs two downloads. */
const linesMax = 20;

/**
 * Finds the archive of a backup's cluster, which may have begun to use it after the backup.
 * @param location The value of `--archive`. Without it, only the backup's place is tried.
 */
export async function findArchive(
  place: Store,
  { clusterId, archiveId = clusterId }: Manifest,
  location: string | undefined,
  openStore: (location: string) => Store,
): Promise<{ readonly store: Store; readonly archiveId: string } | undefined> {
  const store = location === undefined ? place : openStore(location);
  const owner = await readOwner(store).catch((error: unknown) => {
    // A restore needs no owner.
    if (location !== undefined || !isBackupFailure(error)) throw error;
  });
  if (owner?.archiveId === archiveId) return { store, archiveId };
  if (location === undefined) return undefined;
  throw new BackupError(
    `${location} doesn't have the archive of cluster ${clusterId}. Correct --archive, or leave it out.`,
  );
}

/** Names the archived objects that are beyond the restored logs. */
export async function strandedWarnings(store: Store, { logs }: Manifest): Promise<string[]> {
  const ends = new Map(logs.map(({ id, pieces }) => [id, pieces.at(-1)?.endIndex ?? 0]));
  const byStream = new Map<number, KeyedPiece[]>();
  try {
    for (const [id, bound] of (await readSweepNote(store))?.bounds ?? [])
      if (bound === wholeStream && !ends.has(id)) ends.set(id, bound);
    for await (const page of store.scan(archiveFolder)) {
      for (const piece of page.flatMap(({ key }) => archivedPieceOf(key) ?? [])) {
        const pieces = byStream.get(piece.streamId) ?? [];
        if (piece.endIndex > (ends.get(piece.streamId) ?? 0)) pieces.push(piece);
        byStream.set(piece.streamId, pieces);
      }
    }
    const chains = [...byStream].sort(([a], [b]) => a - b).flatMap(([, pieces]) => chainsOf(pieces));
    const lines: string[] = [];
    for (const chain of chains.slice(0, linesMax))
      lines.push(
        strandedLine(await describeRun(store, chain, async ({ group, index }) => index < (ends.get(group) ?? 0))),
      );
    const more = chains.length > linesMax ? ' "tailrace archive check" lists the others.' : "";
    return lines.length === 0 ? [] : [...lines, `${strandedHint}.${more}`];
  } catch (error) {
    // The restore itself is complete.
    if (!isBackupFailure(error)) throw error;
    return [`Cannot search for archived records that are newer than the backup. ${error.message}`];
  }
}
