/**
 * Loads one page of cursors or groups. The API has no filter, so a search reads the list until its page is full.
 * @module
 */
import type { RequestOptions } from "../core/query.ts";
import type { Consumer, ConsumerKind } from "./consumer.ts";

const pageRowsMax = 50;

/** The largest page of the API. A cluster has at most `cursors_max` cursors, so a search takes at most ten. */
const searchPageSize = 1_000;

export interface PageRequest {
  readonly stream: string;
  readonly pageToken: string;
  /** A part of the consumer's name or of its stream's name, in any case. */
  readonly filter: string;
}

export async function loadPage<Item extends Consumer>(
  kind: ConsumerKind<Item>,
  { stream, pageToken: firstToken, filter }: PageRequest,
  call: RequestOptions,
): Promise<{ items: Item[]; nextPageToken: string }> {
  if (filter === "") return await kind.list({ stream, pageToken: firstToken, pageSize: pageRowsMax }, call);
  const part = filter.toLowerCase();
  const matches = (item: Item) => `${item.name}\n${stream ? "" : item.stream}`.toLowerCase().includes(part);
  const items: Item[] = [];
  let pageToken = firstToken;
  do {
    const page = await kind.list({ stream, pageToken, pageSize: searchPageSize }, call);
    for (const [at, item] of page.items.entries()) {
      if (!matches(item)) continue;
      if (items.length === pageRowsMax) {
        // Tokens are opaque. A page that ends before this item has the token that leads to it.
        if (at > 0) pageToken = (await kind.list({ stream, pageToken, pageSize: at }, call)).nextPageToken;
        return { items, nextPageToken: pageToken };
      }
      items.push(item);
    }
    pageToken = page.nextPageToken;
  } while (pageToken !== "");
  return { items, nextPageToken: "" };
}
