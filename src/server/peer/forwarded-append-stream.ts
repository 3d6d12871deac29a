/**
 * Pipelined appends through one AppendStream call to another node, by gRPC. An append succeeds only with its own
 * answer, never with the end of the call.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { findTrailerError } from "@connectrpc/connect/protocol-grpc";
import { TailraceError } from "../../base/errors.ts";
import { RequestQueue } from "../../base/request-queue.ts";
import type { Span } from "../../base/trace.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { AnswerFields, AnswerReader, ClientRequest } from "../../http/http2-client.ts";
import type { AppendAnswer, AppendOptions } from "../../stream/types.ts";
import {
  AppendStreamRequestSchema,
  AppendStreamResponseSchema,
  LogService,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import { appendAnswer, conditions } from "../forward/append-messages.ts";
import { LostError, type PeerSeries, pathOf, UnreachableError } from "../forward/peers.ts";
import { EnvelopedMessages } from "../rpc/enveloped-messages.ts";
import { enveloped } from "../rpc/hot-unary.ts";
import type { PeerConnection } from "./peer-network.ts";

export interface ForwardSeriesOptions {
  readonly connection: Pick<PeerConnection, "request">;
  readonly headers: readonly (readonly [name: string, value: string])[];
  /** The stream, as the first request names it. */
  readonly stream: { readonly stream: string; readonly streamId: bigint };
  readonly clock: Clock;
  /** Longest wait for an answer, milliseconds. */
  readonly answerMaxMs: number;
  /** Converts an error of the call for the client. */
  readonly explain: (error: unknown) => unknown;
  /** Ends with the call. */
  readonly span?: Span | undefined;
}

interface Unanswered {
  readonly resolve: (answer: AppendAnswer) => void;
  readonly reject: (error: unknown) => void;
}

/** A call without appends is ended after this time, so that the other node need not keep it. */
const idleMaxMs = 1_000;
/** Largest answer: a receipt has less than 100 bytes. */
const answerMaxBytes = 64 << 10;

export class ForwardSeries implements PeerSeries, AnswerReader {
  readonly #options: ForwardSeriesOptions;
  readonly #call: ClientRequest;
  /** Requests that wait for the connection, or for room on it. */
  readonly #unsent: Uint8Array[] = [];
  readonly #unanswered: Unanswered[] = [];
  readonly #received = new RequestQueue<Uint8Array>();
  #timer: Timer | undefined;
  /** `waiting`: for the connection. */
  #body: "waiting" | "open" | "ended" = "waiting";
  #hasRoom = false;
  #isFirst = true;
  #isOpen = true;
  /** Why the call ended. */
  #ending: unknown;
  #span: Span | undefined;

  constructor(options: ForwardSeriesOptions) {
    this.#options = options;
    this.#span = options.span;
    const headers = [["content-type", "application/grpc+proto"], ["te", "trailers"], ...options.headers] as const;
    this.#call = options.connection.request("POST", pathOf(LogService.method.appendStream), headers, this);
    void this.#run();
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  append(payload: Uint8Array, options: Omit<AppendOptions, "pipeline">): Promise<AppendAnswer> {
    if (!this.#isOpen) return Promise.reject(new UnreachableError("the call has ended"));
    const request = create(AppendStreamRequestSchema, {
      batch: payload,
      ...(this.#isFirst ? this.#options.stream : {}),
      ...conditions(options),
    });
    this.#isFirst = false;
    return new Promise((resolve, reject) => {
      if (this.#unanswered.push({ resolve, reject }) === 1) this.#expectAnswer();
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
    const why = "the wait for the answer was ended";
    this.#fail(this.#call.isWaiting ? new UnreachableError(why) : new LostError(why));
  }

  // The methods of `AnswerReader`.

  onWritable(): void {
    if (this.#body === "waiting") this.#body = "open";
    this.#hasRoom = true;
    this.#send();
  }

  onResponse(status: number, headers: AnswerFields): void {
    if (status !== 200) this.#ending = new ConnectError(`HTTP status ${status}`, Code.Unknown);
    else this.#ending = errorIn(headers);
  }

  onData(bytes: Uint8Array): void {
    this.#call.consumed(bytes.length);
    this.#received.push(bytes);
  }

  onEnd(trailers: AnswerFields): void {
    this.#ending ??= errorIn(trailers) ?? new LostError("the node ended the call before it had answered all of it");
    this.#received.close();
  }

  onFailure(error: Error): void {
    this.#ending = error;
    this.#received.close();
  }

  #send(): void {
    while (this.#hasRoom) {
      const next = this.#unsent.shift();
      if (next === undefined) break;
      this.#hasRoom = this.#call.write(next);
    }
    if (this.#isOpen || this.#body !== "open" || this.#unsent.length > 0) return;
    this.#body = "ended";
    this.#call.end();
  }

  async #run(): Promise<void> {
    try {
      for await (const message of new EnvelopedMessages(this.#received, answerMaxBytes)) {
        const { appended } = fromBinary(AppendStreamResponseSchema, message);
        const answer = appended && appendAnswer(appended);
        const next = this.#unanswered.shift();
        if (answer === undefined || next === undefined) throw new LostError("an answer belongs to no append");
        next.resolve(answer);
        this.#expectAnswer();
      }
      throw this.#ending;
    } catch (error) {
      this.#call.cancel();
      this.#fail(error instanceof LostError ? error : this.#explained(error));
    }
  }

  /** If an error can't be read, the outcome of the append is unknown. */
  #explained(error: unknown): unknown {
    try {
      return this.#options.explain(error);
    } catch (failure) {
      return new LostError(String(failure));
    }
  }

  /** Limits the wait for the next answer, or the time that the call stays open without appends. */
  #expectAnswer(): void {
    const { clock, answerMaxMs } = this.#options;
    this.#timer?.cancel();
    if (this.#unanswered.length > 0) this.#timer = clock.after(answerMaxMs, () => this.abandon());
    else if (this.#isOpen) this.#timer = clock.after(idleMaxMs, () => this.end());
  }

  /** Fails all unanswered appends. The error is that of the first one: those behind a rejected append were not processed. */
  #fail(error: unknown): void {
    this.end();
    this.#timer?.cancel();
    const [first, ...behind] = this.#unanswered.splice(0);
    this.#span?.end(first && error);
    this.#span = undefined;
    first?.reject(error);
    const other = isNothingDone(error) ? new UnreachableError("an append before it was rejected") : error;
    for (const { reject } of behind) reject(other);
  }
}

/** Whether the error says that neither this append nor any behind it is stored. */
function isNothingDone(error: unknown): boolean {
  if (error instanceof UnreachableError) return true;
  return error instanceof TailraceError && error.facts.fate !== "unknown";
}

function errorIn(fields: AnswerFields): ConnectError | undefined {
  return findTrailerError(new Headers(fields.map(({ name, value }) => [name, value])));
}
