/**
 * Reads the file of the journal's index, without checking whether it still describes the journal.
 * @module
 */
import { readU32, readU64 } from "../../base/bytes.ts";
import type { DiskFile } from "../../host/disk.ts";
import { isDiskFailure, withFile } from "../disk/files.ts";
import { journalIndexFile as at } from "../format/format.ts";
import type { RingPlace } from "./ring-place.ts";

export interface IndexFile {
  readonly bytes: Uint8Array;
  /** The journal file with the frame (one journal write) that recorded the clean stop. */
  readonly slot: number;
  /** Position of that frame in its file. */
  readonly position: number;
  /** Maps each file's number to the number of its first frame, or to 0 if the file is free. */
  readonly firstFrames: ReadonlyMap<number, number>;
  /** Position in `bytes` at which the logs' lists of unflushed batches begin. */
  readonly logsAt: number;
}

/** Returns `undefined` if the file is missing, unreadable or corrupt. */
export async function readIndexFile(place: RingPlace): Promise<IndexFile | undefined> {
  const bytes = await ignoringDiskErrors(() =>
    withFile(place.disk, indexPathIn(place.folder), (file) => readValid(place, file)),
  );
  if (!bytes) return undefined;
  const firstFrames = new Map<number, number>();
  const logsAt = at.headerBytes + readU32(bytes, at.filesAt) * at.fileBytes;
  for (let next: number = at.headerBytes; next < logsAt; next += at.fileBytes) {
    firstFrames.set(readU64(bytes, next), readU64(bytes, next + at.firstFrameAt));
  }
  return { bytes, slot: readU32(bytes, at.slotAt), position: readU32(bytes, at.positionAt), firstFrames, logsAt };
}

async function readValid({ hash, owner }: RingPlace, file: DiskFile): Promise<Uint8Array | undefined> {
  const sizeBytes = await file.size();
  if (sizeBytes < at.headerBytes || sizeBytes > at.maxBytes) return undefined;
  const bytes = new Uint8Array(sizeBytes);
  await file.read(bytes, 0);
  const isValid =
    readU32(bytes, at.magicAt) === at.magic &&
    readU32(bytes, at.versionAt) === at.version &&
    readU32(bytes, at.crcAt) === hash.crc32(bytes.subarray(at.magicAt), owner.crcKey);
  return isValid ? bytes : undefined;
}

export function indexPathIn(folder: string): string {
  return `${folder}/${at.name}`;
}

/** Returns `undefined` after a disk error, so that the index is treated as missing. */
export async function ignoringDiskErrors<T>(work: () => Promise<T>): Promise<T | undefined> {
  try {
    return await work();
  } catch (error) {
    if (!isDiskFailure(error)) throw error;
    return undefined;
  }
}
