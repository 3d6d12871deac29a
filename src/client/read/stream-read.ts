/**
 * The read loop of a stream's handle: where it starts and ends, its cursor, and what it waits for.
 * @module
 */
import type { CloseReason } from "../../model/close-reason.ts";
import { fromPosition } from "../../wire/position.ts";
import type { Appended } from "../append/outbox.ts";
import { checkWhole, timestampOf } from "../common/arguments.ts";
import type { NodeClient } from "../common/client.ts";
import type { Codec } from "../common/codec.ts";
import {
  checkOpen,
  isTokenFailure,
  marksOf,
  mayBeStarting,
  type RequestError,
  toRequestError,
} from "../common/errors.ts";
import { backoffMs, firstContactMaxMs, pause, Watchdog } from "../common/retry.ts";
import type { PendingWork, SharedAbort } from "../common/sharing.ts";
import type { Tokens } from "../transport/tokens.ts";
import { type CommitOptions, Committer } from "./committer.ts";
import { Cursor } from "./cursor.ts";
import { followParts } from "./follower.ts";
import { atOffset, type ReadPart, readParts, type StartPosition } from "./reader.ts";
import type { SharedTails } from "./shared-tails.ts";
import { type DecodeOptions, parsePosition, type ReadRecord, RecordReader } from "./stored-record.ts";
import { isPaused, type VisibilityOptions, whileVisible } from "./visibility.ts";

/**
 * Where reading starts: at an offset, at an append time, a number of records before the end, or after the record that
 * had this `position`.
 */
export type From = "earliest" | "latest" | number | Date | { readonly last: number } | { readonly position: string };

export interface StreamReadOptions extends CommitOptions, DecodeOptions, VisibilityOptions {
  /** Where to start. Default: "earliest". With `cursor`, this applies only if the cursor doesn't exist yet. */
  readonly from?: From | undefined;
  /** End before this offset. */
  readonly to?: number | undefined;
  /** End after this many records. */
  readonly limit?: number | undefined;
  /**
   * Continue at this cursor, and commit it every few seconds and at the end. A record counts as processed when the loop
   * asks for the next one. If you break out of the loop, the current record is read again next time. If a
   * commit is rejected, reading fails.
   */
  readonly cursor?: string | undefined;
  /** Where to continue if unread records were deleted. By default that is an error with reason BELOW_LOG_START. */
  readonly ifDeleted?: "earliest" | "latest" | undefined;
  /** With "wait", wait until a node is reachable and the stream exists. By default a missing stream is an error. */
  readonly ifMissing?: "wait" | undefined;
  /** Like `ifMissing: "wait"`, but fail with STREAM_NOT_FOUND after about this time. An outage doesn't count, but a wrong address fails. */
  readonly waitForStreamMs?: number | undefined;
  /** Read only the stream with this id. If it is gone, fail at once with STREAM_NOT_FOUND or STREAM_REPLACED. */
  readonly streamId?: bigint | undefined;
  /** Keep waiting for new records, until the stream is closed. Otherwise reading ends at the last record that existed when it began. */
  readonly follow?: boolean | undefined;
  /** With `follow`: the stream is new, and has few records. Reading from its beginning then takes one call, not two. */
  readonly isNew?: boolean | undefined;
  /** Called when the loop has processed the records that existed when it began, and again after each reconnection. */
  readonly onCaughtUp?: (() => unknown) | undefined;
  /** Called once, when the loop has processed the last record of a closed stream. */
  readonly onClose?: ((reason: CloseReason) => unknown) | undefined;
  /** With `follow`: called with an error when the stream turns stale or unavailable, and without one when it is current again. */
  readonly onStaleness?: ((why: RequestError | undefined) => unknown) | undefined;
  /** The result of an append. Reading waits until that append's records can be read. */
  readonly after?: Pick<Appended, "nextOffset"> | undefined;
  /** Return all records that were acknowledged to any client before the read began. */
  readonly linearizable?: boolean | undefined;
  /** With false, stored records travel uncompressed, which is faster on a fast link. Browsers ignore it. */
  readonly compress?: boolean | undefined;
  /** Ends reading, without an error. */
  readonly signal?: AbortSignal | undefined;
}

export interface ReadContext<Out> {
  readonly client: NodeClient;
  readonly name: string;
  readonly codec: Codec<never, Out>;
  readonly tokens: Tokens | undefined;
  /** Defined in pages. */
  readonly tails: Pick<SharedTails, "tail"> | undefined;
  /** Defined in a backend whose open calls are scarce. */
  readonly pool?: Pick<SharedTails, "tail"> | undefined;
  /** Cursors with uncommitted progress. Closing the client commits that progress. */
  readonly committing: PendingWork;
  /** Aborts when the client is closed. */
  readonly closed: SharedAbort;
}

interface ReadStart {
  readonly start: StartPosition;
  /** Read only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  readonly previousDigest?: Uint8Array | undefined;
  /** As in `ReadOptions`. */
  readonly checkedAbove?: number;
}

/** Limit on the pause between two checks for a missing stream. */
const missingCheckMaxMs = 1_000;
/** Limits on one call that waits for a stream. A page that becomes hidden soon frees its connection. */
const nodeWaitMaxMs = 600_000;
const pageWaitMaxMs = 5_000;
let isPageWaiting = false;

/** @throws {RequestError} */
export async function* readRecords<Out>(
  context: ReadContext<Out>,
  options: StreamReadOptions,
): AsyncGenerator<ReadRecord<Out>, void> {
  const { client, name, codec, closed, committing } = context;
  checkOpen(closed, `read "${name}"`);
  const { from = "earliest", to = Number.MAX_SAFE_INTEGER, waitForStreamMs } = options;
  let { limit: left = Number.MAX_SAFE_INTEGER } = options;
  checkWhole(to, "to");
  checkWhole(left, "limit");
  checkWhole(waitForStreamMs ?? 0, "waitForStreamMs");
  let origin = startOf(from);
  if (typeof (options.streamId ?? 0n) !== "bigint") throw new TypeError("streamId must be a bigint");
  if (left === 0) return;
  const { signal: callerSignal, stop } = closed.listen(options.signal);
  const records = new RecordReader(name, codec, options);
  const cursor = options.cursor === undefined ? undefined : new Cursor(client, name, options.cursor);
  const { onCommitError } = options;
  const committer =
    cursor && new Committer({ client, cursor: cursor.name, committing, signal: callerSignal, onCommitError });
  const signal = committer?.signal ?? callerSignal;
  const removeReader = options.follow && context.tails ? context.tokens?.addReader(context.name) : undefined;
  try {
    // An id, an offset or an append shows that the stream has existed, so waiting would hide its deletion.
    const hasId = (options.streamId ?? origin.streamId) !== undefined;
    const waitMaxMs = options.after || (typeof from === "number" && from > 0) ? 0 : waitForStreamMs;
    const waits = !hasId && (options.ifMissing === "wait" || waitForStreamMs !== undefined);
    const wasMissing = waits && (await waitForStream(context, signal, waitMaxMs, waitForStreamMs === undefined));
    if (wasMissing) {
      // All records of the new stream were appended after reading began.
      if (origin.start.case === "latest" || origin.start.case === "beforeEnd") origin = startOf("earliest");
    }
    const position = await cursor?.find(signal);
    if (position !== undefined) origin = { ...position, start: atOffset(position.offset) };
    // Commit the starting position at once. Otherwise, after a restart, "latest" in `from` or `ifDeleted` would skip
    // the records that were appended in between.
    let isDue = position === undefined && origin.start.case !== "earliest";
    let nextOffset = position?.offset ?? Infinity;
    let closeReason: CloseReason | undefined;
    for await (const part of partsOf(context, origin, wasMissing ? { ...options, isNew: true } : options, signal)) {
      const { startOffset, streamId } = part;
      const previousDigest = part.batches.length === 0 ? part.digest : undefined;
      if (isDue || startOffset > nextOffset) await committer?.start(name, streamId, startOffset, previousDigest);
      isDue = false;
      nextOffset = Math.min(part.nextOffset, to, startOffset + left);
      left -= nextOffset - startOffset;
      const done =
        committer && ((offset: number, digest: Uint8Array) => committer.done(name, streamId, offset, digest));
      for (const decoding of records.recordsOf({ ...part, nextOffset }, signal, done)) {
        const record = decoding instanceof Promise ? await decoding : decoding;
        if (record !== undefined) yield record;
        const resting = committer?.rest();
        if (resting) await resting;
      }
      if (nextOffset >= to || left === 0) return;
      closeReason = part.closeReason;
    }
    if (!options.follow && !signal.aborted) await options.onCaughtUp?.();
    if (closeReason && !signal.aborted) await options.onClose?.(closeReason);
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    stop();
    removeReader?.();
    await committer?.end();
  }
}

/**
 * Resolves when the stream exists, with whether it was missing.
 * @param leftMs Counts only the time in which a node reports the stream missing: an outage delays its writer too.
 * @param awaitsStart Whether to keep waiting if the client has never reached a node.
 * @throws {RequestError}
 */
export async function waitForStream(
  context: ReadContext<unknown>,
  signal: AbortSignal,
  leftMs = Infinity,
  awaitsStart = true,
): Promise<boolean> {
  const { client, name } = context;
  const beginMs = Date.now();
  let wasMissing = false;
  // The end of a wait at the node, after its last heartbeat. It was no outage if the next response is prompt.
  let silentMs = 0;
  for (let tries = 0; ; tries++) {
    const triedAtMs = Date.now();
    try {
      await readParts(client, { stream: name, ...startOf("latest"), signal }).next();
      return wasMissing;
    } catch (error) {
      const failure = toRequestError(error, signal);
      const isMissing = failure.reason === "STREAM_NOT_FOUND";
      if (!awaitsStart && marksOf(failure).firstContact && Date.now() - beginMs >= firstContactMaxMs) throw failure;
      const failedAtMs = Date.now();
      if (isMissing && failedAtMs - triedAtMs < missingCheckMaxMs) leftMs -= silentMs;
      silentMs = 0;
      const canWait = isMissing ? leftMs > 0 : mayBeStarting(failure) || failure.isThrottled;
      if (!canWait || (tries === 0 && isTokenFailure(failure))) throw failure;
      wasMissing ||= isMissing;
      if (isMissing) {
        const waitedMs = await waitAtNode(context, signal, leftMs);
        if (waitedMs === "created") return true;
        leftMs -= waitedMs;
        silentMs = Date.now() - failedAtMs - waitedMs;
        if (waitedMs + silentMs >= missingCheckMaxMs) continue;
      }
      const delayMs = isMissing
        ? Math.max(Math.min(backoffMs(tries), missingCheckMaxMs, leftMs - silentMs), 0)
        : backoffMs(tries);
      if (isMissing) leftMs -= delayMs;
      await pause(Math.max(delayMs, failure.retryAfterMs), signal);
    }
  }
}

/**
 * Waits for the stream's creation with a tail of no records. Otherwise resolves with how long the stream was surely
 * missing: the caller's next read reports any failure.
 */
async function waitAtNode(
  { client, name: stream, tails }: ReadContext<unknown>,
  signal: AbortSignal,
  leftMs: number,
): Promise<"created" | number> {
  // All tabs of a browser share six connections to the node.
  if (tails && (isPageWaiting || isPaused({ whenHidden: "pause" }))) return 0;
  isPageWaiting = true;
  const beginMs = Date.now();
  let waitedMs = 0;
  const watchdog = new Watchdog(signal);
  const maxMs = Math.min(leftMs, tails ? pageWaitMaxMs : nodeWaitMaxMs);
  const timer = setTimeout(() => watchdog.end(), maxMs);
  try {
    const streams = [{ stream, start: { at: atOffset(0) }, endOffset: 0n, waitForStream: true }];
    let isCreated = false;
    for await (const { frame } of client.log.tail({ streams }, { signal: watchdog.signal })) {
      watchdog.reset();
      isCreated ||= frame.case === "heartbeat" && frame.value.streamId > 0;
      if (frame.case === "heartbeat" && frame.value.stale) break;
      waitedMs = Math.max(Date.now() - beginMs, 1);
    }
    return isCreated ? "created" : waitedMs;
  } catch {
    return waitedMs;
  } finally {
    isPageWaiting = false;
    clearTimeout(timer);
    watchdog.end();
  }
}

export async function* partsOf(
  { client, name, tokens, pool, tails = pool }: ReadContext<unknown>,
  first: ReadStart,
  options: StreamReadOptions,
  callerSignal: AbortSignal,
): AsyncGenerator<ReadPart, void> {
  const { linearizable, after, ifDeleted, limit, onCaughtUp, isNew } = options;
  // Without a token, assume that there is a new credential: the transport may have reloaded a client certificate.
  const hasNewCredential = () => tokens?.for({ stream: name }).isRenewable ?? true;
  let isStale = false;
  const onStaleness = (why: RequestError | undefined) => {
    // An error of the listener must not pass for a failure of the call.
    if (isStale === !why) Promise.resolve(why).then(options.onStaleness).catch(console.error);
    isStale = why !== undefined;
  };
  const events = { onCaughtUp, onStaleness, onDisconnected: onStaleness };
  let origin: ReadStart = { ...first, streamId: options.streamId ?? first.streamId };
  async function* read(signal: AbortSignal, follow: boolean) {
    for (;;) {
      const freshness = { linearizable, atLeastOffset: after?.nextOffset };
      const request = { ...origin, ...freshness, stream: name, compress: options.compress, isPatient: true, signal };
      const parts = follow
        ? followParts(client, { ...request, ...events, isNew, hasNewCredential, tail: tails?.tail.bind(tails) })
        : readParts(client, { ...request, maxRecords: limit });
      try {
        for await (const part of parts) {
          origin = { ...first, start: atOffset(part.nextOffset), streamId: part.streamId, previousDigest: part.digest };
          yield part;
        }
        return;
      } catch (error) {
        if (toRequestError(error).reason !== "BELOW_LOG_START" || ifDeleted === undefined) throw error;
        origin = { ...startOf(ifDeleted), streamId: origin.streamId };
      }
    }
  }
  // A tab that starts hidden reads once, so that "latest" means now.
  if (!options.follow || isPaused(options)) yield* read(callerSignal, false);
  if (options.follow) yield* whileVisible(options, callerSignal, (signal) => read(signal, true));
}

export function startOf(from: From): ReadStart {
  if (from === "earliest" || from === "latest") return { start: { case: from, value: true } };
  if (typeof from === "number") {
    checkWhole(from, "from");
    return { start: atOffset(from) };
  }
  if (from instanceof Date) return { start: { case: "appendTime", value: timestampOf(from, "from") } };
  if (typeof from !== "object" || from === null) {
    const given = typeof from === "string" ? `"${from}"` : `${from}, of type ${typeof from}`;
    throw new TypeError(`from is ${given}: give "earliest", "latest", a number, a Date, { last } or { position }`);
  }
  if ("position" in from) return parsePosition(from.position);
  checkWhole(from.last, "last");
  return { start: { case: "beforeEnd", value: fromPosition(from.last) } };
}
