/**
 * Checks that a reader's position belongs to the stream's current history. After a restore or a recovery, the offsets
 * of lost records are reused, and a reader that continued by offset alone would skip the new records. So a position
 * also has the digest of the batch with the record before it, which covers the whole log up to that batch.
 * @module
 */

import { RecentValues } from "../../base/recent-values.ts";
import type { Clock } from "../../host/clock.ts";
import type { StoredBatch } from "../../model/batch.ts";
import { branchedMicros } from "../../model/branch.ts";
import { invalidField, TailraceError } from "../../model/errors.ts";
import type { ServedReadResult } from "../../routing/peers.ts";
import { isArchiveFailure, nodeLags } from "../../routing/rejections.ts";
import type { ServedStream } from "../../routing/served-stream.ts";
import { historyChanged } from "../../stream/stream-errors.ts";

/** The digest of a position that has none: the record before it was trimmed, or never existed. */
export const noDigest: Uint8Array = new Uint8Array(0);

/** A reader may keep only this many bytes of a digest. */
export const shortDigestBytes = 8;
const digestBytes = 32;

const knownMax = 10_000;
/** Short, because this node may still read the lost records for a moment after it has learned of a branch. */
const knownMaxAgeMs = 1_000;

/** A position's digest, and the place in the log of the batch that it belongs to. */
export interface CheckedPosition {
  readonly digest: Uint8Array;
  /** Undefined if this node has not read the record before the position. */
  readonly batch?: Pick<StoredBatch, "term" | "index">;
  /** `digest` is only what the reader has claimed. */
  readonly unchecked?: true;
}

const unknown: CheckedPosition = { digest: noDigest };

interface KnownPosition {
  readonly atMs: number;
  readonly position: Promise<CheckedPosition>;
  /** Nothing followed, so the archive was not asked. */
  readonly wasEnd?: boolean;
}

/** Validates a request's `previous_digest`. @param isAtOffset Whether the request's position is an offset. */
export function previousDigestOf(digest: Uint8Array | undefined, isAtOffset: boolean, field: string) {
  if (digest === undefined || digest.length === 0) return digest;
  if (!isAtOffset) throw invalidField(field, "the start is not an offset", "Start at the offset that came with it");
  if (digest.length >= shortDigestBytes && digest.length <= digestBytes) return digest;
  const hint = `Send the digest that came with the offset, or at least its first ${shortDigestBytes} bytes`;
  throw invalidField(field, `it has ${digest.length} bytes`, hint);
}

export class History {
  readonly #clock: Clock;
  /** By stream id and offset. Saves a read for the next page of a reader, and for readers at the same position. */
  readonly #known = new RecentValues<KnownPosition>(knownMax);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns the digest of a position. If the record before it can't be read any more, returns `expected` unchecked.
   * @param offset At most the stream's end.
   * @param expected The reader's digest, or its first bytes. Empty: the reader has none yet.
   * @throws {TailraceError} `history_changed`
   */
  async check(stream: ServedStream, offset: number, expected: Uint8Array): Promise<CheckedPosition> {
    const position = await this.#positionAt(stream, offset);
    if (position.digest.length === 0) return { digest: expected, ...(offset > 0 && { unchecked: true }) };
    return matching(stream, offset, position, expected);
  }

  /** Notes the digest of a position that a read has just reached. Returns a copy, which retains no read buffer. */
  reached(stream: ServedStream, offset: number, batch: StoredBatch): Uint8Array {
    const position = positionAfter(batch);
    this.#remember(keyOf(stream, offset), { atMs: this.#clock.monotonicMs(), position: Promise.resolve(position) });
    return position.digest;
  }

  async #positionAt(stream: ServedStream, offset: number): Promise<CheckedPosition> {
    if (offset <= stream.logStart) return unknown;
    const [key, atMs] = [keyOf(stream, offset), this.#clock.monotonicMs()];
    const known = this.#known.get(key);
    // Another caller's read may have failed for reasons of its own, such as its deadline. But a second wait for the
    // archive would outlast a forwarded call.
    const retry = (error: unknown): undefined => {
      if (isArchiveFailure(error) && this.#clock.monotonicMs() - atMs >= knownMaxAgeMs) throw error;
    };
    const shared = known && atMs - known.atMs < knownMaxAgeMs ? await known.position.catch(retry) : undefined;
    const isEnd = isOpenEnd(stream, offset);
    if (shared !== undefined && (shared.digest.length > 0 || known?.wasEnd === isEnd)) return shared;
    const position = readPosition(stream, offset);
    this.#remember(key, { atMs, position, wasEnd: isEnd });
    return await position;
  }

  #remember(key: string, known: KnownPosition): void {
    this.#known.sweep(({ atMs }) => known.atMs - atMs >= knownMaxAgeMs);
    this.#known.set(key, known);
  }
}

/** Like `History.check`, but always reads, and fails if the record before the position can't be read. */
export async function proveHistory(stream: ServedStream, offset: number, expected: Uint8Array): Promise<void> {
  matching(stream, offset, await readRecordBefore(stream, offset), expected);
}

function matching(
  stream: ServedStream,
  offset: number,
  position: CheckedPosition,
  expected: Uint8Array,
): CheckedPosition {
  if (expected.every((byte, at) => byte === position.digest[at])) return position;
  throw historyChanged(stream, offset, `it has a different record at offset ${offset - 1} than before`);
}

/** A new branch voids the known positions of its stream. */
function keyOf({ id, branches }: ServedStream, offset: number): string {
  return `${id} ${branchedMicros(branches)} ${offset}`;
}

async function readPosition(stream: ServedStream, offset: number): Promise<CheckedPosition> {
  try {
    if (stream.evicted?.offset === offset || stream.readPatienceMs(offset, { isChecked: true }) !== undefined) {
      // A read of local records must not depend on the archive, which may have the record before them. Only a node with
      // a replica knows whether that is so.
      const asked = { startOffset: offset, endOffset: offset, maxBytes: 1, controlBatches: false, wantsDigest: true };
      const { digest }: ServedReadResult = await stream.read(asked);
      if (digest?.length) return { digest: new Uint8Array(digest) };
      const { evicted } = stream;
      if (evicted?.offset === offset) return { digest: evicted.digest };
      // A restore or an older version leaves no digest. The readers of an idle stream all wait here, so the archive is
      // asked only once they have a record or a close to get.
      if (isOpenEnd(stream, offset)) return unknown;
    }
    return await readRecordBefore(stream, offset);
  } catch (error) {
    // The reader doesn't need that record, so it may continue.
    if (error instanceof TailraceError && ["below_log_start", "damaged"].includes(error.reason)) return unknown;
    throw error;
  }
}

/** Whether neither a record nor a close follows. A check that needs the archive is left for later then. */
export function isOpenEnd(stream: ServedStream, offset: number): boolean {
  return offset >= stream.highWatermark && !stream.closed;
}

async function readRecordBefore(stream: ServedStream, offset: number): Promise<CheckedPosition> {
  const read = () => stream.read({ startOffset: offset - 1, maxRecords: 1, maxBytes: 1, controlBatches: false });
  // If this node lags, the first read finds nothing.
  const slice = (await read()).batches[0] ?? (await stream.confirm().then(read)).batches[0];
  if (slice !== undefined) return positionAfter(slice.batch);
  throw nodeLags(stream.name, offset, { logStart: stream.logStart, nextOffset: stream.highWatermark });
}

function positionAfter({ digest, term, index }: StoredBatch): CheckedPosition {
  return { digest: new Uint8Array(digest), batch: { term, index } };
}
