/**
 * Connects a plain HTTP request to the pipeline: the result is a `Response`, and an error is a problem document.
 * @module
 */
import type { ConnectError } from "@connectrpc/connect";
import type { Endpoint } from "../../service/call/endpoint.ts";
import type { Protocol } from "../../service/metrics/api-metrics.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import type { WebRequest } from "../web-request.ts";
import type { LiveResponse } from "./events.ts";
import { eventRejection } from "./events.ts";
import { restError } from "./problems.ts";
import { rejectedOutcome } from "./request.ts";

/** The differences between the protocols that plain HTTP carries. */
export interface WebProtocol {
  readonly name: Protocol;
  /** Added to every response. */
  readonly headers: Readonly<Record<string, string>>;
  errorResponse(web: WebRequest, failure: ConnectError, api: FrontContext): Response;
}

const rest: WebProtocol = {
  name: "rest",
  headers: {},
  errorResponse: (web, failure) => eventRejection(web, failure) ?? restError(failure),
};

/** Resolves when the response begins. Never rejects. */
export function serveWeb(
  api: FrontContext,
  web: WebRequest,
  endpoint: Endpoint,
  serve: (call: HttpCall) => Promise<Response | LiveResponse>,
  protocol = rest,
): Promise<Response> {
  const { exchange } = web;
  return new Promise((resolve) => {
    const send = (response: Response, ids: Readonly<Record<string, string>>) => {
      for (const [name, value] of Object.entries({ ...protocol.headers, ...ids })) response.headers.set(name, value);
      api.cors.allow(response, exchange.header("origin"));
      resolve(response);
    };
    api.pipeline.serve(endpoint, exchange, {
      protocol: protocol.name,
      async serve(call) {
        const result = await serve(call);
        const isLive = "response" in result;
        send(isLive ? result.response : result, endpoint.isQuiet ? {} : api.reports.headersOf(call));
        const failure = isLive ? await result.ended : undefined;
        call.finish();
        return failure ?? "ok";
      },
      fail(call, failure) {
        call.finish();
        send(protocol.errorResponse(web, failure, api), api.reports.headersOf(call));
      },
    });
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
): Promise<Response> {
  const isAppend = rejectedOutcome(web.method, web.path) !== undefined;
  const endpoint: Endpoint = { name: "unknown", pattern, needs: { of: "admission" }, isQuiet: true, isAppend };
  return serveWeb(api, web, endpoint, async (call) => respond(call.id));
}
