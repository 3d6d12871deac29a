/**
 * The life cycle of every call, whichever front it arrives at: admit, wait for its turn, authorize, route, run, report.
 * A front only decodes the request, and encodes the result or the error.
 * @module
 */

import type { ConnectError } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import type { Caller } from "../../access/caller.ts";
import { assert } from "../../base/assert.ts";
import { checkStreamName } from "../../model/stream-name.ts";
import { detailOf, type ErrorMapper } from "../../protocol/errors.ts";
import { forwardedCallerHeader, forwardedIdHeader } from "../../protocol/forwarded-headers.ts";
import { Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { noCredential } from "./auth/caller-errors.ts";
import { type Arrival, isPlainlyAnonymous } from "./auth/callers.ts";
import { runAuthorized } from "./authorized-run.ts";
import { Call } from "./call/call.ts";
import type { Channel } from "./call/channel.ts";
import { type Endpoint, isAboutStreams, isProbe, permissionOf } from "./call/endpoint.ts";
import type { CallReports } from "./call-reports.ts";
import { type ApiContext, stopping } from "./context.ts";
import type { Protocol } from "./metrics/api-metrics.ts";
import type { Operation } from "./operation.ts";
import { type StartWait, startWait } from "./start-wait.ts";

/** One protocol's side of a call. */
export interface Front<C extends Channel> {
  readonly protocol: Protocol;
  /** Decodes the request, passes it to `Pipeline.run`, and sends the result. Resolves at the end of the response. */
  serve(call: Call<C>): Promise<Outcome>;
  /** Sends the error of a call that wasn't admitted, or whose `serve` rejected. */
  fail(call: Call<C>, failure: ConnectError): void;
  /** Called last. */
  ended?(): void;
}

/** How a response ended. An error here is one that the front has sent. */
export type Outcome = "ok" | "canceled" | ConnectError;

export interface PipelineOptions {
  readonly api: ApiContext;
  readonly mapError: ErrorMapper;
  readonly reports: CallReports;
}

/**
 * A request with a larger body is read before it waits for its turn. Unread, it would count in no budget, and would fill
 * the flow-control window of a connection that other clients may share.
 */
export const smallRequestMaxBytes = 512;
/** Limit on the memory of the rejected requests that wait for their turn. Further ones are answered at once. */
const rejectionsMaxBytes = 16 << 20;
const rejectionBytes = 8 << 10;
/** The work that a change causes on all nodes after its turn, such as new files and syncs, expressed in bytes. */
const changeCostBytes = 256 << 10;
/** The same for the work before the first turn: the socket, the headers and the credential. */
const requestCostBytes = 16 << 10;

export class Pipeline {
  readonly #api: ApiContext;
  readonly #mapError: ErrorMapper;
  readonly #reports: CallReports;
  /** Call ids begin with the start time, so that they are unique across restarts. */
  readonly #idPrefix: string;
  #count = 0;
  #rejectionsBytes = 0;
  /** Defined while data requests wait for the node to start. */
  #startWait: StartWait | undefined;

  constructor({ api, mapError, reports }: PipelineOptions) {
    this.#api = api;
    this.#mapError = mapError;
    this.#reports = reports;
    this.#idPrefix = Math.floor(api.clock.nowMicros() / 1000).toString(36);
  }

  /** Call it when the port opens. */
  beginStartWait(): void {
    this.#startWait = startWait(this.#api);
  }

  /**
   * Admits a request, lets its front serve it, and reports the outcome. Synchronous unless a token must be verified,
   * the node is starting, or the client must wait for its turn.
   */
  serve<C extends Arrival>(endpoint: Endpoint, channel: C, front: Front<C>): void {
    // A forwarding node retries, and may find a better target meanwhile.
    if (this.#startWait !== undefined && isAboutStreams(endpoint) && !channel.isForwarded) {
      const started = this.#startWait();
      if (started !== undefined) {
        this.#api.clients.postpone(channel, started, () => this.#admit(endpoint, channel, front));
        return;
      }
      this.#startWait = undefined;
    }
    this.#admit(endpoint, channel, front);
  }

  #admit<C extends Arrival>(endpoint: Endpoint, channel: C, front: Front<C>): void {
    const { clients, drain } = this.#api;
    const admitted = () => {
      if (drain.admits(channel) || endpoint.isQuiet) this.#serveAdmitted(endpoint, channel, front);
      else rejected(stopping());
    };
    const rejected = (error: unknown) => void this.#serveRejected(endpoint, channel, front, error);
    const { of } = endpoint.needs;
    const isByAddress = of === "address" || (of === "identity" && isPlainlyAnonymous(channel));
    if (isByAddress) clients.admitAnonymous(channel, admitted, rejected);
    else clients.admit(channel, admitted, of === "nothing" ? admitted : rejected);
  }

  /** Rejections take turns too. Otherwise a client that ignores its limits would get the most time. */
  async #serveRejected<C extends Arrival>(endpoint: Endpoint, channel: C, front: Front<C>, error: unknown) {
    const bytes = rejectionBytes + channel.headBytes;
    if (this.#rejectionsBytes + bytes <= rejectionsMaxBytes) {
      const turn = this.#turnToFail(this.#newCall(endpoint, channel, this.#api.callers.identified(channel)));
      this.#rejectionsBytes += bytes;
      if (turn !== undefined) await turn;
      this.#rejectionsBytes -= bytes;
    }
    const { call, failure } = this.reject(endpoint, channel, front.protocol, error);
    front.fail(call, failure);
    front.ended?.();
  }

  #turnToFail(call: Call<Arrival>): Promise<void> | undefined {
    // A body that was announced with `expect` can't be dropped, and may arrive nevertheless.
    if (call.channel.header("expect") !== undefined) return undefined;
    const turn = this.#api.turns.take(call);
    if (turn !== undefined) call.channel.discardBody();
    return turn;
  }

  /** Reports a request that is not admitted, and returns the error to send. */
  reject<C extends Arrival>(
    endpoint: Endpoint,
    channel: C,
    protocol: Protocol,
    error: unknown,
  ): { readonly call: Call<C>; readonly failure: ConnectError } {
    const call = this.#newCall(endpoint, channel, this.#api.callers.identified(channel));
    const failure = this.#mapError(error, call.context);
    this.#report(endpoint, call, protocol, failure, undefined);
    return { call, failure };
  }

  /** Authorizes an operation, and runs it where it must run. May throw synchronously. */
  run<I, O>(operation: Operation<I, O>, input: I, call: Call): O | Promise<O> {
    call.isFinishing = !operation.isStream && !operation.isAppend;
    if (operation.isChange) return this.#runChange(operation, input, call);
    return runAuthorized(this.#api, operation, input, call);
  }

  /** Audits a change before the front acknowledges it, so that a crash can't leave it out of the node's log. */
  async #runChange<I, O>(operation: Operation<I, O>, input: I, call: Call): Promise<O> {
    this.#api.turns.caused(call, changeCostBytes);
    const output = await runAuthorized(this.#api, operation, input, call);
    this.#api.audit.changed(operation, call);
    return output;
  }

  /**
   * Serves one of the requests that a call contains. It is limited, authorized and reported like a call of its own.
   * Resolves with the error if it fails.
   */
  async runPart<I, O>(operation: Operation<I, O>, decode: () => I, whole: Call<Arrival>): Promise<O | ConnectError> {
    const { clients, clock } = this.#api;
    const call = this.#newCall(operation, whole.channel, whole.caller);
    const detach = call.attachTo(whole);
    const startMs = clock.monotonicMs();
    let release: (() => void) | undefined;
    let outcome: Outcome = "ok";
    this.#reports.begin(call);
    try {
      if (call.ended !== undefined) throw call.ended;
      release = clients.admitPart(call);
      call.authorize();
      return await this.run(operation, decode(), call);
    } catch (error) {
      outcome = this.#mapError(error, call.context);
      return outcome;
    } finally {
      detach();
      release?.();
      this.#report(operation, call, "part", outcome, clock.monotonicMs() - startMs);
    }
  }

  /**
   * Authorizes a call that will run an operation on one stream many times, before its input arrives. The call then ends
   * as soon as its caller loses the permission.
   */
  hold({ needs }: Endpoint, stream: string, call: Call): Promise<void> {
    assert(needs.of === "request", "the operation names a stream");
    return this.#api.openCalls.follow(call, needs.operation, stream);
  }

  /**
   * Rejects a caller that lacks an operation's permission, before the request's body is read.
   * @param stream The name in the request's path, if it has one. Without it, only a missing credential is certain.
   * @throws {TailraceError}
   */
  authorizeEarly({ needs, isAppend }: Endpoint, call: Call, stream?: string): void {
    const { permissions } = this.#api;
    if (needs.of === "request" && stream !== undefined) {
      checkStreamName(stream, needs.field);
      call.stream = stream;
      permissions.require(call, needs.operation, stream, needs.verb);
    } else if (isAppend && call.subject === undefined && permissions.deniesAnonymousAppends) {
      permissions.requireCurrent();
      throw noCredential(permissions.checkedCredentials);
    }
  }

  /** Returns a new call id. A forwarded request keeps its id. */
  nextCallId(channel?: Channel): string {
    const forwarded = channel?.isForwarded ? channel.header(forwardedIdHeader) : undefined;
    if (forwarded !== undefined && /^[\w-]{1,64}$/.test(forwarded)) return forwarded;
    return `${this.#idPrefix}-${(this.#count++).toString(36)}`;
  }

  #serveAdmitted<C extends Arrival>(endpoint: Endpoint, channel: C, front: Front<C>): void {
    const { callers, clock, drain } = this.#api;
    const call = this.#newCall(endpoint, channel, callers.of(channel));
    if (!endpoint.isQuiet) {
      this.#reports.begin(call);
      // A stopping node waits for the call until its response is complete.
      drain.enter();
      channel.whenClosed((isComplete) => {
        if (isComplete) call.finish();
        else call.end("canceled");
        drain.leave();
      });
    }
    const startMs = clock.monotonicMs();
    const end = (outcome: Outcome) => {
      const isReported = !endpoint.isQuiet || outcome !== "ok";
      if (isReported) this.#report(endpoint, call, front.protocol, outcome, clock.monotonicMs() - startMs);
      call.body?.close();
      front.ended?.();
    };
    call.hadTurn = isSmall(channel);
    const turn = call.hadTurn ? call.turn() : undefined;
    if (turn !== undefined && endpoint.isQuiet) channel.whenClosed((isComplete) => isComplete || call.end("canceled"));
    (turn?.then(() => front.serve(call)) ?? front.serve(call)).then(end, async (error: unknown) => {
      const lastTurn = call.hadTurn ? undefined : this.#turnToFail(call);
      if (lastTurn !== undefined) await lastTurn;
      const failure = this.#mapError(error, call.context);
      front.fail(call, failure);
      end(failure);
    });
  }

  #newCall<C extends Channel>(endpoint: Endpoint, channel: C, caller: Caller | undefined): Call<C> {
    const call = new Call(
      this.nextCallId(channel),
      endpoint.name,
      channel,
      caller,
      this.#api.openCalls,
      this.#api.turns,
    );
    call.isUser = caller !== undefined && this.#api.callers.isUser(caller.subject);
    const isByNode = channel.isForwarded && channel.header(forwardedCallerHeader) === undefined;
    call.usesStreams = isAboutStreams(endpoint) && !isByNode;
    if (isProbe(endpoint)) call.lane = "probes";
    this.#api.turns.caused(call, requestCostBytes, call.lane);
    if (endpoint.isAppend) call.fate = "nothing_written";
    return call;
  }

  /** @param durationMs Undefined if the call wasn't admitted. */
  #report(
    endpoint: Endpoint,
    call: Call<Arrival>,
    protocol: Protocol,
    outcome: Outcome,
    durationMs: number | undefined,
  ): void {
    const failure = typeof outcome === "string" ? undefined : outcome;
    const code = typeof outcome === "string" ? outcome : codeToString(outcome.code);
    const isTimed = durationMs !== undefined && !endpoint.isStream && !endpoint.isQuiet;
    // A node forwards observing calls only to collect reports. They would show an idle cluster as busy.
    const isCounted = call.routing !== "forwarded" || permissionOf(endpoint.needs) !== "observe";
    const isPrelude = failure !== undefined && onlyPrepares(call, failure);
    if (isCounted && !isPrelude)
      this.#api.metrics.called(call.rpc, protocol, code, isTimed ? durationMs / 1000 : undefined);
    this.#reports.ended(call, { protocol, code, failure, durationMs: durationMs ?? 0 });
    if (!isPrelude && ((endpoint.isChange && !call.isAudited) || failure !== undefined))
      this.#api.audit.ended(endpoint, call, code, failure);
  }
}

/** Whether a rejection only hands out the stamp or the id for the next try, which is counted and audited in its place. */
function onlyPrepares(call: Call, failure: ConnectError): boolean {
  if (!call.asksForId && call.stamp === undefined) return false;
  const reason = detailOf(failure)?.reason;
  return reason === Reason.STALE_STAMP || (call.asksForId && reason === Reason.STREAM_REPLACED);
}

function isSmall(channel: Arrival): boolean {
  return channel.isReceived && channel.unreadBytes <= smallRequestMaxBytes;
}
