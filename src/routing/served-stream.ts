/**
 * Serves a request for a stream, either locally or by forwarding it to another node. The request is forwarded as a
 * serialized protobuf message, and the response comes back unchanged.
 * @module
 */

import { clone, type DescMessage, fromBinary, type MessageShape, toBinary } from "@bufbuild/protobuf";
import type { LocalRequest, Stream } from "../stream/types.ts";
import { fromPosition } from "../wire/position.ts";
import { pathOf, type UnaryMethod } from "./peers.ts";
import { beingDeleted } from "./rejections.ts";

/**
 * A stream as operations use it, whether it is a `Stream` of a standalone node or a `ClusterStream`. The methods that
 * only a local log has are reached through `atLeader` and `atHolder`.
 */
export interface ServedStream
  extends Omit<
    Stream,
    | "fence"
    | "leadingTerm"
    | "keepAlive"
    | "change"
    | "trim"
    | "update"
    | "describe"
    | "extent"
    | "readLog"
    | "readPage"
    | "setSnapshot"
    | "readSnapshot"
  > {
  /** The end that this node has seen in other copies than its current one. Absent on a standalone node. */
  readonly seenOffset?: number;
  /** Known even if no replica responds. Absent on a standalone node. */
  readonly createdMicros?: number;
  /** Like `highWatermark`, but never an end from before a loss of records. Absent on a standalone node. */
  readonly certainOffset?: number;
  /** Whether other nodes serve the reads. `settings` may then be those of the creation. Absent on a standalone node. */
  readonly isRemote?: boolean;
  /** Whether an append would be forwarded now. Absent on a standalone node. */
  readonly isLedElsewhere?: boolean;
  /** The deletion is recorded, but not complete: only reads are served. Absent on a standalone node. */
  readonly isDeleting?: boolean;
  /** Asks a node with a copy for the settings, unless it has just done so. Absent on a standalone node. */
  fetchSettings?(maxAgeMs?: number): Promise<Stream["settings"]>;
  /** Whether this node would not learn of new records now. Absent on a standalone node. */
  isStale?(): boolean;
  /** Whether the next records are expected soon, so that a pause is worth a probe. Absent on a standalone node. */
  readonly isLive?: boolean;
  /** Serves a request at the stream's leader. @throws {TailraceError} */
  atLeader<T>(request: LeaderRequest<T>): Promise<T>;
  /** Serves a request at a node that has a copy of the stream, preferably at this node. @throws {TailraceError} */
  atHolder<T>(request: StreamRequest<T>): Promise<T>;
}

/** For a request that builds on the stream without changing its log, which `atLeader` would reject. */
export function checkNotDeleting({ name, isDeleting }: ServedStream): void {
  if (isDeleting) throw beingDeleted(name);
}

/** A request that any node with a copy of the stream can serve. */
export interface StreamRequest<T> extends LocalRequest<T> {
  /** Completes `Cannot ... "NAME"` in errors, such as `append to stream`. */
  readonly verb: string;
  /** Forwards the request to another node. */
  readonly there: ForwardedRequest<T>;
}

/** A request that only the leader of the stream can serve. */
export interface LeaderRequest<T> extends StreamRequest<T> {
  /** Whether the request is idempotent, so that it can be retried after an unknown outcome. */
  readonly repeats: boolean;
  /** Whether the client can always retry it, like a read. */
  readonly isRead?: boolean;
  /** Whether it changes stored data. By default, all requests do except those with `isRead`. */
  readonly isChange?: boolean;
  /**
   * Tried on this node's copy while no leader is known, so that a dormant group needn't elect one. Resolves with
   * undefined if the request needs the leader.
   */
  readonly withoutLeader?: (stream: Stream) => Promise<T | undefined>;
}

/** A unary RPC to another node. */
export interface ForwardedRequest<T> {
  /** `/package.Service/Method`. */
  readonly path: string;
  /** Serializes the request with the stream's id, so that a retry can't reach a later stream of the same name. */
  readonly message: (streamId: number) => Uint8Array;
  /** Decodes the response. */
  readonly answer: (response: Uint8Array) => T;
}

/** Prepares a decoded request for forwarding to a node of the stream that it names. */
export function forwarded<I extends DescMessage, O extends DescMessage>(
  method: UnaryMethod<I, O>,
  request: MessageShape<I> & { readonly streamId?: bigint | undefined },
): ForwardedRequest<MessageShape<O>> {
  const { input } = method;
  const message = (streamId: number) =>
    toBinary(input, Object.assign(clone(input, request), { streamId: fromPosition(streamId) }));
  return { ...forwardedUnchanged(method, request), message };
}

/** Like `forwarded`, but doesn't set the stream's id: for requests that the leader of `_consumers` serves. */
export function forwardedUnchanged<I extends DescMessage, O extends DescMessage>(
  method: UnaryMethod<I, O>,
  request: MessageShape<I>,
): ForwardedRequest<MessageShape<O>> {
  return {
    path: pathOf(method),
    message: () => toBinary(method.input, request),
    answer: (response) => fromBinary(method.output, response),
  };
}
