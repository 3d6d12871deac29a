/**
 * Lists a user's chats, from the cluster or through the chat's route.
 * @module
 */
import { concurrently } from "../../base/concurrently.ts";
import type { ListOptions } from "../list.ts";
import type { StreamReadOptions } from "../read/stream-read.ts";
import { headerIn } from "./entries.ts";
import { readsAtOnceMax, recordsOf, streamsByLastTurn, type UserChats } from "./last-turn.ts";
import { answerName, chatsPrefix } from "./names.ts";

/** "newest" begins with the chat that was created last, and "lastTurn" with the one that has the latest question or answer. */
export type ChatOrder = "newest" | "lastTurn";

export interface ListedChat {
  readonly id: string;
  /** The beginning of the first question, until the chat is renamed. */
  readonly title: string;
  readonly created: Date;
}

export interface ChatList {
  readonly chats: ListedChat[];
  readonly nextPageToken: string | undefined;
  /** Present if you have asked for an order. It is "newest" if the backend or its store has no other. */
  readonly order?: ChatOrder;
}

export interface ChatListOptions extends Pick<ListOptions, "limit" | "pageToken" | "signal"> {
  /** Default: "newest". */
  readonly order?: ChatOrder | undefined;
  /** With false, the list takes one request, and doesn't renew the chats' lifetimes. */
  readonly renew?: boolean | undefined;
}

/** Enough for the header of a chat with a long id, and a title in any script. */
const previewBytes = 640;
/** A chat that is empty for longer was left by a dead backend. Reading it would keep it from expiring. */
const emptyMaxMs = 60_000;

/** The field `listChats` of a request. */
export interface ListQuery {
  readonly limit: number;
  readonly pageToken?: string | undefined;
  readonly order?: ChatOrder | undefined;
}

/** The part of `Route` that a list needs. */
interface ListRoute {
  readonly hasStore: boolean;
  readonly expectsStore: boolean;
  list(query: ListQuery, signal: AbortSignal | undefined): Promise<ChatList | undefined>;
}

export function isChatOrder(order: unknown): order is ChatOrder {
  return order === "newest" || order === "lastTurn";
}

export async function listChats(
  { route, ...user }: UserChats & { readonly route: ListRoute },
  { limit = 20, ...options }: ChatListOptions,
): Promise<ChatList> {
  const { pageToken, order, signal } = options;
  if (order !== undefined && !isChatOrder(order)) {
    throw new RangeError(`order is ${order}: it must be "newest" or "lastTurn"`);
  }
  const page = (route.hasStore || route.expectsStore) && (await route.list({ limit, pageToken, order }, signal));
  if (!page) return { ...(await listStreams(user, { ...options, limit })), ...(order && { order }) };
  const chats = page.chats.map(({ id, title, created }) => ({ id, title, created: new Date(created) }));
  return { chats, nextPageToken: page.nextPageToken ?? undefined, ...(order && { order: page.order ?? "newest" }) };
}

async function listStreams(user: UserChats, options: ChatListOptions & { readonly limit: number }): Promise<ChatList> {
  const { tailrace, prefix } = user;
  const { limit, pageToken, order, signal, renew = true } = options;
  const page = await (order === "lastTurn"
    ? streamsByLastTurn(user, { limit, pageToken, signal })
    : tailrace.list(chatsPrefix(prefix), { order: "newest", limit, pageToken, signal, previewBytes }));
  const read = async (name: string, options: StreamReadOptions) => {
    for await (const { text } of recordsOf(tailrace, name, { ...options, signal })) return text;
    return "";
  };
  const chats = await concurrently(page.streams, readsAtOnceMax, async (stream) => {
    const { name, created, preview } = stream;
    if (stream.nextOffset === 0 && !stream.unavailable && Date.now() - created.getTime() > emptyMaxMs) return [];
    const previewed = renew ? undefined : headerIn(new TextDecoder().decode(preview));
    const header = previewed ?? headerIn(await read(name, { from: { last: 1 }, linearizable: true }));
    if (header === undefined) return [];
    const { chatId, answerId, title } = header;
    // That read has renewed the chat, which must not outlive an unmoved answer. A read at the end needs no archive.
    if (!previewed) await read(answerName({ prefix, chatId }, answerId), { from: "latest" });
    return [{ id: chatId, title, created }];
  });
  signal?.throwIfAborted();
  return { chats: chats.flat(), nextPageToken: page.nextPageToken };
}
