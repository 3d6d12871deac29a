/**
 * A proxy that holds requests back, as a network can, and delivers them after their callers have moved on.
 * @module
 */

import * as http from "node:http";
import * as http2 from "node:http2";
import type * as net from "node:net";
import { arrayBuffer } from "node:stream/consumers";
import { listen } from "./faulty-link.ts";

export interface HoldingProxy extends Disposable {
  readonly url: string;
  /** The names of the RPCs that have arrived, held or not. */
  readonly methods: string[];
  /**
   * Runs a call, and holds every other request of an RPC, after `passed` of them. Their connections break, so each of
   * the caller's tries is held once, and then repeated.
   */
  holding<T>(method: string, call: () => Promise<T>, passed?: number): Promise<T>;
  /** Delivers the held requests, and resolves with their statuses. */
  release(): Promise<number[]>;
}

/** @param protocol The command line needs HTTP/2. */
export async function startHoldingProxy(
  upstream: string,
  protocol: "http/1.1" | "h2" = "http/1.1",
): Promise<HoldingProxy> {
  const held: (() => Promise<Response>)[] = [];
  const methods: string[] = [];
  const sockets = new Set<net.Socket>();
  let holds: { readonly method: string; count: number } | undefined;
  const serve = async (request: http.IncomingMessage, response: http.ServerResponse) => {
    if (request.url?.endsWith("/AppendStream")) return passOverHttp2(upstream, request, response);
    const body = Buffer.from(await arrayBuffer(request));
    const method = request.url?.split("/").at(-1) ?? "";
    const headers = Object.entries(request.headers).filter(([name]) =>
      /^(content-type|connect-|tailrace-|auth)/.test(name),
    );
    const deliver = () =>
      fetch(`${upstream}${request.url}`, { method: "POST", headers: headers as [string, string][], body });
    methods.push(method);
    if (holds?.method === method && holds.count++ >= 0 && holds.count % 2 === 1) {
      held.push(deliver);
      for (const socket of protocol === "h2" ? sockets : [request.socket]) socket.destroy();
      return;
    }
    const answer = await deliver();
    response.writeHead(answer.status, { "content-type": answer.headers.get("content-type") ?? "" });
    for await (const chunk of answer.body ?? []) response.write(chunk);
    response.end();
  };
  const handler = (request: unknown, response: unknown) =>
    void serve(request as http.IncomingMessage, response as http.ServerResponse).catch(() => {});
  const server = protocol === "h2" ? http2.createServer(handler) : http.createServer(handler);
  server.on("connection", (socket: net.Socket) => sockets.add(socket));
  return {
    url: await listen(server),
    methods,
    async holding(method, call, passed = 0) {
      holds = { method, count: -passed };
      return await call().finally(() => {
        holds = undefined;
      });
    },
    async release() {
      const statuses = [];
      for (const deliver of held.splice(0)) {
        const answer = await deliver();
        await answer.arrayBuffer();
        statuses.push(answer.status);
      }
      if (statuses.length === 0) throw new Error("No request was held");
      return statuses;
    },
    [Symbol.dispose]() {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
}

/** `fetch` can't stream a request. Only for calls that succeed. */
function passOverHttp2(upstream: string, request: http.IncomingMessage, response: http.ServerResponse): void {
  const session = http2.connect(upstream).on("error", () => {});
  const call = session.request(request.headers).on("error", () => {});
  call.on("response", (headers) => response.writeHead(200, { "content-type": headers["content-type"] }));
  request
    .pipe(call)
    .on("close", () => session.close())
    .pipe(response);
}
