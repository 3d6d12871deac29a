/**
 * Downloads the archive's objects, verifies them, and keeps them in memory. The least recently used one is evicted first.
 * Readers of one object share its download, which continues if they give up.
 * @module
 */

import { setNewest } from "../../base/bounded-map.ts";
import { recycle } from "../../base/buffer-pool.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { sleep, waitAtMost } from "../../base/sleep.ts";
import type { ArchiveObject, ArchivePage } from "../../model/archive-list.ts";
import { TailraceError } from "../../model/errors.ts";
import { partyOf } from "../../model/stream-name.ts";
import { WaitingRoom } from "../../model/waiting-room.ts";
import type { ListedStream } from "../../stream/archived-log.ts";
import { ArchiveDamageError, HistoryUnknownError } from "../../stream/stream-errors.ts";
import { ArchiveError } from "../archive-error.ts";
import { objectKeyOf, verifiedPage, verifiedPiece } from "../objects.ts";
import type { ArchiveContext } from "./context.ts";

export interface CachedPiece {
  readonly bytes: Uint8Array;
  /** The position of each batch in `bytes`, and then their length. */
  readonly positions: Uint32Array;
}

export type Content = CachedPiece | ArchivePage;
type StreamRef = Pick<ListedStream, "id" | "name">;

/** A download has failed. */
interface Failure {
  readonly streamId: number;
  readonly object: ArchiveObject;
  readonly atMs: number;
  /** The cause is this node's own credentials or settings, so another node may succeed. */
  readonly isOwn?: boolean;
  /** Set if the cluster's own store has answered, but the object was missing or invalid. */
  readonly bad?: { readonly why: string; readonly sinceMs: number };
}

interface Download {
  readonly done: Promise<Content | undefined>;
  waiters: number;
}

const downloadsMax = 8;
/** Read-ahead leaves the other downloads to waiting readers. */
const readAheadDownloadsMax = 6;
const waitersMax = 1024;
const retryPauseMs = 500;
/** An object counts as lost after this time. Some stores show a new object only after a while in other regions. */
const badObjectMaxMs = 60_000;
const failuresMax = 4096;
const retriedAtOnce = 4;
/** Approximate memory of a decoded entry of a page. */
const entryBytes = 400;

export class ObjectCache {
  readonly #context: ArchiveContext;
  readonly #maxBytes: number;
  /** The least recently used object is first. */
  readonly #objects = new Map<string, Content>();
  readonly #downloads = new Map<string, Download>();
  readonly #failures = new Map<string, Failure>();
  /** The sizes of the pieces that were fetched ahead, and that no reader has asked for yet. */
  readonly #unread = new Map<string, number>();
  readonly #slots = new Semaphore(downloadsMax);
  /** Of cached objects and of running downloads. */
  #bytes = 0;
  readonly #waiters = new WaitingRoom(waitersMax);

  constructor(context: ArchiveContext, maxBytes: number) {
    this.#context = context;
    this.#maxBytes = maxBytes;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * The bytes are valid only until the next iteration of the event loop.
   * @param deadlineMs On the monotonic clock.
   * @throws {TailraceError} `not_ready`, `damaged`
   */
  async piece(stream: StreamRef, piece: ArchiveObject, deadlineMs: number): Promise<CachedPiece> {
    return (await this.#get(stream, piece, deadlineMs)) as CachedPiece;
  }

  /** @throws {TailraceError} `not_ready`, `damaged` */
  async page(stream: StreamRef, page: ArchiveObject, deadlineMs: number): Promise<ArchivePage> {
    return (await this.#get(stream, page, deadlineMs)) as ArchivePage;
  }

  /** Keeps a piece for a later read, or starts its download unless the node is busy with others. */
  readAhead(streamId: number, object: ArchiveObject): void {
    const key = objectKeyOf(streamId, object);
    if (this.#use(key) !== undefined || this.#downloads.has(key) || this.#failures.has(key)) return;
    const bytes = object.end.bytes - object.start.bytes;
    const unreadBytes = [...this.#unread.values()].reduce((sum, each) => sum + each, bytes);
    // Without the first limit, many readers would evict each other's pieces before they have read them.
    if (unreadBytes > this.#maxBytes / 3 || this.#downloads.size >= readAheadDownloadsMax) return;
    this.#unread.set(key, bytes);
    this.#start(key, streamId, object).waiters += 1;
  }

  /**
   * Downloads and verifies an object without caching it, and reports the outcome. If the object is bad, the result
   * continues the sentence "The object is".
   * @throws {ArchiveError}
   */
  async fetch(streamId: number, object: ArchiveObject): Promise<Content | string> {
    const { clock, store, ownership, counts, report } = this.#context;
    const key = objectKeyOf(streamId, object);
    const content = await fetchObject(this.#context, streamId, object);
    if (typeof content !== "string") {
      this.#forgetFailure(key);
      return content;
    }
    // A wrong location or an unmounted folder says nothing about the object.
    ownership.checkInUse();
    await ownership.checkReadable();
    counts.badObjects += 1;
    const atMs = clock.monotonicMs();
    const last = this.#failures.get(key);
    // Two failures far apart don't show that the object was bad all the time.
    const sinceMs = last?.bad && atMs - last.atMs < badObjectMaxMs ? last.bad.sinceMs : atMs;
    setNewest(this.#failures, key, { streamId, object, atMs, bad: { why: content, sinceMs } }, failuresMax);
    report("read", `${key} in ${store.name} is ${content}. Run "tailrace archive check".`);
    return content;
  }

  /** Repeats the last few failed downloads: the store may be back, an object restored, or its records trimmed. */
  async retryFailed(isNeeded: (streamId: number, object: ArchiveObject) => boolean): Promise<void> {
    const needed = [...this.#failures].flatMap(([key, failure]) => {
      if (isNeeded(failure.streamId, failure.object)) return failure;
      this.#forgetFailure(key);
      return [];
    });
    try {
      await Promise.all(needed.slice(-retriedAtOnce).map(({ streamId, object }) => this.fetch(streamId, object)));
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
      this.#context.report("read", error.message);
    }
  }

  #use(key: string): Content | undefined {
    const cached = this.#objects.get(key);
    if (cached !== undefined) setNewest(this.#objects, key, cached, Number.POSITIVE_INFINITY);
    return cached;
  }

  async #get(stream: StreamRef, object: ArchiveObject, deadlineMs: number): Promise<Content> {
    const { clock, counts } = this.#context;
    const key = objectKeyOf(stream.id, object);
    this.#unread.delete(key);
    const cached = this.#use(key);
    if (cached !== undefined) {
      counts.cacheHits += 1;
      return cached;
    }
    const party = partyOf(stream.name);
    if (!this.#waiters.enter(party)) throw notReady(stream, `${waitersMax} reads are already waiting for the archive`);
    try {
      for (let leftMs = deadlineMs - clock.monotonicMs(); leftMs > 0; leftMs = deadlineMs - clock.monotonicMs()) {
        const { atMs = Number.NEGATIVE_INFINITY, bad, isOwn } = this.#failures.get(key) ?? {};
        const pauseMs = atMs + retryPauseMs - clock.monotonicMs();
        if (pauseMs > 0 && isOwn) throw notReady(stream, "this node has no access to the archive", HistoryUnknownError);
        // rule missing-is-not-trimmed: any other error would make consumers skip records that may yet appear
        if (pauseMs > 0 && bad && atMs - bad.sinceMs >= badObjectMaxMs) throw damaged(stream, object, bad.why);
        const content =
          pauseMs > 0
            ? await sleep(clock, Math.min(pauseMs, leftMs))
            : await this.#await(this.#downloads.get(key) ?? this.#start(key, stream.id, object, party), leftMs);
        if (content) return content;
      }
    } finally {
      this.#waiters.leave(party);
    }
    const failure = this.#failures.get(key);
    if (failure?.bad) throw notReady(stream, `${whereOf(object)} is ${failure.bad.why}`);
    throw notReady(
      stream,
      failure ? "the node's requests to the archive fail" : "the archive has not answered in time",
    );
  }

  async #await(download: Download, maxMs: number): Promise<Content | undefined> {
    let content: Content | undefined;
    download.waiters += 1;
    const arrived = download.done.then((result) => {
      content = result;
    });
    await waitAtMost(this.#context.clock, arrived, maxMs);
    download.waiters -= 1;
    return content;
  }

  #start(key: string, streamId: number, object: ArchiveObject, party = ""): Download {
    const run = async () => {
      await this.#slots.acquire(party);
      try {
        // During an outage, the readers of a queued download give up before it starts.
        return download.waiters === 0 ? undefined : await this.#download(key, streamId, object);
      } catch (error) {
        this.#context.broken(error);
        return undefined;
      } finally {
        this.#downloads.delete(key);
        if (!this.#objects.has(key)) this.#unread.delete(key);
        this.#slots.release();
      }
    };
    const download: Download = { done: run(), waiters: 0 };
    this.#downloads.set(key, download);
    return download;
  }

  /** Returns undefined after a failure. */
  async #download(key: string, streamId: number, object: ArchiveObject): Promise<Content | undefined> {
    const pieceBytes = object.level === 0 ? object.end.bytes - object.start.bytes : 0;
    try {
      this.#makeRoom(pieceBytes);
      const content = await this.fetch(streamId, object).finally(() => {
        this.#bytes -= pieceBytes;
      });
      if (typeof content === "string") return undefined;
      this.#makeRoom(memoryOf(content));
      this.#objects.set(key, content);
      return content;
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
      const failure = { streamId, object, atMs: this.#context.clock.monotonicMs(), isOwn: error.kind !== "failure" };
      setNewest(this.#failures, key, failure, failuresMax);
      this.#context.report("read", error.message);
      return undefined;
    }
  }

  #forgetFailure(key: string): void {
    this.#failures.delete(key);
    // The download of one object must not hide that another one is bad.
    if (![...this.#failures.values()].some(({ bad }) => bad)) this.#context.report("read", undefined);
  }

  /** Counts `bytes`, and evicts objects to make up for them. */
  #makeRoom(bytes: number): void {
    this.#bytes += bytes;
    for (const [oldKey, old] of this.#objects) {
      if (this.#bytes <= this.#maxBytes) break;
      this.#objects.delete(oldKey);
      this.#unread.delete(oldKey);
      this.#bytes -= memoryOf(old);
      // The collector would let hundreds of megabytes pile up. A reader that has just got the piece still needs it
      // in this iteration of the event loop.
      if ("bytes" in old) this.#context.clock.after(0, () => recycle(old.bytes));
    }
  }
}

async function fetchObject(
  { store, counts, pause }: ArchiveContext,
  streamId: number,
  object: ArchiveObject,
): Promise<Content | string> {
  const bytes = await store.get(objectKeyOf(streamId, object));
  if (bytes === undefined) return "missing";
  counts.downloadedObjects += 1;
  counts.downloadedBytes += bytes.length;
  // rule verify-every-object: the store is outside the cluster, and anything may have happened to its objects
  const verified = object.level > 0 ? verifiedPage(object, bytes) : await verifiedPiece(streamId, object, bytes, pause);
  if (typeof verified === "string") return `corrupt (${verified})`;
  return verified instanceof Uint32Array ? { bytes, positions: verified } : verified;
}

function memoryOf(content: Content): number {
  return "entries" in content
    ? entryBytes * content.entries.length
    : content.bytes.length + content.positions.byteLength;
}

function whereOf({ start, end }: ArchiveObject): string {
  return `the archive's object for offsets ${start.offset} to ${Math.max(start.offset, end.offset - 1)}`;
}

/** Clients learn neither the location of the archive nor the errors of its server. */
function notReady({ name }: StreamRef, why: string, Class = TailraceError): TailraceError {
  const todo = 'Try again. If that doesn\'t help, run "tailrace archive status" to see the cause';
  const words = { what: `Cannot read the archived records of stream "${name}"`, why, todo };
  return new Class("not_ready", words, { stream: name, retryAfterMs: retryPauseMs, needsArchive: true });
}

function damaged({ name }: StreamRef, object: ArchiveObject, why: string): TailraceError {
  const words = {
    what: `Cannot read the archived records of stream "${name}"`,
    why: `${whereOf(object)} is ${why}`,
    todo: `Run "tailrace archive check", and put the object back from a backup. Or read from offset ${object.end.offset}`,
  };
  return new ArchiveDamageError("damaged", words, { stream: name, needsArchive: true });
}
