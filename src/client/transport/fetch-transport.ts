/**
 * A Connect transport that uses `fetch` and binary protobuf. It supports unary and server-streaming calls on every
 * runtime. It replaces Connect's own browser transport, whose JSON support makes a bundle a third larger. If the option
 * `post` supplies an HTTP/2 client to use instead of `fetch`, request streams work too.
 * @module
 */

import {
  create,
  type DescMessage,
  type DescMethodStreaming,
  type DescMethodUnary,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { codeFromHttpStatus } from "@connectrpc/connect/protocol-connect";
import { byteLengthOf, joinBytes } from "../../base/bytes.ts";
import { varintBytes, writeVarint } from "../../base/varint.ts";
import { ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { marked, NotConnectedError, SilenceError } from "../common/errors.ts";
import { progressListeners } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import type { Token } from "../common/token.ts";
import { parseEnd, parseError } from "./error-json.ts";
import type { Wait } from "./health.ts";
import { isPage } from "./resolver.ts";
import { isSuspect, noteConnection } from "./thaw.ts";
import type { CallToken, Tokens } from "./tokens.ts";

export interface FetchTransportOptions {
  /** Address of a node or load balancer, including any path prefix. */
  readonly baseUrl: string;
  readonly tokens?: Tokens | undefined;
  /** Used instead of `fetch`. */
  readonly post?: Post | undefined;
}

/** Like `fetch` for a POST, but the body may be sent in parts while the response arrives. */
export type Post = (url: string, request: PostRequest) => Promise<PostResponse>;

export type PostResponse = Pick<Response, "status" | "headers"> &
  ({ bytes(): Promise<Uint8Array> } | Pick<Response, "arrayBuffer">) & {
    readonly body: ReadableStream<Uint8Array> | null;
  };

export interface PostRequest {
  readonly headers: Headers;
  readonly body: Uint8Array<ArrayBuffer> | AsyncIterable<Uint8Array>;
  readonly signal: AbortSignal;
}

/** The signal of a try that a prober watches. This transport reports the try's progress to it. */
export type WatchedSignal = AbortSignal & { readonly wait?: Wait };

const flagCompressed = 1;
const flagEnd = 2;
const prefixBytes = 5;
const lengthDelimited = 2;
/** Upper bound for a message from a node: a batch of 8 MiB, plus a margin for the other fields. */
export const messageMaxBytes = 16 << 20;
/** Twice the size of the largest response that a node compresses. */
export const decompressedMaxBytes = 64 << 20;
const unaryType = "application/proto";
const streamType = "application/connect+proto";
const timedOut = "the response took too long";

interface FetchCall {
  readonly url: string;
  readonly type: string;
  readonly body: PostRequest["body"];
  readonly headers: Headers;
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal;
}

export function createFetchTransport({ baseUrl, tokens, post = postByFetch }: FetchTransportOptions): Transport {
  const base = baseUrl.replace(/\/+$/, "");
  const urlOf = (method: DescMethodUnary | DescMethodStreaming) => `${base}/${method.parent.typeName}/${method.name}`;
  // An HTTP/2 client notices silence by its pings.
  const isFetch = post === postByFetch;
  const openWatched = async (call: FetchCall, wait: Wait | undefined) => {
    if (!isFetch) return await open(call, post);
    const { url, body, signal } = call;
    wait?.sent("length" in body ? body.length : 0, isSuspect(base));
    signal.addEventListener("abort", () => {
      // A keep-alive has no time to wait for a `SilenceError`.
      const isLate = url.includes("/KeepAlive") && signal.reason?.name === "TimeoutError";
      if (isLate || signal.reason instanceof SilenceError) noteConnection(base, false);
    });
    const response = await open(call, post);
    noteConnection(base, true);
    return response;
  };
  return {
    async unary(method, signal: WatchedSignal | undefined, timeoutMs, header, input, context) {
      const chosen = tokens?.of(context);
      const body = joinBytes(serialized(method.input, input));
      const call = { url: urlOf(method), type: unaryType, body, timeoutMs };
      const limit = new CallLimit(signal, timeoutMs);
      return await limit.run(async () => {
        const { headers, bytes } = await withRenewal(chosen, header, async (sent) => {
          const response = await openWatched({ ...call, signal: limit.signal, headers: sent }, signal?.wait);
          const { headers, body } = isFetch ? response : { headers: response.headers };
          return { headers, bytes: await (body ? wholeBody(body, headers, limit, signal?.wait) : bytesOf(response)) };
        });
        const message = fromBinary(method.output, bytes);
        limit.end();
        return { stream: false, service: method.parent, method, header: headers, trailer: new Headers(), message };
      });
    },

    async stream(method, signal: WatchedSignal | undefined, timeoutMs, header, input, context) {
      const chosen = tokens?.of(context);
      const requests = enveloped(method.input, input);
      const body = method.methodKind === "server_streaming" ? await joined(requests) : requests;
      const call = { url: urlOf(method), type: streamType, body, timeoutMs };
      const trailer = new Headers();
      const limit = new CallLimit(signal, timeoutMs);
      return await limit.run(() =>
        withToken(chosen, header, async (sent, failed) => {
          const response = await openWatched({ ...call, signal: limit.signal, headers: sent }, signal?.wait);
          // In Expo, each access returns new headers, but `progressListeners` needs their identity.
          const { headers } = response;
          const receiving = { trailer, limit, failed, wait: signal?.wait };
          const message = messagesOf(method.output, { headers, body: response.body }, receiving);
          return { stream: true, service: method.parent, method, header: headers, trailer, message };
        }),
      );
    },
  };
}

/** Like `withToken`, but sends a unary call again if a new token may help. */
export function withRenewal<T>(
  chosen: CallToken | undefined,
  header: HeadersInit | undefined,
  send: (headers: Headers) => Promise<T>,
): Promise<T> {
  return withToken(chosen, header, send).catch((error) => {
    if (isRenewable(error, chosen?.token)) return withToken(chosen, header, send);
    throw error;
  });
}

/**
 * Adds the token to a copy of the headers. If the node rejects the token, the next call gets a new one.
 * @param send Passes an error to `failed` if it comes after the response has begun.
 */
export async function withToken<T>(
  chosen: CallToken | undefined,
  header: HeadersInit | undefined,
  send: (headers: Headers, failed: (error: unknown) => void) => Promise<T>,
): Promise<T> {
  const bearer = await chosen?.bearer();
  const headers = new Headers(header);
  if (bearer !== undefined) headers.set("authorization", `Bearer ${bearer}`);
  const failed = (error: unknown) => {
    if (bearer !== undefined && ConnectError.from(error).code === Code.Unauthenticated) chosen?.token.reject(bearer);
  };
  try {
    return await send(headers, failed);
  } catch (error) {
    failed(error);
    throw error;
  }
}

/** Reads the response of a unary call from `fetch`, and reports each part. */
async function wholeBody(
  body: ReadableStream<Uint8Array>,
  headers: Headers,
  limit: CallLimit,
  wait: Wait | undefined,
): Promise<Uint8Array> {
  // Deno removes both headers from a response that it decompresses.
  const isPlain = headers.has("content-length") && !headers.has("content-encoding");
  const reader = body.getReader();
  const cancel = () => void reader.cancel().catch(() => {});
  limit.signal.addEventListener("abort", cancel);
  const parts: Uint8Array[] = [];
  for (let bytes = 0; isPlain || bytes <= decompressedMaxBytes;) {
    wait?.progressed();
    const { done, value } = await reader.read();
    if (done) return joinBytes(parts);
    parts.push(value);
    bytes += value.length;
  }
  cancel();
  throw new ConnectError(`the response is larger than ${decompressedMaxBytes} bytes`, Code.ResourceExhausted);
}

/**
 * Aborts a call when the caller's signal aborts, or at its deadline. `AbortSignal.any()` would do the same, but Node
 * never collects such a signal while it has listeners, and the response would leak with it.
 */
export class CallLimit {
  readonly #abort = new AbortController();
  readonly #caller: AbortSignal | undefined;
  readonly #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(caller: AbortSignal | undefined, timeoutMs: number | undefined) {
    this.#caller = caller;
    const late = () => this.#abort.abort(Object.assign(new Error(timedOut), { name: "TimeoutError" }));
    this.#timer = timeoutMs === undefined ? undefined : setTimeout(late, timeoutMs);
    caller?.addEventListener("abort", this.#follow);
    if (caller?.aborted) this.#follow();
  }

  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  /** Runs a unary call, or opens a stream. A failure ends the call. */
  async run<T>(call: () => Promise<T>): Promise<T> {
    // Race the call against the signal: the call may be waiting for the token provider, which doesn't receive the
    // signal.
    const ended = new Promise<never>((_, reject) => {
      const end = () => reject(this.signal.reason);
      this.signal.addEventListener("abort", end);
      if (this.signal.aborted) end();
    });
    try {
      return await Promise.race([call(), ended]);
    } catch (error) {
      this.end();
      throw failureOf(error, this.signal);
    }
  }

  /** Releases the timer and the listener. */
  end(): void {
    clearTimeout(this.#timer);
    this.#caller?.removeEventListener("abort", this.#follow);
  }

  readonly #follow = (): void => this.#abort.abort(this.#caller?.reason);
}

/** @throws {ConnectError} The node or a proxy rejected the request. */
async function open(call: FetchCall, post: Post): Promise<PostResponse> {
  const { url, type, body, headers, timeoutMs, signal } = call;
  headers.set("content-type", type);
  headers.set("connect-protocol-version", "1");
  if (timeoutMs !== undefined) headers.set("connect-timeout-ms", String(timeoutMs));
  const response = await post(url, { headers, body, signal });
  const { status } = response;
  const contentType = response.headers.get("content-type");
  if (status === 200 && contentType === type) return response;
  const isFromNode = contentType?.startsWith("application/json");
  if (status === 413 && !isFromNode && body instanceof Uint8Array) {
    await bytesOf(response).catch(() => {});
    throw tooLarge(url, body.length);
  }
  // Browsers report a redirect as status 0.
  const received = status === 200 ? `content type ${contentType}` : status === 0 ? "a redirect" : `status ${status}`;
  const message = `the response from ${new URL(url).origin} (${received}) is not from a tailrace node`;
  const bytes = await bytesOf(response);
  const error = parseError(bytes, new ConnectError(message, codeFromHttpStatus(status), response.headers));
  // A proxy that has lost a node's response may send an empty one.
  const isEmpty = status === 200 && bytes.length === 0;
  if (error.details.length > 0 || isEmpty || !wrongServerStatus.test(`${status}`)) throw error;
  const { rawMessage, code, metadata } = error;
  const why = rawMessage === message ? `${message}. Check the address` : `${new URL(url).origin}: ${rawMessage}`;
  throw marked(new ConnectError(why, code, metadata), {
    isMismatch: true,
    isUnrouted: status === 404 && rawMessage === message,
  });
}

/** Except for 404, a proxy doesn't answer with these while its node restarts. */
export const wrongServerStatus = /^([0-3]|40[045]|415|501)/;

async function bytesOf(response: PostResponse): Promise<Uint8Array> {
  return "arrayBuffer" in response ? new Uint8Array(await response.arrayBuffer()) : await response.bytes();
}

/** A proxy rejected the request as too large, so no node received all of it. */
function tooLarge(url: string, bytes: number): ConnectError {
  const todo = "Send less at a time, or raise the proxy's limit (in nginx: client_max_body_size)";
  const value = { reason: Reason.LIMIT, fate: Fate.NOTHING_WRITTEN, todo, limit: { name: "proxy_request_max_bytes" } };
  const message = `${new URL(url).origin} rejects a request of ${bytes} bytes with status 413`;
  return new ConnectError(message, Code.ResourceExhausted, undefined, [{ desc: ErrorDetailSchema, value }]);
}

/**
 * Some frameworks, such as Next.js, replace `fetch` with one that caches POSTs too. Browsers never cache them, and with
 * this mode some would repeat the CORS preflight for each call.
 */
const noCache: RequestInit = !isPage() && supportsNoStore() ? { cache: "no-store" } : {};

/**
 * `next dev` buffers a copy of each response in spite of `no-store`, so a streaming call would never end. This option
 * bypasses its `fetch`. Unary calls don't use it: their `no-store` keeps Next.js from prerendering the route.
 */
const pastNext = { next: { internal: true } };

/** workerd rejects the option at older compatibility dates. */
function supportsNoStore(): boolean {
  try {
    return new Request("http://localhost", { cache: "no-store" }).cache === "no-store";
  } catch {
    return false;
  }
}

/** Asks for a compressed response if the RPC returns history, unless the caller has chosen an encoding. */
export function askForGzip(rpc: string, headers: Headers): Headers {
  if (/\b(Read|GetSnapshot)$/.test(rpc) && !headers.has("accept-encoding")) headers.set("accept-encoding", "gzip");
  return headers;
}

async function postByFetch(url: string, { headers, body, signal }: PostRequest): Promise<Response> {
  if (Symbol.asyncIterator in body) {
    const why = new NotConnectedError("fetch does not support request streams");
    throw new ConnectError(why.message, Code.Unimplemented, undefined, undefined, why);
  }
  // The `fetch` of other runtimes asks by itself.
  if (isWorkerd) askForGzip(url, headers);
  const options = headers.get("content-type") === streamType ? { ...noCache, ...pastNext } : noCache;
  try {
    // Redirects are never followed. workerd rejects the mode "error".
    return await fetch(url, { method: "POST", headers, body, signal, redirect: "manual", ...options });
  } catch (error) {
    // Next.js stops prerendering a route by throwing from `fetch`, and recognizes that error by its `digest`.
    const { message, digest } = Object(error);
    if (digest) throw Object.assign(new ConnectError(message, Code.FailedPrecondition), { digest });
    throw explained(new URL(url).origin, error);
  }
}

/**
 * Whether to send a request again with a new token: the node has rejected the old one, and the request had no effect.
 */
export function isRenewable(error: unknown, token: Token | undefined): boolean {
  if (!(error instanceof ConnectError) || error.code !== Code.Unauthenticated || !token?.isRenewable) return false;
  return !(error.cause instanceof NotConnectedError) && error.findDetails(ErrorDetailSchema)[0]?.fate !== Fate.UNKNOWN;
}

/** The requests of a call, each with its length prefix. */
async function* enveloped<I extends DescMessage>(
  schema: I,
  input: AsyncIterable<MessageInitShape<I>>,
): AsyncGenerator<Uint8Array, void> {
  for await (const message of input) {
    const parts = serialized(schema, message);
    const prefix = new Uint8Array(prefixBytes);
    const messageBytes = byteLengthOf(parts);
    new DataView(prefix.buffer).setUint32(1, messageBytes);
    yield* [prefix, ...parts];
  }
}

/**
 * Serializes a message into parts. The batch of an append is a separate part, because `toBinary` would copy it twice.
 */
function serialized<I extends DescMessage>(schema: I, input: MessageInitShape<I>): Uint8Array[] {
  const message = create(schema, input);
  const batch = "batch" in message && message.batch;
  const field = schema.field["batch"];
  if (!(batch instanceof Uint8Array) || field === undefined) return [toBinary(schema, message)];
  const tag = (field.number << 3) | lengthDelimited;
  const head = new Uint8Array(varintBytes(tag) + varintBytes(batch.length));
  writeVarint(batch.length, head, writeVarint(tag, head, 0));
  return [toBinary(schema, { ...message, batch: new Uint8Array(0) }), head, batch];
}

async function joined(body: AsyncIterable<Uint8Array>): Promise<Uint8Array<ArrayBuffer>> {
  const parts: Uint8Array[] = [];
  for await (const part of body) parts.push(part);
  return joinBytes(parts);
}

interface Receiving {
  readonly trailer: Headers;
  readonly limit: CallLimit;
  readonly failed: (error: unknown) => void;
  readonly wait: Wait | undefined;
}

/** Yields messages as they arrive. The last frame says how the call ended. */
async function* messagesOf<O extends DescMessage>(
  schema: O,
  response: Pick<PostResponse, "headers" | "body">,
  { trailer, limit, failed, wait }: Receiving,
): AsyncGenerator<MessageShape<O>, void> {
  const reader = readAhead(response.body)?.getReader();
  const frames = new Frames();
  const cancel = () => void reader?.cancel().catch(() => {});
  // Cancel the body explicitly: a polyfill or a wrapper of `fetch` may ignore the abort signal.
  limit.signal.addEventListener("abort", cancel);
  if (limit.signal.aborted) cancel();
  try {
    for (;;) {
      for (let frame = frames.next(); frame !== undefined; frame = frames.next()) {
        if (frame.flags === 0) {
          yield fromBinary(schema, frame.data);
          continue;
        }
        if ((frame.flags & flagCompressed) !== 0) throw new ConnectError("the response is compressed", Code.Internal);
        if ((frame.flags & flagEnd) === 0) continue;
        for (const [name, value] of parseEnd(frame.data)) trailer.append(name, value);
        return;
      }
      const part = await reader?.read();
      if (part?.value === undefined) throw new ConnectError("the response is truncated", Code.Unavailable);
      frames.add(part.value);
      if (!frames.isIncomplete) continue;
      wait?.framed();
      progressListeners.get(response.headers)?.();
    }
  } catch (error) {
    failed(error);
    throw failureOf(error, limit.signal);
  } finally {
    limit.end();
    // Cancels the call if the caller stopped reading.
    cancel();
  }
}

const readAheadMaxBytes = 1 << 20;

/** Safari 26.4 holds back a chunk that arrives while no read is pending, until the next chunk arrives. */
function readAhead(body: PostResponse["body"]): PostResponse["body"] {
  if (!body || !isPage()) return body;
  const queue = { highWaterMark: readAheadMaxBytes, size: (chunk: Uint8Array) => chunk.length };
  return body.pipeThrough(new TransformStream({}, {}, queue));
}

/** Splits the chunks of a body into frames. */
class Frames {
  #parts: Uint8Array[] = [];
  #bytes = 0;
  /**
   * Bytes needed to continue: the size of the prefix until the prefix has arrived, then the size of the whole frame.
   */
  #due = prefixBytes;

  add(part: Uint8Array): void {
    this.#parts.push(part);
    this.#bytes += part.length;
  }

  get isIncomplete(): boolean {
    return this.#bytes < this.#due;
  }

  next(): { readonly flags: number; readonly data: Uint8Array } | undefined {
    if (this.isIncomplete) return undefined;
    const all = this.#joined();
    const length = new DataView(all.buffer, all.byteOffset).getUint32(1);
    if (length > messageMaxBytes)
      throw new ConnectError(`a message of ${length} bytes is too large`, Code.ResourceExhausted);
    this.#due = prefixBytes + length;
    if (this.isIncomplete) return undefined;
    const frame = { flags: all[0] ?? 0, data: all.subarray(prefixBytes, this.#due) };
    this.#parts = [all.subarray(this.#due)];
    this.#bytes -= this.#due;
    this.#due = prefixBytes;
    return frame;
  }

  #joined(): Uint8Array {
    const [only] = this.#parts;
    if (only !== undefined && this.#parts.length === 1) return only;
    const all = joinBytes(this.#parts);
    this.#parts = [all];
    return all;
  }
}

/** Converts any failure to a ConnectError, including an abort by the caller's signal or the deadline. */
export function failureOf(error: unknown, signal: AbortSignal): ConnectError {
  if (signal.reason instanceof ConnectError) return signal.reason;
  if (signal.reason instanceof SilenceError) return ConnectError.from(signal.reason, Code.DeadlineExceeded);
  if (signal.aborted) {
    const isLate = signal.reason?.name === "TimeoutError";
    const code = isLate ? Code.DeadlineExceeded : Code.Canceled;
    return new ConnectError(isLate ? timedOut : "aborted", code, undefined, undefined, error);
  }
  if (error instanceof ConnectError) return error;
  const message = error instanceof Error ? error.message : String(error);
  return marked(new ConnectError(message, Code.Unavailable, undefined, undefined, error), {
    isOpaque: error instanceof OpaqueError,
  });
}

/** A failure of `fetch` in a runtime that gives no reason. */
class OpaqueError extends Error {}

/**
 * Recognizes the errors by which runtimes report that no connection was made. Browsers and workerd give no reason, so
 * their errors never match. After any other error, a connection may have been open.
 */
function explained(origin: string, cause: unknown): Error {
  let all = "";
  let innermost = "";
  for (let error = cause; error instanceof Error; error = error.cause) {
    innermost = error.message;
    all += ` ${Object(error).code} ${innermost}`;
  }
  const notConnected = (why: string) => new NotConnectedError(`${origin} can't be reached: ${why}`, { cause });
  if (/ECONNREFUSED|Connection ?refused|bad port/i.test(all)) return notConnected("it refuses connections");
  if (/ENOTFOUND|EAI_AGAIN|dns error/.test(all)) return notConnected("its host name can't be resolved");
  const wrongTls = (why: string) =>
    marked(ConnectError.from(new NotConnectedError(`${origin} ${why}`), Code.Unavailable), { isMismatch: true });
  if (/WRONG_VERSION|handshake failed. Does|Connect.*InvalidContentType/.test(all))
    return wrongTls("does not speak TLS. Use http://");
  if (/CERT_|_CERT|_VERIFY_|peer certificate/.test(all))
    return wrongTls(`failed the TLS handshake (${innermost}). Check the certificates`);
  const message = `no response from ${origin} (${innermost})`;
  if (!isPage() && !isWorkerd) return new Error(message, { cause });
  return new OpaqueError(`${message}. Check the URL's scheme and port${isWorkerd ? "" : ", and CORS"}`, { cause });
}
