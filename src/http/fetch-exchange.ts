/**
 * Implements `Exchange` (one request and its response) for servers with a fetch-style handler, such as `Bun.serve` and
 * `Deno.serve`. These servers can't send trailers.
 * @module
 */
import { plainBytes } from "../base/bytes.ts";
import {
  aheadMaxBytes,
  type BodyReader,
  Exchange,
  type ExchangeOptions,
  type ResetReason,
  type ResponseHeaders,
} from "./exchange.ts";

/** Maximum number of response bytes that are queued until the server sends them. */
const queuedMaxBytes = 64 << 10;

export interface FetchExchangeOptions extends ExchangeOptions {
  /** Path and query. */
  readonly url: string;
  readonly remoteAddress: string;
}

export class FetchExchange extends Exchange {
  /** Always 1.1, even over HTTP/2, because these servers can't be relied on to stream in both directions at once. */
  readonly httpVersion = "1.1";
  readonly method: string;
  readonly url: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly remoteAddress: string;
  /** Resolves when the response begins. Never rejects. */
  readonly response: Promise<Response>;
  readonly #request: Request;
  #respond: (response: Response) => void = () => {};
  #head: ResponseInit = {};
  /** Defined once the response is streamed. */
  #body: ReadableStreamDefaultController<Uint8Array> | undefined;
  #isResponseOver = false;
  #reader: BodyReader | undefined;
  #isReceived: boolean;
  /** Bytes that the reader has received but not processed. Counted only if the reader sets `isPaced`. */
  #heldBytes = 0;
  #resume = () => {};

  constructor(request: Request, options: FetchExchangeOptions) {
    super(options);
    this.#request = request;
    this.method = request.method;
    this.url = options.url;
    this.remoteAddress = options.remoteAddress;
    this.headers = { host: new URL(request.url).host, ...Object.fromEntries(request.headers) };
    this.#isReceived = request.body === null;
    this.response = new Promise((resolve) => {
      this.#respond = resolve;
    });
    if (request.signal.aborted) this.#abandon();
    else request.signal.addEventListener("abort", () => this.#abandon(), { once: true });
  }

  get isReceived(): boolean {
    return this.#isReceived;
  }

  read(reader: BodyReader): void {
    const isFirst = this.#reader === undefined;
    this.#reader = reader;
    this.taken(this.#heldBytes);
    if (isFirst) void this.#receive();
  }

  taken(bytes: number): void {
    this.#heldBytes -= bytes;
    if (this.#heldBytes < aheadMaxBytes) this.#resume();
  }

  protected sendHead(status: number, headers: ResponseHeaders, extra: ResponseHeaders | undefined): void {
    // Drop the `connection` header: the server manages its connections itself.
    const { connection: _, ...others } = { ...extra, ...headers };
    this.#head = { status, headers: others };
  }

  protected override flushHead(): void {
    if (this.method === "HEAD") this.sendEnd(undefined);
    else this.#openBody();
  }

  protected sendPiece(piece: Uint8Array): boolean {
    this.#openBody();
    if (this.#isResponseOver) return true;
    this.#body?.enqueue(piece);
    return (this.#body?.desiredSize ?? 0) > 0;
  }

  protected sendEnd(last: Uint8Array | undefined): void {
    if (this.#isResponseOver) return;
    this.#isResponseOver = true;
    if (this.#body === undefined) {
      this.#respond(new Response(last?.length ? (last as Uint8Array<ArrayBuffer>) : null, this.#head));
    } else {
      if (last?.length) this.#body.enqueue(last);
      this.#body.close();
    }
    this.closed(true);
  }

  protected reset(why: ResetReason): void {
    if (this.#isResponseOver) return;
    // End the body with an error. If it ended normally, the truncated response would look complete.
    this.#body?.error(new Error(`tailrace aborted the response: ${why}`));
    this.#abandon(why === "internal error" ? 500 : 503);
  }

  async #receive(): Promise<void> {
    let source: ReadableStreamDefaultReader<Uint8Array> | undefined;
    for (;;) {
      let chunk: Uint8Array | undefined;
      try {
        source ??= this.#request.body?.getReader();
        chunk = (await source?.read())?.value;
      } catch {
        // The client has disconnected, or a middleware has consumed the body.
        this.reset("internal error");
        this.#reader?.gone?.();
        return;
      }
      if (chunk === undefined) break;
      if (this.#reader?.isPaced) this.#heldBytes += chunk.length;
      this.#reader?.data(plainBytes(chunk));
      if (this.#heldBytes >= aheadMaxBytes) {
        await new Promise<void>((resolve) => {
          this.#resume = resolve;
        });
      }
    }
    this.#isReceived = true;
    this.#reader?.end();
  }

  #openBody(): void {
    if (this.#body !== undefined || this.#isResponseOver) return;
    const stream = new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          this.#body = controller;
        },
        pull: () => this.drained(),
        cancel: () => this.#abandon(),
      },
      { highWaterMark: queuedMaxBytes, size: (piece) => piece.length },
    );
    this.#respond(new Response(stream, this.#head));
  }

  /** Stops sending. If no response has begun, responds with `status`, because the server always needs a `Response`. */
  #abandon(status = 503): void {
    if (this.#isResponseOver) return;
    this.#isResponseOver = true;
    this.#respond(new Response(null, { status }));
    this.closed(false);
    if (!this.#isReceived) this.#reader?.gone?.();
  }
}
