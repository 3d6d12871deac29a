/**
 * The `id` file, which identifies a data folder. It is the last file written when a folder is created, so writing it
 * commits the creation.
 * @module
 */

import { putU32, readU32, viewOf } from "../../base/bytes.ts";
import { shellWord } from "../../base/shell-word.ts";
import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import type { Random } from "../../host/random.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { readAt, withFile } from "../disk/files.ts";
import { newerVersion } from "./batch-reader.ts";
import { idFile as at, formatVersion } from "./format.ts";

/** Identity of a data folder. */
export interface FolderId {
  readonly nodeId: string;
  /**
   * 16 random bytes. The disk id is part of a replica's identity, so a replica on a different disk is a different
   * replica.
   */
  readonly diskId: Uint8Array;
  /**
   * Initial value for the checksums of journal frames. It is secret, so that clients can't store payloads that look
   * like frames.
   */
  readonly crcKey: number;
}

/** @param name Id of the node, by default random. */
export function makeId(random: Random, name?: string): FolderId {
  const nodeId = name ?? [...random.bytes(8)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  // rule secret-crc-key: no client can store records that pass for a frame
  return { nodeId, diskId: random.bytes(16), crcKey: viewOf(random.bytes(4)).getUint32(0, true) };
}

/** @throws {DataFolderError} The folder belongs to another node. */
export function checkNode(id: FolderId, name: string, path: string): void {
  if (id.nodeId === name) return;
  throw new DataFolderError(
    `The data folder ${path} belongs to node "${id.nodeId}", not to "${name}"`,
    `Start the node as "${id.nodeId}" or without a node id, or choose another folder for "${name}". If the folder is a restored ` +
      `snapshot or a copy, and the node must be "${name}", run "tailrace repair ${shellWord(path)} --new-disk-id --node-id ${name}"`,
  );
}

export function writeId(id: FolderId, hash: Hash): Uint8Array {
  const file = new Uint8Array(at.bytes);
  putU32(file, at.magicAt, at.magic);
  putU32(file, at.versionAt, formatVersion);
  putU32(file, at.crcKeyAt, id.crcKey);
  file.set(id.diskId, at.diskIdAt);
  const name = new TextEncoder().encode(id.nodeId);
  file[at.nodeIdBytesAt] = name.length;
  file.set(name, at.nodeIdAt);
  putU32(file, at.crcAt, hash.crc32(file.subarray(at.magicAt)));
  return file;
}

/**
 * Returns `undefined` if there is no data folder at `path`.
 * @throws {DataFolderError} The file is corrupt, or was written by a newer version.
 */
export async function loadId(disk: DiskReads, path: string, hash: Hash): Promise<FolderId | undefined> {
  const bytes = await withFile(disk, `${path}/id`, (file) => readAt(file, 0, at.bytes));
  return bytes && readId(bytes, `${path}/id`, hash);
}

/** @throws {DataFolderError} The file is corrupt, or was written by a newer version. */
export function readId(file: Uint8Array, path: string, hash: Hash): FolderId {
  const view = viewOf(file);
  if (!isValidId(file, hash)) {
    throw new DataFolderError(
      `${path} is corrupt. It identifies this data folder, and the journal can't be read without it`,
      'Run "tailrace repair" on the folder, which corrects one wrong byte. Otherwise restore this file from a copy of the same folder',
    );
  }
  if (view.getUint32(at.versionAt, true) !== formatVersion) throw newerVersion(`The data folder (${path})`);
  const nameBytes = view.getUint8(at.nodeIdBytesAt);
  return {
    crcKey: view.getUint32(at.crcKeyAt, true),
    diskId: file.slice(at.diskIdAt, at.diskIdAt + 16),
    nodeId: new TextDecoder().decode(file.subarray(at.nodeIdAt, at.nodeIdAt + nameBytes)),
  };
}

/** Whether the bytes of an `id` file have the right length, magic and checksum. */
export function isValidId(file: Uint8Array, hash: Hash): boolean {
  return (
    file.length === at.bytes &&
    readU32(file, at.magicAt) === at.magic &&
    readU32(file, at.crcAt) === hash.crc32(file.subarray(at.magicAt))
  );
}
