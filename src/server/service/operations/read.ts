import { Waker } from "../../../base/waker.ts";
import type { CloseReason } from "../../../model/close-reason.ts";
import { TailraceError } from "../../../model/errors.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import type { ServedReadResult } from "../../../routing/peers.ts";
import { nodeLags } from "../../../routing/rejections.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { isWithin, type SharedRead } from "../feeds.ts";
import { findSuccessor } from "../stream-by-name.ts";
import { asUse } from "./as-use.ts";
import { countEncoded, encodingTurn, memoryPerByte } from "./encoding-memory.ts";
import { readBoundBytes, readWithinMemory } from "./read-memory.ts";
import type { ReadQuery } from "./requests.ts";
import { fittingBatches, responseMaxBytes } from "./response-size.ts";
import { seesWholeBatches, shownBatches } from "./shown-batches.ts";
import { whenStale } from "./staleness.ts";

/** Limit on the tries of a read that trims keep overtaking. */
const triesMax = 3;

/** The result of a read. */
export interface ReadOutput {
  readonly batches: readonly BatchSlice[];
  /**
   * A serialized ReadResponse from another node. If it is present, it holds the batches and `batches` is empty. Only
   * queries that set `ReadQuery.message` get such a response.
   */
  readonly response?: Uint8Array | undefined;
  /** Set if other long polls return the same batches, and can share their encoding. */
  readonly shared?: SharedRead | undefined;
  readonly streamId: number;
  readonly nextOffset: number;
  /** The digest of `nextOffset` (see `history.ts`), if the query has a `previousDigest`. */
  readonly digest?: Uint8Array | undefined;
  /** The digest of the start is unknown. */
  readonly unchecked?: true | undefined;
  readonly logStart: number;
  readonly highWatermark: number;
  /** How long ago this node last had all committed records. Undefined if no leader is known. */
  readonly lagMs: number | undefined;
  /** See `ServedStream.isStale`. */
  readonly isStale?: boolean;
  /** Where the client should read from now on, if it has asked. Never empty. */
  readonly betterUrls?: string[] | undefined;
  /** True if every later read with the same stream id, start and end returns the same records. */
  readonly isImmutable: boolean;
  /** Defined if the stream is closed, and `nextOffset` is its end. */
  readonly closeReason: CloseReason | undefined;
  /** For `ReadQuery.found`. */
  readonly found?: ServedStream;
  /** The settings that describe the records, and limit how long they are kept. */
  readonly keeping: Pick<StreamSettings, "contentType" | "retentionAgeS" | "expiresAt" | "idleTtlS">;
}

/** Reads committed records once. Waits up to the query's `waitMs` for the first record. */
export async function read(api: ApiContext, query: ReadQuery, call: Call): Promise<ReadOutput> {
  const endMs = api.clock.monotonicMs() + query.waitMs;
  for (let tries = 1; ; tries++) {
    try {
      return await resolveAndRead(api, query, endMs, call);
    } catch (error) {
      // A reader from an offset or the end would miss records. Other starts move with the log start.
      if (!isTrimmed(error) || query.start.at === "offset" || query.start.at === "latest" || tries === triesMax)
        throw error;
      api.responseMemory.correct(call, 0);
    }
  }
}

export function isTrimmed(error: unknown): error is TailraceError {
  return error instanceof TailraceError && error.reason === "below_log_start";
}

async function resolveAndRead(api: ApiContext, query: ReadQuery, endMs: number, call: Call): Promise<ReadOutput> {
  const { sending } = query;
  let stream = query.found ?? (await call.race(openStreams(api).find(query.stream, query.streamId, call)));
  let startOffset: number | undefined;
  for (let isLast = query.streamId !== undefined; startOffset === undefined; isLast = true) {
    try {
      if (query.isLinearizable) await asUse(stream, call.race(stream.confirm()));
      if (query.atLeastOffset !== undefined) await waitForOffset(api, stream, query.atLeastOffset, endMs, call);
      startOffset = await asUse(stream, call.race(stream.resolve(query.start)));
    } catch (error) {
      if (isLast) throw error;
      stream = await findSuccessor(api, stream, error, call);
    }
  }
  // Feeds read neither control batches nor by index.
  const waitsAt = query.form === "stored" || query.startIndex !== undefined ? undefined : startOffset;
  const wait = { endMs, waitsAt, endsIfStale: true };
  call.isLive = query.waitMs > 0 && !isReadable(stream, startOffset, query);
  const offer = await waitUntil(api, stream, () => isReadable(stream, startOffset, query), wait, call);
  const shared =
    offer?.startOffset === startOffset && waitsAt !== undefined && isWithin(offer, query) ? offer : undefined;
  if (query.waitMs > 0 && stream.deleted) throw deleted(stream);
  if (query.previousDigest?.length && mustCheckFirst(stream, startOffset))
    await call.race(api.history.check(stream, startOffset, query.previousDigest));
  // The response to a forwarded read is not limited here: the forwarding node shortens it for its client.
  const fits = call.routing === "forwarded" ? Number.POSITIVE_INFINITY : responseMaxBytes(query.maxBytes);
  const copies = sending === "encoded" ? memoryPerByte : 1;
  const maxBytes = Math.min(query.maxBytes, fits);
  const controlBatches = query.form === "stored";
  const boundBytes = shared
    ? copies * shared.bytes
    : readBoundBytes(api, stream, startOffset, maxBytes, { copies, controlBatches });
  const bytesOf = (read: ReadOutput) => Math.max(sizeOf(read), retainedBytes(read)) + (copies - 1) * sizeOf(read);
  const readNow = () => readOnce(api, stream, { startOffset, fitsBytes: fits, shared }, query, call);
  const controls = { startIndex: query.startIndex, controlBatches, isChecked: query.previousDigest !== undefined };
  const patienceMs = () => (shared ? undefined : stream.readPatienceMs(startOffset, controls));
  const answer = await asUse(stream, readWithinMemory(api, call, { read: readNow, boundBytes, bytesOf, patienceMs }));
  const bytes = sizeOf(answer);
  // The log may have read and checked far more than the response has.
  if (call.isUser && shared === undefined) {
    api.turns.caused(call, Math.max(Math.min(retainedBytes(answer), boundBytes / copies) - bytes, 0));
  }
  if (sending === "encoded" && shared === undefined) countEncoded(api, bytes);
  api.metrics.read(call, answer.nextOffset - startOffset, bytes);
  call.span?.set({
    "tailrace.start_offset": startOffset,
    "tailrace.next_offset": answer.nextOffset,
    "tailrace.bytes": bytes,
  });
  const turn = encodingTurn(call, bytes);
  if (turn !== undefined) await turn;
  return answer;
}

/** Whether only the check needs the archive. After the read, it would wait with batches that no budget counts. */
function mustCheckFirst(stream: ServedStream, offset: number): boolean {
  const needsArchive = stream.readPatienceMs(offset, { isChecked: true }) !== undefined;
  return needsArchive && Number.isFinite(stream.localBytesFrom(offset));
}

function sizeOf({ response, batches }: ReadOutput): number {
  return response?.length ?? batches.reduce((sum, { batch }) => sum + batch.payload.length, 0);
}

/** The memory that a response retains. Payloads are not copied, so a slow client keeps whole read buffers alive. */
function retainedBytes({ batches }: ReadOutput): number {
  let bytes = 0;
  let last: ArrayBufferLike | undefined;
  for (const { batch } of batches) {
    if (batch.payload.buffer !== last) bytes += batch.payload.buffer.byteLength;
    last = batch.payload.buffer;
  }
  return bytes;
}

/** Whether the read can stop waiting: records are available now, or none will ever be. */
function isReadable(stream: ServedStream, startOffset: number, { endOffset }: ReadQuery): boolean {
  const isOver = stream.deleted || stream.closed || (endOffset !== undefined && endOffset <= startOffset);
  // A recovery may move the end below the start. The read then fails.
  return isOver || stream.highWatermark !== startOffset;
}

interface PlannedRead {
  readonly startOffset: number;
  /** Limit for the batches in the response. */
  readonly fitsBytes: number;
  /** The batches, if a feed has read them. They always fit. */
  readonly shared: SharedRead | undefined;
}

async function readOnce(
  api: ApiContext,
  stream: ServedStream,
  { startOffset, fitsBytes, shared }: PlannedRead,
  query: ReadQuery,
  call: Call,
): Promise<ReadOutput> {
  const reader = { api, call, query };
  const { endOffset, startIndex, maxRecords, form } = query;
  const isStale = (!query.isLinearizable || query.waitMs > 0) && stream.isStale?.() === true;
  const betterUrls = call.routing === "forwarded" ? undefined : betterUrlsFor(api, stream, query);
  // Another node's response would say nothing about this node, and an older node withholds nothing.
  const message = isStale || betterUrls || !seesWholeBatches(reader, stream) ? undefined : query.message;
  // Shared batches were read earlier, so the stream's state now says nothing about them.
  const [seenBefore, wasClosed] = shared ? [startOffset, false] : [stream.highWatermark, stream.closed];
  const found: ServedReadResult = shared
    ? { batches: shared.slices, nextOffset: shared.nextOffset }
    : await stream.read({
        startOffset,
        endOffset,
        startIndex,
        maxRecords,
        maxBytes: Math.min(query.maxBytes, fitsBytes),
        controlBatches: form === "stored",
        ...(message === undefined ? {} : { forClient: { request: message, responseMaxBytes: fitsBytes } }),
      });
  const batches = fittingBatches(found.batches, form, fitsBytes);
  const nextOffset = batches === found.batches ? found.nextOffset : endOf(batches, startOffset);
  const { previousDigest } = query;
  const last = batches.findLast(({ take }) => take > 0)?.batch;
  let digest: Uint8Array | undefined;
  let unchecked: true | undefined;
  if (previousDigest !== undefined) {
    // Check after the read, so that the check also covers a recovery during the wait.
    const isDue = found.digest === undefined && (previousDigest.length > 0 || nextOffset === startOffset);
    ({ digest, unchecked } = isDue ? await api.history.check(stream, startOffset, previousDigest) : found);
    if (last !== undefined) digest = api.history.reached(stream, nextOffset, last);
  }
  const { id, logStart, highWatermark, lagMs } = stream;
  // A range is immutable only if all of it was committed before the read: the response may lack batches that were
  // committed later. So `endOffset` is compared with the high watermark from before the read. That value may be stale
  // if another node served the read, so a response that reaches `endOffset` also counts as complete.
  const isBounded = query.start.at === "offset" && endOffset !== undefined;
  const isWhole = isBounded && (endOffset <= seenBefore || endOffset <= nextOffset);
  // A closed stream has a fixed end, so a read of it needs no `endOffset`.
  const isAtClose = stream.closed && nextOffset >= highWatermark;
  const hasFixedStart = query.start.at === "offset" || query.start.at === "earliest";
  // The response to a linearizable read is never immutable, because it also reports the current end of the stream.
  const isImmutable =
    (isWhole || (hasFixedStart && (wasClosed || isAtClose))) && batches.length > 0 && !query.isLinearizable;
  const { response } = found;
  // Caches keep such a response for as long as the retention allows, which may have changed.
  const isCacheable = isImmutable && query.streamId !== undefined && query.sending === "encoded" && !query.found;
  const settings = (isCacheable && stream.isRemote && (await stream.fetchSettings?.())) || stream.settings;
  const position = { streamId: id, nextOffset, digest, unchecked, logStart, highWatermark };
  return {
    batches: shownBatches(reader, stream, batches),
    response,
    shared,
    ...position,
    lagMs,
    betterUrls,
    // A cache would keep the flag with the range.
    isStale: isStale && !isImmutable,
    isImmutable,
    closeReason: isAtClose ? stream.closeReason : undefined,
    keeping: stream.endMicros ? { ...settings, expiresAt: stream.endMicros } : settings,
    found: stream,
  };
}

/** A caller without `observe` must not learn other URLs than it knows. */
function betterUrlsFor(api: ApiContext, { id }: ServedStream, { knownUrls }: ReadQuery): string[] | undefined {
  if (!knownUrls?.length) return undefined;
  const state = api.state();
  const near = state.kind === "serving" ? state.streams.near : undefined;
  const urls = near?.betterFor(id, api.feeds.readersOf(id)).filter((url) => knownUrls.includes(url));
  return urls?.length ? urls : undefined;
}

/** The offset after the last record. */
function endOf(batches: readonly BatchSlice[], startOffset: number): number {
  const last = batches.findLast(({ take }) => take > 0);
  return last === undefined ? startOffset : last.batch.baseOffset + last.skip + last.take;
}

/** Waits until this node has all records below an offset. @throws {TailraceError} `not_ready`: the wait timed out. */
async function waitForOffset(
  api: ApiContext,
  stream: ServedStream,
  atLeast: number,
  endMs: number,
  call: Call,
): Promise<void> {
  await asUse(stream, call.race(stream.ready()));
  const isDone = () => stream.deleted || stream.closed || stream.highWatermark >= atLeast;
  await waitUntil(api, stream, isDone, { endMs }, call);
  if (stream.deleted) throw deleted(stream);
  const { highWatermark: nextOffset, name, logStart } = stream;
  if (nextOffset < atLeast && !stream.closed) throw nodeLags(name, atLeast, { nextOffset, logStart });
}

interface Wait {
  readonly endMs: number;
  /** The offset of the records that the caller wants next. */
  readonly waitsAt?: number | undefined;
  readonly endsIfStale?: boolean;
}

/**
 * Waits until `isDone` returns true, `endMs` has passed, or the node stops.
 * @returns The batches that the stream's feed has offered last, if any.
 */
export async function waitUntil(
  api: ApiContext,
  stream: ServedStream,
  isDone: () => boolean,
  { endMs, waitsAt, endsIfStale }: Wait,
  call: Call,
): Promise<SharedRead | undefined> {
  const leftMs = endMs - api.clock.monotonicMs();
  if (leftMs <= 0 || isDone()) return undefined;
  const waker = new Waker();
  let isOver = false;
  const end = () => {
    isOver = true;
    waker.wake();
  };
  const timer = api.clock.after(leftMs, end);
  let offer: SharedRead | undefined;
  const changed = (offered: SharedRead | undefined) => {
    offer = offered;
    waker.wake();
  };
  const reader = { call, stream, waitsAt, changed };
  const feed = api.feeds.join(reader);
  const stops = [stream.hold(), api.drain.onDrain(waker.wake), call.onEnd(waker.wake)];
  if (endsIfStale) stops.push(whenStale(api.clock, stream, end));
  try {
    while (!isOver && !isDone()) {
      if (call.ended !== undefined) throw call.ended;
      // A stopping node responds at once without records, so that the client asks another node.
      if (api.drain.isDraining) break;
      await waker.sleep();
      await call.turn();
    }
    return offer;
  } finally {
    timer.cancel();
    feed.leave(reader);
    for (const stop of stops) stop();
  }
}

function deleted({ name }: ServedStream): TailraceError {
  const words = {
    what: `Cannot read stream "${name}"`,
    why: "it was deleted",
    todo: "Create it again, or read another stream",
  };
  return new TailraceError("stream_not_found", words, { stream: name });
}
