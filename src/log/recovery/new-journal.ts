/**
 * Writes a new `id` file and a new journal, for a folder that gets a new disk id. The journal contains only a
 * *snapshot*: one frame with the state of every log.
 * @module
 */

import { roundUp } from "../../base/bytes.ts";
import type { Disk } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { writeSynced } from "../disk/files.ts";
import { type FolderId, writeId } from "../format/folder-id.ts";
import { FrameKind, frameHeader, RecordKind } from "../format/format.ts";
import { FrameBuilder, recordBytes } from "../format/frame-writer.ts";
import { type GroupState, stateBytes, writeState } from "../state/group-state.ts";

/** A log in the new journal's snapshot. All its batches are in segments. */
export interface SnapshotLog {
  readonly group: number;
  readonly logNumber: number;
  readonly state: GroupState;
}

const mebibyte = 1 << 20;
/** The journal file is zero-filled to this size, as it is at a node's first startup. */
const filledBytes = 4 * mebibyte;

/** The draft: a folder that holds the new `id` file and journal until they replace the old ones. */
export const draftName = "repair.new";
const readyName = `${draftName}/ready`;

/**
 * Writes and syncs a new `id` file and journal beside the old ones. They have no effect until `exchange` installs them.
 */
export async function writeDraft(
  disk: Disk,
  path: string,
  hash: Hash,
  { id, logs }: { id: FolderId; logs: readonly SnapshotLog[] },
): Promise<void> {
  const draft = `${path}/${draftName}`;
  await disk.remove(draft);
  await disk.makeFolder(`${draft}/journal`);
  await writeSynced(disk, `${draft}/journal/0`, [snapshotFile(id, logs, hash)]);
  await writeSynced(disk, `${draft}/id`, [writeId(id, hash)]);
  for (const folder of [`${draft}/journal`, draft]) await disk.syncFolder(folder);
  await writeSynced(disk, `${path}/${readyName}`, [new Uint8Array(0)]);
  for (const folder of [draft, path]) await disk.syncFolder(folder);
}

/** Whether `exchange` was interrupted: the old journal is gone, and the draft is not completely installed. */
export async function isExchangeOpen(disk: Disk, path: string): Promise<boolean> {
  const draft = (await disk.list(`${path}/${draftName}`)) ?? [];
  if (!draft.includes("ready")) return false;
  const hasJournal = (await disk.list(`${path}/journal`)) !== undefined;
  return !hasJournal || !draft.includes("journal");
}

/**
 * Installs the result of `writeDraft`. Each step is durable before the next begins, so an interrupted exchange can be
 * run again.
 * @param removeOld Moves the old journal out of the way.
 */
export async function exchange(disk: Disk, path: string, removeOld: () => Promise<void>): Promise<void> {
  const draft = `${path}/${draftName}`;
  const has = async (name: string) => (await disk.list(draft))?.includes(name) === true;
  if (await has("journal")) {
    if ((await disk.list(`${path}/journal`)) !== undefined) await removeOld();
    await disk.rename(`${draft}/journal`, `${path}/journal`);
    for (const folder of [path, draft]) await disk.syncFolder(folder);
  }
  if (await has("id")) {
    await disk.rename(`${draft}/id`, `${path}/id`);
    for (const folder of [path, draft]) await disk.syncFolder(folder);
  }
  await disk.remove(draft);
  await disk.syncFolder(path);
}

/** The first file of a journal: one snapshot, followed by zeros. */
function snapshotFile(id: FolderId, logs: readonly SnapshotLog[], hash: Hash): Uint8Array {
  let bytes: number = frameHeader.bytes;
  for (const { state } of logs) bytes += recordBytes(stateBytes(state));
  const frame = new FrameBuilder(new Uint8Array(roundUp(bytes, frameHeader.border)));
  for (const { group, logNumber, state } of logs) {
    const at = frame.add(RecordKind.state, group, logNumber, stateBytes(state));
    writeState(frame.bytes, at, state);
  }
  const owner = { diskId: id.diskId, crcKey: id.crcKey };
  const fields = { kind: FrameKind.snapshot, files: 1, number: 1, incarnation: 1, freed: 0, ...owner };
  const file = new Uint8Array(Math.max(filledBytes, roundUp(frame.bytes.length * 4, mebibyte)));
  file.set(frame.finish({ ...fields, allocatedBytes: file.length }, hash));
  return file;
}
