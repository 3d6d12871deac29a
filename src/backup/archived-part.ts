/**
 * Reads the archived part of a backup's log: the objects below `archive/` that its list names.
 * @module
 */
import { createHash } from "node:crypto";
import type { CopiedLog } from "../archive/manifest.ts";
import {
  archiveFolder,
  type ObjectRange,
  objectKeyOf,
  readObject,
  verifiedPage,
  verifiedPiece,
} from "../archive/objects.ts";
import type { Store } from "../archive/store.ts";
import { type ArchiveObject, type ArchivePage, endOf, keptStartOf, objectsOf } from "../model/archive-list.ts";
import type { Damage } from "./survey.ts";

export type ArchivedLog = Pick<CopiedLog, "id" | "archived">;

/** Returns why a piece is bad. That continues the sentence "The file is". */
type PieceCheck = (piece: ArchiveObject) => Promise<string | undefined>;

const piecesAtOnce = 4;

export function archivedRangesOf(logs: readonly (ArchivedLog | undefined)[]): ObjectRange[] {
  return logs.flatMap((log) => {
    if (log?.archived === undefined) return [];
    return { streamId: log.id, startIndex: keptStartOf(log.archived).index, endIndex: endOf(log.archived).index };
  });
}

/** Reads and verifies all archived objects of a log. Returns the damage, in order. */
export function damagedObjectsOf(
  store: Store,
  log: ArchivedLog,
  count: (piece: ArchiveObject) => void,
): Promise<Damage[]> {
  return archiveDamageOf(store, log, async (piece) => {
    const bytes = await readArchivedPiece(store, log.id, piece);
    if (typeof bytes === "string") return bytes;
    count(piece);
    return undefined;
  });
}

/** Like `damagedObjectsOf`, but reads only the pages. */
export function missingObjectsOf(store: Store, log: ArchivedLog, listed: ListedPieces): Promise<Damage[]> {
  return archiveDamageOf(store, log, async (piece) =>
    listed.has(log.id, piece) ? undefined : "missing, or has the wrong size",
  );
}

async function archiveDamageOf(store: Store, log: ArchivedLog, check: PieceCheck): Promise<Damage[]> {
  const damage: Damage[] = [];
  const keptOffset = log.archived?.first?.offset ?? 0;
  const note = (object: ArchiveObject, fault: string) => {
    const firstOffset = Math.max(object.start.offset, keptOffset);
    damage.push({ key: objectKeyOf(log.id, object), fault, firstOffset, endOffset: object.end.offset });
  };
  await forEachPiece(piecesOf(store, log, note), async (piece) => {
    const fault = await check(piece);
    if (fault !== undefined) note(piece, fault);
  });
  return damage.sort((a, b) => (a.firstOffset ?? 0) - (b.firstOffset ?? 0));
}

/** The archived pieces of a log, in order. Skips those of a damaged page. */
export async function* piecesOf(
  store: Store,
  { id, archived }: ArchivedLog,
  onDamagedPage: (page: ArchiveObject, fault: string) => void = () => {},
): AsyncGenerator<ArchiveObject> {
  const read = async (object: ArchiveObject) => {
    const page = await readPage(store, id, object);
    if (typeof page !== "string") return page;
    onDamagedPage(object, page);
    return undefined;
  };
  if (archived === undefined) return;
  for await (const object of objectsOf(archived, 0, read)) if (object.level === 0) yield object;
}

/** Works on a few pieces at a time, and ignores pages. After a failure it waits for the running calls. */
export async function forEachPiece(
  objects: AsyncIterable<ArchiveObject>,
  work: (piece: ArchiveObject) => Promise<void>,
): Promise<void> {
  const running: Promise<void>[] = [];
  try {
    for await (const object of objects) {
      if (object.level > 0) continue;
      if (running.length === piecesAtOnce) await running.shift();
      const done = work(object);
      // It is awaited later. This only prevents an unhandled rejection.
      done.catch(() => {});
      running.push(done);
    }
    await Promise.all(running);
  } finally {
    await Promise.allSettled(running);
  }
}

/** Returns the fault if the page is bad. */
export async function readPage(store: Store, streamId: number, object: ArchiveObject): Promise<ArchivePage | string> {
  const bytes = await readObject(store, objectKeyOf(streamId, object));
  if (typeof bytes === "string") return bytes;
  const page = verifiedPage(object, bytes);
  return typeof page === "string" ? `corrupt: ${page}` : page;
}

/** Returns the fault if the piece is bad. */
export async function readArchivedPiece(
  store: Store,
  streamId: number,
  piece: ArchiveObject,
  key: string = objectKeyOf(streamId, piece),
): Promise<Uint8Array | string> {
  const bytes = await readObject(store, key);
  if (typeof bytes === "string") return bytes;
  const result = await verifiedPiece(streamId, piece, bytes, async () => {});
  return typeof result === "string" ? `corrupt: ${result}` : bytes;
}

/** The pieces that one listing of `archive/` has shown. It keeps only a hash of each: 2 MB for each archived TB. */
export class ListedPieces {
  /** Objects in a cold storage class. */
  readonly coldCount: number;
  readonly #sorted: Float64Array;
  readonly #added = new Set<number>();

  static async in(store: Store, { acceptsCold = false } = {}): Promise<ListedPieces> {
    const hashes: number[] = [];
    let coldCount = 0;
    for await (const page of store.scan(archiveFolder))
      for (const { key, bytes, isCold } of page) {
        if (isCold) coldCount++;
        if (!isCold || acceptsCold) hashes.push(hashOf(key, bytes));
      }
    return new ListedPieces(Float64Array.from(hashes).sort(), coldCount);
  }

  constructor(sorted: Float64Array, coldCount: number) {
    this.coldCount = coldCount;
    this.#sorted = sorted;
  }

  /** Whether the piece exists, and has the right size. */
  has(streamId: number, piece: ArchiveObject): boolean {
    const hash = hashOf(objectKeyOf(streamId, piece), piece.end.bytes - piece.start.bytes);
    let [low, high] = [0, this.#sorted.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#sorted[middle] ?? 0) < hash) low = middle + 1;
      else high = middle;
    }
    return this.#sorted[low] === hash || this.#added.has(hash);
  }

  add(key: string, bytes: number): void {
    this.#added.add(hashOf(key, bytes));
  }
}

function hashOf(key: string, bytes: number): number {
  return Number(createHash("sha256").update(`${key} ${bytes}`).digest().readBigUInt64BE() >> 11n);
}
