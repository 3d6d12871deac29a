/**
 * Connects a plain HTTP request to the pipeline: the result is a response, and an error is a problem document.
 * @module
 */

import type { ConnectError } from "@connectrpc/connect";
import { assert } from "../../base/assert.ts";
import type { Exchange } from "../../http/exchange.ts";
import type { Endpoint } from "../service/call/endpoint.ts";
import type { Protocol } from "../service/metrics/api-metrics.ts";
import type { Front, Outcome } from "../service/pipeline.ts";
import type { FrontContext, HttpCall } from "./context.ts";
import { rejectedOutcome } from "./paths.ts";
import { restError } from "./problems.ts";
import type { WebRequest } from "./web-request.ts";
import { type AnyResponse, WebResponse } from "./web-response.ts";

/** The differences between the protocols that plain HTTP carries. */
export interface WebProtocol {
  readonly name: Protocol;
  /** Added to every response. */
  readonly headers: Readonly<Record<string, string>>;
  errorResponse(web: WebRequest, failure: ConnectError, api: FrontContext): Response;
}

/** For pages, and for paths that don't exist. */
const plain: WebProtocol = { name: "rest", headers: {}, errorResponse: (_, failure) => restError(failure) };

/** Sends the response. If middleware waits for it, resolves with it instead. Never rejects. */
export function serveWeb(
  api: FrontContext,
  web: WebRequest,
  endpoint: Endpoint,
  serve: (call: HttpCall) => Promise<AnyResponse>,
  protocol = plain,
): Promise<Response> | undefined {
  const front = new WebFront(api, web, endpoint, serve, protocol);
  const response = web.hasMiddleware ? front.divert() : undefined;
  web.isAnswered = response === undefined;
  api.pipeline.serve(endpoint, web.exchange, front);
  return response;
}

class WebFront implements Front<Exchange> {
  readonly #api: FrontContext;
  readonly #web: WebRequest;
  readonly #endpoint: Endpoint;
  readonly #serve: (call: HttpCall) => Promise<AnyResponse>;
  readonly #protocol: WebProtocol;
  #resolve: ((response: Response) => void) | undefined;

  constructor(
    api: FrontContext,
    web: WebRequest,
    endpoint: Endpoint,
    serve: (call: HttpCall) => Promise<AnyResponse>,
    protocol: WebProtocol,
  ) {
    this.#api = api;
    this.#web = web;
    this.#endpoint = endpoint;
    this.#serve = serve;
    this.#protocol = protocol;
  }

  get protocol(): Protocol {
    return this.#protocol.name;
  }

  /** Resolves with the response, which is then not sent. */
  divert(): Promise<Response> {
    return new Promise((resolve) => {
      this.#resolve = resolve;
    });
  }

  async serve(call: HttpCall): Promise<Outcome> {
    this.#send(call, await this.#serve(call), !this.#endpoint.isQuiet);
    return "ok";
  }

  fail(call: HttpCall, failure: ConnectError): void {
    this.#send(call, this.#protocol.errorResponse(this.#web, failure, this.#api), true);
  }

  #send(call: HttpCall, response: AnyResponse, hasIds: boolean): void {
    const api = this.#api;
    call.finish();
    setHeaders(response, this.#protocol.headers);
    if (hasIds) setHeaders(response, api.reports.headersOf(call));
    api.cors.allow(response, call.channel.header("origin"));
    if (this.#resolve === undefined) void sendResponse(api, call.channel, response);
    else this.#resolve(response instanceof WebResponse ? response.toResponse() : response);
  }
}

/** Never rejects, although a program's middleware may drop or consume the response. */
export async function sendResponse(
  api: FrontContext,
  exchange: Exchange,
  response: AnyResponse | undefined,
): Promise<void> {
  try {
    assert(response !== undefined, "a request is answered");
    if (response instanceof WebResponse) response.sendTo(exchange);
    else await exchange.respond(response, (bytes) => api.responseMemory.taken(exchange, bytes));
  } catch (error) {
    // The mapper logs the error.
    api.mapError(error, { callId: api.pipeline.nextCallId(), rpc: "rest" });
    exchange.destroy();
  } finally {
    exchange.handlerEnded();
  }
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
): Promise<Response> | undefined {
  const isAppend = rejectedOutcome(web.method, web.path) !== undefined;
  const endpoint: Endpoint = { name: "unknown", pattern, needs: { of: "admission" }, isQuiet: true, isAppend };
  return serveWeb(api, web, endpoint, async (call) => respond(call.id));
}
