/**
 * Reads archived batches: finds the piece in the stream's list, and the batches in the piece.
 * @module
 */

import { present } from "../../base/assert.ts";
import { borrowBytes } from "../../base/buffer-pool.ts";
import { RecentValues } from "../../base/recent-values.ts";
import { batchIn, readHeaderInFrame } from "../../log/format/batch-reader.ts";
import type { LogReadRequest } from "../../log/state/types.ts";
import { type ArchiveObject, type ArchivePage, findPiece, type IsPast, objectsOf } from "../../model/archive-list.ts";
import type { BatchHeader, StoredBatch } from "../../model/batch.ts";
import { TailraceError } from "../../model/errors.ts";
import type { ListedStream } from "../../stream/archived-log.ts";
import type { ArchiveContext } from "./context.ts";
import type { CachedPiece, ObjectCache } from "./object-cache.ts";

/** Shorter than the default of `forward_max_ms`, so that a node that forwarded the read gets the error. */
export const readMaxWaitMs = 8_000;
const readAheadPieces = 6;
/** Maximum number of sequential readers that are recognized. */
const sequentialReadersMax = 1024;

export class ArchiveReader {
  readonly #context: ArchiveContext;
  readonly #cache: ObjectCache;
  /** The ends of pieces that readers have reached, by stream id and index. True until a reader continues there. */
  readonly #reachedEnds = new RecentValues<boolean>(2 * sequentialReadersMax);

  constructor(context: ArchiveContext, cache: ObjectCache) {
    this.#context = context;
    this.#cache = cache;
  }

  async read(
    stream: ListedStream,
    { from, belowIndex, maxBytes, skipsControls }: LogReadRequest,
  ): Promise<StoredBatch[]> {
    const deadlineMs = this.#deadlineMs;
    const isPast: IsPast = ({ index, offset }) => ("index" in from ? index > from.index : offset > from.offset);
    const object = await this.#find(stream, isPast, deadlineMs);
    const loading = this.#cache.piece(stream, object, deadlineMs);
    this.#readAhead(stream, object);
    const piece = await loading;
    const first = firstBatch(stream.id, piece, ({ index, baseOffset, recordCount }) =>
      "index" in from
        ? index >= from.index
        : (!skipsControls && baseOffset >= from.offset) || baseOffset + recordCount > from.offset,
    );
    const last = Math.min(belowIndex, object.end.index) - object.start.index;
    const batches = copiesOf(stream.id, piece, { first, last, maxBytes });
    if (first + batches.length === piece.positions.length - 1)
      this.#reachedEnds.set(`${stream.id}/${object.end.index}`, true);
    return batches;
  }

  async findTime(stream: ListedStream, micros: number): Promise<{ index: number; offset: number }> {
    const deadlineMs = this.#deadlineMs;
    const object = await this.#find(stream, ({ appendTimeMicros }) => appendTimeMicros >= micros, deadlineMs);
    const piece = await this.#cache.piece(stream, object, deadlineMs);
    const number = firstBatch(stream.id, piece, ({ appendTimeMicros }) => appendTimeMicros >= micros);
    const { index, baseOffset: offset } = headerAt(stream.id, piece.bytes, piece.positions[number] ?? 0);
    return { index, offset };
  }

  page(stream: ListedStream, page: ArchiveObject): Promise<ArchivePage> {
    return this.#cache.page(stream, page, this.#deadlineMs);
  }

  /** The first kept piece whose end satisfies `isPast`. The end of the list must satisfy it. */
  find(stream: ListedStream, isPast: IsPast): Promise<ArchiveObject> {
    return this.#find(stream, isPast, this.#deadlineMs);
  }

  async #find(stream: ListedStream, isPast: IsPast, deadlineMs: number): Promise<ArchiveObject> {
    const piece = await findPiece(stream.list, isPast, (page) => this.#cache.page(stream, page, deadlineMs));
    return present(piece, `the list of stream ${stream.id} ends before the requested position`);
  }

  get #deadlineMs(): number {
    return this.#context.clock.monotonicMs() + readMaxWaitMs;
  }

  /** Downloads the pieces after `current`, if a reader has come to it from the previous one. */
  #readAhead(stream: ListedStream, current: ArchiveObject): void {
    const key = `${stream.id}/${current.start.index}`;
    if (!this.#reachedEnds.get(key)) return;
    this.#reachedEnds.set(key, false);
    const run = async () => {
      const readPage = (page: ArchiveObject) => this.#cache.page(stream, page, this.#deadlineMs);
      let count = 0;
      for await (const object of objectsOf(stream.list, current.end.index, readPage)) {
        if (object.level > 0) continue;
        if (object.start.index >= stream.baseIndex || ++count > readAheadPieces) break;
        this.#cache.readAhead(stream.id, object);
      }
    };
    // The reader gets the error of a page when it needs that page.
    run().catch((error: unknown) => error instanceof TailraceError || this.#context.broken(error));
  }
}

/** The number of the first batch in the piece that is wanted. All later ones must be wanted too. */
function firstBatch(group: number, { bytes, positions }: CachedPiece, isWanted: (batch: BatchHeader) => boolean) {
  let [low, high] = [0, positions.length - 1];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isWanted(headerAt(group, bytes, positions[middle] ?? 0))) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** Copies batches, so that a slow client doesn't keep a whole piece in memory. */
function copiesOf(
  group: number,
  { bytes, positions }: CachedPiece,
  { first, last, maxBytes }: { first: number; last: number; maxBytes: number },
): StoredBatch[] {
  const start = positions[first] ?? 0;
  let end = first;
  while (end < last && (end === first || (positions[end + 1] ?? 0) - start <= maxBytes)) end += 1;
  const copy = borrowBytes((positions[end] ?? 0) - start);
  copy.set(bytes.subarray(start, start + copy.length));
  return Array.from(positions.subarray(first, end), (at) =>
    batchIn(copy.subarray(at - start), headerAt(group, copy, at - start)),
  );
}

function headerAt(group: number, bytes: Uint8Array, at: number): BatchHeader {
  return present(readHeaderInFrame(bytes.subarray(at), group), "a verified piece has valid batches");
}
