/**
 * Downloads and verifies a stream's objects, whether or not they are cached.
 * @module
 */

import { type ArchiveList, type ArchiveObject, type ArchivePage, endOf, objectsOf } from "../../model/archive-list.ts";
import { objectKeyOf } from "../objects.ts";
import { UnreadableError } from "../unreadable-error.ts";
import type { ObjectCache } from "./object-cache.ts";

export interface CheckedObjects {
  readonly objects: number;
  readonly bytes: number;
  readonly faults: readonly ObjectFault[];
  /** Where the next call continues. Undefined at the end of the list. */
  readonly nextIndex: number | undefined;
}

export interface ObjectFault {
  readonly key: string;
  /** The records that can't be read without this object. */
  readonly startOffset: number;
  readonly endOffset: number;
  /** Continues the sentence "The object is". */
  readonly why: string;
}

const piecesPerCall = 4;

/** Checks the next few pieces from `startIndex` on, and the pages that lead to them. @throws {ArchiveError} */
export async function checkObjects(
  cache: Pick<ObjectCache, "fetch">,
  streamId: number,
  list: ArchiveList,
  startIndex: number,
): Promise<CheckedObjects> {
  const faults: ObjectFault[] = [];
  let objects = 0;
  const check = async (object: ArchiveObject) => {
    const content = await cache.fetch(streamId, object).catch((error: unknown) => {
      if (!(error instanceof UnreadableError)) throw error;
      return `unreadable (${error.why})`;
    });
    // A page counts with its first piece.
    if (startIndex === 0 || object.start.index >= startIndex) objects += 1;
    if (typeof content !== "string") return content;
    const { start, end } = object;
    faults.push({ key: objectKeyOf(streamId, object), startOffset: start.offset, endOffset: end.offset, why: content });
    return undefined;
  };
  const pieces: ArchiveObject[] = [];
  for await (const object of objectsOf(list, startIndex, (page) => check(page) as Promise<ArchivePage | undefined>)) {
    if (object.level === 0 && pieces.push(object) === piecesPerCall) break;
  }
  await Promise.all(pieces.map(check));
  const last = pieces[piecesPerCall - 1]?.end.index;
  return {
    objects,
    bytes: pieces.reduce((sum, { start, end }) => sum + end.bytes - start.bytes, 0),
    faults: faults.sort((a, b) => a.startOffset - b.startOffset),
    nextIndex: last === endOf(list).index ? undefined : last,
  };
}
