/**
 * The values that hold the delayed records of a group in `_consumers`: pages, and their counts of opened entries.
 * Entries have a fixed size, so that one can be read without the others. docs/internals/format.md has the layout.
 * @module
 */

/** A record that a group has set aside. */
export interface DelayedRecord {
  readonly offset: number;
  /** In milliseconds since 1970. */
  readonly dueMs: number;
  /** Hash of its key, or 0 if it has none. */
  readonly key: bigint;
  /** The record's serialized size. */
  readonly bytes: number;
}

export const entryBytes = 26;

export function encodePage(records: readonly DelayedRecord[]): Uint8Array {
  const page = Buffer.alloc(records.length * entryBytes);
  for (const [index, { offset, dueMs, key, bytes }] of records.entries()) {
    const at = index * entryBytes;
    page.writeBigUInt64LE(BigInt(offset), at);
    page.writeBigUInt64LE(key, at + 8);
    page.writeUInt32LE(bytes, at + 16);
    page.writeUIntLE(dueMs, at + 20, 6);
  }
  return page;
}

/** The entries from `start` up to `end`, or up to the end of the page. */
export function decodePage(page: Uint8Array, start: number, end = Number.POSITIVE_INFINITY): DelayedRecord[] {
  const view = new DataView(page.buffer, page.byteOffset, page.length);
  const records: DelayedRecord[] = [];
  for (let at = start * entryBytes; at < Math.min(end * entryBytes, page.length); at += entryBytes) {
    records.push({
      offset: view.getUint32(at, true) + view.getUint32(at + 4, true) * 2 ** 32,
      key: view.getBigUint64(at + 8, true),
      bytes: view.getUint32(at + 16, true),
      dueMs: view.getUint32(at + 20, true) + view.getUint16(at + 24, true) * 2 ** 32,
    });
  }
  return records;
}

/** One byte is enough, because a page is removed with its last entry. 0 is stored as no value. */
export function encodeOpened(count: number): Uint8Array | undefined {
  return count === 0 ? undefined : Uint8Array.of(count);
}

export function decodeOpened(value: Uint8Array | undefined): number {
  return value?.[0] ?? 0;
}
