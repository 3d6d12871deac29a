/**
 * The list of a stream's archived pieces (docs/internals/format.md, "Archive"). It is a tree that grows at its end and
 * shrinks at its start. The root is part of the stream's replicated state, and the other nodes are pages in the archive.
 * @module
 */

/** A position between two batches of a log. */
export interface ArchivePosition {
  readonly index: number;
  readonly offset: number;
  /** Term of the batch before. */
  readonly term: number;
  /** Digest of the batch before. */
  readonly digest: Uint8Array;
  /** Append time of the last record before; 0 if no archived record is before. */
  readonly appendTimeMicros: number;
  /** Bytes of the batches that were archived before, including those that have been removed since. */
  readonly bytes: number;
}

/** The end of the records that have left the disk. */
export interface EvictedEnd {
  readonly offset: number;
  /** Digest of the batch with the record before `offset`. */
  readonly digest: Uint8Array;
}

export interface ArchiveEntry {
  readonly end: ArchivePosition;
  /** 0 for a piece. A page has entries of the next lower level. */
  readonly level: number;
  /** SHA-256 of a page. Empty for a piece, whose bytes the digest chain covers. */
  readonly hash: Uint8Array;
}

/** Consecutive entries. Each starts where the previous one ends. */
export interface ArchivePage {
  readonly start: ArchivePosition;
  readonly entries: readonly ArchiveEntry[];
}

/** An entry with its start: one object of the archive. */
export interface ArchiveObject extends ArchiveEntry {
  readonly start: ArchivePosition;
}

/** The root of the tree. Levels never increase from one entry to the next. */
export interface ArchiveList extends ArchivePage {
  /** 1 for a stream's first list. A list takes effect only if it has the next version. */
  readonly version: number;
  /** Undefined if there are no entries. */
  readonly first: FirstKept | undefined;
}

/** The start of the kept part. The first entry may be a page that also lists earlier pieces, which may be deleted. */
export interface FirstKept {
  /** The piece with the record at `offset`. */
  readonly piece: ArchiveObject;
  /** The log start for which `piece` was chosen. A trim may have raised the log start since. */
  readonly offset: number;
  /** Append time of the record at `offset`. */
  readonly appendTimeMicros: number;
}

/** Records that are not trimmed, but are neither on the disk nor in the list of archived pieces. */
export interface Gap {
  readonly startOffset: number;
  readonly endOffset: number;
}

/** Must be false for a prefix of the positions, and true for the rest. */
export type IsPast = (end: ArchivePosition) => boolean;
export type ReadPage = (page: ArchiveObject) => Promise<ArchivePage>;

export const noHash: Uint8Array = new Uint8Array(0);

export function endOf({ start, entries }: ArchivePage): ArchivePosition {
  return entries.at(-1)?.end ?? start;
}

/** Objects that end at or before this position are no longer needed. */
export function keptStartOf(list: ArchiveList): ArchivePosition {
  return list.first?.piece.start ?? list.start;
}

export function keptBytesOf(list: ArchiveList): number {
  return endOf(list).bytes - keptStartOf(list).bytes;
}

/** The first kept piece whose end satisfies `isPast`. Reads at most one page of each level. */
export async function findPiece(
  list: ArchiveList,
  isPast: IsPast,
  readPage: ReadPage,
): Promise<ArchiveObject | undefined> {
  if (list.first !== undefined && isPast(list.first.piece.end)) return list.first.piece;
  let found = objectIn(list, isPast);
  while (found !== undefined && found.level > 0) found = objectIn(await readPage(found), isPast);
  return found;
}

/** The kept objects that end after `startIndex`, in order. A page comes before its entries. */
export async function* objectsOf(
  list: ArchiveList,
  startIndex: number,
  readPage: (page: ArchiveObject) => Promise<ArchivePage | undefined>,
): AsyncGenerator<ArchiveObject> {
  const afterIndex = Math.max(startIndex, keptStartOf(list).index);
  async function* below(page: ArchivePage): AsyncGenerator<ArchiveObject> {
    for (const object of objectsIn(page)) {
      if (object.end.index <= afterIndex) continue;
      yield object;
      const inner = object.level > 0 ? await readPage(object) : undefined;
      if (inner !== undefined) yield* below(inner);
    }
  }
  yield* below(list);
}

export function objectsIn({ start, entries }: ArchivePage): ArchiveObject[] {
  return entries.map((entry, at) => ({ ...entry, start: entries[at - 1]?.end ?? start }));
}

/** The first `count` entries of one level, if the list has that many. */
export function fullPageOf(list: ArchiveList, count: number): ArchivePage | undefined {
  const { entries } = list;
  const at = entries.findIndex(({ level }, index) => entries[index + count - 1]?.level === level);
  return at < 0 ? undefined : { start: entries[at - 1]?.end ?? list.start, entries: entries.slice(at, at + count) };
}

/** Replaces the entries that a page lists by the entry of that page. */
export function withPage(list: ArchiveList, { start, end, level, hash }: ArchiveObject): ArchiveList {
  const before = list.entries.filter((entry) => entry.end.index <= start.index);
  const after = list.entries.filter((entry) => entry.end.index > end.index);
  return { ...list, entries: [...before, { end, level, hash }, ...after] };
}

/** Drops the entries that end before the first kept piece. */
export function shortened(list: ArchiveList, first: FirstKept): ArchiveList {
  const at = list.entries.findIndex(({ end }) => end.index > first.piece.start.index);
  return { ...list, first, start: list.entries[at - 1]?.end ?? list.start, entries: list.entries.slice(at) };
}

function objectIn({ start, entries }: ArchivePage, isPast: IsPast): ArchiveObject | undefined {
  const at = entries.findIndex(({ end }) => isPast(end));
  const entry = entries[at];
  return entry && { ...entry, start: entries[at - 1]?.end ?? start };
}
