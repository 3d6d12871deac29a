import { type Caller, encodeCaller } from "../../../access/caller.ts";
import { type Operation, readingOperations } from "../../../access/operations.ts";
import { clientOf } from "../../../access/subject.ts";
import { timerMaxMs } from "../../../base/timer-limit.ts";
import { parseTraceparent } from "../../../base/traceparent.ts";
import type { Clock, Timer } from "../../../host/clock.ts";
import type { Turns, TurnTaker } from "../../../http/turns.ts";
import { CallEndedError } from "../../../model/errors.ts";
import { stampHeader } from "../../../model/stamp.ts";
import type { Span, TracedRequest } from "../../../model/trace.ts";
import { type Lane, laneOf } from "../../../model/turn-lane.ts";
import type { HeldBody } from "../../../protocol/body-memory.ts";
import type { ErrorContext } from "../../../protocol/errors.ts";
import { forwardedForHeader, unlessForksHeader, writerAtHeader } from "../../../protocol/forwarded-headers.ts";
import type { CreationWishes, Requester, Routing } from "../../../stream/types.ts";
import type { Channel } from "./channel.ts";
import { networkOf } from "./client-address.ts";

/** A `traceparent` or `tracestate` header is forwarded only if its value matches this pattern. */
const traceValue = /^[\x20-\x7e]{1,512}$/;

/** A permission that a call relies on. */
interface Need {
  readonly operation: Operation;
  readonly stream: string | undefined;
  /** The action to name in an error, if it differs from the operation. */
  readonly verb?: string | undefined;
  /** The value of `Permissions.changes` at the last check. */
  checkedAt: number;
}

interface Guard {
  /** @throws {TailraceError} The caller may no longer make the call. */
  requireCaller(call: Call): void;
}

/** One call of a client, from its first byte to its response. */
export class Call<C extends Channel = Channel> implements Requester, TurnTaker {
  /** Identifies the call in its error and in the log. */
  readonly id: string;
  /** `Service/Method`, or the REST route. */
  readonly rpc: string;
  /**
   * The outcome to report for the append if the call fails now. Set to `unknown` before the append is passed to the
   * stream. Undefined for other calls.
   */
  fate: "nothing_written" | "unknown" | undefined;
  /** The stream that the call changes, appends to or reads. */
  stream: string | undefined;
  /** The access token or the policy that the call changes, or the source of a fork, for the audit. Never contains a secret. */
  target: string | undefined;
  /** Whether the audit log has the call's change. */
  isAudited = false;
  /** Set by a streaming append that fails. */
  failedRequest: Pick<ErrorContext, "endsCall" | "requestNumber"> | undefined;
  /** Set if the call is traced. */
  span: Span | undefined;
  /** The memory of the request, if it has a body. */
  body: HeldBody | undefined;
  /** Set by a read that waits for new records. Its response is not compressed, because that would delay them. */
  isLive = false;
  readonly needs: Need[] = [];
  /** Whether `OpenCalls` ends the call as soon as its caller loses a permission. */
  isFollowed = false;
  /** Called while the call is followed, when the policy has changed or the credential was renewed. */
  onNewRights: (() => void) | undefined;
  /** Whether the call waited for its first turn with its whole request. Otherwise it takes one before it decodes. */
  hadTurn = false;
  /** Whether the request has `unknownStreamId`. */
  asksForId = false;
  isUser = false;
  usesStreams = false;
  isFinishing = false;
  /** The lane of its small steps. */
  lane: Lane = "calls";
  readonly #guard: Guard | undefined;
  readonly #turns: Turns | undefined;
  #routing: Routing;
  readonly channel: C;
  /** The caller that began the call, if `renew` has replaced it. */
  firstCaller: Caller | undefined;
  #caller: Caller | undefined;
  #clientName: string | undefined;
  #ended: Error | undefined;
  /** Not a set: in Bun, a long call's set would keep its deleted listeners until a full collection. */
  #listeners: ((reason: Error) => void)[] | undefined;
  #deadline: Timer | undefined;
  #leftMs: (() => number) | undefined;

  constructor(id: string, rpc: string, channel: C, caller?: Caller, guard?: Guard, turns?: Turns) {
    this.#turns = turns;
    this.#guard = guard;
    this.id = id;
    this.rpc = rpc;
    this.channel = channel;
    this.#caller = caller;
    this.#routing = channel.isForwarded ? "forwarded" : "pass_on";
  }

  /** Undefined if the node that the client called has no authentication and no policy. */
  get caller(): Caller | undefined {
    return this.#caller;
  }

  /** Replaces the caller after the client has presented a newer credential for the same subject. */
  renew(caller: Caller): void {
    this.firstCaller ??= this.#caller;
    this.#caller = caller;
  }

  /**
   * Checks the caller and its permissions again. A call that has waited does this before it changes or reveals anything.
   * @throws {TailraceError} `denied`, `unauthenticated` or `not_ready`.
   */
  authorize(): void {
    this.#guard?.requireCaller(this);
  }

  /** The context for errors of this call. */
  get context(): ErrorContext {
    return { callId: this.id, traceId: this.traceId, rpc: this.rpc, fate: this.fate, ...this.failedRequest };
  }

  get requestId(): string {
    return this.id;
  }

  /**
   * The trace id of the span, or else of the `traceparent` header: the client may trace a call that the node doesn't
   * trace.
   */
  get traceId(): string | undefined {
    return this.span?.traceId ?? traceIdOf(this.channel);
  }

  /** Whether the call may be forwarded to another node. */
  get routing(): Routing {
    return this.#routing;
  }

  /** Disables forwarding: if another node must serve the call, the call fails. */
  refuseElsewhere(): void {
    if (this.#routing === "pass_on") this.#routing = "refuse";
  }

  /** Milliseconds until the deadline. Undefined if there is none. */
  get remainingMs(): number | undefined {
    return this.#leftMs?.();
  }

  /** The client's address, as `networkOf` returns it. */
  get address(): string {
    const { channel } = this;
    const forwardedFor = channel.isForwarded ? channel.header(forwardedForHeader) : undefined;
    return forwardedFor ?? networkOf(channel.clientAddress);
  }

  /** The wishes of a creation that another node has forwarded. */
  get forwardedWishes(): CreationWishes {
    const { channel } = this;
    if (!channel.isForwarded) return {};
    return { writerAt: channel.header(writerAtHeader), unlessForks: channel.header(unlessForksHeader) !== undefined };
  }

  get stamp(): string | undefined {
    return this.channel.header(stampHeader);
  }

  get subject(): string | undefined {
    return this.caller && clientOf(this.caller.subject);
  }

  /** The client whose shares of memory and time the call uses. It is the same on each node that the call is forwarded to. */
  get clientName(): string {
    this.#clientName ??= this.channel.client?.name ?? this.subject ?? this.address;
    return this.#clientName;
  }

  /** Whether the call only waits for something to send. */
  get isWatching(): boolean {
    return this.isFollowed && this.needs.every(({ operation }) => readingOperations.includes(operation));
  }

  get identity(): string | undefined {
    return this.caller && encodeCaller(this.caller);
  }

  get trace(): Readonly<Record<string, string>> | undefined {
    const traceparent = this.channel.header("traceparent");
    if (traceparent === undefined || !traceValue.test(traceparent)) return undefined;
    const tracestate = this.channel.header("tracestate");
    return tracestate !== undefined && traceValue.test(tracestate) ? { traceparent, tracestate } : { traceparent };
  }

  /** Why the call ended before its response. Undefined if it didn't. */
  get ended(): Error | undefined {
    return this.#ended;
  }

  /** Ends the call when `timeoutMs` have passed. */
  endAfter(timeoutMs: number, clock: Clock): void {
    if (timeoutMs <= 0) this.end("deadline");
    else if (timeoutMs <= timerMaxMs) {
      const endMs = clock.monotonicMs() + timeoutMs;
      this.#leftMs = () => endMs - clock.monotonicMs();
      this.#deadline = clock.after(timeoutMs, () => this.end("deadline"));
    }
  }

  /** Makes this call a part of another one, whose memory, deadline and end it shares. Returns a function that detaches it. */
  attachTo(whole: Call): () => void {
    this.body = whole.body;
    this.#leftMs = whole.#leftMs;
    return whole.onEnd((reason) => this.end(reason));
  }

  /** Ends the call early, unless it has ended already. */
  end(why: "deadline" | "canceled" | Error): void {
    this.#deadline?.cancel();
    if (this.#ended !== undefined) return;
    const reason = typeof why === "string" ? new CallEndedError(why) : why;
    this.#ended = reason;
    const listeners = this.#listeners;
    this.#listeners = undefined;
    while (listeners?.length) listeners.shift()?.(reason);
  }

  /** Cancels the deadline and drops all listeners, once the response is being sent. */
  finish(): void {
    this.#deadline?.cancel();
    this.#listeners = undefined;
  }

  /** Calls `listener` if the call ends early, at once if it already has. Returns a function that unsubscribes. */
  onEnd(listener: (reason: Error) => void): () => void {
    if (this.#ended !== undefined) {
      listener(this.#ended);
      return () => {};
    }
    this.#listeners ??= [];
    const listeners = this.#listeners;
    listeners.push(listener);
    return () => {
      const at = listeners.lastIndexOf(listener);
      if (at >= 0) listeners.splice(at, 1);
    };
  }

  /**
   * Asks for the client's turn, before a step that processes `bytes`. Returns undefined if the step may run now. After a
   * wait, the call is authorized again, and fails if it has ended.
   * @param lane By default, only users have two lanes for requests, so that the requests of other clients keep their order.
   */
  turn(
    bytes = 0,
    lane: Lane = this.isUser && laneOf(bytes) === "bulk" ? "bulk" : this.lane,
  ): Promise<void> | undefined {
    return this.#turns?.take(this, bytes, lane)?.then(() => {
      if (this.#ended !== undefined) throw this.#ended;
      if (!this.isFollowed) this.authorize();
    });
  }

  /**
   * Like `race`, but skips its overhead if the call has no deadline, and returns `work` itself. A disconnect then
   * doesn't end the wait, so use this only for work that continues after the client has disconnected.
   */
  raceDeadline<T>(work: Promise<T>): Promise<T> {
    return this.#leftMs === undefined && this.#ended === undefined ? work : this.race(work);
  }

  /**
   * Resolves with the outcome of `work`, unless the call ends first. A call that only reads is then authorized again.
   * Other calls are not, because `work` may have made their change.
   * @param takesTurn Whether the call continues in its client's turn. Appends don't, because that could reorder them.
   */
  race<T>(work: Promise<T>, takesTurn = this.fate === undefined): Promise<T> {
    return new Promise((resolve, reject) => {
      const stop = this.onEnd(reject);
      const succeed = (value: T) => {
        stop();
        try {
          if (this.#onlyReads) this.authorize();
          resolve(value);
        } catch (error) {
          reject(error);
        }
      };
      const fail = (error: unknown) => {
        stop();
        reject(error);
      };
      if (takesTurn) work.then(this.#inTurn(succeed), this.#inTurn(fail));
      else work.then(succeed, fail);
    });
  }

  #inTurn<T>(step: (outcome: T) => void): (outcome: T) => unknown {
    return (outcome) => this.#turns?.take(this, 0, this.lane)?.then(() => step(outcome)) ?? step(outcome);
  }

  get #onlyReads(): boolean {
    const { needs, isFollowed } = this;
    return !isFollowed && needs.length > 0 && needs.every(({ operation }) => readingOperations.includes(operation));
  }
}

/** The trace id in the `traceparent` of a request. */
export function traceIdOf(request: TracedRequest | undefined): string | undefined {
  return parseTraceparent(request?.header("traceparent"))?.traceId;
}
