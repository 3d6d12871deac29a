/**
 * Pipelines appends to another node through one call of AppendStream. An append succeeds only when its own response
 * arrives, never because the call ended.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { Clock, Timer } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import type { Span } from "../model/trace.ts";
import { appendAnswer, conditions, writePayload } from "../routing/append-messages.ts";
import { NoResponseError, type PeerAppendStream, pathOf, UnreachableError } from "../routing/peers.ts";
import type { AppendOptions, AppendResult } from "../stream/types.ts";
import { AppendStreamRequestSchema, AppendStreamResponseSchema, LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import { FieldWriter } from "../wire/write-fields.ts";
import { forwardedError } from "./forwarded-errors.ts";
import type { PeerClient, PeerStream, StreamOptions, StreamReader } from "./peer-client.ts";

export interface ForwardedAppendStreamOptions extends Pick<StreamOptions, "headers" | "timeoutMs"> {
  readonly client: PeerClient;
  /** Identifies the stream in the first request. */
  readonly stream: { readonly stream: string; readonly streamId: bigint };
  readonly clock: Clock;
  /** Timeout for each response. */
  readonly answerMaxMs: number;
  /** The span of the call. It ends when the call does. */
  readonly span?: Span | undefined;
}

interface Unanswered {
  readonly resolve: (response: AppendResult) => void;
  readonly reject: (error: unknown) => void;
}

/** An idle call is ended after this time, to free the other node's resources. */
const idleMaxMs = 1_000;
/** Limit for a response. A receipt has less than 100 bytes. */
const responseMaxBytes = 64 << 10;

export class ForwardedAppendStream implements PeerAppendStream, StreamReader {
  readonly #options: ForwardedAppendStreamOptions;
  readonly #call: PeerStream;
  readonly #unanswered: Unanswered[] = [];
  #timer: Timer | undefined;
  #isFirst = true;
  #isOpen = true;
  #span: Span | undefined;

  constructor(options: ForwardedAppendStreamOptions) {
    this.#options = options;
    this.#span = options.span;
    this.#call = options.client.stream(pathOf(LogService.method.appendStream), this, { ...options, responseMaxBytes });
  }

  get isOpen(): boolean {
    return this.#isOpen && !this.#call.isDraining;
  }

  append(payload: Uint8Array, options: Omit<AppendOptions, "pipeline">): Promise<AppendResult> {
    if (!this.#isOpen) return Promise.reject(new UnreachableError("the call has ended"));
    const request = create(AppendStreamRequestSchema, {
      ...(this.#isFirst ? this.#options.stream : {}),
      ...conditions(options),
    });
    this.#isFirst = false;
    const out = new FieldWriter();
    out.raw(toBinary(AppendStreamRequestSchema, request));
    writePayload(out, payload, options);
    return new Promise((resolve, reject) => {
      if (this.#unanswered.push({ resolve, reject }) === 1) this.#restartTimer();
      this.#call.write(out.finish());
    });
  }

  end(): void {
    this.#isOpen = false;
    this.#call.end();
    if (this.#unanswered.length === 0) this.#timer?.cancel();
  }

  abandon(): void {
    this.#call.cancel();
    const why = "this node stopped waiting for the response";
    this.#fail(this.#call.isWaiting ? new UnreachableError(why) : new NoResponseError(why));
  }

  onMessage(message: Uint8Array): void {
    const { appended } = fromBinary(AppendStreamResponseSchema, message);
    const response = appended && appendAnswer(appended);
    const next = response && this.#unanswered.shift();
    if (response === undefined || next === undefined) throw new NoResponseError("a response matches no append");
    next.resolve(response);
    this.#restartTimer();
  }

  onEnd(error: unknown = new NoResponseError("the node ended the call before it had answered all appends")): void {
    this.#fail(error instanceof NoResponseError ? error : clientErrorOf(error));
  }

  /** The timer limits the wait for the next response, or ends the call once it is idle. */
  #restartTimer(): void {
    const { clock, answerMaxMs } = this.#options;
    this.#timer?.cancel();
    if (this.#unanswered.length > 0) this.#timer = clock.after(answerMaxMs, () => this.abandon());
    else if (this.#isOpen) this.#timer = clock.after(idleMaxMs, () => this.end());
  }

  /**
   * Fails all unanswered appends. If `error` is a rejection, only the first append gets it. The later appends fail as
   * unsent, because the other node processes nothing after a rejected append.
   */
  #fail(error: unknown): void {
    this.end();
    this.#timer?.cancel();
    const [first, ...later] = this.#unanswered.splice(0);
    this.#span?.end(first && error);
    this.#span = undefined;
    first?.reject(error);
    const other = hadNoEffect(error) ? new UnreachableError("an earlier append was rejected") : error;
    for (const { reject } of later) reject(other);
  }
}

/** Converts the error of a call. If the other node's error can't be decoded, the outcome of the append is unknown. */
function clientErrorOf(error: unknown): unknown {
  try {
    return forwardedError(error);
  } catch (failure) {
    return new NoResponseError(String(failure));
  }
}

/** Whether the error guarantees that neither this append nor any later one is stored. */
function hadNoEffect(error: unknown): boolean {
  if (error instanceof UnreachableError) return true;
  return error instanceof TailraceError && error.facts.fate !== "unknown";
}
