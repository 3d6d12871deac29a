/**
 * Follows all streams whose names begin with a prefix, including those that are created later.
 * - `ListStreams` (a *listing*) finds the streams. The most recently active ones share the open tails, by default one.
 *   The other streams are polled with the listing, and those that have new records are read, a hundred per call. So
 *   thousands of streams need only one open call, plus a saved position for each stream.
 * - A `Watch` call triggers a listing as soon as a stream is created. If the node lacks that RPC (version 0.1), the
 *   next periodic listing finds the stream.
 * - No matter how a call ends, the next call continues at the saved positions, so no record is skipped or repeated.
 * - Each position has a digest, so the follower fails if a restore or a recovery has replaced records that it has read.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { closeReasonIn } from "../../wire/close-reason.ts";
import { ErrorDetailSchema, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromMicros, microsOf } from "../../wire/timestamp.ts";
import type { NodeClient } from "../common/client.ts";
import { hasTooManyOpen, RequestError, StaleError, stalenessOf, toRequestError } from "../common/errors.ts";
import { toPosition } from "../common/position.ts";
import {
  backoffMs,
  either,
  pause,
  responseMaxMs,
  silenceMaxMs,
  Watchdog,
  whenAdmitted,
  whenStarted,
} from "../common/retry.ts";
import type { CommitOptions, Committer } from "./committer.ts";
import { noDigest, type StartPosition } from "./reader.ts";
import type { StoredRecord } from "./stored-record.ts";
import { type PartOfStream, reportClose, type StreamPosition, type TailEvents, TailSet } from "./tail-set.ts";
import { type VisibilityOptions, whileVisible } from "./visibility.ts";

export interface PrefixReadOptions extends CommitOptions, VisibilityOptions {
  /**
   * Where to start in existing streams. Default: "earliest". Streams created later are read from their first record.
   * With `cursor`, this applies only if none of the streams has the cursor yet.
   */
  readonly from?: "earliest" | "latest" | undefined;
  /**
   * The name of a cursor. Each stream that has this cursor is read from the cursor's offset. As with `read`, the cursor
   * is committed every few seconds and at the end, and a rejected commit ends the loop with its error.
   */
  readonly cursor?: string | undefined;
  /** Where to continue if unread records were deleted. By default that is an error with reason BELOW_LOG_START. */
  readonly ifDeleted?: "earliest" | undefined;
  /**
   * Maximum number of open `Tail` calls. Each delivers the new records of 100 streams immediately, and the other streams
   * are polled. Default: 1, because a browser has few connections. May be `Infinity`.
   */
  readonly tailsMax?: number | undefined;
  /** As in `read`. */
  readonly onUndecodable?:
    | ((error: TypeError, record: StoredRecord<Uint8Array> & { readonly stream: string }) => unknown)
    | undefined;
  /** Called with an error when a stream turns stale or unavailable, and without one when it is current again. */
  readonly onStaleness?: ((stream: string, why: RequestError | undefined) => unknown) | undefined;
  /** Called once for each closed stream, when the loop has processed its last record. */
  readonly onClose?: ((stream: string, reason: CloseReason) => unknown) | undefined;
  /** Ends reading, without an error. */
  readonly signal?: AbortSignal | undefined;
}

export interface PrefixOptions extends PrefixReadOptions {
  readonly prefix: string;
  readonly signal: AbortSignal;
  /** Selects among the streams that have the prefix. Default: all. */
  readonly includes?: (stream: string) => boolean;
  /** Overrides `from` with any position but `earliest`. */
  readonly start?: StartPosition | undefined;
  /** Lowers `tailsMax` for good, once there are more than `streams`: each tailed stream costs the node heartbeats. */
  readonly crowded?: { readonly streams: number; readonly tailsMax: number; onReached(): void };
  /** Fail if the first listing reaches no node. By default it is retried for about a minute. */
  readonly failsFast?: boolean;
  readonly events?: PrefixEvents;
  /** Saves the positions at which "latest" starts. */
  readonly committer?: Committer | undefined;
}

export interface PrefixEvents extends TailEvents {
  /** The first listing is complete. */
  onListed(): void;
  /** The watch has lost its node, and will be retried. */
  onDisconnected(why: RequestError): void;
  onReconnected(): void;
  /** As in `FollowOptions`, for the watch. */
  onStaleness?(why: RequestError | undefined): void;
}

interface ListedPosition extends StreamPosition {
  /** The stream's digest in the latest listing. */
  listedDigest: string;
  /** Defined if the latest listing had the stream as closed. */
  closeReason: CloseReason | undefined;
  /**
   * Number of consecutive listings that didn't include the stream. A lagging node doesn't know new streams, so a
   * missing stream is not forgotten at once.
   */
  missing: number;
}

type SavedPosition = Pick<StreamPosition, "next" | "start" | "previousDigest" | "isCloseReported">;

/** Interval between periodic listings, and between attempts to open a tail that has failed. */
const roundMs = 2_000;
/** Interval between listings while every stream has a tail, and the watch reports no change. */
const calmListEveryMs = 30_000;
/** The pause after a listing is at least this many times the listing's duration. */
const listPauseFactor = 5;
/** Limit for that pause. The duration includes retries, and any time for which the process was suspended. */
const listPauseMaxMs = 10_000;
/** With very many streams, the limit grows with their number. Otherwise listings would keep the node busy. */
const listPauseMaxMsPerStream = 1;
const pageSize = 1_000;
/** A stream is forgotten after it was missing from this many listings. */
const missingMax = 30;
/**
 * Maximum number of forgotten streams whose offsets are kept. After a change of the access policy, such a stream may be
 * listed again, and must not be read twice.
 */
const forgottenMax = 10_000;

export class PrefixFollower {
  readonly #client: NodeClient;
  readonly #options: PrefixOptions;
  readonly #tails: TailSet;
  readonly #positions = new Map<bigint, ListedPosition>();
  /** By stream id and name. */
  readonly #forgotten = new RecentValues<SavedPosition>(forgottenMax);
  /** The cursor's offsets when following began, by stream id. */
  #cursors = new Map<bigint, SavedPosition>();
  /**
   * Streams that were unavailable in the first listing. When a later listing shows them as available, they count as
   * existing streams, not as new ones.
   */
  readonly #unavailable = new Set<bigint>();
  /** Whether a stream was last reported as stale, by name. */
  readonly #isStale = new RecentValues<boolean>(forgottenMax);
  /** Whether an earlier run has left its cursor under the prefix. A stream without the cursor is then a new one. */
  #isResumed = false;
  #isFirstList = true;
  #firstListAtMs = 0;
  #isWatching = false;
  /** Until this time, the latest listing is known to be complete. Only polling needs a newer one. */
  #calmUntilMs = 0;
  /** Aborts when the watch reports a stream that the last listing may have missed. */
  #outdated = new AbortController();

  constructor(client: NodeClient, options: PrefixOptions) {
    const { ifDeleted = "earliest", tailsMax = 1, events, signal } = options;
    if (ifDeleted !== "earliest") throw new TypeError(`ifDeleted is "${ifDeleted}": follow() takes only "earliest"`);
    if (!(tailsMax >= 1 && tailsMax === Math.floor(tailsMax))) {
      throw new TypeError(`tailsMax is ${tailsMax}: it must be a whole number, 1 or more`);
    }
    this.#client = client;
    this.#options = options;
    const onFailed = (why: RequestError) => {
      // The next listing shows whether a stream is unavailable, or the caller is rejected.
      this.#calmUntilMs = 0;
      events?.onFailed(why);
    };
    const skipsDeleted = options.ifDeleted !== undefined;
    this.#tails = new TailSet(client, {
      tailsMax,
      skipsDeleted,
      signal,
      onStaleness: this.#onStaleness,
      events: { ...events, onFailed },
    });
  }

  readonly #onStaleness = (stream: string, why: RequestError | undefined): void => {
    if (!why === !this.#isStale.get(stream)) return;
    this.#isStale.set(stream, why !== undefined);
    // An error of the listener must not pass for a failure of the call.
    Promise.resolve()
      .then(() => this.#options.onStaleness?.(stream, why))
      .catch(console.error);
  };

  /** Yields each stream's parts in order and without gaps, until the signal aborts. @throws {RequestError} */
  parts(): AsyncGenerator<PartOfStream, void> {
    return whileVisible(this.#options, this.#options.signal, (signal) => this.#parts(signal));
  }

  async *#parts(callerSignal: AbortSignal): AsyncGenerator<PartOfStream, void> {
    const ended = new AbortController();
    const signal = either(callerSignal, ended.signal);
    void this.#watch(signal);
    try {
      while (!signal.aborted) yield* this.#round(signal);
    } catch (error) {
      if (!signal.aborted) throw toRequestError(error);
    } finally {
      ended.abort();
      this.#tails.close();
    }
  }

  /** Lists the streams, polls those without a tail, then reads the tails until the next round is due. */
  async *#round(signal: AbortSignal): AsyncGenerator<PartOfStream, void> {
    const tails = this.#tails;
    let wantedRestMs = 0;
    this.#outdated = new AbortController();
    if (tails.isLimited || !this.#isWatching || Date.now() >= this.#calmUntilMs) {
      const beginMs = Date.now();
      const listing = this.#list(signal).then(() => Date.now() - beginMs);
      // A listing is slow while a node is down, so the open tails don't wait for it.
      yield* tails.partsUntil(listing);
      try {
        wantedRestMs = listPauseFactor * (await listing);
      } catch (error) {
        // `#list` has already retried for a minute. After the first listing, transient errors are retried forever.
        if (this.#isFirstList || !toRequestError(error, signal).isPassing) throw error;
        this.#calmUntilMs = 0;
        return;
      }
    }
    this.#limitTails();
    const restMs = Math.min(wantedRestMs, Math.max(listPauseMaxMs, listPauseMaxMsPerStream * this.#positions.size));
    const earliestMs = Date.now() + restMs;
    const endMs = Date.now() + Math.max(roundMs, restMs);
    while (!tails.canServe(this.#positions.size)) {
      yield* this.#listedCloses();
      const behind = this.#takeBehind();
      if (behind.length === 0) break;
      yield* tails.catchUp(behind);
      if (Date.now() >= endMs) return;
    }
    tails.assign([...this.#positions.values()]);
    const due = pause(endMs - Date.now(), either(signal, this.#outdated.signal));
    yield* tails.partsUntil(due.then(() => pause(earliestMs - Date.now(), signal)));
  }

  /** A polled stream has no tail that would report its close. */
  *#listedCloses(): Generator<PartOfStream, void> {
    for (const position of this.#positions.values()) {
      const { closeReason, next, end, isUnchecked } = position;
      if (closeReason === undefined || next !== end || (isUnchecked && next > 0)) continue;
      const part = reportClose(position, closeReason);
      if (part !== undefined) yield part;
    }
  }

  #limitTails(): void {
    const { crowded } = this.#options;
    if (crowded !== undefined && this.#positions.size > crowded.streams && this.#tails.tailsMax > crowded.tailsMax) {
      this.#tails.tailsMax = crowded.tailsMax;
      crowded.onReached();
    }
    if (!this.#tails.isLimited) return;
    // A polled stream is read only once it has new records. Its start would then resolve to an offset after them.
    for (const position of this.#positions.values()) {
      const isAtEnd = position.start?.case === "latest" || position.next >= position.end;
      if (position.start === undefined || position.isChosen || !isAtEnd) continue;
      Object.assign(position, { next: position.end, start: undefined });
    }
  }

  /** Never rejects: if a problem persists, the next listing reports it. */
  async #watch(signal: AbortSignal): Promise<void> {
    const { prefix, includes, events } = this.#options;
    let isLost = false;
    for (let failedTries = 0; !signal.aborted;) {
      const watchdog = new Watchdog(signal);
      let delayMs = silenceMaxMs;
      try {
        for await (const frame of this.#client.streams.watch({ prefix }, { signal: watchdog.signal })) {
          watchdog.reset();
          if (isLost) events?.onReconnected();
          events?.onStaleness?.(stalenessOf(frame));
          [this.#isWatching, isLost, failedTries] = [true, false, 0];
          for (const { id, name, deleted } of frame.changes) {
            if (deleted || this.#positions.get(id)?.isListed || includes?.(name) === false) continue;
            this.#calmUntilMs = 0;
            this.#outdated.abort();
          }
        }
      } catch (error) {
        const failure = toRequestError(error, watchdog.signal);
        const canWait = failure.isPassing || hasTooManyOpen(failure);
        if (canWait && !this.#isFirstList) {
          isLost = true;
          events?.onDisconnected(failure);
        }
        // A node also ends a running watch when a permission is revoked or a credential expires.
        if (canWait || this.#isWatching) delayMs = Math.max(failure.retryAfterMs, backoffMs(failedTries++));
      }
      watchdog.end();
      this.#isWatching = false;
      this.#calmUntilMs = 0;
      await pause(delayMs, signal);
    }
  }

  async #findCursors(signal: AbortSignal): Promise<Map<bigint, SavedPosition>> {
    const { cursor, prefix } = this.#options;
    const offsets = new Map<bigint, SavedPosition>();
    if (cursor === undefined) return offsets;
    let pageToken = "";
    do {
      const options = { signal, timeoutMs: responseMaxMs };
      const list = () => this.#client.consumers.listCursors({ pageSize, pageToken }, options);
      const page = await whenStarted(list, signal);
      for (const { name, stream, streamId, offset, previousDigest = noDigest } of page.cursors) {
        if (name !== cursor) continue;
        this.#isResumed ||= stream.startsWith(prefix);
        offsets.set(streamId, { next: toPosition(offset, "offset"), previousDigest: previousDigest.slice() });
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    return offsets;
  }

  async #list(signal: AbortSignal): Promise<void> {
    const { prefix, from, includes, failsFast, events, committer } = this.#options;
    this.#firstListAtMs ||= Date.now();
    if (this.#isFirstList) this.#cursors = await this.#findCursors(signal);
    this.#calmUntilMs = Date.now() + calmListEveryMs;
    const repeat = failsFast && this.#isFirstList ? whenAdmitted : whenStarted;
    const chosenNames = new Set<string>();
    for (const position of this.#positions.values()) {
      position.missing += 1;
      if (position.isChosen) chosenNames.add(position.stream);
    }
    const starts: Promise<void>[] = [];
    let pageToken = "";
    do {
      const request = { prefix, pageSize, pageToken };
      const options = { signal, timeoutMs: responseMaxMs };
      const page = await repeat(() => this.#client.streams.listStreams(request, options), signal);
      for (const stream of page.streams) {
        if (includes?.(stream.name) === false) continue;
        const position = this.#onListed(stream, chosenNames);
        if (from !== "latest" || !committer || !position || position.start || this.#cursors.has(stream.id)) continue;
        // Otherwise, after a restart, "latest" would skip the records that were appended in between.
        starts.push(committer.start(stream.name, stream.id, position.next, position.previousDigest));
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    if (this.#isFirstList) await Promise.all(starts);
    if (this.#isFirstList) events?.onListed();
    this.#isFirstList = false;
    for (const [id, position] of this.#positions) {
      position.isListed &&= position.missing === 0;
      if (position.missing <= missingMax || position.isChosen) continue;
      this.#positions.delete(id);
      this.#forgotten.set(`${id} ${position.stream}`, position);
    }
  }

  /**
   * Updates a stream's position from a listing. Returns the position if it is new.
   * @param chosenNames The names of the streams that have a place in a tail.
   */
  #onListed(stream: Stream, chosenNames: ReadonlySet<string>): StreamPosition | undefined {
    const { id, name, state } = stream;
    if (state === StreamState.DELETING) return undefined;
    // A restored cluster reuses the ids of lost streams.
    if ((this.#positions.get(id)?.stream ?? name) !== name) this.#forgetLost(id);
    const known = this.#positions.get(id);
    const isUnavailable = state === StreamState.UNAVAILABLE;
    if (isUnavailable && !known?.hasEnded) this.#onStaleness(name, new StaleError("no replica can serve the stream"));
    // A recreated stream waits until the tail of its predecessor has ended, so that their records don't mix.
    if (isUnavailable || (known === undefined && chosenNames.has(name))) {
      if (known !== undefined)
        Object.assign(known, { missing: 1, isListed: false, isChosen: false, isUnchecked: true });
      else if (this.#isFirstList) this.#unavailable.add(id);
      this.#calmUntilMs = 0;
      return undefined;
    }
    const end = toPosition(stream.highWatermark, "high_watermark");
    const listedDigest = stream.digest.join();
    const isUnchecked = known === undefined || known.isUnchecked || listedDigest !== known.listedDigest;
    const listed = { end, listedDigest, closeReason: closeReasonIn(stream), isUnchecked, missing: 0, isListed: true };
    if (known !== undefined) {
      // A restore can open a stream again.
      Object.assign(known, listed, { hasEnded: known.hasEnded && stream.closed });
      return undefined;
    }
    const { next, start, previousDigest, isCloseReported }: SavedPosition = this.#forgotten.get(`${id} ${name}`) ??
      this.#cursors.get(id) ?? { ...this.#startIn(stream, end), previousDigest: noDigest };
    const position = {
      ...listed,
      stream: name,
      streamId: id,
      next,
      start,
      previousDigest,
      isCloseReported,
      activeAtMs: 0,
      isChosen: false,
    };
    this.#positions.set(id, position);
    return position;
  }

  /** Where to start in a stream without a saved position. */
  #startIn({ id, logStart, lastAppendTime, closed }: Stream, end: number): Omit<SavedPosition, "previousDigest"> {
    const { from, start } = this.#options;
    const next = toPosition(logStart, "log_start");
    if (this.#isResumed) return { next };
    const isLatest = (start?.case ?? from) === "latest";
    if (this.#isFirstList) return { next: from === "latest" ? end : next, start, isCloseReported: isLatest && closed };
    if (!this.#unavailable.delete(id)) return { next };
    if (!isLatest) return { next, start };
    // The stream's end at the first listing is unknown, so only their time tells which records are new.
    const micros = this.#firstListAtMs * 1_000;
    const hasNew = lastAppendTime !== undefined && microsOf(lastAppendTime) >= micros;
    return hasNew ? { next, start: { case: "appendTime", value: fromMicros(micros) } } : { next: end };
  }

  /** Forgets a stream whose id belongs to another stream now. @throws {RequestError} Records of it were read. */
  #forgetLost(id: bigint): void {
    const lost = this.#positions.get(id);
    const { stream = "", activeAtMs } = lost ?? {};
    if (lost) Object.assign(lost, { isListed: false, isChosen: false });
    this.#positions.delete(id);
    this.#cursors.delete(id);
    if (!activeAtMs) return;
    const detail = create(ErrorDetailSchema, {
      reason: Reason.HISTORY_CHANGED,
      stream,
      todo: "Follow the streams again",
    });
    throw new RequestError("refused", Code.DataLoss, `Stream "${stream}" was lost in a restore`, detail);
  }

  /**
   * Streams outside the open tails with unread records or an unchecked position, as many as one call can read. Moves
   * them to the back, so that the others come first next time.
   */
  #takeBehind(): StreamPosition[] {
    const tailed = this.#tails.tailed();
    const behind: ListedPosition[] = [];
    for (const position of this.#positions.values()) {
      const isDue = position.next < position.end || (position.isUnchecked && position.next > 0);
      if (isDue && position.isListed && !tailed.has(position)) behind.push(position);
      if (behind.length === this.#tails.packer.streamsMax) break;
    }
    for (const position of behind) {
      this.#positions.delete(position.streamId);
      this.#positions.set(position.streamId, position);
    }
    return behind;
  }
}
