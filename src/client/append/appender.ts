/**
 * Appends batches to one stream without waiting for each response.
 * - At most `maxInFlight` batches are unacknowledged at a time. Only those are kept in memory.
 * - A batch counts as acknowledged only when its own response arrives. A normal end of the call proves nothing, because
 *   a broken connection can look the same.
 * - Without a producer, a batch that may have been stored is never sent again. Its outcome is unknown, and the caller
 *   decides.
 * - If the node throttles a batch, the appender waits as long as the node asks, then resends that batch and the later
 *   ones. The node has stored none of them.
 * - With a producer, the appender reconnects and resends all unacknowledged batches in order, with the same sequence
 *   numbers. The stream stores each of them once.
 * - With `resumes`, it does the same with a throwaway producer.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { RequestQueue } from "../../base/request-queue.ts";
import { Waker } from "../../base/waker.ts";
import type { GivenCloseReason } from "../../model/close-reason.ts";
import { producerMemory } from "../../model/limits.ts";
import { newThrowawayId } from "../../model/throwaway-id.ts";
import { unlessDone } from "../../wire/close-reason.ts";
import { ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import {
  type AppendResponse,
  type AppendStreamRequest,
  AppendStreamRequestSchema,
  Routing,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "../../wire/position.ts";
import { checkCloseReason } from "../common/arguments.ts";
import type { TailraceClient } from "../common/client.ts";
import {
  hasTooManyOpen,
  marksOf,
  RequestError,
  SilenceError,
  toRequestError,
  withUnknownOutcome,
} from "../common/errors.ts";
import { backoffMs, defaultTriesMax, firstContactMaxMs, pause, silenceMaxMs, Watchdog } from "../common/retry.ts";
import type { NewStreamSettings } from "./append.ts";
import { acknowledged, checkDuplicate, type Producer, producerMessage, tryMaxMs } from "./append.ts";

/** Records to append together, atomically. */
export interface AppendBatch {
  /** A serialized `tailrace.v1.Records`; must not change afterwards. */
  readonly payload: Uint8Array;
  /** The number of records in the payload. */
  readonly records: number;
  /** Append only if this is the stream's next offset. */
  readonly expectedOffset?: number | undefined;
  /** Append only if this is above the stream's last writer sequence, compared bytewise. */
  readonly writerSequence?: Uint8Array | undefined;
  /** Replaces the appender's `fence` for this batch. */
  readonly fence?: Uint8Array | undefined;
  /** Close the stream with this batch. The payload may then be empty. */
  readonly close?: boolean | undefined;
  /** With `close`: why the stream is closed. Default: "done". */
  readonly closeReason?: GivenCloseReason | undefined;
}

export interface AppenderOptions<B extends AppendBatch> {
  readonly stream: string;
  /** Maximum number of unacknowledged batches. Default: 32. */
  readonly maxInFlight?: number;
  /** The producer. Its batches are numbered from `sequence`, which defaults to 0. */
  readonly producer?: (Producer & { readonly sequence?: number | undefined }) | undefined;
  /** Without `producer`: reconnect and resend all the same, with a throwaway producer. */
  readonly resumes?: boolean | undefined;
  /** Append only if the stream has this fence token. Without a token, append only if the stream has none. */
  readonly fence?: Uint8Array | undefined;
  /** Settings of the stream, if the first batch creates it. */
  readonly settings?: NewStreamSettings | undefined;
  /** Append only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  /** Reject the batches if another node leads the stream; the error has the leader's address. */
  readonly refuseElsewhere?: boolean | undefined;
  /** With `producer` or `resumes`: maximum number of consecutive tries without a response. Default: 10. */
  readonly triesMax?: number | undefined;
  /** Time without a response after which the connection counts as lost. Default: 60,000. */
  readonly answerMaxMs?: number | undefined;
  /**
   * Whether the transport has a newer credential than the one it last sent. A call ends when its credential expires. So
   * if this returns true, the appender waits until the batches already sent are acknowledged, and sends later batches
   * in a new call.
   */
  readonly hasNewCredential?: (() => boolean) | undefined;
  /**
   * Whether the transport fetches a new credential after a node has rejected the current one. If so, the call is
   * retried, but at most once between two responses.
   */
  readonly renewsCredential?: (() => boolean) | undefined;
  /**
   * Called for each batch when it is durable, in order.
   * @param wasThere Whether an earlier run of the program had already stored the batch, as far as the appender can
   *   tell.
   */
  readonly onAppended?: (batch: B, appended: AppendResponse, wasThere: boolean) => void;
  /** Called before each attempt to reconnect, which follows after `delayMs`. */
  readonly onDisconnected?: ((why: RequestError, delayMs: number) => void) | undefined;
  /** Called each time that the node throttles a batch, which is sent again after `retryAfterMs`. */
  readonly onThrottled?: ((why: RequestError) => void) | undefined;
  /** Called for the first response after reconnecting. */
  readonly onReconnected?: (() => void) | undefined;
}

/** An appender failed. Batches are acknowledged in order, so the unacknowledged batches are the most recently sent. */
export class AppendError extends Error {
  override readonly name = "AppendError";
  override readonly cause: RequestError;
  /** Records that are durable. */
  readonly acknowledged: number;
  /** Records that were sent and not acknowledged. */
  readonly unacknowledged: number;
  /** Whether the unacknowledged records were certainly not appended. If false, the outcome is unknown. */
  readonly nothingWritten: boolean;

  constructor(cause: RequestError, acknowledged: number, unacknowledged: number) {
    super(cause.message);
    this.cause = cause;
    this.acknowledged = acknowledged;
    this.unacknowledged = unacknowledged;
    this.nothingWritten = unacknowledged === 0 || cause.nothingWritten;
  }
}

/** A batch that is not acknowledged yet. */
interface InFlight<B> {
  readonly batch: B;
  producer: Producer | undefined;
  /** Number of the batch in the producer's epoch. */
  sequence: number;
  /** When the caller passed the batch to `send`. */
  readonly sinceMs: number;
  /** The batch was sent on a connection that was lost. */
  mayBeStored: boolean;
  /** The batch was sent, and the node has not throttled it. */
  isSent: boolean;
}

/**
 * Appends batches to one stream without waiting for each response. Opens its call immediately, so that an unreachable
 * node is noticed early.
 */
export class Appender<B extends AppendBatch = AppendBatch> {
  readonly #client: TailraceClient;
  readonly #options: AppenderOptions<B>;
  readonly #maxInFlight: number;
  readonly #inFlight: InFlight<B>[] = [];
  readonly #abort = new AbortController();
  /** The requests of the current call. Undefined between calls. */
  #requests: RequestQueue<AppendStreamRequest> | undefined;
  /** Ends the current call if no response arrives. */
  #watchdog: Watchdog | undefined;
  /** Number of in-flight batches that were written to the current call. */
  #sent = 0;
  /**
   * Upper limit for `#sent`. It is reset to 1 after throttling, because the node discards all batches that follow a
   * rejected batch.
   */
  #sentMax = Number.POSITIVE_INFINITY;
  /** Wakes a `send` that waits because too many batches are in flight. */
  readonly #sender = new Waker();
  /** The producer of the next batch. */
  #producer: Producer | undefined;
  #sequence: number;
  #acknowledged = 0;
  /** With a throwaway producer: if the next batch lands below this offset, the stream has lost records of this run. */
  #offsetMin = 0n;
  /** When the caller passed the last acknowledged batch to `send`. */
  #lastBatchAtMs = 0;
  /** Tries since the last response. */
  #failedTries = 0;
  /**
   * Whether this appender has stored a new batch. If so, an earlier run of the program never got this far. A later
   * batch that is reported as a duplicate was then sent twice in this run, for example by a node that forwarded it.
   */
  #hasAppended = false;
  /** Set by the first response, so that later calls don't append to a recreated stream with the same name. */
  #streamId: bigint | undefined;
  /** The next request is the first of its call, and must name the stream. */
  #isFirst = true;
  /** Whether the current call is an `Append`. */
  #isUnary = false;
  /** Whether a call was retried with a new credential since the last response. */
  #wasRenewed = false;
  /** Whether a node has failed while the client had another one. */
  #hasFailedOver = false;
  #isFinished = false;
  #failure: AppendError | undefined;
  readonly #ended: Promise<void>;

  constructor(client: TailraceClient, options: AppenderOptions<B>) {
    this.#client = client;
    this.#options = options;
    this.#maxInFlight = options.maxInFlight ?? 32;
    this.#producer = options.producer;
    this.#sequence = options.producer?.sequence ?? 0;
    if (options.resumes && options.producer === undefined) this.#useThrowawayProducer([]);
    this.#ended = this.#run();
  }

  /** Records that are durable. */
  get acknowledged(): number {
    return this.#acknowledged;
  }

  /** Whether `send` would not have to wait. */
  get hasRoom(): boolean {
    return this.#inFlight.length < this.#maxInFlight;
  }

  /** Resolves when the appender has failed or finished; never rejects. */
  get ended(): Promise<void> {
    return this.#ended;
  }

  /**
   * Sends a batch, as soon as fewer than `maxInFlight` are in flight. Await each call before the next.
   * @throws {AppendError} for this batch or one before it.
   */
  async send(batch: B): Promise<void> {
    checkCloseReason(batch.close, batch.closeReason);
    while (!this.hasRoom && !this.#failure) await this.#sender.sleep();
    if (this.#failure) throw this.#failure;
    this.#inFlight.push({
      batch,
      producer: this.#producer,
      sequence: this.#sequence++,
      sinceMs: Date.now(),
      mayBeStored: false,
      isSent: false,
    });
    if (this.#options.hasNewCredential?.()) this.#endCall();
    this.#sendMore();
  }

  /**
   * Sends any remaining batches, ends the call, and resolves when all batches are durable.
   * @throws {AppendError} if a batch was not acknowledged.
   */
  async finish(): Promise<void> {
    this.#isFinished = true;
    this.#sendMore();
    await this.#ended;
    if (this.#failure) throw this.#failure;
  }

  /** Closes the call and abandons the batches in flight. */
  close(): void {
    this.#isFinished = true;
    this.#abort.abort();
  }

  /** Closes the sending side. The call ends once its batches are acknowledged, and the next call follows. */
  #endCall(): void {
    this.#requests?.close();
    this.#requests = undefined;
  }

  /** Runs calls until all batches are acknowledged or a call fails permanently. */
  async #run(): Promise<void> {
    for (;;) {
      const startMs = Date.now();
      const failure = await this.#runCall();
      if (failure === undefined) {
        if (this.#isFinished && this.#inFlight.length === 0) return;
        continue;
      }
      if (this.#isForgotten(failure)) {
        // A stream that was rewound doesn't know the producer either. The offset of one more batch tells which it is.
        const hasExpired = Date.now() - this.#lastBatchAtMs >= producerMemory.forgetAfterMs;
        if (!hasExpired) this.#offsetMin += BigInt(producerMemory.producersMax);
        this.#sentMax = 1;
        this.#useThrowawayProducer(this.#inFlight);
        continue;
      }
      // An idle call gets no response, so only its age shows that it had reached a node.
      const wasIdle = this.#inFlight.length === 0 && Date.now() - startMs > silenceMaxMs;
      if (wasIdle && failure.kind !== "unreachable") this.#failedTries = 0;
      const isRenewed = this.#isRenewable(failure);
      const isThrottled = failure.isThrottled || (this.#failedTries > 0 && hasTooManyOpen(failure));
      if (!isRenewed && !isThrottled && !this.#shouldRetry(failure)) return this.#fail(failure);
      if (!failure.nothingWritten) for (const inFlight of this.#inFlight) inFlight.mayBeStored ||= inFlight.isSent;
      this.#wasRenewed ||= isRenewed;
      if (isRenewed) continue;
      const delayMs = isThrottled
        ? failure.retryAfterMs
        : Math.max(failure.retryAfterMs, backoffMs(this.#failedTries++));
      if (isThrottled) {
        for (const inFlight of this.#inFlight) inFlight.isSent = false;
        this.#sentMax = 1;
        this.#options.onThrottled?.(failure);
      } else {
        this.#options.onDisconnected?.(failure, delayMs);
      }
      await pause(delayMs, this.#abort.signal);
      if (this.#isFinished && this.#inFlight.length === 0) return;
    }
  }

  /** Whether the stream has forgotten the throwaway producer during a pause, and has none of the batches in flight. */
  #isForgotten({ conflict, nothingWritten }: RequestError): boolean {
    if (this.#options.producer !== undefined || conflict?.kind !== "unknownProducer" || !nothingWritten) return false;
    return this.#inFlight.every(({ mayBeStored, sequence }) => !mayBeStored && sequence > 0);
  }

  /** Starts a new producer, for `batches` and all later ones. */
  #useThrowawayProducer(batches: readonly InFlight<B>[]): void {
    this.#producer = { id: newThrowawayId() };
    this.#sequence = 0;
    for (const inFlight of batches) {
      inFlight.producer = this.#producer;
      inFlight.sequence = this.#sequence++;
    }
  }

  /** Whether resending the batches in flight would store nothing twice. */
  #canResend({ nothingWritten }: RequestError): boolean {
    return nothingWritten || this.#inFlight.every(({ producer, isSent }) => producer !== undefined || !isSent);
  }

  /**
   * Whether to retry with a new credential: the call ended because its credential expired, a newer credential is
   * available, and the retry would store nothing twice.
   */
  #isRenewable(failure: RequestError): boolean {
    const { hasNewCredential, renewsCredential } = this.#options;
    if (failure.code !== Code.Unauthenticated) return false;
    if (!hasNewCredential?.() && (this.#wasRenewed || !renewsCredential?.())) return false;
    return this.#canResend(failure);
  }

  #shouldRetry(failure: RequestError): boolean {
    const { producer, resumes, triesMax = defaultTriesMax } = this.#options;
    this.#hasFailedOver ||= marksOf(failure).hasFallback === true;
    const isFirstContact = this.#streamId === undefined && !this.#hasFailedOver;
    // A short input that no node accepts fails promptly. So does any input behind a proxy that buffers the call.
    const isShort = this.#isFinished && Date.now() - (this.#inFlight[0]?.sinceMs ?? 0) >= firstContactMaxMs;
    const isOverdue = isFirstContact && (isShort || failure instanceof SilenceError);
    if (producer === undefined && (!resumes || isOverdue)) return false;
    if (!this.#canResend(failure) || this.#abort.signal.aborted || this.#failedTries + 1 >= triesMax) return false;
    // Don't retry if the node was never reached: a wrong address is more likely than a restarting node.
    const wasNeverReached = failure.kind === "unreachable" && this.#failedTries === 0 && isFirstContact;
    return failure.isWorthATry && !wasNeverReached;
  }

  /** Runs one call. Returns the failure that ended it, or undefined if all its batches were acknowledged. */
  async #runCall(): Promise<RequestError | undefined> {
    const watchdog = new Watchdog(this.#abort.signal, this.#options.answerMaxMs ?? tryMaxMs);
    const { signal } = watchdog;
    const requests = new RequestQueue<AppendStreamRequest>();
    this.#watchdog = watchdog;
    this.#requests = requests;
    this.#isFirst = true;
    this.#sent = 0;
    this.#isUnary = this.#closesByName(this.#inFlight[0]);
    this.#sendMore();
    try {
      const responses = this.#isUnary
        ? this.#unary(requests, signal)
        : this.#client.log.appendStream(requests, { signal });
      for await (const { appended } of responses) this.#onResponse(appended);
      const isAnswered = this.#inFlight.every(({ isSent }) => !isSent);
      if (isAnswered && (this.#isFinished || this.#requests !== requests)) return undefined;
      const message = "the node ended the call before acknowledging all batches";
      return new RequestError("lost", Code.Unavailable, message);
    } catch (error) {
      return toRequestError(error, signal);
    } finally {
      this.#requests = undefined;
      watchdog.end();
      requests.close();
    }
  }

  /** Whether a late try of this batch could close the next stream of the name. Only `Append` has a guard against that. */
  #closesByName(inFlight: InFlight<B> | undefined): boolean {
    return Boolean(inFlight?.batch.close && inFlight.producer && !(this.#streamId ?? this.#options.streamId));
  }

  async *#unary(requests: AsyncIterable<AppendStreamRequest>, signal: AbortSignal) {
    for await (const { $typeName: _, ...request } of requests) {
      const sending = this.#client.log.append(request, { signal });
      const appended = await sending.catch((error) => {
        this.#streamId ??= marksOf(toRequestError(error)).streamId;
        throw error;
      });
      yield { appended };
    }
  }

  /** Writes as many batches as the limit allows, and closes the sending side after the last one. */
  #sendMore(): void {
    if (this.#requests === undefined) return;
    const wasWaiting = this.#sent > 0;
    const requests = this.#requests;
    for (const inFlight of this.#inFlight.slice(this.#sent, this.#sentMax)) {
      // A close by name is a call of its own. If batches precede it, their responses supply the stream's id instead.
      const closesByName = this.#closesByName(inFlight);
      if (!closesByName || this.#isUnary) this.#request(requests, inFlight);
      if (!closesByName) continue;
      this.#endCall();
      break;
    }
    if (this.#isFinished && this.#sent === this.#inFlight.length) requests.close();
    if (!wasWaiting) this.#watch();
  }

  /** Arms the watchdog while a response or the end of the call is expected. */
  #watch(): void {
    if (this.#sent > 0 || this.#isFinished || this.#requests === undefined) this.#watchdog?.reset();
    else this.#watchdog?.rest();
  }

  #request(requests: RequestQueue<AppendStreamRequest>, inFlight: InFlight<B>): void {
    this.#sent++;
    const { batch, producer, sequence } = inFlight;
    inFlight.isSent = true;
    const firstTryAtMs = inFlight.mayBeStored ? inFlight.sinceMs : undefined;
    const { stream, fence, settings, refuseElsewhere } = this.#options;
    const { payload, expectedOffset, writerSequence, close = false } = batch;
    requests.push(
      create(AppendStreamRequestSchema, {
        batch: payload,
        ...(this.#isFirst ? { stream, streamId: this.#streamId ?? this.#options.streamId } : {}),
        ...(this.#isFirst && refuseElsewhere ? { routing: Routing.REFUSE } : {}),
        producer: producer && producerMessage(producer, sequence, firstTryAtMs),
        fence: batch.fence ?? fence,
        writerSequence,
        close,
        closeReason: unlessDone(batch.closeReason),
        settings: this.#isFirst ? settings : undefined,
        expectedOffset: expectedOffset === undefined ? undefined : fromPosition(expectedOffset),
      }),
    );
    this.#isFirst = false;
  }

  #onResponse(appended: AppendResponse | undefined): void {
    const [first] = this.#inFlight;
    if (this.#sent === 0 || first === undefined || appended === undefined) {
      throw new RequestError("lost", Code.Internal, "the node sent a response that matches no batch");
    }
    checkDuplicate({ records: first.batch.records, sequence: first.sequence }, acknowledged(appended));
    if (this.#options.resumes && this.#options.producer === undefined) this.#checkNotRewound(appended);
    this.#inFlight.shift();
    this.#sent--;
    this.#sentMax++;
    this.#acknowledged += first.batch.records;
    this.#streamId = appended.streamId;
    this.#lastBatchAtMs = first.sinceMs;
    if (this.#failedTries > 0) this.#options.onReconnected?.();
    this.#failedTries = 0;
    this.#wasRenewed = false;
    this.#hasAppended ||= !appended.duplicate;
    const wasThere = appended.duplicate && !first.mayBeStored && !this.#hasAppended;
    this.#options.onAppended?.(first.batch, appended, wasThere);
    this.#watch();
    this.#sendMore();
    this.#sender.wake();
  }

  #checkNotRewound({ startOffset, nextOffset }: AppendResponse): void {
    // An old duplicate has no receipt.
    if (startOffset === undefined || nextOffset === undefined) return;
    if (startOffset < this.#offsetMin) {
      const detail = create(ErrorDetailSchema, { reason: Reason.SEQUENCE_GAP, fate: Fate.UNKNOWN });
      throw new RequestError("refused", Code.FailedPrecondition, "the stream has lost acknowledged records", detail);
    }
    this.#offsetMin = nextOffset;
  }

  #fail(failure: RequestError): void {
    const unacknowledged = this.#inFlight.reduce((sum, { batch }) => sum + batch.records, 0);
    const mayBeStored = this.#inFlight.some((inFlight) => inFlight.mayBeStored);
    const cause = mayBeStored ? withUnknownOutcome(failure) : failure;
    this.#failure = new AppendError(cause, this.#acknowledged, unacknowledged);
    this.#sender.wake();
  }
}
