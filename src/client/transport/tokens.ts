/**
 * Chooses the token for each call. Calls share one token, until a node denies one of them. That call's stream then gets
 * a token of its own, so that tokens with narrow scopes don't displace each other.
 * @module
 */

import type { DescMethod } from "@bufbuild/protobuf";
import { type ContextValues, createContextValues, type Transport } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import { Fate } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { once, resumed } from "../common/client.ts";
import { toRequestError } from "../common/errors.ts";
import { Token, type TokenRequest, type TokenSource } from "../common/token.ts";

/** Limit on the streams and prefixes with a token of their own. An evicted token costs one more denial. */
const tokensMax = 2_000;
/** Limit on `TokenRequest.streams`: half of `scope_patterns_max`, so that a backend can add patterns. */
const requestStreamsMax = 50;

/** The token of one call. */
export interface CallToken {
  readonly token: Token;
  bearer(): Promise<string>;
}

/** The fields by which requests name their streams. */
interface Named {
  readonly stream?: string;
  readonly name?: string;
  readonly prefix?: string;
  readonly streams?: readonly Named[];
}

export class Tokens {
  readonly #source: TokenSource;
  readonly #shared: Token;
  readonly #own = new RecentValues<Token | undefined>(tokensMax);
  readonly #calls = new WeakMap<ContextValues, CallToken>();
  readonly #readers = new Set<{ readonly stream: string }>();
  /** The token of the latest call. Discovery borrows it, so that it needs none of its own. */
  #latest: Token | undefined;

  constructor(source: TokenSource) {
    this.#source = source;
    this.#shared = new Token(source);
  }

  /** The token for the next call that concerns a stream or prefix. */
  for(request: TokenRequest): Token {
    const own = this.#own.get(keyOf(request));
    if (own !== undefined) return own;
    // A listing is never denied: it would silently leave out the streams that the shared token doesn't cover.
    return request.prefix !== undefined && this.#shared.hasScope ? this.#add(request) : this.#shared;
  }

  /** Includes a stream in requests for tokens, until the returned function is called. */
  addReader(stream: string): () => void {
    const reader = { stream };
    this.#readers.add(reader);
    // A token from before may lack the streams that were opened since.
    const own = this.#own.get(stream);
    const readable = own?.readable;
    own?.refresh(this.#streamsWith(stream).some((other) => other !== stream && !readable?.has(other)));
    return () => this.#readers.delete(reader);
  }

  /** Whether a call uses the token of one stream or prefix. */
  isOwn(context: ContextValues | undefined): boolean {
    return this.of(context).token !== this.#shared;
  }

  /** For the transport to a node: the token that `wrap` has chosen for a call. */
  of(context: ContextValues | undefined): CallToken {
    const token = this.#latest ?? this.#shared;
    return (context && this.#calls.get(context)) ?? { token, bearer: () => token.forCall() };
  }

  /**
   * Returns a transport that chooses each call's token, and repeats a denied call once with a new one.
   * @param fixed Applies to all calls, whichever streams they name.
   */
  wrap(transport: Transport, fixed?: TokenRequest): Transport {
    if (typeof this.#source !== "function") return transport;
    return {
      unary: (method, signal, timeoutMs, header, input, given) => {
        const request = fixed ?? requestOf(method, input);
        const isFirstPage = method.name === "ListStreams" && !Reflect.get(input, "pageToken");
        // A cached scope lacks the streams that the user has joined since.
        if (!fixed && isFirstPage && this.for(request).hasScope) this.#add(request);
        const { response, again } = this.#call(request, given, (context) =>
          transport.unary(method, signal, timeoutMs, header, input, context),
        );
        return response.catch(again);
      },
      stream: async (method, signal, timeoutMs, header, input, given) => {
        const requests = input[Symbol.asyncIterator]();
        const first = requests.next();
        const { value = {} } = await first;
        const hasOneRequest = method.methodKind === "server_streaming";
        const request = fixed ?? requestOf(method, value);
        const { response, again } = this.#call(request, given, (context) => {
          const messages = hasOneRequest ? once(value) : resumed(first, requests);
          return transport.stream(method, signal, timeoutMs, header, messages, context);
        });
        // After a denial, pipelined appends and the readers of a shared tail continue with calls of their own.
        if (!hasOneRequest || (fixed?.prefix === undefined && value.streams?.length > 1)) return await response;
        const opened = await response.catch(again);
        const token = this.for(request);
        async function* messages() {
          let hasBegun = false;
          try {
            for await (const message of opened.message) {
              hasBegun = true;
              token.refresh();
              yield message;
            }
          } catch (error) {
            if (hasBegun) throw error;
            yield* (await again(error)).message;
          }
        }
        return { ...opened, message: messages() };
      },
    };
  }

  /** Sends a call. `again` repeats it after its first denial, and rethrows any other error. */
  #call<T>(request: TokenRequest, given: ContextValues | undefined, send: (context: ContextValues) => Promise<T>) {
    let token = this.for(request);
    let sent: string | undefined;
    let isRepeated = false;
    const sendWith = (bearer: () => Promise<string>) => {
      // A copy, because the context identifies this try, and the caller may use its own for several calls.
      const context = { ...(given ?? createContextValues()) };
      this.#latest ??= token;
      this.#calls.set(context, {
        get token() {
          return token;
        },
        bearer: async () => {
          sent = await bearer();
          this.#latest = token;
          return sent;
        },
      });
      return send(context);
    };
    const first = async () => {
      const text = await token.forCall();
      if (request.prefix === undefined || token !== this.#shared || !token.hasScope) return text;
      // The shared token has turned out to have a scope.
      token = this.for(request);
      return await token.forCall();
    };
    const again = (error: unknown) => {
      const { reason, detail } = toRequestError(error);
      if (isRepeated || reason !== "DENIED" || detail?.fate === Fate.UNKNOWN) throw error;
      isRepeated = true;
      const [denied, used] = [sent, token];
      // Calls that are denied together share one new token.
      token = this.for(request) === used ? this.#add(request) : this.for(request);
      return sendWith(async () => {
        try {
          const text = await token.forCall();
          if (text === denied) throw error;
          return text;
        } catch (failure) {
          // There is no better token, and the old one may still allow other operations.
          this.#own.set(keyOf(request), used === this.#shared ? undefined : used);
          throw failure;
        }
      });
    };
    return { response: sendWith(first), again };
  }

  /** Divides the followed streams into groups, and returns the group of this one. */
  #streamsWith(stream: string): string[] {
    const all = [...new Set([...this.#readers].map((reader) => reader.stream)).add(stream)];
    const start = Math.floor(all.indexOf(stream) / requestStreamsMax) * requestStreamsMax;
    return all.slice(start, start + requestStreamsMax);
  }

  #add(request: TokenRequest): Token {
    const source = this.#source;
    const { stream } = request;
    const current = () => (stream ? { stream, streams: this.#streamsWith(stream) } : request);
    const token = new Token(typeof source === "function" && keyOf(request) ? () => source(current()) : source);
    this.#own.set(keyOf(request), token);
    return token;
  }
}

function keyOf({ stream = "", prefix }: TokenRequest): string {
  return prefix === undefined ? stream : `${prefix}*`;
}

function requestOf(method: DescMethod, input: object): TokenRequest {
  const { streams, name, prefix = "", stream = streams?.[0]?.stream }: Named = input;
  if (method.input.field["prefix"]) return { prefix };
  const named = method.parent.name === "StreamService" ? name : stream;
  return named ? { stream: named } : {};
}
