/**
 * The page's half of a chat. It sends questions and stops to the backend, and reads answers from the cluster.
 * @module
 */
import {
  asSchema,
  type ChatTransport,
  type HttpChatTransportInitOptions,
  type UIMessage,
  type UIMessageChunk,
  uiMessageChunkSchema,
} from "ai";
import { RecentValues } from "../../base/recent-values.ts";
import type { PageClient } from "../page-client.ts";
import type { FollowedChat } from "./followed-chat.ts";
import { type ChatList, type ChatListOptions, listChats } from "./list.ts";
import { Route } from "./route.ts";
import { loadTabs, Tab } from "./tab.ts";

export interface TailraceChatTransportOptions<Message extends UIMessage = UIMessage>
  extends Omit<HttpChatTransportInitOptions<Message>, "prepareReconnectToStreamRequest"> {
  /** Needs `view` on the prefix. */
  readonly tailrace: PageClient;
  /** The prefix that the backend passes to `handleChat` for this user. */
  readonly prefix: string;
  /** True if the backend has a `store`, or will get one. The page then asks the chat's route for history. */
  readonly store?: boolean | undefined;
}

/** The options for `new Chat()`. */
export interface LoadedChat<Message extends UIMessage = UIMessage> {
  readonly id: string;
  readonly messages: Message[];
  /** Each read gives a transport for one `Chat`. */
  readonly transport: ChatTransport<Message>;
}

type Chunks = ReadableStream<UIMessageChunk>;

const chatsRememberedMax = 100;
let isSdkChecked = false;

/** Use it as `useChat({ chat })`. A `useChat` that creates its own `Chat` stops it when it unmounts. */
export class TailraceChatTransport<Message extends UIMessage = UIMessage> implements ChatTransport<Message> {
  readonly resumeStreamIsReplay = true;
  readonly #context: { readonly tailrace: PageClient; readonly prefix: string; readonly route: Route };
  /** For the chats that use this transport directly. A loaded chat has its own tab. */
  readonly #tabs = new RecentValues<Tab>(chatsRememberedMax, (tab) => tab.isFollowed);

  constructor(options: TailraceChatTransportOptions<Message>) {
    const { tailrace, prefix, store = false } = options;
    if (typeof prefix !== "string") throw new TypeError('The transport needs a prefix, such as "users/alice/"');
    this.#context = { tailrace, prefix, route: new Route(options as unknown as TailraceChatTransportOptions, store) };
    if (!isSdkChecked) warnOfOldSdk().catch(() => {});
    isSdkChecked = true;
  }

  sendMessages(request: Parameters<ChatTransport<Message>["sendMessages"]>[0]): Promise<Chunks> {
    return this.#tabOf(request.chatId).sendMessages(request);
  }

  /** Replays the chat's last answer, even a finished one, which the page may have missed. Null for an unknown chat. */
  reconnectToStream(request: Parameters<ChatTransport<Message>["reconnectToStream"]>[0]): Promise<Chunks | null> {
    return this.#tabOf(request.chatId).reconnectToStream(request);
  }

  /** Reads an existing chat. It never rejects: `useChat` reports a failure when the chat is followed or resumed. */
  async load(id: string): Promise<LoadedChat<Message>> {
    const { messages, nextTab } = await loadTabs({ ...this.#context, chatId: id });
    return {
      id,
      messages: messages as Message[],
      get transport() {
        return nextTab();
      },
    };
  }

  /**
   * Keeps a `Chat` current: it gets the turns of other tabs and devices, and resumes their answers.
   * @returns a function that ends following, as `useEffect` expects.
   */
  follow(chat: FollowedChat<Message>): () => void {
    // The SDK has no public way to a chat's transport, and one chat may have been loaded twice.
    const { transport } = Object(chat);
    const tab = transport instanceof Tab ? transport : this.#tabOf(chat.id);
    const ended = new AbortController();
    tab.follow(chat, ended.signal).catch(console.error);
    return () => ended.abort();
  }

  /** The user's chats, newest first: 20 by default. @throws {RequestError}, or a `ChatError` with a store. */
  list(options: ChatListOptions = {}): Promise<ChatList> {
    return listChats(this.#context, options);
  }

  #tabOf(chatId: string): Tab {
    const tab = this.#tabs.get(chatId) ?? new Tab({ ...this.#context, chatId });
    this.#tabs.set(chatId, tab);
    return tab;
  }
}

/** The SDK exports no version. Plain chats work with an older one, which would hide its faults. */
async function warnOfOldSdk(): Promise<void> {
  const result = await asSchema(uiMessageChunkSchema).validate?.({ type: "finish", finishReason: "interrupted" });
  if (result?.success !== false) return;
  console.warn("tailrace needs the package ai 7.1 or later. With this version, stops and approvals fail. Upgrade it.");
}
