/**
 * Reads a stream from other nodes, for a node that has no copy. A long-polling read detects new records. Reads are
 * monotonic: the node that serves a read must have all records that this node's clients have already seen.
 * Only a loss of records ends that: the next response then replaces what the view has seen.
 * @module
 */

import { sleep } from "../base/sleep.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { TailraceError } from "../model/errors.ts";
import { isCorruption } from "../replica/replica-errors.ts";
import type { StreamLog } from "../stream/stream-log.ts";
import type { ReadNeeds, Requester } from "../stream/types.ts";
import { LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import { staleAfterMs } from "./contacts.ts";
import { isDown, otherHolders, type RouteContext, silentHolders, withinDeadline } from "./leader-route.ts";
import {
  itself,
  NoResponseError,
  type PeerCallOptions,
  type PeerRead,
  type PeerReadResponse,
  pathOf,
  type StreamRef,
  UnreachableError,
} from "./peers.ts";
import { readBatches, readEnds, readRequest } from "./read-messages.ts";
import { hasReason, isArchiveFailure, noHolder, noIntactCopy, type RequestLabel } from "./rejections.ts";

const readPath = pathOf(LogService.method.read);
/** A read that returns no records, only the stream's log start and high watermark, and whether it is closed. */
const boundsOnly = { start: { at: "latest" }, endOffset: 0, maxBytes: 1, controlBatches: false } as const;
/** How long another node may take to catch up with the offsets that this node has already served. */
const seenMaxWaitMs = 1_000;
/** Soft limit for the records that a long poll returns. */
const newestMaxBytes = 64 << 10;
/** A trim doesn't end a long poll, so its records are served again for only this long. */
const newestMaxAgeMs = 1_000;
/** Pause after a long poll that failed. */
const pollRetryMs = 500;
/** For this long, a node that was stale is asked after those that merely had no news. */
const avoidStaleMs = 600_000;
/** A read that takes longer than this is probably waiting for the archive. So will the stream's other reads, then. */
const readMaxMs = 1_000;
const stalledReadMaxMs = 5;

type Losses = Pick<StreamLog, "losses" | "recordsLost" | "pinned">;
type Ask<T> = (node: string, callOptions: PeerCallOptions) => Promise<T>;

export class RemoteView {
  readonly #context: RouteContext;
  readonly #stream: StreamRef;
  readonly #log: Losses;
  readonly #isLive: boolean;
  /** The stream's `losses` at the last response. */
  #losses: number;
  readonly #listeners = new Set<() => void>();
  /** The running reads, the oldest first. */
  readonly #reads = new Set<{ readonly sinceMs: number }>();
  /** The node that responded last. It is asked first. */
  #node: string | undefined;
  /** Nodes that are asked after the others, in the order of these times. */
  readonly #avoidedUntilMs = new Map<string, number>();
  /** The node that the running poll waits for. */
  #polledNode: string | undefined;
  #logStart = 0;
  #highWatermark = 0;
  #lagMs: number | undefined;
  #isKnown = false;
  /** Whether the last response came from a stale node. */
  #isSourceStale = false;
  /** Since when requests have found no copy that has reached `seenOffset`. */
  #unservedSinceMs: number | undefined;
  #isDeleted = false;
  #closeReason: CloseReason | undefined;
  /** The stream's `losses` when the running loop of long polls began. Undefined if none runs. */
  #watchedLosses: number | undefined;
  /** Whether the last long poll was answered, and the next one is on its way. */
  #isPolling = false;
  /** The result of the last long poll. All readers that follow the stream need these records next. */
  #newest: { readonly startOffset: number; readonly answer: PeerReadResponse; readonly atMs: number } | undefined;

  /** @param isLive Whether to leave a silent node before gossip reports it. That costs pings, and may restart a slow read. */
  constructor(context: RouteContext, stream: StreamRef, log: Losses, isLive = false) {
    this.#isLive = isLive;
    this.#log = log;
    this.#losses = log.losses;
    this.#context = context;
    this.#stream = stream;
  }

  get logStart(): number {
    return this.#logStart;
  }

  get highWatermark(): number {
    return this.#highWatermark;
  }

  /** The end that a copy must have reached to serve this node's clients. */
  get seenOffset(): number {
    return this.#isVoid ? 0 : this.#highWatermark;
  }

  /** What must outlive this view. */
  get seen(): { readonly logStart: number; readonly highWatermark: number } | undefined {
    return this.#isVoid ? undefined : this;
  }

  /** Whether the stream may have lost records since the last response. */
  get #isVoid(): boolean {
    return this.#losses !== this.#log.losses;
  }

  get lagMs(): number | undefined {
    return this.#lagMs;
  }

  /** Whether the view has no source that is in contact with the leader. */
  get isStale(): boolean {
    const nowMs = this.#context.clock.monotonicMs();
    const source = this.#polledNode ?? this.#node;
    const isSourceSilent = silentHolders(this.#context, this.#stream.id).some((node) => node === source);
    return this.#isSourceStale || isSourceSilent || nowMs - (this.#unservedSinceMs ?? nowMs) >= staleAfterMs;
  }

  get isDeleted(): boolean {
    return this.#isDeleted;
  }

  /** Known once a read has reached the end. */
  get isClosed(): boolean {
    return this.closeReason !== undefined;
  }

  get closeReason(): CloseReason | undefined {
    return this.#isVoid ? undefined : this.#closeReason;
  }

  /**
   * Whether the view has been confirmed with the leader since this node started. If so, the view is at least as recent
   * as any response that this node has ever served.
   */
  get isKnown(): boolean {
    return this.#isKnown && !this.#isVoid;
  }

  /** Advances the view to offsets that clients may have seen. The view never moves backward. */
  advance({ logStart, highWatermark }: { readonly logStart: number; readonly highWatermark: number }): void {
    this.#logStart = Math.max(this.#logStart, logStart);
    this.#highWatermark = Math.max(this.#highWatermark, highWatermark);
  }

  /** Whether this view's long poll waits at `offset`, or has just read from there. Such a start needs no check. */
  follows(offset: number): boolean {
    const isLive = offset === this.#highWatermark || offset === this.#newest?.startOffset;
    return this.#isPolling && !this.#isVoid && isLive && offset >= this.#logStart;
  }

  /** See `Stream.readPatienceMs`. This node doesn't know which records are only in the archive. */
  readPatienceMs(offset: number, read?: ReadNeeds): number | undefined {
    if (!read?.isChecked && this.follows(offset)) return undefined;
    const [oldest] = this.#reads;
    const isStalled = oldest !== undefined && this.#context.clock.monotonicMs() - oldest.sinceMs >= readMaxMs;
    return isStalled && offset < this.#highWatermark ? stalledReadMaxMs : readMaxMs;
  }

  /** Reads at a node that has a copy. */
  async read(label: RequestLabel, read: PeerRead, requester: Requester): Promise<PeerReadResponse> {
    const newest = requester.routing === "forwarded" ? undefined : this.#takeNewest(read);
    if (newest !== undefined) return newest;
    // Wait for a lagging node only if there are known records to read. A read at the end of the stream returns at once.
    const hasMore = read.start.at === "offset" && read.start.offset < this.seenOffset;
    const seen = { atLeastOffset: this.seenOffset, waitMs: hasMore ? seenMaxWaitMs : 0 };
    const running = { sinceMs: this.#context.clock.monotonicMs() };
    this.#reads.add(running);
    try {
      return await this.ask(
        label,
        (node, callOptions) => this.readAt(node, { ...seen, ...read }, callOptions),
        requester,
      );
    } finally {
      this.#reads.delete(running);
    }
  }

  /**
   * Returns the cached result of the last long poll, if `read` would return the same records. A large result is dropped
   * from the cache after its first reader.
   */
  #takeNewest(read: PeerRead): PeerReadResponse | undefined {
    if (this.#newest === undefined || this.#isVoid || !isAnsweredBy(this.#newest, read)) return undefined;
    const { answer, atMs, startOffset } = this.#newest;
    if (startOffset < this.#logStart || this.#context.clock.monotonicMs() - atMs > newestMaxAgeMs) return undefined;
    if (answer.nextOffset !== this.#highWatermark) return undefined;
    const bytes = answer.batches.reduce((sum, { batch }) => sum + batch.payload.length, 0);
    if (bytes > newestMaxBytes) this.#newest = undefined;
    return answer;
  }

  /** Reads at one node, and records where the stream starts and ends. */
  async readAt(node: string, read: PeerRead, callOptions: PeerCallOptions): Promise<PeerReadResponse> {
    const { seenOffset, isClosed: wasClosed } = this;
    const responding = this.#context.peers.call(node, readPath, readRequest(this.#stream, read), callOptions);
    // rule remote-read-pins-stream: a view that was dropped meanwhile could not pass on the end that its client has seen
    const response = await this.#log.pinned(responding);
    const ends = readEnds(response);
    this.#node = node;
    this.#context.contacts?.heard(node);
    // rule stale-source-is-passed-on: otherwise this node's readers would take the other node's end for the stream's
    this.#isSourceStale = ends.stale === true || (!ends.closeReason && (ends.lagMs ?? 0) >= staleAfterMs);
    if (this.#isSourceStale) this.#avoidedUntilMs.set(node, this.#context.clock.monotonicMs() + avoidStaleMs);
    else this.#avoidedUntilMs.delete(node);
    const isShorter = read.linearizable && (ends.highWatermark < seenOffset || (wasClosed && !ends.closeReason));
    // rule leader-voids-seen-end: the catalogue doesn't announce an offline repair, and may announce a recovery late
    if (isShorter || (wasClosed && ends.highWatermark > seenOffset)) this.#log.recordsLost();
    this.#record(ends);
    // The other node may have missed a trim, so its log start may be lower than the one that this node has already
    // reported. Such a response can't be passed on unchanged.
    const isUnchanged = response.length <= (read.forClient?.responseMaxBytes ?? -1) && ends.logStart === this.#logStart;
    return isUnchanged
      ? { batches: [], response, ...ends }
      : { batches: readBatches(response, this.#stream.id), ...ends };
  }

  #record(ends: Omit<PeerReadResponse, "batches">): void {
    const isNews = this.#isVoid || (ends.closeReason && !this.#closeReason);
    if (this.#isVoid) {
      this.#losses = this.#log.losses;
      this.#logStart = 0;
      this.#highWatermark = 0;
      this.#isKnown = false;
      this.#closeReason = undefined;
      this.#newest = undefined;
    }
    this.advance(ends);
    this.#unservedSinceMs = undefined;
    this.#lagMs = ends.lagMs;
    this.#closeReason = ends.closeReason ?? this.#closeReason;
    if (isNews) for (const listener of [...this.#listeners]) listener();
  }

  /**
   * Gets the end of the stream from its leader. The result covers all appends that were acknowledged before the call.
   */
  async confirmAt(node: string, callOptions: PeerCallOptions): Promise<void> {
    try {
      await this.readAt(node, { ...boundsOnly, linearizable: true }, callOptions);
      this.#isKnown = true;
    } catch (error) {
      this.#checkDeleted(error);
      throw error;
    }
  }

  /**
   * Tries the nodes that have a copy one by one, until one responds. Gives up on a node when gossip reports it down.
   * @throws {TailraceError} `damaged` only if all their copies are corrupt, or archived records are lost.
   */
  ask<T>(label: RequestLabel, ask: Ask<T>, requester: Requester): Promise<T> {
    return this.#log.pinned(this.#ask(label, ask, requester));
  }

  async #ask<T>(label: RequestLabel, ask: Ask<T>, requester: Requester): Promise<T> {
    const { clock, limits, isAlive, onMembers, probes } = this.#context;
    if (requester.routing === "forwarded") throw noHolder(label);
    const holders = otherHolders(this.#context, this.#stream.id);
    let last: unknown = noHolder(label);
    const corruptions: TailraceError[] = [];
    const archiveFailures: unknown[] = [];
    const { seenOffset } = this;
    /** The ends of the copies that were too short for the request. */
    const shortEnds: number[] = [];
    const untried = new Set(holders);
    for (const node of this.#inOrder(holders)) {
      untried.delete(node);
      const timeoutMs = withinDeadline(requester, limits.forwardMaxMs);
      const abort = new AbortController();
      const wasAlive = isAlive(node);
      const stop = onMembers(() => {
        if (wasAlive && isDown(this.#context, this.#stream.id, node)) abort.abort();
      });
      const leave = async () => {
        for (const other of untried) if (await probes?.responds(other)) return abort.abort();
      };
      const silence = this.#isLive ? probes?.whileSilent(node, leave) : undefined;
      try {
        return await ask(node, { requester, timeoutMs, signal: abort.signal });
      } catch (error) {
        this.#checkDeleted(error);
        // The next node may still have the records on its disk.
        if (isArchiveFailure(error)) archiveFailures.push(error);
        else if (isCorruption(error)) corruptions.push(error);
        else if (!isWorthAnotherNode(error)) throw error;
        else if (error instanceof TailraceError) {
          last = error;
          if (error.facts.nextOffset !== undefined) shortEnds.push(error.facts.nextOffset);
        }
      } finally {
        stop();
        silence?.cancel();
      }
    }
    if (archiveFailures.length > 0) throw archiveFailures.find(isCorruption) ?? archiveFailures[0];
    const isUnserved = Math.max(...shortEnds) < seenOffset;
    if (isUnserved) this.#unservedSinceMs ??= clock.monotonicMs();
    // Either these copies lag, or the stream has lost records. The next request asks the leader.
    if (shortEnds.length > 0 && isUnserved) this.#isKnown = false;
    const [corruption] = corruptions;
    if (corruption === undefined) throw last;
    throw corruptions.length >= holders.length ? corruption : noIntactCopy(label, corruption);
  }

  /** Yields the best of the remaining nodes. That may change while a request waits for one of them. */
  *#inOrder(holders: readonly string[]): Generator<string, void> {
    const { isAlive, contacts, probes } = this.#context;
    const known = this.#node !== undefined && isAlive(this.#node) ? [this.#node] : [];
    // While a stream moves, the node that it is leaving may have the only complete copy.
    const left = new Set([...known.filter((node) => holders.includes(node)), ...holders, ...known]);
    const rank = (node: string) =>
      isAlive(node) && !contacts?.isSilent(node) && !probes?.isSilent(node)
        ? (this.#avoidedUntilMs.get(node) ?? 0)
        : Number.POSITIVE_INFINITY;
    while (left.size > 0) {
      const best = [...left].reduce((first, node) => (rank(node) < rank(first) ? node : first));
      left.delete(best);
      yield best;
    }
  }

  /** Calls `listener` when there are new records, or the stream is closed or deleted. Returns a function that unsubscribes. */
  watch(listener: () => void): () => void {
    const entry = (): void => listener();
    this.#listeners.add(entry);
    this.poll();
    return () => this.#listeners.delete(entry);
  }

  /** Starts the long polls for the listeners. Replaces a poll that waits for the end from before a loss. */
  poll(): void {
    if (this.#watchedLosses !== this.#log.losses) void this.#watch();
  }

  async #watch(): Promise<void> {
    const { losses } = this.#log;
    this.#watchedLosses = losses;
    this.#isPolling = false;
    const label = { what: `Cannot follow stream "${this.#stream.name}"`, stream: this.#stream.name };
    // Whether `#highWatermark` is known to be a valid start for a read. False until the first response, and after an
    // error. While it is false, the poll asks only for the stream's bounds.
    let isReadable = false;
    while (this.#listeners.size > 0 && !this.#isDeleted && !this.isClosed) {
      const before = this.#highWatermark;
      const wasStale = this.#isSourceStale;
      const from = isReadable ? before : undefined;
      try {
        await this.ask(label, (node, callOptions) => this.#pollAt(node, from, callOptions), itself);
        isReadable = true;
      } catch {
        isReadable = false;
      }
      const isStuck = !isReadable || (wasStale && this.#isSourceStale && this.#highWatermark === before);
      if (isStuck && !this.#isDeleted) await sleep(this.#context.clock, pollRetryMs);
      if (this.#highWatermark > before || this.#isDeleted) for (const listener of [...this.#listeners]) listener();
      if (this.#watchedLosses !== losses) return;
      this.#isPolling = isReadable;
    }
    this.#watchedLosses = undefined;
    this.#polledNode = undefined;
    this.#isPolling = false;
    this.#newest = undefined;
  }

  /** Waits for the records from `offset` on. A node that didn't respond last must first show that it is current. */
  async #pollAt(node: string, offset: number | undefined, callOptions: PeerCallOptions): Promise<void> {
    const { clock, limits } = this.#context;
    this.#polledNode = node;
    const atLeastOffset = this.seenOffset;
    const waitMs = Math.min(limits.readMaxWaitMs, limits.forwardMaxMs / 2);
    if (offset === undefined || node !== this.#node) {
      const bounds = { ...boundsOnly, atLeastOffset, waitMs: Math.min(waitMs, seenMaxWaitMs) };
      await this.readAt(node, bounds, callOptions);
      return;
    }
    const next = { start: { at: "offset", offset }, maxBytes: newestMaxBytes, controlBatches: false } as const;
    const sinceMs = clock.monotonicMs();
    const answer = await this.readAt(node, { ...next, atLeastOffset, waitMs }, callOptions);
    if (answer.nextOffset > offset) this.#newest = { startOffset: offset, answer, atMs: clock.monotonicMs() };
    if (answer.highWatermark > offset || answer.closeReason || this.#isSourceStale) return;
    // A stopping node responds early, and an older node doesn't say that it is stale.
    const isEarly = clock.monotonicMs() - sinceMs < waitMs / 2;
    if (isEarly || answer.lagMs === undefined) this.#avoidedUntilMs.set(node, clock.monotonicMs());
    if (isEarly) throw new NoResponseError(`${node} did not wait for records`);
  }

  #checkDeleted(error: unknown): void {
    if (error instanceof TailraceError && error.code === "not_found") this.#isDeleted = true;
  }
}

/** Whether the cached records, which begin at `startOffset`, satisfy a read. */
function isAnsweredBy(
  { startOffset, answer }: { readonly startOffset: number; readonly answer: PeerReadResponse },
  { start, endOffset, maxRecords = Number.POSITIVE_INFINITY, maxBytes, controlBatches }: PeerRead,
): boolean {
  const isTooLong = answer.nextOffset - startOffset > maxRecords;
  const isBounded = endOffset !== undefined || isTooLong || maxBytes < newestMaxBytes;
  return start.at === "offset" && start.offset === startOffset && !isBounded && !controlBatches;
}

/** Whether another node might succeed. */
function isWorthAnotherNode(error: unknown): boolean {
  if (error instanceof UnreachableError || error instanceof NoResponseError) return true;
  return hasReason(error, "not_ready", "not_leader");
}
