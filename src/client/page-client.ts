/// <reference lib="esnext.disposable" preserve="true" />

import type { Transport } from "@connectrpc/connect";
import { isLoopback } from "../base/loopback.ts";
import { RecentValues } from "../base/recent-values.ts";
import { Outbox, type PipelinedSender } from "./append/outbox.ts";
import { checkWhole } from "./common/arguments.ts";
import { createClient, type NodeClient } from "./common/client.ts";
import { bytes, type Codec } from "./common/codec.ts";
import { checkOpen } from "./common/errors.ts";
import { pause, stopMaxMs } from "./common/retry.ts";
import { checkApis } from "./common/runtime.ts";
import { PendingWork, SharedAbort } from "./common/sharing.ts";
import type { TokenRequest, TokenSource } from "./common/token.ts";
import { type ListOptions, listPage, type StreamList } from "./list.ts";
import { SharedTails } from "./read/shared-tails.ts";
import { type StreamOptions, settingsOf } from "./settings.ts";
import { PageStream, type StreamContext } from "./stream.ts";
import { withBearer } from "./transport/bearer.ts";
import { ClusterTransport } from "./transport/cluster-transport.ts";
import { type Connection, observed } from "./transport/connection.ts";
import { withDetours } from "./transport/detour.ts";
import { createFetchTransport } from "./transport/fetch-transport.ts";
import { guarded } from "./transport/guards.ts";
import { nearest, type Picker } from "./transport/picker.ts";
import { clusterNodes, isPage, type Resolver } from "./transport/resolver.ts";
import { Tokens } from "./transport/tokens.ts";

export type Address = string | URL;

/**
 * Maximum number of idle outboxes to keep. An outbox queues the appends to one stream, and is never evicted while it
 * has a pending append.
 */
const outboxesMax = 1_000;

export interface ConnectOptions {
  /** An access token, a JWT, or a function that returns one. See `TokenSource`. */
  readonly token?: TokenSource | undefined;
  /**
   * Replaces `fetch`. Pass `http2()` from `tailrace/client/http2` for more throughput or a client certificate, or
   * `grpc()` from `tailrace/client/grpc` to speak gRPC.
   */
  readonly http?: Http | undefined;
  /**
   * A custom transport, such as one from `@connectrpc/connect-web`. It replaces `http`, and gets `token` as a header.
   * Pass a function to create one transport for each node's address. If you pass a transport itself, all calls go to
   * its address. Give `connect()` that address too: it decides whether the token may be sent.
   */
  readonly transport?: Transport | ((address: string) => Transport) | undefined;
  /** Retry for the usual minute even if no node has ever answered. By default, that counts as a wrong address after 5 s. */
  readonly waitForNode?: boolean | undefined;
  /** Region of the client. Reads prefer nodes in this region. Default: the region of the fastest node. */
  readonly region?: string | undefined;
  /** Discovers the nodes. Default: `clusterNodes`. */
  readonly resolver?: Resolver | undefined;
  /**
   * Chooses the node for each append and read. With "configured", all calls go to the first given address that is up,
   * and discovered nodes are only a fallback.
   */
  readonly picker?: Picker | "configured" | undefined;
  /** Called when `connection.state` changes, at the first failure already. */
  readonly onConnection?: ((connection: Connection) => void) | undefined;
}

/**
 * The result of `http2()` or `grpc()`. Its members are internal. They are passed in instead of imported, so that browser
 * bundles don't include their code.
 */
export interface Http {
  readonly transportTo: (address: string, tokens: Tokens | undefined) => Transport;
  readonly pipeline: PipelinedSender;
}

/** A client of a node or cluster, without the code for consumer groups and prefixes. */
export class PageClient {
  /** The services of the node, for RPCs that have no method in this class. */
  readonly services: NodeClient;
  readonly #tokens: Tokens | undefined;
  readonly #servicesFor: (request?: TokenRequest) => NodeClient;
  readonly #pipeline: PipelinedSender | undefined;
  readonly #tails: SharedTails | undefined;
  #connection: Connection = { state: "connecting" };
  /** @internal */
  readonly closed: SharedAbort = new SharedAbort();
  /** @internal */
  protected readonly committing: PendingWork = new PendingWork();
  /** The answers of chats, until they are in their histories. @internal */
  readonly answering: PendingWork = new PendingWork();
  readonly #closing = new SharedAbort();
  readonly #working = new PendingWork();
  readonly #appending = new PendingWork();
  readonly #outboxes = new RecentValues<Outbox>(outboxesMax, ({ calls }) => !calls.isEmpty);

  /** @throws {TypeError} The runtime lacks an API, or the connection would expose the token to others on the network. */
  constructor(address: Address | readonly Address[], options: ConnectOptions = {}) {
    checkApis("connect", ["AbortSignal.any", "AbortSignal.timeout", "URL.canParse", "crypto.getRandomValues"]);
    const { http, transport, region, resolver = clusterNodes, picker = nearest(region) } = options;
    const tokens = options.token === undefined ? undefined : new Tokens(options.token);
    this.#tokens = tokens;
    this.#pipeline = transport === undefined ? http?.pipeline : undefined;
    const transportOf = (baseUrl: string) =>
      typeof transport === "function"
        ? withBearer(transport(baseUrl), tokens)
        : withDetours(
            http?.transportTo(baseUrl, tokens) ?? createFetchTransport({ baseUrl, tokens }),
            (context) => tokens?.of(context).token,
          );
    const addresses = [address].flat().map(String);
    const wrong = addresses.find((each) => !isHttp(each));
    if (wrong !== undefined) throw new TypeError(`"${wrong}" is not a URL that starts with http:// or https://`);
    const exposed = addresses.find((each) => tokens !== undefined && !isPrivate(each));
    if (exposed !== undefined) {
      throw new TypeError(`Cannot send the token to ${exposed}: without TLS, others on the network can read it`);
    }
    const protocols = addresses.map((each) => new URL(each).protocol);
    // On a public web page, skip discovered addresses in the local network: the browser would ask for permission.
    const isPublicPage = isPage() && !addresses.some(isLocal);
    const mayCall = (found: string) =>
      isHttp(found) &&
      protocols.includes(new URL(found).protocol) &&
      (tokens === undefined || isPrivate(found)) &&
      !(isPublicPage && isLocal(found));
    const closed = this.closed;
    const routed =
      typeof transport === "object"
        ? withBearer(transport, tokens)
        : new ClusterTransport({
            addresses,
            transportOf,
            mayCall,
            resolver,
            picker,
            closed,
            judgesFirstContact: !transport && !options.waitForNode,
          });
    const report = (connection: Connection) => {
      const isChange = connection.state !== this.#connection.state;
      this.#connection = connection;
      // An error of the listener must not fail the call that has caused the change.
      if (isChange) Promise.resolve(connection).then(options.onConnection).catch(console.error);
    };
    const reporting = observed(guarded(routed, addresses.join()), report, tokens);
    this.#servicesFor = (request) => createClient(tokens?.wrap(reporting, request) ?? reporting);
    this.services = this.#servicesFor();
    const groupOf = (stream: string) => (routed instanceof ClusterTransport ? routed.tailGroupOf(stream) : "");
    this.#tails = isPage() ? new SharedTails(this.#servicesFor, tokens, groupOf) : undefined;
  }

  /** Whether calls get through, judging by the latest one. */
  get connection(): Connection {
    return this.#connection;
  }

  /** Returns a handle for a stream. If the stream doesn't exist, the first append or `create()` creates it. */
  stream<In, Out>(name: string, options: StreamOptions & { readonly codec: Codec<In, Out> }): PageStream<In, Out>;
  stream(name: string, options?: StreamOptions): PageStream<Uint8Array>;
  stream(
    name: string,
    options: StreamOptions & { readonly codec?: Codec<never, unknown> } = {},
  ): PageStream<never, unknown> {
    return new PageStream(this.contextOf(name, options));
  }

  /**
   * Returns one page of the streams whose names begin with the prefix, and that the caller may view.
   * @throws {RequestError}
   */
  async list(prefix = "", options: ListOptions = {}): Promise<StreamList> {
    checkOpen(this.closed, `list "${prefix}"`);
    const { signal, stop } = this.closed.listen(options.signal);
    return await listPage(this.services, prefix, { ...options, signal }).finally(stop);
  }

  /** The services, with the prefix's token for all calls. @internal */
  servicesOf(prefix: string): NodeClient {
    return this.#tokens ? this.#servicesFor({ prefix }) : this.services;
  }

  /** @internal */
  protected contextOf(
    name: string,
    options: StreamOptions & { readonly codec?: Codec<never, unknown> },
  ): StreamContext<never, unknown> {
    const { codec = bytes } = options;
    if ("~standard" in codec) throw new TypeError("A validator is not a codec: pass json(validator)");
    const [client, closed, tokens, tails] = [this.services, this.closed, this.#tokens, this.#tails];
    const [appending, committing, pipeline] = [this.#appending, this.committing, this.#pipeline];
    const outbox = () => {
      const kept = this.#outboxes.get(name) ?? new Outbox({ client, stream: name, closed, tokens, pipeline });
      this.#outboxes.set(name, kept);
      return kept;
    };
    const settings = settingsOf(options);
    return {
      client,
      name,
      codec,
      tokens,
      tails,
      settings,
      appending,
      closing: this.#closing,
      working: this.#working,
      committing,
      closed,
      outbox,
    };
  }

  /**
   * Stops the workers, and waits for their handlers and for the answers of `handleChat`, which may still append. Then
   * waits for pending appends, ends all reads, and commits their cursors. Appends that are still pending at the
   * deadline are rejected.
   * @param options.timeoutMs A deadline for all of this. Without it, each worker has its `stopTimeoutMs`, and answers
   *   have 10 s. Appends and commits are given up after 10 s each if the client is offline.
   */
  async close({ timeoutMs }: { readonly timeoutMs?: number | undefined } = {}): Promise<void> {
    if (timeoutMs !== undefined) checkWhole(timeoutMs, "timeoutMs", { max: 2 ** 31 - 1 });
    const done = new AbortController();
    const deadline = timeoutMs === undefined ? undefined : pause(timeoutMs, done.signal);
    const wait = async (pending: PendingWork) => {
      const ended = pending.ended();
      do await Promise.race([ended, deadline ?? pause(stopMaxMs, done.signal)]);
      while (!pending.isEmpty && !deadline && (pending === this.#working || this.#connection.state === "online"));
    };
    this.#closing.abort();
    if (!this.answering.isEmpty)
      await Promise.race([this.answering.ended(), deadline ?? pause(stopMaxMs, done.signal)]);
    if (!this.#working.isEmpty) await wait(this.#working);
    await wait(this.#appending);
    this.closed.abort();
    for (const outbox of this.#outboxes.values()) outbox.abandon();
    // A failed commit is reported to its reader, so `close` ignores it.
    await Promise.all([this.#working.ended(), wait(this.committing)]);
    done.abort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

function isHttp(address: string): boolean {
  return /^https?:\/\//i.test(address) && URL.canParse(address);
}

/** Whether traffic to this address is safe from eavesdropping, because it uses TLS or loopback. */
function isPrivate(address: string): boolean {
  const { protocol, hostname } = new URL(address);
  return protocol === "https:" || isLoopback(hostname);
}

/** Whether an address belongs to this machine or a private network. Names are not resolved. */
function isLocal(address: string): boolean {
  const { hostname } = new URL(address);
  return isLoopback(hostname) || /^(10|169\.254|172\.(1[6-9]|2\d|3[01])|192\.168)\.|^\[f[cde]/.test(hostname);
}
