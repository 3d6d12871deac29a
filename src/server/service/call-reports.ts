/**
 * Reports each call as a span and a debug log line. Response headers give the client the ids to look up both.
 * @module
 */

import { Code, type ConnectError } from "@connectrpc/connect";
import type { Logger } from "pino";
import { withoutTokenSecrets } from "../../model/token-secrets.ts";
import { rpcSystems, type Tracer } from "../../model/trace.ts";
import { detailOf } from "../../protocol/errors.ts";
import { forwardedHeader, forwardedSampledHeader } from "../../protocol/forwarded-headers.ts";
import type { Call } from "./call/call.ts";
import type { Protocol } from "./metrics/api-metrics.ts";

const requestIdHeader = "tailrace-request-id";
/** Header of W3C Trace Context, level 2: the span of the call, in the format of `traceparent`. */
const traceResponseHeader = "traceresponse";

/** Codes that mark a server span as failed, as in OpenTelemetry's conventions for gRPC. The rest are client errors. */
const serverFaults: ReadonlySet<Code> = new Set([
  Code.Unknown,
  Code.DeadlineExceeded,
  Code.Unimplemented,
  Code.Internal,
  Code.Unavailable,
  Code.DataLoss,
]);

interface CallResult {
  readonly protocol: Protocol;
  /** The Connect code of the outcome, or `ok`. */
  readonly code: string;
  /** The error that was returned to the client. */
  readonly failure: ConnectError | undefined;
  readonly durationMs: number;
}

export class CallReports {
  readonly #logger: Logger;
  readonly #tracer: Tracer | undefined;

  /** @param tracer Undefined if tracing is off. */
  constructor(logger: Logger, tracer: Tracer | undefined) {
    this.#logger = logger;
    this.#tracer = tracer;
  }

  /** Starts the call's span, if the call is sampled. */
  begin(call: Call): void {
    if (this.#tracer === undefined) return;
    const { channel } = call;
    // A forwarded call inherits the sampling decision. If each node sampled independently, traces would be incomplete.
    const isSampled = call.routing === "forwarded" ? channel.header(forwardedSampledHeader) !== undefined : undefined;
    call.span = this.#tracer.call(call.rpc, channel, isSampled);
  }

  /** Whether the call's id will appear in a span or a debug line. */
  isReported(call: Call): boolean {
    return call.span !== undefined || this.#logger.isLevelEnabled("debug");
  }

  headersOf({ id, span }: Call): Readonly<Record<string, string>> {
    return span ? { [requestIdHeader]: id, [traceResponseHeader]: span.traceparent } : { [requestIdHeader]: id };
  }

  /** Ends the span, and logs the call. */
  ended(call: Call, { protocol, code, failure, durationMs }: CallResult): void {
    if (!this.isReported(call)) return;
    const { id: requestId, rpc, span, traceId, address, subject } = call;
    const named = call.stream ?? (failure && detailOf(failure)?.stream);
    const stream = named ? withoutTokenSecrets(named).slice(0, 256) : undefined;
    const peer = call.routing === "forwarded" ? call.channel.header(forwardedHeader) : undefined;
    const why = failure && whyOf(failure);
    span?.set({
      ...(protocol === "rest" || protocol === "durable_streams" || protocol === "part"
        ? undefined
        : rpcSystems[protocol]),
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

/**
 * Describes a failure for the log and the span. For an invalid request it names only the field, because the error
 * message may quote any part of the request, even a record.
 */
function whyOf(failure: ConnectError): string {
  if (failure.code !== Code.InvalidArgument) return withoutTokenSecrets(failure.rawMessage);
  return `Invalid ${detailOf(failure)?.field || "request"}`;
}
