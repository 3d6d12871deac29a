import { DataFolderError } from "../../base/disk-errors.ts";
import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { type FolderId, isValidId, readId } from "../../log/folder-id.ts";
import { idFile } from "../../log/format.ts";
import type { Finding } from "./finding.ts";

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
  const file = await disk.open(`${path}/id`, { create: false });
  if (!file) {
    throw new DataFolderError(
      `${path} is not a tailrace data folder: it has no id file`,
      "Give the folder that a node uses as --data, or restore its id file from a backup",
    );
  }
  const bytes = new Uint8Array(idFile.bytes + 1);
  const read = await file.read(bytes, 0);
  await file.close();
  const found = bytes.subarray(0, read);
  if (isValidId(found, hash)) return { id: readId(found, `${path}/id`, hash), finding: undefined, bytes: found };
  const position = found.length === idFile.bytes ? wrongByte(found, hash) : undefined;
  const corruption = (at: number, what: string): Finding => ({ kind: "damage", file: "id", position: at, what });
  if (position === undefined) {
    return {
      id: undefined,
      finding: corruption(0, "it identifies this folder, and the rest can't be read without it"),
      bytes,
    };
  }
  const corrected = withCorrectedByte(found, position, hash);
  const finding = corruption(position, "one byte is wrong, and the checksum determines its right value");
  return { id: readId(corrected, `${path}/id`, hash), finding, bytes: corrected };
}

/** Position of the corrupt byte; `undefined` if more than one byte is corrupt. */
function wrongByte(file: Uint8Array, hash: Hash): number | undefined {
  for (let at = 0; at < file.length; at++) if (isValidId(withCorrectedByte(file, at, hash), hash)) return at;
  return undefined;
}

/** The file with the byte at `at` changed to match the checksum, or unchanged if no byte value matches. */
function withCorrectedByte(file: Uint8Array, at: number, hash: Hash): Uint8Array {
  const changed = file.slice();
  for (let value = 0; value < 256; value++) {
    changed[at] = value;
    if (isValidId(changed, hash)) return changed;
  }
  return file.slice();
}
