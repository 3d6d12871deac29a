/**
 * Follows a stream: reads the stored records in large responses, then tails new ones. If the connection breaks or the
 * node stops, the follower reconnects and continues after the last record, without gaps or duplicates.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { ErrorDetailSchema, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { Form, type TailEnd, TailEndReason, type TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { TailraceClient } from "../common/client.ts";
import {
  hasTooManyOpen,
  isCopyFailure,
  isDeletion,
  isTokenFailure,
  mayBeStarting,
  RequestError,
  stalenessOf,
  toRequestError,
} from "../common/errors.ts";
import { backoffMs, lastTryMs, patientTriesMax, pause, progressListeners, Watchdog } from "../common/retry.ts";
import {
  atOffset,
  checkByReading,
  type Freshness,
  mustCheck,
  noDigest,
  type ReadPart,
  readParts,
  type StartPosition,
} from "./reader.ts";
import { advance, type TailPosition, unknownId } from "./tail-position.ts";

/** The `Freshness` options apply to the first read request of each connection. */
export interface FollowOptions extends Freshness {
  readonly stream: string;
  readonly start: StartPosition;
  /** Follow only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  /** As in `ReadOptions`. */
  readonly previousDigest?: Uint8Array | undefined;
  /** As in `ReadOptions`. */
  readonly checkedAbove?: number | undefined;
  /** As in `ReadOptions`. */
  readonly compress?: boolean | undefined;
  /** The stream has few records. From its beginning, one tail then sends them all, without a read before it. */
  readonly isNew?: boolean | undefined;
  /** If no node is reachable at the start, keep retrying for about a minute. */
  readonly isPatient?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Called after each failure that will be retried. The follower reconnects after `delayMs`. */
  readonly onDisconnected?: (why: RequestError, delayMs: number) => void;
  /**
   * Whether the transport has a newer credential than the one it last sent. If so, reading continues with the new
   * credential when the old one expires.
   */
  readonly hasNewCredential?: (() => boolean) | undefined;
  /** Called after reconnecting, with the offset at which reading continues. */
  readonly onReconnected?: (offset: number) => void;
  /** Called at each heartbeat: with an error if the node is stale and there is no better one, otherwise without. */
  readonly onStaleness?: ((why: RequestError | undefined) => void) | undefined;
  /** Called on each connection, when the caller has taken the records that were stored before. */
  readonly onCaughtUp?: (() => unknown) | undefined;
  /** Supplies the frames of the tail. Default: a call of its own. */
  readonly tail?:
    | ((position: TailPosition, signal: AbortSignal, onProgress: () => void) => AsyncIterable<TailResponse>)
    | undefined;
}

interface FollowPosition extends Freshness {
  start: StartPosition;
  /** Set by the first response, so that a recreated stream with the same name is rejected. */
  streamId: bigint | undefined;
  previousDigest: Uint8Array | undefined;
  /** Whether the next connection begins with its tail. */
  skipsRead: boolean;
}

/**
 * Yields parts (runs of consecutive batches) in order and without gaps. Returns when the signal aborts, or at the end of
 * a closed stream. While tailing, each part has one batch. The first part of each connection may be empty,
 * and so may the part that reports the close.
 * @throws {RequestError} if the node rejects the request (no such stream, deleted stream, deleted records), or if the
 * connection fails before the first response; `isPassing` says whether to retry. Later connection losses, nodes that
 * are not ready and throttling are retried internally.
 */
export async function* followParts(client: TailraceClient, options: FollowOptions): AsyncGenerator<ReadPart, void> {
  const { signal = new AbortController().signal } = options;
  const { start, streamId, previousDigest, linearizable, atLeastOffset } = options;
  const isAtBeginning = start.case === "earliest" || (start.case === "offset" && start.value === 0n);
  const needsRead = linearizable || atLeastOffset !== undefined || options.onCaughtUp;
  const skipsRead = Boolean(options.isNew && isAtBeginning && !needsRead);
  const position: FollowPosition = { start, streamId, previousDigest, linearizable, atLeastOffset, skipsRead };
  let failedTries = 0;
  let lastTryAtMs = 0;
  let wasLost = false;
  /** The current call is a one-time retry with a newer credential or on another node. */
  let isRepeated = false;
  /** A tail was denied, and no record has arrived since. */
  let wasDenied = false;
  while (!signal.aborted) {
    let hasRead = false;
    try {
      for await (const part of partsOfConnection(client, options, position, signal)) {
        if (failedTries > 0) options.onReconnected?.(part.startOffset);
        failedTries = 0;
        isRepeated = false;
        hasRead = true;
        wasDenied &&= part.batches.length === 0;
        yield part;
      }
      return;
    } catch (failure) {
      // Other errors come from the caller's callbacks.
      if (!(failure instanceof RequestError)) throw failure;
      if (failure.kind === "aborted") return;
      // Without `hasNewCredential`, assume that there is a new credential: the transport may have reloaded a client
      // certificate.
      const isRenewable = failure.code === Code.Unauthenticated && (options.hasNewCredential?.() ?? true);
      if (position.streamId !== undefined && !isRepeated && (isRenewable || isCopyFailure(failure))) {
        isRepeated = true;
        if (!isRenewable) await pause(backoffMs(0), signal);
        continue;
      }
      if (failure.reason === "DENIED" && hasRead && !wasDenied && options.hasNewCredential?.()) {
        // The next read gets a new token if it is denied too.
        wasDenied = true;
        continue;
      }
      if (wasLost && hasTooManyOpen(failure)) {
        // The tail of the lost connection still counts toward the node's limit of open calls. Until the node notices
        // the loss, this loop polls: each retry reads the new records.
        await pause(failure.retryAfterMs, signal);
        continue;
      }
      if (failedTries === 0) lastTryAtMs = Date.now() + lastTryMs;
      const hasTries = failedTries + 1 < patientTriesMax && Date.now() < lastTryAtMs;
      const isDown = !failure.detail && !isTokenFailure(failure) && options.isPatient && hasTries;
      const canWait = position.streamId !== undefined || isDown || isNotReady(failure, options);
      if (!failure.isThrottled && !(mayBeStarting(failure) && canWait)) throw failure;
      wasLost ||= failure.kind === "lost";
      const delayMs = Math.max(failure.retryAfterMs, backoffMs(failedTries++));
      options.onDisconnected?.(failure, delayMs);
      await pause(delayMs, signal);
    }
  }
}

/**
 * Whether a node has answered that it can't serve the read yet. A timeout for `atLeastOffset` doesn't count: the node
 * has already waited.
 */
function isNotReady({ detail }: RequestError, { atLeastOffset }: Freshness): boolean {
  return detail?.reason === Reason.NOT_READY && (atLeastOffset === undefined || detail.nextOffset === undefined);
}

/** Yields the parts of one connection, and updates `position` for the next connection. Returns at a close. */
async function* partsOfConnection(
  client: TailraceClient,
  {
    stream,
    compress,
    checkedAbove,
    onCaughtUp,
    onStaleness,
    tail = (from, ...call) => openTail(client, [from], ...call),
  }: FollowOptions,
  position: FollowPosition,
  signal: AbortSignal,
): AsyncGenerator<ReadPart, void> {
  let next = 0;
  let streamId = 0n;
  let isClosed = false;
  const continueAfter = (part: ReadPart) => {
    position.streamId = part.streamId;
    position.start = atOffset(part.nextOffset);
    position.previousDigest = part.digest;
  };
  if (position.skipsRead) {
    position.skipsRead = false;
    const from = { stream, next, streamId: position.streamId ?? unknownId, previousDigest: noDigest };
    let hasBegun = false;
    try {
      for await (const part of tailParts(client, tail, from, signal, { onStaleness, checkedAbove })) {
        hasBegun = true;
        continueAfter(part);
        yield part;
      }
      return;
    } catch (error) {
      // A read copes with all other obstacles, such as a trim or a limit on open calls.
      if (hasBegun || signal.aborted || isDeletion(toRequestError(error))) throw error;
    }
  }
  for await (const part of readParts(client, { stream, compress, checkedAbove, ...position, signal })) {
    next = part.nextOffset;
    streamId = part.streamId;
    isClosed = part.isClosed === true;
    continueAfter(part);
    yield part;
  }
  if (signal.aborted) return;
  await onCaughtUp?.();
  if (isClosed) return;
  const { previousDigest } = position;
  const from = { stream, next, streamId, previousDigest };
  for await (const part of tailParts(client, tail, from, signal, { onStaleness, checkedAbove })) {
    continueAfter(part);
    yield part;
  }
}

export function openTail(
  client: TailraceClient,
  positions: readonly TailPosition[],
  signal: AbortSignal,
  onProgress: () => void,
): AsyncIterable<TailResponse> {
  const streams = positions.map(({ next, streamId, ...others }) => ({
    ...others,
    streamId: streamId === unknownId ? undefined : streamId,
    start: { at: atOffset(next) },
  }));
  const onHeader = (header: Headers) => progressListeners.set(header, onProgress);
  return client.log.tail({ streams, form: Form.PAYLOAD }, { signal, onHeader });
}

async function* tailParts(
  client: TailraceClient,
  tail: NonNullable<FollowOptions["tail"]>,
  from: TailPosition,
  callerSignal: AbortSignal,
  { onStaleness, checkedAbove }: Pick<FollowOptions, "onStaleness" | "checkedAbove">,
): AsyncGenerator<ReadPart, void> {
  const { stream } = from;
  // A shared tail keeps `from`.
  const position = { ...from };
  const watchdog = new Watchdog(callerSignal);
  try {
    for await (const { frame } of tail(from, watchdog.signal, watchdog.extend)) {
      watchdog.reset();
      if (frame.case === "end" && frame.value.reason !== TailEndReason.CLOSED) throw endOf(stream, frame.value);
      // Each call begins with a heartbeat, and a shared tail may begin a new call at any time.
      if (frame.case === "heartbeat" && mustCheck({ checkedAbove }, position.next, frame.value)) {
        watchdog.rest();
        await checkByReading(
          client,
          { stream, streamId: position.streamId, signal: callerSignal },
          position.next,
          position.previousDigest,
        );
        watchdog.reset();
      }
      if (frame.case === "heartbeat") onStaleness?.(stalenessOf(frame.value));
      const part = advance(position, frame);
      if (part === undefined) continue;
      // Suspend the watchdog, because the caller may take arbitrarily long to process the part.
      watchdog.rest();
      yield part;
      if (part.isClosed) return;
      watchdog.reset();
    }
    throw new RequestError("lost", Code.Unavailable, "the tail ended early");
  } catch (error) {
    throw toRequestError(error, watchdog.signal);
  } finally {
    watchdog.end();
  }
}

/** Converts an end frame to an error. */
function endOf(stream: string, end: TailEnd): RequestError {
  if (end.reason === TailEndReason.DELETED) {
    const todo = "If the stream was recreated, follow it again";
    const detail = create(ErrorDetailSchema, { reason: Reason.STREAM_NOT_FOUND, stream, todo });
    return new RequestError("refused", Code.NotFound, `Stream "${stream}" was deleted`, detail);
  }
  const detail = create(ErrorDetailSchema, { reason: Reason.NOT_READY, retryAfterMs: end.retryAfterMs });
  return new RequestError("lost", Code.Unavailable, "the node is stopping", detail);
}
