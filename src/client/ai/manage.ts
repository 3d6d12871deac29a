/**
 * Functions for an application's own routes and jobs. Each one throws a `ChatError`, and is safe to repeat.
 * @module
 */

import { generateId, type UIMessage } from "ai";
import { concurrently } from "../../base/concurrently.ts";
import type { ListedStream } from "../list.ts";
import type { PageClient } from "../page-client.ts";
import { ChatError, InvalidRequest, toBackendError, toChatError, tooLarge } from "./chat-error.ts";
import { type ChatLog, emptyLog, hasNothingToMove } from "./chat-log.ts";
import { headerIn, titleMaxLength, titleOf } from "./entries.ts";
import { readLastTurn } from "./last-turn.ts";
import { answersPrefix, type ChatPlace, chatName, liveName, placeOf, sharesPrefix } from "./names.ts";
import { throwStoreError } from "./store.ts";
import { type ChatOptions, defaultChatMaxBytes, StoredChat } from "./stored-chat.ts";
import { withCallsClosed } from "./tool-calls.ts";
import { copyOf, sliceOf } from "./values.ts";

export interface OneChatOptions extends ChatOptions, ChatPlace {}

/** A guest with `view` on `stream` loads `id`, through a transport with this `prefix`. */
export interface SharedChat {
  readonly prefix: string;
  readonly id: string;
  readonly stream: string;
}

const streamsAtOnceMax = 8;
const previewBytes = 1_024;

/** The chat's current messages. An answer that is still running has the `closeReason` "stopped". */
export function readChat<Message extends UIMessage = UIMessage>(
  options: OneChatOptions,
): Promise<{ title: string; messages: Message[] }> {
  return withExisting(options, async (chat, log) => {
    const { title, messages } = (await chat.withLastAnswer(log.state)).state;
    return { title, messages: copyOf(messages) as Message[] };
  });
}

/** Keeps the first 100 characters of the title. */
export async function renameChat(options: OneChatOptions & { readonly title: string }): Promise<void> {
  if (typeof options.title !== "string") throw new InvalidRequest("The chat's title must be a text");
  const { chatId, chatMaxBytes = defaultChatMaxBytes } = options;
  const title = sliceOf(options.title, 0, titleMaxLength);
  await withExisting(options, async (chat, log) => {
    const { state } = log;
    if (state.title === title) return true;
    // A full chat can be renamed, but not for ever.
    if (log.bytes > 2 * chatMaxBytes) throw tooLarge(chatMaxBytes);
    const answerId = state.turns.at(-1)?.answerId ?? "";
    const lastTurnMs = options.store ? undefined : (await readLastTurn(options, chatName(options)))?.getTime();
    return await chat.append(log, { chatId, answerId, title, type: "title", lastTurnMs }, state);
  });
}

/** Deletes a chat with its answers and shares, and aborts its model. */
export function deleteChat(options: OneChatOptions): Promise<void> {
  return withChat(options, async (chat) => {
    const { store, prefix: owner, chatId: id } = options;
    // The stream comes first, because its chat would move into the store again.
    await chat.delete(chatName(options));
    await chat.checkNotMoved();
    await store?.delete({ owner, id }).catch(throwStoreError);
    await chat.wake();
    if (store) await chat.delete(liveName(options));
    for (const prefix of [answersPrefix(options), sharesPrefix(options)]) {
      await forEachStream({ ...options, prefix }, ({ name }) => chat.delete(name));
    }
  });
}

/** Copies the visible messages of the user and the assistant into a closed stream. Each call makes a new copy. */
export function shareChat(options: OneChatOptions): Promise<SharedChat> {
  return withExisting(options, async (chat, log) => {
    const { state } = await chat.withLastAnswer(log.state);
    const messages = state.messages.filter(({ role }) => role !== "system").map(withCallsClosed);
    const place = { prefix: sharesPrefix(options), chatId: generateId() };
    const share = new StoredChat({ ...options, ...place, store: undefined });
    const stream = chatName(place);
    const header = { chatId: place.chatId, answerId: place.chatId, title: titleOf(messages) };
    try {
      let isKept = await share.append(emptyLog, { ...header, type: "seed", messages }, { messages });
      await share.close(stream, "done");
      // A deletion of the chat may have missed the new stream.
      for await (const record of chat.records.read(log.position)) isKept &&= record !== "restart";
      if (!isKept) throw new ChatError("gone");
    } catch (error) {
      await share.discard(stream);
      throw error;
    }
    return { prefix: place.prefix, id: place.chatId, stream };
  });
}

/** Moves a closed answer that a dead backend has left into its chat. */
export async function moveAnswer(options: OneChatOptions): Promise<void> {
  await withChat(options, (chat) => chat.moveAnswer());
}

/**
 * For all users below `prefix`, such as `users/`: moves closed answers into their chats, and with `store` moves the
 * cluster's chats there. After a failure, it tells `onError`, continues with the other chats, and throws at the end.
 */
export async function moveChats(options: ChatOptions): Promise<void> {
  const { tailrace, store, onError = console.error } = options;
  if (typeof options.prefix !== "string") throw new TypeError('moveChats needs a prefix, such as "users/"');
  const move = async ({ name, closed }: ListedStream) => {
    const ofChat = store && placeOf(name, "chat");
    const place = ofChat || (closed ? placeOf(name, "answer") : undefined);
    if (!place?.prefix.startsWith(options.prefix)) return;
    // A read would renew a stream that doesn't move, so that it would never expire.
    const start = await lastRecordStart(tailrace, chatName(place));
    const stays =
      start !== undefined && (headerIn(start)?.chatId !== place.chatId || hasNothingToMove(start, { store }));
    if (stays) return;
    const chat = new StoredChat({ ...options, ...place });
    if (!(await chat.moveAnswer()) || !ofChat) return;
    // A backend may have died between moving a chat and deleting its stream.
    if (closed) return await chat.discard(name);
    // A move closes the stream, and deletes it.
    const left = await tailrace.stream(name).describe();
    if (!left || left.closeReason) return;
    const hint = "Read its turns with a backend without the store, then delete the stream";
    onError(new Error(`Cannot move "${name}": the store already has another chat with its id. ${hint}`));
  };
  let failure: ChatError | undefined;
  const report = (error: unknown) => {
    if (toChatError(error).reason === "gone") return;
    onError(error);
    failure ??= toChatError(error);
  };
  await forEachStream(options, (stream) => move(stream).catch(report)).catch(report);
  if (failure) throw failure;
}

async function lastRecordStart(tailrace: PageClient, name: string): Promise<string | undefined> {
  const [stream] = (await tailrace.list(name, { limit: 1, previewBytes })).streams;
  return stream?.name === name && stream.preview ? new TextDecoder().decode(stream.preview) : undefined;
}

async function withChat<Result>(options: OneChatOptions, work: (chat: StoredChat) => Promise<Result>): Promise<Result> {
  return await work(new StoredChat(options)).catch((error: unknown) =>
    Promise.reject(toBackendError(error, options.store)),
  );
}

function withExisting<Result>(
  options: OneChatOptions,
  work: (chat: StoredChat, log: ChatLog) => Promise<Result | false>,
): Promise<Result> {
  return withChat(options, (chat) =>
    chat.withLog(async (log) => {
      if (log.state.turns.length === 0) {
        await chat.checkNotMoved();
        throw new ChatError("gone");
      }
      if (log.state.history === "elsewhere") throw new InvalidRequest("This chat was written with history: false");
      return await work(chat, log);
    }),
  );
}

async function forEachStream({ tailrace, prefix }: ChatOptions, work: (stream: ListedStream) => Promise<void>) {
  let pageToken: string | undefined;
  do {
    const page = await tailrace.list(prefix, { pageToken });
    if (page.stale) throw new ChatError("unavailable");
    await concurrently(page.streams, streamsAtOnceMax, work);
    pageToken = page.nextPageToken;
  } while (pageToken !== undefined);
}
