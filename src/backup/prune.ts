/**
 * `backup --keep`: removes old backups and their pieces, while other backups may be running. There is no lock, so a
 * killed or paused process blocks nobody. Instead each side writes first, and then reads what the other has written:
 * - A prune announces the pieces that it will remove, then reads all manifests, and spares their pieces.
 * - A backup writes its manifest, then reads the announcements and lists the pieces. If one of its pieces is announced
 *   or gone, it withdraws the manifest and copies those batches again, under a name that is not announced.
 *
 * So at least one of the two sees the other. For archived objects, a backup's hold has the role of its manifest.
 * @module
 */

import { HeldRanges, holdsFolder, readHolds } from "../archive/holds.ts";
import { announceRemoval, damagedFolder, keysIn, noteDamage, removalsFolder } from "../archive/inventory.ts";
import {
  backupNames,
  bytesOf,
  type Manifest,
  partsFolder,
  piecesOf,
  readManifest,
  removeManifest,
  writtenAtMs,
} from "../archive/manifest.ts";
import { archiveFolder, type ObjectRange, objectKeyOf, rangeOfKey } from "../archive/objects.ts";
import { readOwner } from "../archive/owner.ts";
import { keyOf, pieceOf, piecesFolder, readPiece } from "../archive/pieces.ts";
import { isDraft, type Listed, type Store } from "../archive/store.ts";
import { UnreadableError } from "../archive/unreadable-error.ts";
import { concurrently } from "../base/concurrently.ts";
import { keptStartOf } from "../model/archive-list.ts";
import { type BeginStep, unshownStep } from "../model/begin-step.ts";
import { metaGroup } from "../offline/check/streams-seen.ts";
import { piecesOf as archivedPiecesOf, archivedRangesOf, readArchivedPiece } from "./archived-part.ts";
import { BackupError } from "./backup-error.ts";
import { forEachLog } from "./for-each-log.ts";
import { flagsOf } from "./selection.ts";

const dayMs = 86_400_000;
/** Until this age, an announcement or a piece that no manifest lists may belong to a process that is still running. */
const abandonedAfterMs = 7 * dayMs;
/** A prune removes nothing after this time, which is long before its announcement counts as abandoned. */
const pruneMaxMs = dayMs;
const removalsAtOnce = 16;

interface PruneOptions {
  /** The backup that this process has just made. It is always kept, even if a wrong clock gave it an early name. */
  readonly newest: Manifest;
  /** The ids of all streams in the catalogue of `newest`. */
  readonly streamIds: ReadonlySet<number>;
  /**
   * Names of the backups that were complete before `newest` began, the oldest first. Only they may be removed.
   * Otherwise two concurrent backups could remove each other.
   */
  readonly earlier: readonly string[];
  readonly keep: number;
  readonly step?: BeginStep;
}

/** Names of backups. */
interface Pruned {
  readonly removed: readonly string[];
  /** Their manifests are in a cold storage class. They may be of any cluster, and need any piece, so all pieces stay. */
  readonly cold: readonly string[];
}

/** Removes the oldest backups of the same cluster and streams, and unused pieces. */
export async function prune(store: Store, options: PruneOptions): Promise<Pruned> {
  const { newest, earlier, keep, step = unshownStep } = options;
  const deadlineMs = Date.now() + pruneMaxMs;
  const removeAll = (keys: Iterable<string>, countDone = () => {}) =>
    concurrently([...keys], removalsAtOnce, async (key) => {
      if (Date.now() > deadlineMs) throw tooSlow(store);
      await store.remove(key);
      countDone();
    });
  const [keptNames, archived] = [new Set<string>(), new HeldRanges()];
  const removed: string[] = [];
  const [needed, released] = [new Set<string>(), new Set<string>()];
  const cold: string[] = [];
  let kept = 1;
  for await (const manifest of manifestsIn(store, step, cold)) {
    const isAlike =
      manifest.clusterId === newest.clusterId && flagsOf(manifest.selection) === flagsOf(newest.selection);
    const isOld = isAlike && manifest.name !== newest.name && earlier.includes(manifest.name) && ++kept > keep;
    if (isOld) removed.unshift(manifest.name);
    else keptNames.add(manifest.name);
    for (const range of isOld ? [] : archivedRangesOf(manifest.logs)) archived.add(range);
    for (const piece of piecesOf(manifest)) (isOld ? released : needed).add(keyOf(piece));
  }

  // Ages are measured by the store's clock, because the clocks of the machines that share the store may differ.
  const nowMs = await writtenAtMs(store, newest.name);
  const isAbandoned = ({ modifiedMs }: Listed) => nowMs - modifiedMs > abandonedAfterMs;
  const removals = await store.list(removalsFolder);
  // Finish the work of a prune that was interrupted.
  for (const key of await keysIn(store, removals)) released.add(key);
  const [unneeded, remaining] = [new Set<string>(), new Set<string>()];
  const countListed = step("listing files");
  for await (const page of store.scan(piecesFolder)) {
    for (const object of page) {
      const { key } = object;
      if (needed.has(key)) continue;
      const isOurs = pieceOf(key) !== undefined || isDraft(key);
      (isOurs && (released.has(key) || isAbandoned(object)) ? unneeded : remaining).add(key);
    }
    countListed(page.length);
  }

  await verifyReplacements(store, newest, unneeded);
  const announcements = cold.length > 0 ? [] : await announceRemoval(store, [...unneeded]);
  for (const name of removed) await removeManifest(store, name);
  if (announcements.length > 0) {
    for await (const manifest of manifestsIn(store, step))
      for (const key of piecesOf(manifest).map(keyOf)) if (unneeded.delete(key)) remaining.add(key);
    await removeAll(unneeded, step("removing files", unneeded.size));
    for (const key of announcements) await store.remove(key);
  }
  // The hold and the parts of a backup are written before its manifest.
  for (const folder of [holdsFolder, partsFolder]) {
    const isLeft = (object: Listed, [name = ""] = object.key.slice(folder.length).split("/")) =>
      removed.includes(name) || (!keptNames.has(name) && !cold.includes(name) && isAbandoned(object));
    const left = (await store.list(folder)).filter((object) => isLeft(object));
    await concurrently(left, removalsAtOnce, ({ key }) => store.remove(key));
  }
  if (cold.length > 0) return { removed, cold };
  const isObsolete = obsoleteFor(options);
  await pruneCopy(store, newest, removeAll, (object) => {
    const range = rangeOfKey(object.key);
    return range ? isObsolete(range) && !archived.has(range) : isDraft(object.key) && isAbandoned(object);
  });
  // The note of a damaged piece stays as long as the piece does, or a later backup would use the piece.
  const remains = (key: string, range = rangeOfKey(key)) =>
    range ? archived.has(range) || !isObsolete(range) : needed.has(key) || remaining.has(key);
  const notes = (await store.list(damagedFolder)).filter(
    ({ key }) => !isDraft(key) && !remains(key.slice(damagedFolder.length)),
  );
  await concurrently([...notes, ...removals.filter(isAbandoned)], removalsAtOnce, ({ key }) => store.remove(key));
  return { removed, cold };
}

/**
 * Pieces become unneeded when their batches are joined into larger pieces, or archived. They may then be the only intact
 * copy, because a backup checks only the size of what it shares.
 */
async function verifyReplacements(store: Store, newest: Manifest, unneeded: ReadonlySet<string>): Promise<void> {
  const replaced = new Map<number, Pick<ObjectRange, "startIndex" | "endIndex">>();
  for (const piece of [...unneeded].flatMap((key) => pieceOf(key) ?? [])) {
    const { startIndex, endIndex } = replaced.get(piece.streamId) ?? piece;
    replaced.set(piece.streamId, {
      startIndex: Math.min(startIndex, piece.startIndex),
      endIndex: Math.max(endIndex, piece.endIndex),
    });
  }
  const faults: string[] = [];
  const note = async (key: string, fault: string) => {
    faults.push(`${key} is ${fault}`);
    await noteDamage(store, key, fault);
  };
  await forEachLog(
    newest.logs,
    (log) => (log.archived ? Number.POSITIVE_INFINITY : bytesOf(log)),
    async (log) => {
      const range = replaced.get(log.id);
      if (range === undefined) return;
      const replaces = (start: number, end: number) => start < range.endIndex && range.startIndex < end;
      for await (const piece of archivedPiecesOf(store, log)) {
        const read = replaces(piece.start.index, piece.end.index) && (await readArchivedPiece(store, log.id, piece));
        if (typeof read === "string") await note(objectKeyOf(log.id, piece), read);
      }
      for (const [at, piece] of log.pieces.entries()) {
        const read = replaces(piece.startIndex, piece.endIndex) && (await readPiece(store, piece, log.pieces[at - 1]));
        if (read && read.fault !== undefined) await note(keyOf(piece), read.fault);
      }
    },
  );
  // A later backup may have removed this one, with its files.
  if (faults.length === 0 || !(await backupNames(store)).includes(newest.name)) return;
  throw new BackupError(
    `Cannot remove old backups from ${store.name}: the new one is damaged, because ${faults[0]}. Run the command again, which replaces the damaged files if the cluster can read their records.`,
  );
}

/**
 * Whether an archived object is of a deleted stream, or was trimmed. No later backup of the cluster needs such an object.
 * That matters because an archived object has only one name, which an announcement blocks.
 */
function obsoleteFor({ newest, streamIds }: PruneOptions): (range: ObjectRange) => boolean {
  const logs = new Map(newest.logs.map((log) => [log.id, log]));
  const catalogueEnd = logs.get(metaGroup)?.pieces.at(-1)?.endIndex ?? 0;
  return ({ streamId, endIndex }) => {
    const log = logs.get(streamId);
    if (log === undefined) return streamId < catalogueEnd && !streamIds.has(streamId);
    return endIndex <= (log.archived ? keptStartOf(log.archived).index : (log.pieces[0]?.startIndex ?? 0));
  };
}

/** Removes objects from a backup's copy of the cluster's archive, one page of the listing at a time. */
async function pruneCopy(
  store: Store,
  { archiveId }: Manifest,
  removeAll: (keys: Iterable<string>) => Promise<unknown>,
  isUnneeded: (object: Listed) => boolean,
): Promise<void> {
  // Only its sweep deletes from an archive that a cluster owns. A cluster may adopt this copy at any time.
  const isCopy = async () => {
    const owner = await readOwner(store);
    return owner !== undefined && owner.archiveId === archiveId && owner.clusterId === undefined;
  };
  if (archiveId === undefined || !(await isCopy())) return;
  let held = await readHolds(store);
  const isHeld = (key: string, range = rangeOfKey(key)) => range !== undefined && held.has(range);
  for await (const page of store.scan(archiveFolder)) {
    const keys = page.flatMap((object) => (isUnneeded(object) && !isHeld(object.key) ? object.key : []));
    if (keys.length === 0) continue;
    const announcements = await announceRemoval(store, keys);
    held = await readHolds(store);
    const isStillCopy = await isCopy();
    if (isStillCopy) await removeAll(keys.filter((key) => !isHeld(key)));
    for (const key of announcements) await store.remove(key);
    if (!isStillCopy) return;
  }
}

/** All manifests, the newest first. @param cold Receives the names of cold ones, which are errors otherwise. */
async function* manifestsIn(store: Store, step: BeginStep, cold?: string[]): AsyncGenerator<Manifest> {
  const names = (await backupNames(store)).reverse();
  const countDone = step("reading manifests", names.length);
  for (const name of names) {
    const manifest = await readManifest(store, name).catch((error: unknown) => {
      if (cold === undefined || !(error instanceof UnreadableError) || !error.isCold) throw error;
      cold.unshift(name);
    });
    if (manifest !== undefined) yield manifest;
    countDone();
  }
}

function tooSlow(store: Store): BackupError {
  const hint = "The new backup is complete, and the next one with --keep removes the rest";
  return new BackupError(`Stopped removing old files from ${store.name}: it has taken more than a day. ${hint}.`);
}
