/**
 * Dispatches the API port's requests: rejects calls from disallowed origins, and passes RPCs to their handlers and
 * everything else to Hono.
 * @module
 */

import { Code } from "@connectrpc/connect";
import { RESPONSE_ALREADY_SENT } from "@hono/node-server/utils/response";
import type { Logger } from "pino";
import { isLoopback } from "../../base/loopback.ts";
import type { Exchange } from "../../http/exchange.ts";
import type { PageOrigins } from "../front/page-origins.ts";
import { restError } from "../front/rest/problems.ts";
import { rejectedOutcome } from "../front/rest/request.ts";
import type { RpcServer } from "../front/rpc/rpc.ts";
import type { ApiApp } from "./app.ts";
import { traceIdOf } from "../service/call/call.ts";
import type { ApiContext } from "../service/context.ts";
import { withDetail } from "../protocol/errors.ts";
import { webRequest } from "../front/web-request.ts";

/** Limit on the number of rejected origins that are logged, so that web pages can't flood the log. */
const loggedOriginsMax = 20;

/** The method name that audit entries use for a call that was rejected because of its origin. */
const pageCall = "page of another origin";

interface ListenerOptions {
  readonly api: ApiContext;
  readonly app: ApiApp;
  readonly rpcs: RpcServer;
  readonly origins: PageOrigins;
  /** Whether only trusted proxies and this machine may send requests. */
  readonly isBehindProxies: boolean;
  readonly logger: Logger;
}

export function createRequestListener({ api, app, rpcs, origins, isBehindProxies, logger }: ListenerOptions) {
  const logged = new Set<string>();
  const reject = (exchange: Exchange, origin: string) => {
    const shown = origin.slice(0, 200);
    const message = `Rejected a call from a web page: the origin ${shown} is not allowed`;
    const todo = /^(null|file:.*)$/.test(shown)
      ? "Open the page from a web server: a local file has no origin that --cors-origins could allow"
      : `To allow it, start the node with --cors-origins ${shown.includes(" ") ? "ORIGIN" : shown}`;
    const ids = { requestId: api.nextCallId(), traceId: traceIdOf(exchange) };
    if (!logged.has(shown) && logged.size < loggedOriginsMax) {
      logged.add(shown);
      logger.warn({ ...ids, origin: shown }, `${message}. ${todo}`);
    }
    const error = withDetail(Code.PermissionDenied, message, { requestId: ids.requestId, todo });
    api.audit.ended({ ...ids, rpc: pageCall, exchange, failure: error }, "permission_denied");
    const response = restError(error);
    // Clients of the Connect protocol read an error only if the response has this content type.
    if (rpcs.accepts(exchange)) response.headers.set("content-type", "application/json");
    void exchange.respond(response);
  };
  const bypassesProxies = ({ isForwarded, remoteAddress }: Exchange) =>
    isBehindProxies && !isForwarded && !api.proxies?.has(remoteAddress) && !isLoopback(remoteAddress);
  return (exchange: Exchange): void => {
    exchange.hasBypassedProxies = bypassesProxies(exchange);
    // The node that forwarded a request has checked its origin.
    const rejected = exchange.isForwarded ? undefined : origins.rejected(exchange);
    if (rejected !== undefined) reject(exchange, rejected);
    else if (rpcs.accepts(exchange)) rpcs.serve(exchange);
    else void serveByHono(api, app, exchange).finally(() => exchange.handlerEnded());
  };
}

async function serveByHono(api: ApiContext, app: ApiApp, exchange: Exchange): Promise<void> {
  let request: Request;
  try {
    request = webRequest(exchange);
  } catch (error) {
    const fate = rejectedOutcome(exchange.method, exchange.url);
    return exchange.respond(restError(api.mapError(error, { callId: api.nextCallId(), rpc: "rest", fate })));
  }
  const response = await app.fetch(request, { exchange });
  if (response === RESPONSE_ALREADY_SENT) return undefined;
  return exchange.respond(response, (bytes) => api.answerMemory.taken(exchange, bytes));
}
