/**
 * Lists the chats that are in the cluster.
 * @module
 */
import { concurrently } from "../../base/concurrently.ts";
import { isDeletion, toRequestError } from "../common/errors.ts";
import type { ListOptions } from "../list.ts";
import type { PageClient } from "../page-client.ts";
import type { StreamReadOptions } from "../read/stream-read.ts";
import { headerIn } from "./entries.ts";
import { answerName, chatsPrefix } from "./names.ts";
import type { Route } from "./route.ts";

export interface ListedChat {
  readonly id: string;
  /** The beginning of the first question, until the chat is renamed. */
  readonly title: string;
  readonly created: Date;
}

export interface ChatList {
  readonly chats: ListedChat[];
  readonly nextPageToken: string | undefined;
}

export interface ChatListOptions extends Pick<ListOptions, "limit" | "pageToken" | "signal"> {
  /** With false, the list takes one request, and doesn't renew the chats' lifetimes. */
  readonly renew?: boolean | undefined;
}

/** Enough for the header of a chat with a long id, and a title in any script. */
const previewBytes = 640;
const readsAtOnceMax = 20;
/** A chat that is empty for longer was left by a dead backend. Reading it would keep it from expiring. */
const emptyMaxMs = 60_000;

/** The field `listChats` of a request. */
export interface ListQuery {
  readonly limit: number;
  readonly pageToken?: string | undefined;
}

export async function listChats(
  { tailrace, prefix, route }: { readonly tailrace: PageClient; readonly prefix: string; readonly route: Route },
  { limit = 20, ...options }: ChatListOptions,
): Promise<ChatList> {
  const { pageToken, signal } = options;
  const page = (route.hasStore || route.expectsStore) && (await route.list({ limit, pageToken }, signal));
  if (!page) return await listStreams(tailrace, prefix, { ...options, limit });
  const chats = page.chats.map(({ id, title, created }) => ({ id, title, created: new Date(created) }));
  return { chats, nextPageToken: page.nextPageToken ?? undefined };
}

async function listStreams(tailrace: PageClient, prefix: string, options: ChatListOptions): Promise<ChatList> {
  const { limit, pageToken, signal, renew = true } = options;
  const page = await tailrace.list(chatsPrefix(prefix), { order: "newest", limit, pageToken, signal, previewBytes });
  const headerOf = (bytes: Uint8Array | undefined) => bytes && headerIn(new TextDecoder().decode(bytes));
  const read = async (name: string, options: StreamReadOptions) => {
    try {
      for await (const { value } of tailrace.stream(name).read({ ...options, signal })) return value;
    } catch (error) {
      if (!isDeletion(toRequestError(error))) throw error;
    }
    return undefined;
  };
  const chats = await concurrently(page.streams, readsAtOnceMax, async (stream) => {
    const { name, created, preview } = stream;
    if (stream.nextOffset === 0 && !stream.unavailable && Date.now() - created.getTime() > emptyMaxMs) return [];
    const previewed = renew ? undefined : headerOf(preview);
    const header = previewed ?? headerOf(await read(name, { from: { last: 1 }, linearizable: true }));
    if (header === undefined) return [];
    const { chatId, answerId, title } = header;
    // That read has renewed the chat, which must not outlive an unmoved answer. A read at the end needs no archive.
    if (!previewed) await read(answerName({ prefix, chatId }, answerId), { from: "latest" });
    return [{ id: chatId, title, created }];
  });
  signal?.throwIfAborted();
  return { chats: chats.flat(), nextPageToken: page.nextPageToken };
}
