/**
 * Pipelines appends to another node through one gRPC call of AppendStream. An append succeeds only when its own
 * response arrives, never because the call ended.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { findTrailerError } from "@connectrpc/connect/protocol-grpc";
import { RequestQueue } from "../../base/request-queue.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { ClientRequest, ResponseFields, ResponseReader } from "../../http/http2-client.ts";
import { TailraceError } from "../../model/errors.ts";
import type { Span } from "../../model/trace.ts";
import type { AppendOptions, AppendResult } from "../../stream/types.ts";
import {
  AppendStreamRequestSchema,
  AppendStreamResponseSchema,
  LogService,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import { appendAnswer, conditions } from "../forward/append-messages.ts";
import { NoResponseError, type PeerAppendStream, pathOf, UnreachableError } from "../forward/peers.ts";
import { EnvelopedMessages } from "../protocol/enveloped-messages.ts";
import { enveloped } from "../protocol/framing.ts";
import { forwardedError } from "./forwarded-errors.ts";
import { headersOf, type PeerConnection } from "./peer-transport.ts";

export interface ForwardedAppendStreamOptions {
  readonly connection: Pick<PeerConnection, "request">;
  readonly headers: readonly (readonly [name: string, value: string])[];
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

export class ForwardedAppendStream implements PeerAppendStream, ResponseReader {
  readonly #options: ForwardedAppendStreamOptions;
  readonly #call: ClientRequest;
  /** Requests that wait for the connection, or for its flow-control window. */
  readonly #unsent: Uint8Array[] = [];
  readonly #unanswered: Unanswered[] = [];
  readonly #received = new RequestQueue<Uint8Array>();
  #timer: Timer | undefined;
  /** State of the request body. It is `waiting` until the connection is open. */
  #body: "waiting" | "open" | "ended" = "waiting";
  #isWritable = false;
  #isFirst = true;
  #isOpen = true;
  /** Why the call ended. */
  #ending: unknown;
  #span: Span | undefined;

  constructor(options: ForwardedAppendStreamOptions) {
    this.#options = options;
    this.#span = options.span;
    const headers = [["content-type", "application/grpc+proto"], ["te", "trailers"], ...options.headers] as const;
    this.#call = options.connection.request("POST", pathOf(LogService.method.appendStream), headers, this);
    void this.#run();
  }

  get isOpen(): boolean {
    return this.#isOpen && this.#call.isDraining !== true;
  }

  append(payload: Uint8Array, options: Omit<AppendOptions, "pipeline">): Promise<AppendResult> {
    if (!this.#isOpen) return Promise.reject(new UnreachableError("the call has ended"));
    const request = create(AppendStreamRequestSchema, {
      batch: payload,
      ...(this.#isFirst ? this.#options.stream : {}),
      ...conditions(options),
    });
    this.#isFirst = false;
    return new Promise((resolve, reject) => {
      if (this.#unanswered.push({ resolve, reject }) === 1) this.#restartTimer();
      this.#unsent.push(enveloped(toBinary(AppendStreamRequestSchema, request)));
      this.#send();
    });
  }

  end(): void {
    if (this.#isOpen) {
      this.#isOpen = false;
      this.#send();
    }
    if (this.#unanswered.length === 0) this.#timer?.cancel();
  }

  abandon(): void {
    this.#call.cancel();
    const why = "this node stopped waiting for the response";
    this.#fail(this.#call.isWaiting ? new UnreachableError(why) : new NoResponseError(why));
  }

  onWritable(): void {
    if (this.#body === "waiting") this.#body = "open";
    this.#isWritable = true;
    this.#send();
  }

  onResponse(status: number, headers: ResponseFields): void {
    if (status !== 200) this.#ending = new ConnectError(`HTTP status ${status}`, Code.Unknown);
    else this.#ending = errorIn(headers);
  }

  onData(bytes: Uint8Array): void {
    this.#call.consumed(bytes.length);
    this.#received.push(bytes);
  }

  onEnd(trailers: ResponseFields): void {
    this.#ending ??=
      errorIn(trailers) ?? new NoResponseError("the node ended the call before it had answered all appends");
    this.#received.close();
  }

  onFailure(error: Error): void {
    this.#ending = error;
    this.#received.close();
  }

  #send(): void {
    while (this.#isWritable) {
      const next = this.#unsent.shift();
      if (next === undefined) break;
      this.#isWritable = this.#call.write(next);
    }
    if (this.#isOpen || this.#body !== "open" || this.#unsent.length > 0) return;
    this.#body = "ended";
    this.#call.end();
  }

  async #run(): Promise<void> {
    try {
      for await (const message of new EnvelopedMessages(this.#received, responseMaxBytes)) {
        const { appended } = fromBinary(AppendStreamResponseSchema, message);
        const response = appended && appendAnswer(appended);
        const next = this.#unanswered.shift();
        if (response === undefined || next === undefined) throw new NoResponseError("a response matches no append");
        next.resolve(response);
        this.#restartTimer();
      }
      throw this.#ending;
    } catch (error) {
      this.#call.cancel();
      this.#fail(error instanceof NoResponseError ? error : clientErrorOf(error));
    }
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

function errorIn(fields: ResponseFields): ConnectError | undefined {
  return findTrailerError(headersOf(fields));
}
