/**
 * Appends one batch with a unary call, which also works in browsers. Also looks up the position of a producer, and
 * fences streams. For pipelined appends, see `appender.ts`.
 * @module
 */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { create } from "@bufbuild/protobuf";
import { type CallOptions, Code, type ContextValues } from "@connectrpc/connect";
import type { GivenCloseReason } from "../../model/close-reason.ts";
import { unlessDone } from "../../wire/close-reason.ts";
import { ErrorDetailSchema, Fate } from "../../wire/gen/tailrace/v1/error_pb.ts";
import {
  type AppendResponse,
  type Producer as ProducerMessage,
  ProducerSchema,
  Routing,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { StreamSettingsSchema } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, positionLimit } from "../../wire/position.ts";
import { checkCloseReason } from "../common/arguments.ts";
import type { TailraceClient } from "../common/client.ts";
import {
  isDeletion,
  marksOf,
  type ProducerPlace,
  RequestError,
  toRequestError,
  withUnknownOutcome,
} from "../common/errors.ts";
import { toPosition } from "../common/position.ts";
import { defaultTriesMax, patientTriesMax, pause, retryDelays, whenAdmitted, whenAnswered } from "../common/retry.ts";
import { checkApis } from "../common/runtime.ts";
import { bytesOf } from "./new-record.ts";

/** A condition of every kind of append. */
export interface Fenced {
  /**
   * Append only if the stream has this fence token. Without a token, append only if the stream has none. A string is
   * encoded as UTF-8.
   */
  readonly fence?: string | Uint8Array | undefined;
}

/** A writer whose batches are stored once, even if they are sent again. */
export interface Producer {
  /** 16 random bytes, not all zero, chosen once. */
  readonly id: Uint8Array;
  /** A higher epoch fences off lower ones, and starts at sequence 0. Default: 0. */
  readonly epoch?: number | undefined;
}

/** Settings of a stream, as the API has them. */
export type NewStreamSettings = MessageInitShape<typeof StreamSettingsSchema>;

/**
 * The stream that a writer has last appended to. A batch that names it can't create the stream again, or reach its
 * successor, if the network delivers it late.
 */
export interface LastStream {
  streamId?: bigint | undefined;
}

export interface AppendOptions {
  readonly stream: string;
  /** A serialized `tailrace.v1.Records`. With `close`, it may be empty. */
  readonly payload: Uint8Array;
  /** The producer and this batch's sequence number, which make retries safe. */
  readonly producer?: (Producer & { readonly sequence: number }) | undefined;
  /** Append only if this is the stream's next offset. */
  readonly expectedOffset?: number | undefined;
  /** Append only if the stream has this fence token. Without a token, append only if the stream has none. */
  readonly fence?: Uint8Array | undefined;
  /** Append only if this is above the stream's last writer sequence, compared bytewise. */
  readonly writerSequence?: Uint8Array | undefined;
  /** Close the stream with this batch. */
  readonly close?: boolean | undefined;
  /** With `close`: why the stream is closed. Default: "done". */
  readonly closeReason?: GivenCloseReason | undefined;
  /** Settings of the stream, if this batch creates it. */
  readonly settings?: NewStreamSettings | undefined;
  /** Append only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  /** Without `streamId`, the batch goes to this stream unless that is gone. It is updated. @internal */
  readonly last?: LastStream | undefined;
  /** Reject the batch if another node leads the stream; the error has the leader's address. */
  readonly refuseElsewhere?: boolean | undefined;
  /** Maximum number of tries with a producer. Default: 10. Without a producer, only a throttled batch is retried. */
  readonly triesMax?: number | undefined;
  /** When the batch was first sent (`Date.now()`), if an earlier call has sent it and the outcome is unknown. */
  readonly sentAtMs?: number | undefined;
  /** Awaited before a retry, in place of the pause, if no try so far can have stored the batch. May throw to give up. */
  readonly whileUnstored?: ((pause: Promise<void>, why: RequestError) => Promise<void>) | undefined;
  /** Passed to the transport, unless an earlier try may have stored the batch. @internal */
  readonly contextValues?: ContextValues | undefined;
  readonly signal?: AbortSignal | undefined;
}

const producerIdBytes = 16;

/**
 * Timeout for each attempt to append with a producer. When it expires, the batch is sent again. Nodes also give up on
 * requests that take longer.
 */
export const tryMaxMs = 60_000;

/**
 * Appends a batch; resolves when it is durable. With a producer the batch is sent again if its outcome is unknown. A
 * response with `duplicate` is a success: an earlier try had stored the batch.
 * @throws {RequestError} `conflict` is set if a condition of the append did not hold.
 */
export async function appendBatch(client: TailraceClient, options: AppendOptions): Promise<AppendResponse> {
  checkCloseReason(options.close, options.closeReason);
  const response = await sendBatch(client, options);
  if (!options.close || response.closed) return response;
  // The batch is a duplicate of one that didn't close the stream, or an older node has ignored `close`.
  const { stream: name, fence, signal } = options;
  const request = { name, fence, streamId: response.streamId, closeReason: unlessDone(options.closeReason) };
  const close = () => client.streams.closeStream(request, signal && { signal });
  const { closeReason } = await whenAnswered(close, signal).catch((error) =>
    Promise.reject(withUnknownOutcome(toRequestError(error))),
  );
  return { ...response, closed: true, closeReason };
}

async function sendBatch(client: TailraceClient, options: AppendOptions): Promise<AppendResponse> {
  const { stream, payload, producer, expectedOffset, fence, signal = new AbortController().signal } = options;
  let { streamId } = options;
  const { writerSequence, close = false, contextValues, last } = options;
  const triesMax = producer === undefined ? 1 : (options.triesMax ?? defaultTriesMax);
  const callOptions = producer === undefined ? { signal } : { signal, timeoutMs: tryMaxMs };
  const request = {
    stream,
    batch: payload,
    expectedOffset: expectedOffset === undefined ? undefined : fromPosition(expectedOffset),
    fence,
    writerSequence,
    close,
    closeReason: unlessDone(options.closeReason),
    // A later batch of a producer never creates a stream.
    settings: producer?.sequence ? undefined : options.settings,
    ...(options.refuseElsewhere ? { routing: Routing.REFUSE } : {}),
  };
  let mayBeStored = options.sentAtMs !== undefined;
  const firstTryAtMs = options.sentAtMs ?? Date.now();
  const send = () => {
    const identity = producer && producerMessage(producer, producer.sequence, mayBeStored ? firstTryAtMs : undefined);
    const call = contextValues && !mayBeStored ? { ...callOptions, contextValues } : callOptions;
    const sendTo = (id: bigint | undefined) =>
      client.log.append({ ...request, streamId: id, producer: identity }, call);
    return streamId === undefined && last ? toLastStream(last, sendTo) : sendTo(streamId);
  };
  const delayAfter = retryDelays(triesMax);
  for (;;) {
    try {
      return acknowledged(await whenAdmitted(send, signal));
    } catch (error) {
      const failure = toRequestError(error, signal);
      const delayMs = delayAfter(failure);
      if (!failure.isWorthATry || delayMs === undefined) throw mayBeStored ? withUnknownOutcome(failure) : failure;
      mayBeStored ||= !failure.nothingWritten;
      // A close stays with the stream that it has found by the name.
      if (close && !last?.streamId) streamId ??= marksOf(failure).streamId;
      const paused = pause(delayMs, signal);
      await (mayBeStored ? paused : (options.whileUnstored?.(paused, failure) ?? paused));
    }
  }
}

/** Sends an append to the last stream, or by its name if that stream is gone. */
export async function toLastStream(
  last: LastStream,
  send: (streamId: bigint | undefined) => Promise<AppendResponse>,
): Promise<AppendResponse> {
  const { streamId } = last;
  const response = await send(streamId).catch((error) => {
    const failure = toRequestError(error);
    if (!streamId || !isDeletion(failure) || !failure.nothingWritten) throw error;
    last.streamId = undefined;
    return send(undefined);
  });
  last.streamId = response.streamId || undefined;
  return response;
}

/** @throws {TypeError} */
export function fenceOf({ fence }: Fenced): Uint8Array | undefined {
  return fence === undefined ? undefined : bytesOf(fence, "fence");
}

/** Identifies an append, so that it is recognized after the program restarts. */
export interface Numbering extends Fenced {
  /** Any text that no other writer of the stream uses. */
  readonly producer: string;
  /** The number of this append. A producer numbers its appends consecutively, from 0. */
  readonly sequence: number;
  /** Close the stream with these records. */
  readonly close?: boolean | undefined;
  /** With `close`: why the stream is closed. Default: "done". */
  readonly closeReason?: GivenCloseReason | undefined;
  /** Stops waiting and rejects the call. */
  readonly signal?: AbortSignal | undefined;
}

interface NumberedBatch extends Numbering, Pick<AppendOptions, "settings" | "last"> {
  readonly stream: string;
  readonly payload: Uint8Array;
  readonly records: number;
}

/** Appends a batch that an earlier run of the program may have stored. @throws {RequestError} */
export async function appendNumbered(client: TailraceClient, batch: NumberedBatch): Promise<AppendResponse> {
  const { stream, payload, sequence, close, settings, signal, last } = batch;
  // Reject an empty name. Programs that take the name from an unset variable would all share one producer, and their
  // appends would be dropped as duplicates.
  if (typeof batch.producer !== "string" || batch.producer === "")
    throw new TypeError("producer must be a non-empty string");
  checkApis("append once", ["crypto.subtle"]);
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(batch.producer));
  const producer = { id: new Uint8Array(digest, 0, producerIdBytes), sequence };
  try {
    const response = await appendBatch(client, {
      stream,
      payload,
      producer,
      close,
      closeReason: batch.closeReason,
      settings,
      last,
      fence: fenceOf(batch),
      signal,
      triesMax: patientTriesMax,
    });
    checkDuplicate(batch, response);
    return response;
  } catch (error) {
    const { conflict, code, detail } = toRequestError(error);
    const isUnknown = conflict?.kind === "unknownProducer";
    if (detail === undefined || !(isUnknown || conflict?.kind === "sequenceGap")) throw error;
    const what = `batch ${sequence} of producer "${batch.producer}"`;
    const message = isUnknown
      ? `Cannot tell whether stream "${stream}" has ${what}: the producer is unknown or has expired`
      : `Cannot send ${what}: stream "${stream}" expects sequence ${conflict.expected.sequence}`;
    const todo =
      "Read the stream to see what was stored. Then continue from there, or start a new producer at sequence 0";
    const fate = isUnknown ? Fate.UNKNOWN : detail.fate;
    throw new RequestError("refused", code, message, { ...detail, todo, fate }, error);
  }
}

/**
 * Throws if a batch that was reported as a duplicate differs from the original. The stream doesn't compare the two, but
 * it reports the original's offsets, so a different number of records can be detected.
 */
export function checkDuplicate(
  { records, sequence }: { readonly records: number; readonly sequence: number },
  { duplicate, startOffset, nextOffset }: AppendResponse,
): void {
  if (!duplicate || startOffset === undefined || nextOffset === undefined) return;
  const has = nextOffset - startOffset;
  if (has === fromPosition(records)) return;
  const message = `the stream has a different batch ${sequence} of this producer, with ${has} records, not ${records}`;
  const todo =
    "Two writers might be sharing a producer id. Read the stream to see what was stored, and give each input its own " +
    "id or epoch";
  // Report an unknown outcome: later batches of a pipeline may already be in flight, and may still be stored.
  const detail = create(ErrorDetailSchema, { todo, fate: Fate.UNKNOWN });
  throw new RequestError("refused", Code.FailedPrecondition, message, detail);
}

/**
 * Returns the response if it acknowledges a batch. A response that was truncated between two fields still parses, and
 * so does an empty response from a proxy.
 * @throws {RequestError} The response is incomplete, so the outcome is unknown.
 */
export function acknowledged(response: AppendResponse): AppendResponse {
  if (response.duplicate || response.nextOffset !== undefined) return response;
  throw new RequestError("lost", Code.DataLoss, "the response to the append is incomplete");
}

/** A sequence number so high that no producer ever reaches it. */
const unreachableSequence = positionLimit - 1;
/** Serialized Records for an append that is never stored. The value is `0`, which a JSON stream accepts too. */
export const probePayload: Uint8Array = Uint8Array.of(0x0a, 3, 0x1a, 1, 0x30);

/**
 * The epoch and sequence of the batch that the stream expects next from a producer; sequence 0 if it doesn't know the
 * producer. This function appends nothing: it sends a batch that is certain to be rejected, and reads the position from
 * the error.
 * @throws {RequestError} with the conflict `staleEpoch` if the producer is in a higher epoch.
 */
export async function producerPlace(
  client: TailraceClient,
  stream: string,
  producer: Producer,
): Promise<ProducerPlace> {
  try {
    const request = { stream, batch: probePayload, producer: producerMessage(producer, unreachableSequence) };
    acknowledged(await atAnyNode(() => client.log.append(request)));
  } catch (error) {
    const failure = toRequestError(error);
    const { conflict } = failure;
    if (conflict?.kind === "sequenceGap" || conflict?.kind === "unknownProducer") return conflict.expected;
    const next = failure.reason === "STREAM_CLOSED" ? failure.detail?.producer : undefined;
    if (next) return { epoch: next.epoch, sequence: Number(next.sequence) };
    if (conflict?.kind !== "staleEpoch") throw failure;
    const [epoch, known] = [producer.epoch ?? 0, conflict.expected.epoch];
    const message = `Cannot append to stream "${stream}" in epoch ${epoch}: the producer is already in epoch ${known}`;
    throw new RequestError("refused", failure.code, message, failure.detail, failure);
  }
  throw new RequestError("refused", Code.Internal, "the node accepted a batch with a wrong sequence");
}

/** Repeats a request that stores nothing, while its node fails and the client has another one. */
function atAnyNode<T>(request: () => Promise<T>, triesLeft = defaultTriesMax): Promise<T> {
  return whenAdmitted(request).catch((failure: RequestError) =>
    marksOf(failure).hasFallback && triesLeft > 1 ? atAnyNode(request, triesLeft - 1) : Promise.reject(failure),
  );
}

/**
 * Takes over a stream: from now on appends without this token are rejected.
 * @param token At most 64 bytes. An empty token clears the fence, so that appends without a token are accepted again.
 * @returns the stream's id, and the offset at which the fence begins.
 * @throws {RequestError}
 */
export async function fenceStream(
  client: TailraceClient,
  stream: string,
  token: Uint8Array,
  options?: CallOptions,
): Promise<{ readonly streamId: bigint; readonly nextOffset: number }> {
  try {
    const { streamId, nextOffset } = await whenAdmitted(() => client.log.fence({ stream, token }, options));
    if (streamId === 0n)
      throw new RequestError("lost", Code.DataLoss, "the response to the fence request is incomplete");
    return { streamId, nextOffset: toPosition(nextOffset, "next_offset") };
  } catch (error) {
    throw toRequestError(error);
  }
}

/**
 * Builds the `Producer` message of a request.
 * @param firstTryAtMs The time of the first try. Set only if an earlier try may have stored the batch.
 */
export function producerMessage({ id, epoch = 0 }: Producer, sequence: number, firstTryAtMs?: number): ProducerMessage {
  const isRetry = sequence === 0 && firstTryAtMs !== undefined;
  const retryAgeMs = isRetry ? Math.min(Math.max(Date.now() - firstTryAtMs, 1), 2 ** 32 - 1) : 0;
  return create(ProducerSchema, { id, epoch, sequence: fromPosition(sequence), retryAgeMs });
}
