/**
 * Connects a plain HTTP request to the pipeline: the result is a response, and an error is a problem document.
 * @module
 */

import type { ConnectError } from "@connectrpc/connect";
import type { Endpoint } from "../service/call/endpoint.ts";
import type { Protocol } from "../service/metrics/api-metrics.ts";
import type { Outcome } from "../service/pipeline.ts";
import type { FrontContext, HttpCall } from "./context.ts";
import { rejectedOutcome } from "./paths.ts";
import { restError } from "./problems.ts";
import type { WebRequest } from "./web-request.ts";
import type { AnyResponse } from "./web-response.ts";

/** The differences between the protocols that plain HTTP carries. */
export interface WebProtocol {
  readonly name: Protocol;
  /** Added to every response. */
  readonly headers: Readonly<Record<string, string>>;
  errorResponse(web: WebRequest, failure: ConnectError, api: FrontContext): Response;
}

/** For pages, and for paths that don't exist. */
const plain: WebProtocol = { name: "rest", headers: {}, errorResponse: (_, failure) => restError(failure) };

/** Resolves when the response begins. Never rejects. */
export function serveWeb(
  api: FrontContext,
  web: WebRequest,
  endpoint: Endpoint,
  serve: (call: HttpCall) => Promise<AnyResponse>,
  protocol = plain,
): Promise<AnyResponse> {
  const { exchange } = web;
  return new Promise((resolve) => {
    const send = (response: AnyResponse, ids: Readonly<Record<string, string>>) => {
      setHeaders(response, protocol.headers);
      setHeaders(response, ids);
      api.cors.allow(response, exchange.header("origin"));
      resolve(response);
    };
    api.pipeline.serve(endpoint, exchange, {
      protocol: protocol.name,
      async serve(call) {
        send(await serve(call), endpoint.isQuiet ? {} : api.reports.headersOf(call));
        call.finish();
        return "ok";
      },
      fail(call, failure) {
        call.finish();
        send(protocol.errorResponse(web, failure, api), api.reports.headersOf(call));
      },
    });
  });
}

function setHeaders({ headers }: AnyResponse, added: Readonly<Record<string, string>>): void {
  for (const name in added) headers.set(name, added[name] as string);
}

/**
 * Like `serveWeb`, for a front that writes its response to the exchange itself.
 * @param serve Resolves at the end of the response. If it fails, it must not have sent anything.
 */
export function serveDirect(
  api: FrontContext,
  web: WebRequest,
  endpoint: Endpoint,
  serve: (call: HttpCall) => Promise<Outcome>,
  protocol: WebProtocol,
): undefined {
  const { exchange } = web;
  web.isAnswered = true;
  const addHeaders = (call: HttpCall) => {
    const cors = api.cors.headersFor(exchange.header("origin"));
    exchange.extraHeaders = { ...protocol.headers, ...cors, ...api.reports.headersOf(call) };
  };
  api.pipeline.serve(endpoint, exchange, {
    protocol: protocol.name,
    async serve(call) {
      addHeaders(call);
      return serve(call);
    },
    fail(call, failure) {
      call.finish();
      addHeaders(call);
      void exchange.respond(protocol.errorResponse(web, failure, api));
    },
    ended: () => exchange.handlerEnded(),
  });
}

/**
 * Serves a request for a path or method that doesn't exist. Only admitted callers learn that.
 * @param pattern The route that matched.
 */
export function serveUnknown(
  api: FrontContext,
  web: WebRequest,
  pattern: string,
  respond: (requestId: string) => Response,
): Promise<AnyResponse> {
  const isAppend = rejectedOutcome(web.method, web.path) !== undefined;
  const endpoint: Endpoint = { name: "unknown", pattern, needs: { of: "admission" }, isQuiet: true, isAppend };
  return serveWeb(api, web, endpoint, async (call) => respond(call.id));
}
