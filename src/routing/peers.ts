/**
 * Calls to the other nodes of the cluster. An error that another node returns is thrown as if it had occurred on this
 * node. `UnreachableError` and `NoResponseError` mean that there was no response.
 * @module
 */

import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { nodeIdentity } from "../access/caller.ts";
import type { CloseReason } from "../model/close-reason.ts";
import type { NodeAddress } from "../model/errors.ts";
import type { AppendOptions, AppendResult, ReadRequest, ReadResult, Requester, Start } from "../stream/types.ts";
import type { ReadRequest as ReadMessage } from "../wire/gen/tailrace/v1/log_pb.ts";

/** No part of the request was sent. */
export class UnreachableError extends Error {
  override readonly name = "UnreachableError";
}

/** No response arrived in time, so the outcome of the request is unknown. */
export class NoResponseError extends Error {
  override readonly name = "NoResponseError";
}

/** The `Requester` for requests that this node makes on its own behalf. Such requests have no deadline. */
export const itself: Requester = { address: "", identity: nodeIdentity };

/** The client of a forwarded request, and how long to wait for the response. */
export interface PeerCallOptions {
  readonly requester: ForwardedRequester;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  /** See `Stamps`. */
  readonly stamp?: string | undefined;
}

/** The client on whose behalf another node serves a request. */
export type ForwardedRequester = Pick<
  Requester,
  "address" | "identity" | "trace" | "requestId" | "span" | "wishes" | "remainingMs"
>;

/** A stream's name, and the id that it must still have. */
export interface StreamRef {
  readonly name: string;
  readonly id: number;
}

/** A read that another node may serve. */
export interface ServedRead extends ReadRequest {
  /**
   * Set if the other node's response can be passed on to the client without decoding. `request` is the client's
   * original request. A response larger than `responseMaxBytes` is decoded anyway.
   */
  readonly forClient?: { readonly request: ReadMessage; readonly responseMaxBytes: number };
  /** Asks the other node for `ServedReadResult.digest`. */
  readonly wantsDigest?: true;
}

export interface ServedReadResult extends ReadResult {
  /** A serialized ReadResponse for the client. If it is present, it holds the batches and `batches` is empty. */
  readonly response?: Uint8Array;
  /** The digest of `nextOffset`, if the other node has checked the client's `previous_digest`, or for `wantsDigest`. */
  readonly digest?: Uint8Array | undefined;
  /** The other node could not find the digest of the start. */
  readonly unchecked?: true;
}

/** A read at another node. */
export interface PeerRead extends Omit<ServedRead, "startOffset"> {
  readonly start: Start;
  /** The other node must have all records below this offset before it responds. */
  readonly atLeastOffset?: number;
  /** How long the node may wait to reach `atLeastOffset`. */
  readonly waitMs?: number;
  readonly linearizable?: boolean;
}

export interface PeerReadResponse extends ServedReadResult {
  readonly logStart: number;
  readonly highWatermark: number;
  readonly lagMs: number | undefined;
  /** Set if the stream is closed, and the response has reached its end. */
  readonly closeReason?: CloseReason;
  /** The responding node has lost contact with the leader. */
  readonly stale?: true;
}

/** One AppendStream call to another node. Its appends are stored in order, up to the first one that is rejected. */
export interface PeerAppendStream {
  /** False once the call has failed or was ended. Further appends are not sent. */
  readonly isOpen: boolean;
  append(payload: Uint8Array, options: Omit<AppendOptions, "pipeline">): Promise<AppendResult>;
  /** Ends the call once all appends are answered. */
  end(): void;
  /** Stops waiting for responses. */
  abandon(): void;
}

/**
 * Each call sends one request to one node. That node never forwards the request.
 * @throws {UnreachableError | NoResponseError} if there is no response.
 * @throws {TailraceError} if that node rejects the request.
 */
export interface Peers {
  /** This node's id. */
  readonly self: string;
  readonly clusterId: string;
  /** The address at which clients can reach a node. */
  addressOf(node: string): NodeAddress;
  /** A unary RPC with a serialized request and response. @param path `/package.Service/Method`. */
  call(node: string, path: string, message: Uint8Array, callOptions: PeerCallOptions): Promise<Uint8Array>;
  /** The timeout for each response is `forward_max_ms`. */
  openAppendStream(node: string, stream: StreamRef, requester: ForwardedRequester): PeerAppendStream;
}

/** A unary method, as generated code describes it. */
export interface UnaryMethod<I extends DescMessage, O extends DescMessage> {
  readonly name: string;
  readonly parent: { readonly typeName: string };
  readonly input: I;
  readonly output: O;
}

/** `/package.Service/Method`. */
export function pathOf({ name, parent }: Pick<UnaryMethod<DescMessage, DescMessage>, "name" | "parent">): string {
  return `/${parent.typeName}/${name}`;
}

/** Like `Peers.call`, but encodes the request and decodes the response. */
export async function callPeer<I extends DescMessage, O extends DescMessage>(
  peers: Pick<Peers, "call">,
  node: string,
  method: UnaryMethod<I, O>,
  request: MessageInitShape<I>,
  callOptions: PeerCallOptions,
): Promise<MessageShape<O>> {
  const { input, output } = method;
  const message = toBinary(input, create(input, request));
  return fromBinary(output, await peers.call(node, pathOf(method), message, callOptions));
}
