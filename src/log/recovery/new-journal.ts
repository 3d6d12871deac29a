/**
 * Writes a new `id` file and a new journal, for a folder that gets a new disk id. The journal contains only a
 * *snapshot*: one frame with the state of every log, or with a table that has most of them.
 * @module
 */

import { roundUp } from "../../base/bytes.ts";
import { concurrently } from "../../base/concurrently.ts";
import type { Disk } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { metaGroup } from "../../model/stream-name.ts";
import { createFile, numberedNames, writeSynced } from "../disk/files.ts";
import { type FolderId, writeId } from "../format/folder-id.ts";
import { FrameKind, frameHeader, RecordKind, tableBody } from "../format/format.ts";
import { FrameBuilder, recordBytes } from "../format/frame-writer.ts";
import { addTableRecord, type TableName, tablePath, writeTable } from "../journal/table-file.ts";
import { listSegments } from "../segments/segment-files.ts";
import { type GroupState, stateBytes, writeState } from "../state/group-state.ts";
import { PackedLogs } from "../state/packed-logs.ts";
import type { SegmentSize } from "../state/types.ts";

/** A log in the new journal's snapshot. All its batches are in segments. */
export interface SnapshotLog {
  readonly group: number;
  readonly logNumber: number;
  readonly state: GroupState;
}

/** Checking a small log mostly waits for the disk. */
const logsAtOnce = 16;
const mebibyte = 1 << 20;
/** The journal file is zero-filled to this size, as it is at a node's first startup. */
const filledBytes = 4 * mebibyte;

/** The draft: a folder that holds the new `id` file and journal until they replace the old ones. */
export const draftName = "repair.new";
const readyName = `${draftName}/ready`;

/**
 * Writes and syncs a new `id` file and journal beside the old ones. They have no effect until `exchange` installs them.
 * @param options.packs Puts the logs into a table, because a journal never shrinks. Needs the feature `packed_streams`.
 */
export async function writeDraft(
  disk: Disk,
  path: string,
  hash: Hash,
  { id, logs, packs = false }: { id: FolderId; logs: Iterable<SnapshotLog>; packs?: boolean },
): Promise<void> {
  const draft = `${path}/${draftName}`;
  await disk.remove(draft);
  await disk.makeFolder(`${draft}/journal`);
  const snapshot = packs ? await pack({ disk, hash, path }, id, logs) : { listed: [...logs], table: undefined };
  await writeSynced(disk, `${draft}/journal/0`, [snapshotFile(id, snapshot, hash)]);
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

interface Folder {
  readonly disk: Disk;
  readonly hash: Hash;
  readonly path: string;
}

interface Snapshot {
  readonly listed: readonly SnapshotLog[];
  readonly table: TableName | undefined;
}

/** Writes the draft's table. The catalogue stays listed, and so do logs whose files the next start must tidy. */
async function pack(at: Folder, owner: FolderId, logs: Iterable<SnapshotLog>): Promise<Snapshot> {
  const { disk, hash, path } = at;
  const packed = new PackedLogs();
  const listed: SnapshotLog[] = [];
  await concurrently([...logs], logsAtOnce, async (log) => {
    const segments = log.group === metaGroup ? undefined : await tidySegments(at, log);
    if (segments) packed.set(log.group, { ...log, segments, hints: undefined });
    else listed.push(log);
  });
  const [folder, number] = [`${path}/${draftName}/journal`, 1];
  const file = await createFile(disk, tablePath(folder, number));
  const table = await writeTable({ disk, hash, folder, owner }, { file, number }, packed).finally(() => file.close());
  return { listed, table };
}

/** The segments of a log, unless its group has other files too. */
async function tidySegments(
  { disk, hash, path }: Folder,
  { group, logNumber, state: { base, flushed } }: SnapshotLog,
): Promise<readonly SegmentSize[] | undefined> {
  const groupFolder = `${path}/groups/${group}`;
  const folder = `${groupFolder}/${logNumber}`;
  if (flushed.position === 0 || (await numberedNames(disk, groupFolder)).join() !== `${logNumber}`) return undefined;
  const log = { group, folder, baseIndex: base.index, flushed, endIndex: flushed.end.index };
  const { segments, corruption, leftovers, hasExcess } = await listSegments(disk, hash, log);
  if (corruption !== undefined || leftovers.length > 0 || hasExcess) return undefined;
  // The removal of earlier segments or logs may not be durable yet.
  if (base.index > 0 || logNumber > 1) for (const one of [folder, groupFolder]) await disk.syncFolder(one);
  return segments;
}

/** The first file of a journal: one snapshot, followed by zeros. */
function snapshotFile(id: FolderId, { listed: logs, table }: Snapshot, hash: Hash): Uint8Array {
  let bytes: number = frameHeader.bytes + (table ? recordBytes(tableBody.bytes) : 0);
  for (const { state } of logs) bytes += recordBytes(stateBytes(state));
  const frame = new FrameBuilder(new Uint8Array(roundUp(bytes, frameHeader.border)));
  if (table) addTableRecord(frame, table);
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
