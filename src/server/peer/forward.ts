/**
 * Calls that have other nodes serve requests: the public API on their peer ports. They have connections of their own, so that
 * clients' data doesn't delay replication. Each call names this node, and the other node never forwards it.
 * @module
 */

import type { NodeAddress } from "../../base/errors.ts";
import type { Span } from "../../base/trace.ts";
import type { Clock } from "../../host/clock.ts";
import { LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "../../wire/position.ts";
import {
  forwardedCallerHeader,
  forwardedForHeader,
  forwardedHeader,
  forwardedIdHeader,
  forwardedSampledHeader,
} from "../api/call.ts";
import {
  type ForwardedClient,
  type Patience,
  type PeerSeries,
  type Peers,
  pathOf,
  type StreamRef,
  UnreachableError,
} from "../forward/peers.ts";
import { grpcTimeoutHeader } from "../rpc/timeouts.ts";
import { ForwardSeries } from "./forward-series.ts";
import { forwardedError } from "./forwarded-errors.ts";
import type { PeerConnection } from "./peer-network.ts";
import { unaryBytes } from "./unary-call.ts";

export interface ForwardOptions {
  readonly clusterId: string;
  /** The name of this node. */
  readonly node: string;
  /** URL of a node's peer port. Undefined if it isn't known. */
  readonly addressOf: (node: string) => string | undefined;
  /** URL of a node for clients. Empty if it isn't known. */
  readonly apiUrlOf: (node: string) => string;
  /** Returns a connection to a node at an address. It opens with the first request, and again after it was lost. */
  readonly connect: (address: string, node: string) => PeerConnection;
  readonly clock: Clock;
  /** Longest wait for an answer within a series of appends, milliseconds. */
  readonly answerMaxMs: number;
  /** Whether an error of a connection means that nothing of the request was sent. */
  readonly neverLeft: (error: unknown) => boolean;
}

/** Connections that are kept. The least recently used one is closed first: nodes come and go with their addresses. */
const connectionsMax = 256;
/** Largest response: a read of one batch of 8 MiB, and the fields beside it. */
const answerMaxBytes = 16 << 20;
/** The header has 8 digits. Later deadlines are left to this node. */
const grpcTimeoutMaxMs = 99_999_999;

export class Forward implements Peers {
  readonly self: string;
  readonly clusterId: string;
  readonly #options: ForwardOptions;
  /** By node and address. */
  readonly #connections = new Map<string, PeerConnection>();
  #isClosed = false;

  constructor(options: ForwardOptions) {
    this.self = options.node;
    this.clusterId = options.clusterId;
    this.#options = options;
  }

  /** Closes all connections, and opens no more. */
  close(): void {
    this.#isClosed = true;
    for (const connection of this.#connections.values()) connection.close();
    this.#connections.clear();
  }

  addressOf(nodeId: string): NodeAddress {
    return { nodeId, url: this.#options.apiUrlOf(nodeId) };
  }

  async call(
    node: string,
    path: string,
    message: Uint8Array,
    { client, timeoutMs, signal }: Patience,
  ): Promise<Uint8Array> {
    const { clock, neverLeft } = this.#options;
    const connection = this.#connectionTo(node);
    // A request without time left fails like one to an unreachable node.
    if (connection === undefined || timeoutMs <= 0) throw new UnreachableError(`node ${node} has no known address`);
    const span = client.span?.forward(node, path);
    const options = {
      timeoutMs: Math.ceil(timeoutMs),
      signal,
      headers: this.#headersFor(client, span),
      clock,
      answerMaxBytes,
    };
    try {
      const response = await unaryBytes(connection, path, message, options);
      span?.end();
      return response;
    } catch (error) {
      span?.end(error);
      throw forwardedError(error, neverLeft);
    }
  }

  openSeries(node: string, stream: StreamRef, client: ForwardedClient): PeerSeries {
    const { clock, answerMaxMs, neverLeft } = this.#options;
    const connection = this.#connectionTo(node);
    const { remainingMs = Number.POSITIVE_INFINITY } = client;
    if (connection === undefined || remainingMs <= 0) return noSeries;
    const deadline = remainingMs > grpcTimeoutMaxMs ? {} : { [grpcTimeoutHeader]: `${Math.ceil(remainingMs)}m` };
    const span = client.span?.forward(node, pathOf(LogService.method.appendStream));
    return new ForwardSeries({
      span,
      connection,
      headers: Object.entries({ ...this.#headersFor(client, span), ...deadline }),
      stream: refOf(stream),
      clock,
      answerMaxMs,
      explain: (error) => forwardedError(error, neverLeft),
    });
  }

  #headersFor(
    { address, identity, trace, requestId }: ForwardedClient,
    span: Span | undefined,
  ): Readonly<Record<string, string>> {
    return {
      ...trace,
      ...(span && { traceparent: span.traceparent, [forwardedSampledHeader]: "1" }),
      ...(requestId === undefined ? undefined : { [forwardedIdHeader]: requestId }),
      [forwardedHeader]: this.self,
      [forwardedForHeader]: address,
      ...(identity === undefined ? {} : { [forwardedCallerHeader]: identity }),
    };
  }

  #connectionTo(node: string): PeerConnection | undefined {
    const address = this.#options.addressOf(node);
    if (address === undefined || this.#isClosed) return undefined;
    const key = `${node} ${address}`;
    const known = this.#connections.get(key);
    const connection = known ?? this.#options.connect(address, node);
    if (known !== undefined) this.#connections.delete(key);
    this.#connections.set(key, connection);
    const [oldest] = this.#connections;
    if (this.#connections.size > connectionsMax && oldest) {
      this.#connections.delete(oldest[0]);
      oldest[1].close();
    }
    return connection;
  }
}

/** For a node without a known address, or a call without time left. */
const noSeries: PeerSeries = {
  isOpen: false,
  append: () => Promise.reject(new UnreachableError("the call was not made")),
  end() {},
  abandon() {},
};

function refOf({ name, id }: StreamRef): { readonly stream: string; readonly streamId: bigint } {
  return { stream: name, streamId: fromPosition(id) };
}
