/**
 * Pipelined appends in one call: requests are accepted while earlier ones are being written, and answered in order.
 * - An invalid request is rejected before the next request is read, and no later request is stored.
 * - At most `append_stream_max_in_flight` requests are unanswered, or one while the client is short of memory. Beyond
 *   that, its next request is not read.
 * - When the node stops, it accepts no more requests, and the call ends after the last response.
 * @module
 */

import { Waker } from "../../../base/waker.ts";
import type { Timer } from "../../../host/clock.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import type { Span } from "../../../model/trace.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { AppendResult, PipelineState } from "../../../stream/types.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, stopping } from "../context.ts";
import { shownError } from "../shown-error.ts";
import { findSuccessor } from "../stream-by-name.ts";
import { countAppend, holdForAppend } from "./append.ts";
import { withOwnProducer } from "./own-producer.ts";
import type { AppendCommand } from "./requests.ts";
import { authorizeOptions, checkAhead, passGate, streamForAppend } from "./stream-for-append.ts";

/**
 * An immediate rejection (a limit, a deleted stream, a full disk) arrives within this many microtasks. The next
 * request waits that long, so that it is not appended after such a rejection.
 */
const rejectionMicrotasks = 16;
const sharedBufferMaxBytes = 1 << 20;
/** A stopping node lets a client's call reach this age, so that a short one succeeds like a unary call. */
const shortCallMs = 1_000;

interface InFlight {
  readonly outcome: Promise<AppendResult>;
  readonly payloadBytes: number;
}

/**
 * Yields one receipt for each request. If one fails, `call.failedRequest` has its number.
 * @param requests Functions that return the command, or throw if the request is invalid.
 */
export async function* appendStream(
  api: ApiContext,
  requests: AsyncIterable<() => AppendCommand>,
  call: Call,
): AsyncGenerator<AppendResult> {
  const intake = new Intake(api, requests, call);
  const shortUntilMs = api.clock.monotonicMs() + (call.channel.isForwarded ? 0 : shortCallMs);
  let timer: Timer | undefined;
  const drainSoon = () => {
    timer = api.clock.after(Math.max(shortUntilMs - api.clock.monotonicMs(), 0), intake.drain);
  };
  const stops = [call.onEnd(intake.stop), api.drain.onDrain(drainSoon), () => timer?.cancel()];
  let number = 0;
  try {
    void intake.run();
    for (;;) {
      const next = await intake.next();
      if (next === undefined) break;
      const receipt = await call.race(next.outcome);
      api.metrics.appended(call, receipt, next.payloadBytes);
      intake.answered();
      number++;
      yield receipt;
    }
    if (intake.failure !== undefined) throw intake.failure.error;
    if (call.ended !== undefined) throw call.ended;
  } catch (error) {
    // An append that was passed to the stream may be stored, no matter why the call ended. An append that was rejected
    // before it reached the stream is not stored.
    const endsCall = error === call.ended;
    const isAnswered = endsCall ? intake.isAnswered : error === intake.failure?.error;
    const fate = isAnswered ? "nothing_written" : "unknown";
    const failure = number === 0 ? await intake.firstRequestError(error) : error;
    call.fate = fate;
    call.failedRequest = { endsCall, requestNumber: number };
    throw shownError(api, call, failure);
  } finally {
    for (const stop of stops) stop();
    intake.stop();
  }
}

/** Accepts requests, passes them to the stream, and tracks those in flight. */
class Intake {
  /** The error that stopped this object from accepting requests, if any. */
  failure: { readonly error: unknown } | undefined;
  readonly #api: ApiContext;
  readonly #requests: AsyncIterator<() => AppendCommand>;
  readonly #call: Call;
  readonly #inFlight: InFlight[] = [];
  /** Accepted requests without a response: those in flight, and the one whose outcome is awaited. */
  #unanswered = 0;
  readonly #filled = new Waker();
  readonly #emptied = new Waker();
  #isStopped = false;
  #hasEnded = false;
  #stream: ServedStream | undefined;
  /** The first request, until it is answered. */
  #first: AppendCommand | undefined;
  /** After a rejected append, all later ones in the pipeline are rejected, even if they are in flight already. */
  readonly #pipeline: PipelineState = { isBroken: false };

  constructor(api: ApiContext, requests: AsyncIterable<() => AppendCommand>, call: Call) {
    this.#api = api;
    this.#requests = requests[Symbol.asyncIterator]();
    this.#call = call;
  }

  /** Whether all accepted requests are answered, so that no further append can be stored. */
  get isAnswered(): boolean {
    return this.#unanswered === 0;
  }

  /** Accepts no more requests. `next` still returns those in flight. */
  readonly stop = (): void => {
    this.#isStopped = true;
    this.#pipeline.ended?.();
    this.#emptied.wake();
    this.#filled.wake();
  };

  /** Called when the node stops. Accepts no more requests, but those in flight are still answered. */
  readonly drain = (): void => {
    if (this.#hasEnded) return;
    this.failure ??= { error: stopping() };
    this.#isStopped = true;
    this.#emptied.wake();
    this.#filled.wake();
  };

  /** The oldest request in flight. `undefined` if no request is in flight and no more will be accepted. */
  async next(): Promise<InFlight | undefined> {
    for (;;) {
      const first = this.#inFlight.shift();
      if (first !== undefined) return first;
      if (this.#hasEnded || this.#isStopped) return undefined;
      await this.#filled.sleep();
    }
  }

  /** Records that the oldest request was answered, so that another request can be accepted. */
  answered(): void {
    this.#unanswered--;
    this.#first = undefined;
    this.#emptied.wake();
  }

  /**
   * The error for a client whose first request failed. If the stream was deleted and recreated, the error tells the
   * client to resend the records, which will then reach the new stream. This node doesn't retry the append itself,
   * because later requests may be in flight.
   */
  async firstRequestError(error: unknown): Promise<unknown> {
    const stream = this.#stream;
    const first = this.#first;
    if (stream === undefined || first === undefined || first.streamId !== undefined) return error;
    try {
      await findSuccessor(this.#api, stream, error, this.#call, () => streamForAppend(this.#api, first, this.#call));
    } catch (failure) {
      return failure;
    }
    return streamRecreated(stream.name);
  }

  /** Accepts requests until there are no more, a request fails, or `stop` or `drain` is called. Never rejects. */
  async run(): Promise<void> {
    try {
      while (!this.#isStopped) {
        const inFlightMax = this.#call.body?.hasSpare === false ? 1 : this.#api.limits.appendStreamMaxInFlight;
        if (this.#unanswered >= inFlightMax) await this.#emptied.sleep();
        else if (!(await this.#takeNext())) break;
      }
    } catch (error) {
      this.failure = { error };
    }
    this.#hasEnded = true;
    this.#filled.wake();
  }

  /** False if there is none. In the loop of `run`, a variable would retain the last request while the call is idle. */
  async #takeNext(): Promise<boolean> {
    const request = await this.#requests.next();
    for (let count = 0; count < rejectionMicrotasks && !this.#isStopped && !this.isAnswered; count++) await undefined;
    if (request.done === true || this.#isStopped) return false;
    await this.#take(request.value());
    return true;
  }

  async #take(given: AppendCommand): Promise<void> {
    const name = this.#stream?.name ?? given.stream;
    const command = withOwnProducer(this.#api, name, given, this.#call);
    authorizeOptions(this.#api, name, command.options, this.#call);
    this.#api.clients.appending(this.#call, command.payload.length, 1);
    const { body } = this.#call;
    // The payload is a view, which retains its whole request. Smaller buffers may be a socket's, with many requests.
    const { length, buffer } = command.payload;
    const heldBytes = buffer.byteLength > sharedBufferMaxBytes ? buffer.byteLength : length;
    body?.reserve(heldBytes);
    const turn = this.#call.turn(length);
    if (turn !== undefined) await turn;
    countAppend(this.#api, this.#call, command.payload);
    const gate = passGate(this.#api, command, this.#call);
    if (gate !== undefined) await gate;
    const stream = await this.#streamOf(command);
    const checking = checkAhead(this.#api, command, stream, this.#call, gate !== undefined);
    if (checking !== undefined) await checking;
    if (this.#isStopped) return;
    this.#call.fate = "unknown";
    const span = this.#call.span?.nextAppend();
    span?.set({ "tailrace.stream": stream.name, "tailrace.bytes": command.payload.length });
    const options = { ...command.options, pipeline: this.#pipeline };
    const startMs = this.#api.clock.monotonicMs();
    const outcome = stream.append(command.payload, span ? { ...options, trace: span } : options);
    if (span) endWith(span, outcome);
    if (options.close) this.#api.audit.closing(this.#call, outcome);
    const release = holdForAppend(stream);
    body?.keepUntil(outcome);
    const ended = () => {
      body?.release(heldBytes);
      release();
      this.#api.appendTimes.ended(stream.name, startMs);
    };
    outcome.then(ended, () => {
      ended();
      // After a rejection, accept no more requests. `next` reports the rejection to the client in order.
      this.stop();
    });
    this.#unanswered++;
    this.#inFlight.push({ outcome, payloadBytes: command.payload.length });
    this.#filled.wake();
  }

  async #streamOf(command: AppendCommand): Promise<ServedStream> {
    const { stream: name, streamId } = command;
    const known = this.#stream;
    if (known === undefined) {
      if (command.isRefusedElsewhere) this.#call.refuseElsewhere();
      this.#first = command;
      this.#stream = await this.#call.race(streamForAppend(this.#api, command, this.#call));
      return this.#stream;
    }
    if (name !== "" && name !== known.name) {
      const why = `it is "${name}", but the first request named "${known.name}"`;
      throw invalidField("stream", why, "Leave it empty after the first request, or use one call for each stream");
    }
    if (streamId !== undefined && streamId !== known.id) {
      const why = `it is ${streamId}, but the id of the stream is ${known.id}`;
      throw invalidField("stream_id", why, "Leave it out after the first request");
    }
    return known;
  }
}

function endWith(span: Span, outcome: Promise<AppendResult>): void {
  outcome.then(
    (result) => {
      span.appended(result);
      span.end();
    },
    (error: unknown) => span.end(error),
  );
}

function streamRecreated(name: string): TailraceError {
  const words = {
    what: `Cannot append to stream "${name}"`,
    why: "the stream was deleted, and a new stream now has its name",
    todo: "Send the records again to append them to the new stream",
  };
  return new TailraceError("not_ready", words, { stream: name, fate: "nothing_written" });
}
