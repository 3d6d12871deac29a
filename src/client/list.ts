/**
 * Lists streams, and notices if an older node has ignored the order.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { type ListStreamsResponse, StreamOrder, StreamState } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { checkWhole } from "./common/arguments.ts";
import type { NodeClient } from "./common/client.ts";
import { RequestError } from "./common/errors.ts";
import { responseMaxMs, whenAnswered } from "./common/retry.ts";
import { descriptionOf, type StreamDescription } from "./settings.ts";

export interface ListOptions {
  /** "name" (the default) is the byte order of the names. "newest" begins with the stream that was created last. */
  readonly order?: "name" | "newest" | undefined;
  /** Maximum number of streams in the page: 1 to 1,000. Default: 100. */
  readonly limit?: number | undefined;
  /** `nextPageToken` of the previous page, which had the same prefix and order. */
  readonly pageToken?: string | undefined;
  /** Gives each stream a `preview` of up to this many bytes: at most 1,024. Default: 0, for none. */
  readonly previewBytes?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** A page of streams. */
export interface StreamList {
  readonly streams: ListedStream[];
  /** Undefined on the last page. */
  readonly nextPageToken: string | undefined;
  /** The node could not reach the cluster's leader, so the page may lack recent changes. */
  readonly stale: boolean;
}

export interface ListedStream extends StreamDescription {
  readonly name: string;
  /** No replica responds. Only `name`, `streamId`, `created` and `settings` are known. */
  readonly unavailable: boolean;
  /** The beginning of the last record's value. It may be absent although the stream has records: read the record then. */
  readonly preview?: Uint8Array;
}

export async function listPage(client: NodeClient, prefix: string, options: ListOptions): Promise<StreamList> {
  const { limit = 100, previewBytes = 0, signal } = options;
  const pageToken = options.pageToken ?? "";
  if (typeof prefix !== "string" || typeof pageToken !== "string") {
    throw new TypeError("The prefix and pageToken of a list must be strings");
  }
  checkWhole(limit, "limit", { min: 1, max: 1_000 });
  checkWhole(previewBytes, "previewBytes", { min: 0, max: 1_024 });
  const order = orderOf(options.order);
  const request = { prefix, order, pageSize: limit, pageToken, previewBytes };
  const call = { timeoutMs: responseMaxMs, ...(signal && { signal }) };
  const page = inOrder(order, await whenAnswered(() => client.streams.listStreams(request, call), signal));
  const streams = page.streams.map((stream) => ({
    name: stream.name,
    ...descriptionOf(stream),
    unavailable: stream.state === StreamState.UNAVAILABLE,
    ...(stream.preview && { preview: stream.preview }),
  }));
  return { streams, nextPageToken: page.nextPageToken || undefined, stale: page.stale === true };
}

/** The order by name is left unspecified, which nodes of all versions understand. @throws {RangeError} */
export function orderOf(order: ListOptions["order"] = "name"): StreamOrder {
  if (order === "name") return StreamOrder.UNSPECIFIED;
  if (order === "newest") return StreamOrder.NEWEST;
  throw new RangeError(`order is ${order}: it must be "name" or "newest"`);
}

/** Returns the page. @throws {RequestError} if the node has ignored the requested order. */
export function inOrder(order: StreamOrder, page: ListStreamsResponse): ListStreamsResponse {
  if (page.order === order) return page;
  const message = "Cannot list the newest streams first: the node is too old. Upgrade all nodes, or list by name";
  throw new RequestError("refused", Code.FailedPrecondition, message);
}
