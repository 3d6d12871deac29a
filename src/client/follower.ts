/**
 * Follows a stream: first it reads the stored records, in large answers, then it tails new ones. If the connection breaks or the
 * node stops, it connects again and continues after the last record, without gaps or duplicates.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { ErrorDetailSchema, Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { Form, PositionSchema, type TailEnd, TailEndReason } from "../wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../wire/gen/tailrace/v1/record_pb.ts";
import { toPosition } from "../wire/position.ts";
import type { TailraceClient } from "./client.ts";
import { hasTooManyOpen, isCopyFailure, RequestError, toRequestError } from "./errors.ts";
import { atOffset, type Freshness, type ReadPart, readParts, recordsOf, type StartPosition } from "./reader.ts";
import { backoffMs, lastTryMs, patientTriesMax, pause, Watchdog } from "./retry.ts";

/** Freshness applies to the first read. */
export interface FollowOptions extends Freshness {
  readonly stream: string;
  readonly start: StartPosition;
  /** Follow only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  /** Wait for the first answer for about a minute if no node can be reached. */
  readonly isPatient?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
  /** The connection is lost. The next try follows after `delayMs`. Called before each try. */
  readonly onDisconnected?: (why: RequestError, delayMs: number) => void;
  /** Whether the transport has a newer credential than it last sent: reading then goes on when the old one has expired. */
  readonly hasNewCredential?: (() => boolean) | undefined;
  /** The connection is back, and reading continues at the offset. */
  readonly onReconnected?: (offset: number) => void;
}

/** Where the follower is. */
interface Place extends Freshness {
  start: StartPosition;
  /** Known from the first answer on; from then on a stream of the same name that is another one is refused. */
  streamId: bigint | undefined;
  /** The last record that was read, and the digest of its batch. */
  last?: { readonly offset: number; readonly digest: string };
}

/**
 * Parts in order and without a gap, until the signal aborts, if ever; then it returns. Batches of a tail come one a part, and the
 * first part after each connect may be empty.
 * @throws {RequestError} if the node rejects the request (no such stream, deleted stream, deleted records), or if the connection
 * fails before the first answer: `isPassing` tells whether to try again. A connection that is lost later is no error, and neither
 * is a node that can't answer yet, or a limit that passes with time.
 */
export async function* followParts(client: TailraceClient, options: FollowOptions): AsyncGenerator<ReadPart, void> {
  const { stream, signal = new AbortController().signal } = options;
  const { start, streamId, linearizable, atLeastOffset } = options;
  const place: Place = { start, streamId, linearizable, atLeastOffset };
  let failedTries = 0;
  let lastTryAtMs = 0;
  let wasLost = false;
  /** The last call failed in a way that the next one may not: with a newer credential, or at another node. */
  let isRepeated = false;
  while (!signal.aborted) {
    try {
      for await (const part of partsOfConnection(client, stream, place, signal)) {
        if (failedTries > 0) options.onReconnected?.(part.startOffset);
        failedTries = 0;
        isRepeated = false;
        yield part;
      }
    } catch (error) {
      const failure = toRequestError(error, signal);
      if (failure.kind === "aborted") return;
      // Without the function, it may be a client certificate that the transport reads again.
      const isRenewable = failure.code === Code.Unauthenticated && (options.hasNewCredential?.() ?? true);
      if (place.streamId !== undefined && !isRepeated && (isRenewable || isCopyFailure(failure))) {
        isRepeated = true;
        if (!isRenewable) await pause(backoffMs(0), signal);
        continue;
      }
      if (wasLost && hasTooManyOpen(failure)) {
        // Until the node notices the loss, each try reads what is new.
        await pause(failure.retryAfterMs, signal);
        continue;
      }
      if (failedTries === 0) lastTryAtMs = Date.now() + lastTryMs;
      const hasTries = failedTries + 1 < patientTriesMax && Date.now() < lastTryAtMs;
      const isAway = failure.kind !== "refused" && options.isPatient && hasTries;
      const canWait = place.streamId !== undefined || isAway || isNotReady(failure, options);
      if (!failure.isThrottled && !(failure.isPassing && canWait)) throw failure;
      wasLost ||= failure.kind === "lost";
      const delayMs = Math.max(failure.retryAfterMs, backoffMs(failedTries++));
      options.onDisconnected?.(failure, delayMs);
      await pause(delayMs, signal);
    }
  }
}

/** Whether a node has answered that it can't serve the read yet. It has waited for `atLeastOffset` already. */
function isNotReady({ detail }: RequestError, { atLeastOffset }: Freshness): boolean {
  return detail?.reason === Reason.NOT_READY && (atLeastOffset === undefined || detail.nextOffset === undefined);
}

/** The parts from one connection. Keeps `place` at the position for the next one, and ends only by an error. */
async function* partsOfConnection(
  client: TailraceClient,
  stream: string,
  place: Place,
  signal: AbortSignal,
): AsyncGenerator<ReadPart, void> {
  let due = 0;
  let streamId = 0n;
  const passed = ({ batches, nextOffset }: ReadPart) => {
    const { digest } = batches.at(-1) ?? {};
    place.start = atOffset(nextOffset);
    if (digest?.length) place.last = { offset: nextOffset - 1, digest: digest.join() };
  };
  await checkSameLog(client, stream, place, signal);
  for await (const part of readParts(client, { stream, ...place, signal })) {
    due = part.nextOffset;
    streamId = part.streamId;
    place.streamId = streamId;
    passed(part);
    yield part;
  }
  for await (const part of tailParts(client, { stream, due, streamId }, signal)) {
    passed(part);
    yield part;
  }
}

/** A cluster that was restored or recovered gives the offsets of lost records to new ones, which the follower would skip. */
export async function checkSameLog(
  client: TailraceClient,
  stream: string,
  { streamId, last }: Pick<Place, "streamId" | "last">,
  signal: AbortSignal,
): Promise<void> {
  if (last === undefined) return;
  const { offset, digest } = last;
  try {
    for await (const { batches } of readParts(client, {
      stream,
      streamId,
      start: atOffset(offset),
      maxRecords: 1,
      signal,
    })) {
      if (batches.every((batch) => batch.digest.join() === digest)) return;
      const message = `Stream "${stream}" has another record at offset ${offset} than before: it has lost records`;
      const todo = "Ask from which offset on its cluster was restored or recovered, and read again from there";
      throw new RequestError("refused", Code.DataLoss, message, create(ErrorDetailSchema, { stream, todo }));
    }
  } catch (error) {
    // The next read says whether that matters.
    const { reason } = toRequestError(error);
    if (reason !== "BELOW_LOG_START" && reason !== "PAST_END") throw error;
  }
}

async function* tailParts(
  client: TailraceClient,
  from: { readonly stream: string; readonly due: number; readonly streamId: bigint },
  callerSignal: AbortSignal,
): AsyncGenerator<ReadPart, void> {
  const { stream, streamId } = from;
  let due = from.due;
  const watchdog = new Watchdog(callerSignal);
  const start = create(PositionSchema, { at: atOffset(due) });
  const request = { streams: [{ stream, start, streamId }], form: Form.PAYLOAD };
  try {
    for await (const { frame } of client.log.tail(request, { signal: watchdog.signal })) {
      watchdog.reset();
      if (frame.case === "end") throw endOf(stream, frame.value);
      if (frame.case !== "batch") continue;
      const part = partOf(frame.value, due, streamId);
      due = part.nextOffset;
      // The caller may take long for the part.
      watchdog.rest();
      yield part;
      watchdog.reset();
    }
    throw new RequestError("lost", Code.Unavailable, "the tail ended early");
  } catch (error) {
    throw toRequestError(error, watchdog.signal);
  } finally {
    watchdog.end();
  }
}

/** One batch of a tail as a part; it must begin where the last one ended. */
export function partOf(batch: Batch, due: number, streamId: bigint): ReadPart {
  const startOffset = toPosition(batch.startOffset, "start_offset") + batch.skip;
  if (startOffset !== due) {
    const message = `the node sent records from offset ${startOffset} instead of ${due}`;
    throw new RequestError("refused", Code.Internal, message);
  }
  return { batches: [batch], streamId, startOffset, nextOffset: startOffset + recordsOf(batch) };
}

/** An end frame as the error that it stands for. */
function endOf(stream: string, end: TailEnd): RequestError {
  if (end.reason === TailEndReason.DELETED) {
    const todo = "Follow the name again if a new stream has it now";
    const detail = create(ErrorDetailSchema, { reason: Reason.STREAM_NOT_FOUND, stream, todo });
    return new RequestError("refused", Code.NotFound, `Stream "${stream}" was deleted`, detail);
  }
  const detail = create(ErrorDetailSchema, { reason: Reason.NOT_READY, retryAfterMs: end.retryAfterMs });
  return new RequestError("lost", Code.Unavailable, "the node is stopping", detail);
}
