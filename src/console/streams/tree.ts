/**
 * Loads the visible part of the tree of names: one page of the root, and the first rows of each open prefix. A load
 * makes at most `descentsMax + 1 + openMax` calls, one after another.
 * @module
 */
import { inOrder, orderOf } from "../../client/list.ts";
import type { ListStreamsResponse, Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { api } from "../core/api.ts";
import type { RequestOptions } from "../core/query.ts";
import { type Samples, sample } from "./rate.ts";

/** The part of the tree that the URL selects. */
export interface Place {
  readonly prefix: string;
  /** If not empty, the matching streams are listed without a tree. */
  readonly search: string;
  /** This order has no tree either. */
  readonly isNewestFirst: boolean;
  readonly pageToken: string;
  readonly open: readonly string[];
}

export interface Tree {
  readonly rows: readonly Row[];
  /** The prefix that the pages belong to: the place's own, or a longer one that all its streams have. */
  readonly prefix: string;
  readonly nextPageToken: string;
  readonly samples: Samples;
}

export type Row = {
  /** The name of the stream, or the prefix. */
  readonly path: string;
  /** The part of `path` that the rows above don't show. */
  readonly text: string;
  readonly depth: number;
} & (
  | { readonly kind: "stream"; readonly stream: Stream }
  | { readonly kind: "prefix"; readonly count: bigint; readonly isOpen: boolean }
  /** Ends an open prefix that has more rows than `openRowsMax`. */
  | { readonly kind: "more"; readonly count: bigint }
);

export const openMax = 8;
const pageRowsMax = 100;
const openRowsMax = 20;
/** How many levels are skipped because they hold nothing but one prefix. */
const descentsMax = 4;

export async function loadTree(place: Place, earlier: Tree | undefined, call: RequestOptions): Promise<Tree> {
  const { search: nameContains, isNewestFirst, pageToken } = place;
  const open = place.open.slice(-openMax);
  const order = orderOf(isNewestFirst ? "newest" : "name");
  const request = {
    nameContains,
    order,
    fold: nameContains === "" && !isNewestFirst,
    pageSize: pageRowsMax,
    pageToken,
  };
  const list = async (prefix: string) => inOrder(order, await api.streams.listStreams({ ...request, prefix }, call));

  async function rowsOf({ streams, prefixes }: ListStreamsResponse, parent: string, depth: number): Promise<Row[]> {
    const at = (path: string) => ({ path, text: path.slice(parent.lastIndexOf("/") + 1), depth });
    const groups = streams.map((stream): [Row, ...Row[]] => [{ kind: "stream", stream, ...at(stream.name) }]);
    for (const { prefix, streams: count } of prefixes) {
      const isOpen = open.includes(prefix);
      const below = isOpen ? await rowsBelow(prefix, count, depth + 1) : [];
      groups.push([{ kind: "prefix", count, isOpen, ...at(prefix) }, ...below]);
    }
    if (!isNewestFirst) groups.sort(([a], [b]) => (a.path < b.path ? -1 : 1));
    return groups.flat();
  }

  async function rowsBelow(prefix: string, count: bigint, depth: number): Promise<Row[]> {
    const page = await api.streams.listStreams({ prefix, fold: true, pageSize: openRowsMax }, call);
    const rows = await rowsOf(page, prefix, depth);
    return page.nextPageToken === "" ? rows : [...rows, { kind: "more", count, path: prefix, text: prefix, depth }];
  }

  let { prefix } = place;
  let page = await list(prefix);
  for (let descents = 0; descents < descentsMax && pageToken === ""; descents++) {
    const [only, second] = page.prefixes;
    if (only === undefined || second !== undefined || page.streams.length > 0) break;
    prefix = only.prefix;
    page = await list(prefix);
  }
  const rows = await rowsOf(page, place.prefix, 0);
  const streams = rows.flatMap((row) => (row.kind === "stream" ? [row.stream] : []));
  return { rows, prefix, nextPageToken: page.nextPageToken, samples: sample(streams, earlier?.samples) };
}
