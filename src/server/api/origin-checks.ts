/**
 * The checks that precede every front: where a request comes from, and whether it is a browser's preflight.
 * @module
 */

import { Code } from "@connectrpc/connect";
import type { Logger } from "pino";
import { isLoopback } from "../../base/loopback.ts";
import type { TrustedProxies } from "../../host/trusted-proxies.ts";
import type { Exchange } from "../../http/exchange.ts";
import { withDetail } from "../../protocol/errors.ts";
import { requestKindOf } from "../../protocol/protocols.ts";
import type { FrontContext } from "../front/context.ts";
import type { PageOrigins } from "../front/page-origins.ts";
import { rejectedOutcome } from "../front/paths.ts";
import { restError } from "../front/problems.ts";
import type { WebRequest } from "../front/web-request.ts";
import type { Endpoint } from "../service/call/endpoint.ts";

/** Limit on the number of rejected origins that are logged, so that web pages can't flood the log. */
const loggedOriginsMax = 20;

/** Stands for all calls that are rejected because of their origin. */
const foreignPage: Endpoint = { name: "unknown", pattern: "page of another origin", needs: { of: "admission" } };

export interface OriginCheckOptions {
  readonly origins: PageOrigins;
  /** If set, only these proxies and this machine may send requests. */
  readonly onlyFrom: TrustedProxies | undefined;
  readonly logger: Logger;
}

export class OriginChecks {
  readonly #api: FrontContext;
  readonly #options: OriginCheckOptions;
  readonly #logged = new Set<string>();

  constructor(api: FrontContext, options: OriginCheckOptions) {
    this.#api = api;
    this.#options = options;
  }

  /** The response to a request that must not reach its front. */
  responseTo(request: WebRequest, front: "rpc" | "other"): Response | undefined {
    const { exchange } = request;
    // The node that forwarded a request has made these checks.
    if (exchange.isForwarded) return undefined;
    const { origins, onlyFrom } = this.#options;
    exchange.hasBypassedProxies =
      onlyFrom !== undefined && !onlyFrom.has(exchange.remoteAddress) && !isLoopback(exchange.remoteAddress);
    const rejected = origins.rejected(exchange);
    if (rejected !== undefined) return this.#rejectOrigin(exchange, rejected.slice(0, 200), front);
    try {
      // gRPC clients send hosts that no URL has, so RPCs are not checked.
      if (front === "other") void request.url;
    } catch (error) {
      return this.errorResponse(request, error);
    }
    // Unknown paths get a preflight, too. Otherwise a page couldn't read the error that says so.
    return exchange.method === "OPTIONS" ? this.#api.cors.preflight(exchange) : undefined;
  }

  /** The response to a request that has failed outside the pipeline, for example because it can't be routed. */
  errorResponse({ exchange }: WebRequest, error: unknown): Response {
    const { mapError, pipeline } = this.#api;
    const fate = rejectedOutcome(exchange.method, exchange.url);
    return restError(mapError(error, { callId: pipeline.nextCallId(), rpc: "rest", fate }));
  }

  #rejectOrigin(exchange: Exchange, origin: string, front: "rpc" | "other"): Response | undefined {
    const message = `Rejected a call from a web page: the origin ${origin} is not allowed`;
    const todo = /^(null|file:.*)$/.test(origin)
      ? "Open the page from a web server: a local file has no origin that --cors-origins could allow"
      : `To allow it, start the node with --cors-origins ${origin.includes(" ") ? "ORIGIN" : origin}`;
    const protocol = front === "rpc" ? requestKindOf(exchange).protocol : "rest";
    const error = withDetail(Code.PermissionDenied, message, { todo });
    const { call, failure } = this.#api.pipeline.reject(foreignPage, exchange, protocol, error);
    if (!this.#logged.has(origin) && this.#logged.size < loggedOriginsMax) {
      this.#logged.add(origin);
      this.#options.logger.warn({ requestId: call.id, traceId: call.traceId, origin }, `${message}. ${todo}`);
    }
    const response = restError(failure);
    // Clients of the Connect protocol read an error only if the response has this content type.
    if (front === "rpc") response.headers.set("content-type", "application/json");
    return response;
  }
}
