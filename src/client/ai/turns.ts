/**
 * The stored form of a chat: one stream with a record for each turn, and one stream of chunks for each answer. A turn
 * holds the messages that are new in its request, so only the last turn's answer is needed to show the chat.
 * @module
 */
import type { UIMessage } from "ai";
import { encodeName } from "../../model/name-segment.ts";
import { isDeletion, toRequestError } from "../common/errors.ts";
import type { StreamReadOptions } from "../read/stream-read.ts";
import type { PageStream } from "../stream.ts";

export interface Turn<Message extends UIMessage = UIMessage> {
  readonly chatId: string;
  readonly answerId: string;
  readonly title: string;
  /** The number of earlier messages that remain. An edit or a regeneration drops the rest. */
  readonly kept: number;
  readonly added: readonly Message[];
  /** The assistant's message that the answer continues, after a tool's result or an approval. */
  readonly continued?: Message | undefined;
}

/** The request header that has the answer's id. */
export const answerIdHeader = "idempotency-key";

export function chatsPrefix(prefix: string): string {
  return `${prefix}chats/`;
}

export function chatName(prefix: string, chatId: string): string {
  return chatsPrefix(prefix) + encodeName(chatId);
}

export function answerName(prefix: string, { chatId, answerId }: Pick<Turn, "chatId" | "answerId">): string {
  return `${prefix}answers/${encodeName(chatId)}/${encodeName(answerId)}`;
}

/** The acknowledged values of a stream. A missing stream has none. */
export async function readValues<Value>(stream: PageStream<Value>, options?: StreamReadOptions): Promise<Value[]> {
  const values: Value[] = [];
  try {
    for await (const { value } of stream.read({ linearizable: true, ...options })) values.push(value);
    return values;
  } catch (error) {
    if (isDeletion(toRequestError(error))) return [];
    throw error;
  }
}

/** The messages of the last turn's request. */
export function messagesOf<Message extends UIMessage>(turns: readonly Turn<Message>[]): Message[] {
  return turns.reduce<Message[]>((messages, { kept, added }) => messages.slice(0, kept).concat(added), []);
}

/** The change that turns the stored messages into the given ones. */
export function changeTo(messages: readonly UIMessage[], turns: readonly Turn[]): Pick<Turn, "kept" | "added"> {
  const stored = messagesOf(turns);
  const changed = messages.findIndex((message, at) => JSON.stringify(message) !== JSON.stringify(stored[at]));
  const kept = changed === -1 ? messages.length : changed;
  return { kept, added: messages.slice(kept) };
}
