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
  const chatId = decodeId(segment);
  return encodeName(chatId) === segment ? { prefix, chatId } : undefined;
}

/** Unlike `decodeName`, it restores unpaired surrogates, which a page may have put into a chat's id. */
function decodeId(segment: string): string {
  const surrogate = (bytes: string) => {
    const [, high = 0, low = 0] = bytes.match(/[^_]+/g)?.map((hex) => Number.parseInt(hex, 16) & 0x3f) ?? [];
    return String.fromCharCode(0xd000 | (high << 6) | low);
  };
  const parts = segment.split(/(_ED_[AB][\dA-F]_[\dA-F]{2})/);
  return parts.map((part, at) => (at % 2 ? surrogate(part) : (decodeName(part) ?? ""))).join("");
}
