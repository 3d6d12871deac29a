import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { readAt, withFile } from "../../log/disk/files.ts";
import { type FolderId, isValidId, readId } from "../../log/format/folder-id.ts";
import { idFile } from "../../log/format/format.ts";
import type { Finding } from "./finding.ts";
import { noDataFolder } from "./open-folder.ts";

/** The contents of the `id` file. */
export interface CheckedId {
  /** Undefined if more than one byte is corrupt. Then the rest of the folder can't be checked. */
  readonly id: FolderId | undefined;
  readonly finding: Finding | undefined;
  /** The file's bytes. If a single byte was corrupt, it is corrected here. */
  readonly bytes: Uint8Array;
}

/**
 * Reads a folder's `id` file. A single corrupt byte is corrected, because only one single-byte change makes the
 * checksum match.
 * @throws {DataFolderError} The folder is not a data folder, or was written by a newer version.
 */
export async function checkId(disk: DiskReads, path: string, hash: Hash): Promise<CheckedId> {
  const file = `${path}/id`;
  const bytes = await withFile(disk, file, (opened) => readAt(opened, 0, idFile.bytes + 1));
  if (!bytes) throw noDataFolder(path);
  if (isValidId(bytes, hash)) return { id: readId(bytes, file, hash), finding: undefined, bytes };
  const position = bytes.length === idFile.bytes ? correctOneByte(bytes, hash) : undefined;
  const what =
    position === undefined
      ? "the file can't be corrected, and the rest of the folder can't be read without it"
      : "one byte is wrong, and the checksum determines the correct value";
  const finding: Finding = { kind: "damage", file: "id", position: position ?? 0, what };
  return { id: position === undefined ? undefined : readId(bytes, file, hash), finding, bytes };
}

/**
 * Changes one byte so that the checksum matches, and returns its position. If no such change exists, leaves the bytes
 * as they were and returns `undefined`.
 */
function correctOneByte(bytes: Uint8Array, hash: Hash): number | undefined {
  for (const [at, original] of bytes.entries()) {
    for (let value = 0; value < 256; value++) {
      bytes[at] = value;
      if (isValidId(bytes, hash)) return at;
    }
    bytes[at] = original;
  }
  return undefined;
}
