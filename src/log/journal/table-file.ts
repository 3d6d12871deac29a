/**
 * The file of the table of logs, and the journal's record that names it (docs/internals/format.md, "The table of
 * logs"). The file is a chain of blocks, each with a CRC that continues the previous one.
 * @module
 */
import { putU32, putU64, readU32, readU64 } from "../../base/bytes.ts";
import { RowReader } from "../../base/packed-rows.ts";
import { writeVarint } from "../../base/varint.ts";
import type { Disk, DiskFile, DiskReads } from "../../host/disk.ts";
import { readAt, withFile } from "../disk/files.ts";
import { RecordKind, tableBody, tableFile } from "../format/format.ts";
import type { FrameBuilder } from "../format/frame-writer.ts";
import type { PackedLogs } from "../state/packed-logs.ts";
import type { RingPlace } from "./ring-place.ts";

/** Identifies the contents of a table. */
export interface TableName {
  readonly number: number;
  readonly bytes: number;
  /** Of the last block. */
  readonly crc: number;
}

/** Copying a block takes about 2 ms. */
const blockBytes = 1 << 20;
/** The journal's syncs may have to wait for the unsynced bytes of a table. */
const unsyncedMaxBytes = 8 << 20;
/** For the id and the length. */
const entryHeaderMaxBytes = 16;

export function tablePath(folder: string, number: number): string {
  return `${folder}/${tableFile.prefix}${number}`;
}

/** The numbers of all table files, ascending. */
export async function tableNumbers(disk: DiskReads, folder: string): Promise<number[]> {
  const names = ((await disk.list(folder)) ?? []).filter((name) => name.startsWith(tableFile.prefix));
  const numbers = names.map((name) => Number(name.slice(tableFile.prefix.length)));
  return numbers.filter(Number.isSafeInteger).sort((a, b) => a - b);
}

export function addTableRecord(frame: FrameBuilder, { number, bytes, crc }: TableName): void {
  const at = frame.add(RecordKind.table, 0, 1, tableBody.bytes);
  putU64(frame.bytes, at + tableBody.numberAt, number);
  putU64(frame.bytes, at + tableBody.sizeAt, bytes);
  putU32(frame.bytes, at + tableBody.crcAt, crc);
}

export function readTableRecord(body: Uint8Array): TableName {
  const [number, bytes] = [readU64(body, tableBody.numberAt), readU64(body, tableBody.sizeAt)];
  return { number, bytes, crc: readU32(body, tableBody.crcAt) };
}

/**
 * Writes all rows to an empty file, and makes it durable. Rows may be changed and deleted meanwhile.
 * @throws {NoSpaceError}
 */
export async function writeTable(
  { disk, folder, hash, owner }: RingPlace & { readonly disk: Disk },
  { file, number }: { file: DiskFile; number: number },
  { rows, values }: PackedLogs,
): Promise<TableName> {
  let block = new Uint8Array(Math.min(blockBytes, rows.usedBytes + 4096));
  let end: number = tableFile.blockHeaderBytes;
  let [bytes, crc, syncedBytes] = [0, owner.crcKey, 0];
  const add = (id: number, body: Uint8Array) => {
    const neededBytes = end + entryHeaderMaxBytes + body.length;
    if (neededBytes > block.length) {
      const larger = new Uint8Array(2 * neededBytes);
      larger.set(block);
      block = larger;
    }
    end = writeVarint(body.length, block, writeVarint(id, block, end));
    block.set(body, end);
    end += body.length;
  };
  const writeBlock = async () => {
    putU32(block, tableFile.lengthAt, end);
    crc = hash.crc32(block.subarray(tableFile.lengthAt, end), crc);
    putU32(block, tableFile.crcAt, crc);
    await file.write([block.subarray(0, end)], bytes);
    bytes += end;
    end = tableFile.blockHeaderBytes;
    if (bytes - syncedBytes < unsyncedMaxBytes) return;
    await file.sync();
    syncedBytes = bytes;
  };
  for (const [at, value] of values.entries()) add(at, value);
  await writeBlock();
  for (let id = rows.next(0); id !== undefined; id = rows.next(id + 1)) {
    const row = rows.get(id);
    if (row) add(id, row.bytes.subarray(row.at, row.end));
    if (end >= blockBytes) await writeBlock();
  }
  await writeBlock();
  // rule sync-table: the journal is about to forget the states of these logs
  await file.sync();
  // rule sync-table-name: otherwise the journal could name a file that a power failure has lost
  await disk.syncFolder(folder);
  return { number, bytes, crc };
}

/**
 * Reads a table up to its first invalid block. Returns whether it is the named one, and complete.
 * @param use.into Gets the rows. Must be empty.
 * @param use.pace Gets the size of each block, and may delay the read.
 */
export async function readTable(
  { disk, folder, hash, owner }: RingPlace,
  name: TableName,
  { into, pace }: { into?: PackedLogs; pace?: ((bytes: number) => Promise<void>) | undefined },
): Promise<boolean> {
  let [position, crc] = [0, owner.crcKey];
  await withFile(disk, tablePath(folder, name.number), async (file) => {
    let buffer = new Uint8Array(0);
    for (const sizeBytes = await file.size(); position + tableFile.blockHeaderBytes <= sizeBytes;) {
      const length = readU32(await readAt(file, position, tableFile.blockHeaderBytes), tableFile.lengthAt);
      if (length < tableFile.blockHeaderBytes || position + length > sizeBytes) return;
      if (length > buffer.length) buffer = new Uint8Array(length + 4096);
      const block = buffer.subarray(0, length);
      await file.read(block, position);
      crc = hash.crc32(block.subarray(tableFile.lengthAt), crc);
      if (crc !== readU32(block, tableFile.crcAt)) return;
      if (into) load(block, into, { hasValues: position === 0 });
      position += length;
      await pace?.(length);
    }
  });
  return position === name.bytes && crc === name.crc;
}

function load(block: Uint8Array, into: PackedLogs, { hasValues }: { hasValues: boolean }): void {
  for (const reader = new RowReader(block, tableFile.blockHeaderBytes); reader.at < reader.end;) {
    const id = reader.number();
    const length = reader.number();
    const body = block.subarray(reader.at, reader.at + length);
    if (hasValues) into.numberOf(body);
    else into.rows.set(id, body);
    reader.at += length;
  }
}
