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

/** The messages of the last turn's request, except those that were trimmed. */
export function messagesOf<Message extends UIMessage>(turns: readonly Turn<Message>[]): Message[] {
  return replay(turns).stored;
}

/** The change that turns the stored messages into the given ones. */
export function changeTo(messages: readonly UIMessage[], turns: readonly Turn[]): Pick<Turn, "kept" | "added"> {
  const { trimmed, stored } = replay(turns);
  // An open page may still have the trimmed messages. They are not stored again.
  const first = trimmed && messages.findIndex(({ id }) => id === stored[0]?.id);
  if (first === -1) return { kept: 0, added: messages };
  const rest = messages.slice(first);
  const changed = rest.findIndex((message, at) => JSON.stringify(message) !== JSON.stringify(stored[at]));
  const same = changed === -1 ? rest.length : changed;
  return { kept: trimmed + same, added: rest.slice(same) };
}

function replay<Message extends UIMessage>(turns: readonly Turn<Message>[]): { trimmed: number; stored: Message[] } {
  let trimmed = turns[0]?.kept ?? 0;
  let stored: Message[] = [];
  for (const { kept, added } of turns) {
    trimmed = Math.min(trimmed, kept);
    stored = stored.slice(0, kept - trimmed).concat(added);
  }
  return { trimmed, stored };
}
