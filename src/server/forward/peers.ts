/**
 * Calls to the other nodes of the cluster. Their errors are thrown as if this node had made them. Two more errors say that there was
 * no answer.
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
import type { NodeAddress } from "../../base/errors.ts";
import type { AppendAnswer, AppendOptions, Client, ReadRequest, ReadResult, Start } from "../../stream/types.ts";
import type { ReadRequest as ReadMessage } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { nodeIdentity } from "../auth/caller.ts";

/** Nothing of the request has left this node. */
export class UnreachableError extends Error {
  override readonly name = "UnreachableError";
}

/** No answer came in time: the outcome of the request is unknown. */
export class LostError extends Error {
  override readonly name = "LostError";
}

/** The client of requests that this node makes itself. They have no deadline. */
export const itself: Client = { address: "", identity: nodeIdentity };

/** The client of a forwarded request, and how long to wait for the answer. */
export interface Patience {
  readonly client: ForwardedClient;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Whom the other node serves. */
export type ForwardedClient = Pick<Client, "address" | "identity" | "trace" | "requestId" | "span" | "remainingMs">;

/** A stream, by the id that its name must still have. */
export interface StreamRef {
  readonly name: string;
  readonly id: number;
}

/** A read that another node may serve. */
export interface ServedRead extends ReadRequest {
  /** The client's request, if the response of that node goes to the client unchanged. A larger response is decoded. */
  readonly forClient?: { readonly request: ReadMessage; readonly responseMaxBytes: number };
}

export interface ServedReadResult extends ReadResult {
  /** A serialized ReadResponse for the client. It has the batches, and `batches` is empty. */
  readonly response?: Uint8Array;
}

/** A read at another node. */
export interface PeerRead extends Omit<ServedRead, "startOffset"> {
  readonly start: Start;
  /** The node must have everything below this offset. */
  readonly atLeastOffset?: number;
  /** How long it may take to get that. */
  readonly waitMs?: number;
  readonly linearizable?: boolean;
}

export interface PeerReadAnswer extends ServedReadResult {
  readonly logStart: number;
  readonly highWatermark: number;
  readonly lagMs: number | undefined;
}

/** Appends through one AppendStream call to another node. They are stored in order, and none behind one that was rejected. */
export interface PeerSeries {
  /** False once it failed or was ended: further appends are not sent. */
  readonly isOpen: boolean;
  append(payload: Uint8Array, options: Omit<AppendOptions, "pipeline">): Promise<AppendAnswer>;
  /** Ends the call once all appends are answered. */
  end(): void;
  /** Stops waiting for answers. */
  abandon(): void;
}

/**
 * Each call is one request to one node, which never forwards it.
 * @throws {UnreachableError | LostError} @throws {TailraceError} The error of that node.
 */
export interface Peers {
  /** The name of this node. */
  readonly self: string;
  readonly clusterId: string;
  /** The address of a node for clients. */
  addressOf(node: string): NodeAddress;
  /** A unary RPC from bytes to bytes. @param path `/package.Service/Method`. @param message Serialized, as the response is. */
  call(node: string, path: string, message: Uint8Array, patience: Patience): Promise<Uint8Array>;
  /** Waits for each answer `forward_max_ms` at most. */
  openSeries(node: string, stream: StreamRef, client: ForwardedClient): PeerSeries;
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

/** Calls a unary RPC of another node with messages. Throws as `Peers.call` does. */
export async function callPeer<I extends DescMessage, O extends DescMessage>(
  peers: Pick<Peers, "call">,
  node: string,
  method: UnaryMethod<I, O>,
  request: MessageInitShape<I>,
  patience: Patience,
): Promise<MessageShape<O>> {
  const { input, output } = method;
  const message = toBinary(input, create(input, request));
  return fromBinary(output, await peers.call(node, pathOf(method), message, patience));
}
