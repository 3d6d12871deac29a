/**
 * An HTTP proxy in front of an S3 server, which can be slow, down or silent, and records the requests. It keeps the
 * `Host` header, so signatures stay valid.
 * @module
 */
import { once } from "node:events";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import type { S3Server } from "./s3-servers.ts";

export class S3Proxy {
  /** Added to each request. */
  latencyMs = 0;
  /** Such as `GET /bucket/KEY`. A listing is `LIST /bucket/PREFIX`. A test may empty it. */
  readonly requests: string[] = [];
  readonly #target: Pick<S3Server, "url" | "environment">;
  readonly #agent = new http.Agent({ keepAlive: true });
  readonly #server = http.createServer((request, response) => this.#serve(request, response));
  #state: "up" | "down" | "silent" = "up";

  private constructor(target: Pick<S3Server, "url" | "environment">) {
    this.#target = target;
    // Otherwise the proxy could close an idle connection just as a client sends a request on it.
    this.#server.keepAliveTimeout = 0;
  }

  static async start(target: Pick<S3Server, "url" | "environment">): Promise<S3Proxy> {
    const proxy = new S3Proxy(target);
    await once(proxy.#server.listen(0, "127.0.0.1"), "listening");
    return proxy;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** The server's variables, with the proxy as the endpoint. */
  get environment(): Record<string, string> {
    return { ...this.#target.environment, AWS_ENDPOINT_URL: this.url };
  }

  /** How many requests had this verb. */
  count(verb: "GET" | "PUT" | "HEAD" | "DELETE" | "LIST"): number {
    return this.requests.filter((line) => line.startsWith(`${verb} `)).length;
  }

  /** `down` breaks each connection. `silent` never answers new requests, until the next state breaks their connections. */
  become(state: "up" | "down" | "silent"): void {
    if (state === "down" || this.#state === "silent") this.#server.closeAllConnections();
    this.#state = state;
  }

  async close(): Promise<void> {
    const closed = once(this.#server.close(), "close");
    this.#server.closeAllConnections();
    this.#agent.destroy();
    await closed;
  }

  #serve(request: http.IncomingMessage, response: http.ServerResponse): void {
    const { pathname, searchParams } = new URL(request.url ?? "", this.#target.url);
    const prefix = searchParams.get("prefix");
    this.requests.push(prefix === null ? `${request.method} ${pathname}` : `LIST ${pathname}${prefix}`);
    request.on("error", () => {});
    if (this.#state === "down") request.socket.destroy();
    if (this.#state !== "up") return;
    if (this.latencyMs === 0) this.#forward(request, response);
    else setTimeout(() => this.#forward(request, response), this.latencyMs);
  }

  #forward(request: http.IncomingMessage, response: http.ServerResponse): void {
    if (request.socket.destroyed) return;
    const { method, url: path, headers } = request;
    const upstream = http.request(this.#target.url, { method, path, headers, agent: this.#agent });
    upstream.on("error", () => response.destroy());
    upstream.on("response", (answer) => {
      const { connection: _connection, "keep-alive": _keepAlive, ...endToEnd } = answer.headers;
      response.writeHead(answer.statusCode ?? 502, endToEnd);
      answer.on("error", () => response.destroy()).pipe(response);
    });
    response.on("close", () => response.writableFinished || upstream.destroy());
    request.pipe(upstream);
  }
}
