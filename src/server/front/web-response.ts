/**
 * A short response that is complete in memory. A real `Response`, with its `Headers` and its body stream, would cost as
 * much as a small append. So one is made only for middleware, which may read or replace it.
 * @module
 */

import type { Exchange } from "../../http/exchange.ts";

/** The response of a front for plain HTTP. */
export type AnyResponse = Response | WebResponse;

export function json(body: string, headers: Record<string, string>, status = 200): Response {
  return new Response(body, { status, headers: { "content-type": "application/json", ...headers } });
}

export class WebResponse {
  readonly status: number;
  readonly headers: HeaderFields;
  readonly #body: Uint8Array | undefined;

  /**
   * @param headers Names are in lower case. The response keeps and changes this object. Unlike `Headers`, it doesn't
   *   validate values, so they must not be a client's text.
   */
  constructor(status: number, headers: Record<string, string>, body?: Uint8Array) {
    this.status = status;
    this.headers = new HeaderFields(headers);
    this.#body = body;
  }

  toResponse(): Response {
    const body = (this.#body ?? null) as Uint8Array<ArrayBuffer> | null;
    return new Response(body, { status: this.status, headers: this.headers.values });
  }

  sendTo(exchange: Exchange): void {
    const { status, headers } = this;
    if (status !== 204 && status !== 304) headers.set("content-length", String(this.#body?.length ?? 0));
    exchange.writeHead(status, headers.values);
    exchange.end(this.#body);
  }
}

/** The part of `Headers` that the fronts use. Names are in lower case. */
class HeaderFields implements Pick<Headers, "get" | "set" | "append"> {
  readonly values: Record<string, string>;

  constructor(values: Record<string, string>) {
    this.values = values;
  }

  get(name: string): string | null {
    return this.values[name] ?? null;
  }

  set(name: string, value: string): void {
    this.values[name] = value;
  }

  append(name: string, value: string): void {
    const earlier = this.values[name];
    this.values[name] = earlier === undefined ? value : `${earlier}, ${value}`;
  }
}
