/**
 * The names of a chat's streams.
 * @module
 */
import { decodeName, encodeName } from "../../model/name-segment.ts";

export interface ChatPlace {
  /** The prefix of the signed-in user's streams, such as `users/alice/`. */
  readonly prefix: string;
  readonly chatId: string;
}

export function chatsPrefix(prefix: string): string {
  return `${prefix}chats/`;
}

export function chatName({ prefix, chatId }: ChatPlace): string {
  return chatsPrefix(prefix) + encodeName(chatId);
}

export function answersPrefix({ prefix, chatId }: ChatPlace): string {
  return `${prefix}answers/${encodeName(chatId)}/`;
}

export function answerName(place: ChatPlace, answerId: string): string {
  return answersPrefix(place) + encodeName(answerId);
}

/** The stream that wakes the tabs of a chat that is in a store. */
export function liveName({ prefix, chatId }: ChatPlace): string {
  return `${prefix}live/${encodeName(chatId)}`;
}

/** Each share is a chat with this prefix. */
export function sharesPrefix({ prefix, chatId }: ChatPlace): string {
  return `${prefix}shares/${encodeName(chatId)}/`;
}

/** The chat that would have a stream of this name. Undefined for a share. */
export function placeOf(name: string, kind: "chat" | "answer"): ChatPlace | undefined {
  const pattern = kind === "chat" ? /^(.*)chats\/([\w-]+)$/ : /^(.*)answers\/([\w-]+)\/[\w-]+$/;
  const [, prefix, segment = ""] = pattern.exec(name) ?? [];
  if (prefix === undefined || /shares\/[\w-]+\/$/.test(prefix)) return undefined;
  const chatId = decodeName(segment);
  return chatId === undefined ? undefined : { prefix, chatId };
}
