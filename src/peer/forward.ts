/**
 * Forwards client requests to other nodes, which serve the public API on their peer ports. Forwarding uses its own
 * connections, so that client data doesn't delay replication. Each call names this node, and is never forwarded again.
 * @module
 */

import { setNewest } from "../base/bounded-map.ts";
import type { Clock } from "../host/clock.ts";
import type { NodeAddress } from "../model/errors.ts";
import { stampHeader } from "../model/stamp.ts";
import { rpcSystems, type Span } from "../model/trace.ts";
import {
  forwardedCallerHeader,
  forwardedForHeader,
  forwardedHeader,
  forwardedIdHeader,
  forwardedSampledHeader,
  unlessForksHeader,
  writerAtHeader,
} from "../protocol/forwarded-headers.ts";
import {
  type ForwardedRequester,
  type PeerAppendStream,
  type PeerCallOptions,
  type Peers,
  pathOf,
  type StreamRef,
  UnreachableError,
} from "../routing/peers.ts";
import { LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { ForwardedAppendStream } from "./forwarded-append-stream.ts";
import { forwardedError } from "./forwarded-errors.ts";
import { PeerClient, type PeerConnection } from "./peer-client.ts";

export interface ForwardOptions {
  readonly clusterId: string;
  /** This node's id. */
  readonly node: string;
  /** URL of a node's peer port. Undefined if it isn't known. */
  readonly addressOf: (node: string) => string | undefined;
  /** URL of a node's API port. Empty if it isn't known. */
  readonly apiUrlOf: (node: string) => string;
  readonly connect: (address: string, node: string) => PeerConnection;
  readonly clock: Clock;
  /** Timeout for each response to pipelined appends. */
  readonly answerMaxMs: number;
}

/** Limit for cached connections, because nodes come and go. The least recently used connection is closed first. */
const connectionsMax = 256;

export class Forward implements Peers {
  readonly self: string;
  readonly clusterId: string;
  readonly #options: ForwardOptions;
  /** By node and address. */
  readonly #clients = new Map<string, PeerClient>();
  #isClosed = false;

  constructor(options: ForwardOptions) {
    this.self = options.node;
    this.clusterId = options.clusterId;
    this.#options = options;
  }

  /** Closes all connections, and opens no more. */
  close(): void {
    this.#isClosed = true;
    for (const client of this.#clients.values()) client.close();
    this.#clients.clear();
  }

  addressOf(nodeId: string): NodeAddress {
    return { nodeId, url: this.#options.apiUrlOf(nodeId) };
  }

  async call(
    node: string,
    path: string,
    message: Uint8Array,
    { requester, timeoutMs, signal, stamp }: PeerCallOptions,
  ): Promise<Uint8Array> {
    const client = this.#clientOf(node);
    if (client === undefined) throw new UnreachableError(`node ${node} has no known address`);
    if (timeoutMs <= 0) throw new UnreachableError(`the deadline passed before the request was sent to node ${node}`);
    const span = requester.span?.forward(node, path);
    span?.set(rpcSystems.connect);
    const options = { timeoutMs: Math.ceil(timeoutMs), signal, headers: this.#headersFor(requester, span, stamp) };
    try {
      const response = await client.unary(path, message, options);
      span?.end();
      return response;
    } catch (error) {
      span?.end(error);
      throw forwardedError(error);
    }
  }

  openAppendStream(node: string, stream: StreamRef, requester: ForwardedRequester): PeerAppendStream {
    const { clock, answerMaxMs } = this.#options;
    const client = this.#clientOf(node);
    const { remainingMs = Number.POSITIVE_INFINITY } = requester;
    if (client === undefined || remainingMs <= 0) return unopenedStream;
    const span = requester.span?.forward(node, pathOf(LogService.method.appendStream));
    span?.set(rpcSystems.connect);
    return new ForwardedAppendStream({
      span,
      client,
      headers: this.#headersFor(requester, span),
      timeoutMs: remainingMs,
      stream: { stream: stream.name, streamId: fromPosition(stream.id) },
      clock,
      answerMaxMs,
    });
  }

  #headersFor(
    { address, identity, trace, requestId, wishes }: ForwardedRequester,
    span: Span | undefined,
    stamp?: string,
  ): Readonly<Record<string, string>> {
    return {
      ...trace,
      ...(span && { traceparent: span.traceparent, [forwardedSampledHeader]: "1" }),
      ...(requestId === undefined ? undefined : { [forwardedIdHeader]: requestId }),
      ...(wishes?.writerAt && { [writerAtHeader]: wishes.writerAt }),
      ...(wishes?.unlessForks && { [unlessForksHeader]: "1" }),
      ...(stamp === undefined ? undefined : { [stampHeader]: stamp }),
      [forwardedHeader]: this.self,
      [forwardedForHeader]: address,
      ...(identity === undefined ? {} : { [forwardedCallerHeader]: identity }),
    };
  }

  #clientOf(node: string): PeerClient | undefined {
    const address = this.#options.addressOf(node);
    if (address === undefined || this.#isClosed) return undefined;
    const key = `${node} ${address}`;
    const client = this.#clients.get(key) ?? new PeerClient(this.#options.connect(address, node), this.#options.clock);
    setNewest(this.#clients, key, client, connectionsMax)?.close();
    return client;
  }
}

/** Used when the node's address is unknown, or the deadline has passed. */
const unopenedStream: PeerAppendStream = {
  isOpen: false,
  append: () => Promise.reject(new UnreachableError("the call was not made")),
  end() {},
  abandon() {},
};
