/**
 * What a call leaves behind besides metrics and the audit: its span, its line in the log, and the response headers that lead to both.
 * @module
 */
import { Code, type ConnectError } from "@connectrpc/connect";
import type { Logger } from "pino";
import { withoutTokenSecrets } from "../../base/token-secrets.ts";
import type { Tracer } from "../../base/trace.ts";
import type { AnswerHeaders } from "../../http/exchange.ts";
import type { Protocol } from "../metrics/api-metrics.ts";
import { type Call, forwardedHeader, forwardedSampledHeader } from "./call.ts";
import { detailOf } from "./errors.ts";

export const requestIdHeader = "tailrace-request-id";
/** Of W3C Trace Context, level 2: the span of the call, in the format of `traceparent`. */
export const traceResponseHeader = "traceresponse";

/** As in OpenTelemetry's conventions for gRPC, a server span fails only with these. The others are mistakes of the caller. */
const serverFaults: ReadonlySet<Code> = new Set([
  Code.Unknown,
  Code.DeadlineExceeded,
  Code.Unimplemented,
  Code.Internal,
  Code.Unavailable,
  Code.DataLoss,
]);

export class CallReports {
  readonly #logger: Logger;
  readonly #tracer: Tracer | undefined;

  /** @param tracer Undefined if tracing is off. */
  constructor(logger: Logger, tracer: Tracer | undefined) {
    this.#logger = logger;
    this.#tracer = tracer;
  }

  /** Gives the call its span, if it is sampled. */
  begin(call: Call): void {
    if (this.#tracer === undefined) return;
    const { exchange } = call;
    // Each node would draw again, and get parts of other traces.
    const isSampled = call.routing === "forwarded" ? exchange.header(forwardedSampledHeader) !== undefined : undefined;
    call.span = this.#tracer.call(call.rpc, exchange, isSampled);
  }

  /** Whether a span or a debug line will have the id of the call. */
  isReported(call: Call): boolean {
    return call.span !== undefined || this.#logger.isLevelEnabled("debug");
  }

  headersOf({ id, span }: Call): AnswerHeaders {
    return span ? { [requestIdHeader]: id, [traceResponseHeader]: span.traceparent } : { [requestIdHeader]: id };
  }

  /**
   * Ends the span, and logs the call.
   * @param code The Connect code of the outcome, or `ok`.
   */
  ended(call: Call, protocol: Protocol, code: string, durationMs: number): void {
    if (!this.isReported(call)) return;
    const { id: requestId, rpc, span, failure, traceId, address, subject } = call;
    const named = call.stream ?? (failure && detailOf(failure)?.stream);
    const stream = named ? withoutTokenSecrets(named).slice(0, 256) : undefined;
    const peer = call.routing === "forwarded" ? call.exchange.header(forwardedHeader) : undefined;
    const why = failure && whyOf(failure);
    span?.set({
      "rpc.method": rpc,
      "client.address": address || undefined,
      "tailrace.protocol": protocol,
      "tailrace.code": code,
      "tailrace.request_id": requestId,
      "tailrace.stream": stream,
      "tailrace.peer": peer,
    });
    span?.end(failure && serverFaults.has(failure.code) ? why : undefined);
    const roundedMs = Math.round(durationMs * 1000) / 1000;
    this.#logger.debug(
      { requestId, traceId, rpc, protocol, code, durationMs: roundedMs, stream, address, subject, peer, why },
      `${rpc}: ${code} after ${roundedMs} ms`,
    );
  }
}

/** The message about a malformed request may quote any part of it, such as a record. So only its field is named. */
function whyOf(failure: ConnectError): string {
  if (failure.code !== Code.InvalidArgument) return withoutTokenSecrets(failure.rawMessage);
  return `Invalid ${detailOf(failure)?.field || "request"}`;
}
