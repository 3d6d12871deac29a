/**
 * Converts the list of a stream's archived pieces, and its pages, to and from `tailrace.storage.v1`.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  type ArchiveList,
  type ArchivePage,
  type ArchivePosition,
  type EvictedEnd,
  noHash,
} from "../model/archive-list.ts";
import {
  ArchiveEntrySchema,
  ArchiveListSchema,
  ArchivePageSchema,
  ArchivePositionSchema,
  EvictedEndSchema,
  type EvictedEnd as StoredEvicted,
  type ArchiveList as StoredList,
  type ArchivePage as StoredPage,
  type ArchivePosition as StoredPosition,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

export function toStoredList(list: ArchiveList): StoredList {
  const { first } = list;
  return create(ArchiveListSchema, {
    version: fromPosition(list.version),
    root: toStoredPage(list),
    first: first && {
      start: toStoredPosition(first.piece.start),
      end: toStoredPosition(first.piece.end),
      offset: fromPosition(first.offset),
      appendTimeUs: fromPosition(first.appendTimeMicros),
    },
  });
}

export function fromStoredList({ version, root, first }: StoredList): ArchiveList {
  return {
    version: toPosition(version, "archive.version"),
    ...fromStoredPage(root ?? create(ArchivePageSchema)),
    first: first && {
      piece: { start: fromStoredPosition(first.start), end: fromStoredPosition(first.end), level: 0, hash: noHash },
      offset: toPosition(first.offset, "archive.first.offset"),
      appendTimeMicros: toPosition(first.appendTimeUs, "archive.first.append_time_us"),
    },
  };
}

export function encodeList(list: ArchiveList): Uint8Array {
  return toBinary(ArchiveListSchema, toStoredList(list));
}

/** Throws on invalid bytes. */
export function decodeList(bytes: Uint8Array): ArchiveList {
  return fromStoredList(fromBinary(ArchiveListSchema, bytes));
}

export function encodePage(page: ArchivePage): Uint8Array {
  return toBinary(ArchivePageSchema, toStoredPage(page));
}

/** Throws on invalid bytes. */
export function decodePage(bytes: Uint8Array): ArchivePage {
  return fromStoredPage(fromBinary(ArchivePageSchema, bytes));
}

export function toStoredEvicted({ offset, digest }: EvictedEnd): StoredEvicted {
  return create(EvictedEndSchema, { offset: fromPosition(offset), digest });
}

export function fromStoredEvicted({ offset, digest }: StoredEvicted): EvictedEnd {
  return { offset: toPosition(offset, "evicted.offset"), digest: new Uint8Array(digest) };
}

function toStoredPage({ start, entries }: ArchivePage): StoredPage {
  return create(ArchivePageSchema, {
    start: toStoredPosition(start),
    entries: entries.map(({ end, level, hash }) =>
      create(ArchiveEntrySchema, { end: toStoredPosition(end), level, hash }),
    ),
  });
}

function fromStoredPage({ start, entries }: StoredPage): ArchivePage {
  return {
    start: fromStoredPosition(start),
    entries: entries.map(({ end, level, hash }) => ({
      end: fromStoredPosition(end),
      level,
      hash: hash.length === 0 ? noHash : new Uint8Array(hash),
    })),
  };
}

function toStoredPosition(position: ArchivePosition): StoredPosition {
  return create(ArchivePositionSchema, {
    index: fromPosition(position.index),
    offset: fromPosition(position.offset),
    term: fromPosition(position.term),
    digest: position.digest,
    appendTimeUs: fromPosition(position.appendTimeMicros),
    bytes: fromPosition(position.bytes),
  });
}

function fromStoredPosition(stored: StoredPosition = create(ArchivePositionSchema)): ArchivePosition {
  return {
    index: toPosition(stored.index, "archive.index"),
    offset: toPosition(stored.offset, "archive.offset"),
    term: toPosition(stored.term, "archive.term"),
    // A copy, because a view would retain the whole read buffer.
    digest: new Uint8Array(stored.digest),
    appendTimeMicros: toPosition(stored.appendTimeUs, "archive.append_time_us"),
    bytes: toPosition(stored.bytes, "archive.bytes"),
  };
}
