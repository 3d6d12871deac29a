/**
 * The file `members` in the data folder of a cluster's node. It repeats what a repair must know even if the catalogue is
 * lost: the folder's cluster, and who else has its data. The first line is the hexadecimal CRC-32 of the rest, which is JSON.
 * @module
 */
import type { Disk, DiskReads } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import { readAt, withFile, writeSynced } from "./disk/files.ts";
import { membersFileName } from "./format/format.ts";

export interface Members {
  /** Hexadecimal. */
  readonly clusterId: string;
  /** No other node is a voter, or may become one at any moment. */
  readonly isSoleVoter: boolean;
  /** The ids of the other nodes that copy every stream. */
  readonly observers: readonly string[];
  /** Set from a repair until the node has compared its rebuilt catalogue with those of the observers. */
  readonly rebuilt?: RebuiltFrom | undefined;
}

/** What a rebuilt catalogue has of the old one. All numbers are indexes of `_meta`, as stream ids are. */
export interface RebuiltFrom {
  /** The rebuilt catalogue begins here. */
  readonly index: number;
  /** All changes below this index were intact. */
  readonly intactEnd: number;
  /** The old catalogue had no changes from here on. Undefined if its end was lost with the journal. */
  readonly end?: number | undefined;
  /** For each stream, its last intact change after a lost one. Id 0 stands for the defaults and quotas. */
  readonly laterChanges: readonly (readonly [id: number, index: number])[];
  /** The streams that those changes have deleted. */
  readonly deleted: readonly number[];
}

/** Undefined if the file is missing or corrupt. A running node writes it again. */
export async function readMembers(disk: DiskReads, folder: string, hash: Hash): Promise<Members | undefined> {
  const bytes = await withFile(disk, `${folder}/${membersFileName}`, async (file) =>
    readAt(file, 0, await file.size()),
  );
  const text = new TextDecoder().decode(bytes);
  const json = text.slice(text.indexOf("\n") + 1);
  return text === withChecksum(json, hash) && json !== "" ? JSON.parse(json) : undefined;
}

/** Replaces the file atomically. */
export async function writeMembers(disk: Disk, folder: string, hash: Hash, members: Members): Promise<void> {
  const path = `${folder}/${membersFileName}`;
  await disk.remove(`${path}.new`);
  await writeSynced(disk, `${path}.new`, [new TextEncoder().encode(withChecksum(JSON.stringify(members), hash))]);
  await disk.rename(`${path}.new`, path);
  await disk.syncFolder(folder);
}

function withChecksum(json: string, hash: Hash): string {
  return `${hash.crc32(new TextEncoder().encode(json)).toString(16).padStart(8, "0")}\n${json}`;
}
