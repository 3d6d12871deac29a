/**
 * The entries of a chat. docs/reference/chat-protocol.md has the format.
 * @module
 */
import type { UIMessage, UIMessageChunk } from "ai";
import type { CloseReason } from "../../model/close-reason.ts";
import { sliceOf } from "./values.ts";

/** Each record begins with these fields, so that a list needs only the first bytes of the last record. */
export interface Header {
  readonly chatId: string;
  /** Of the chat's last turn. */
  readonly answerId: string;
  readonly title: string;
}

export type Entry = Header &
  (
    | { readonly type: "seed"; readonly messages: readonly UIMessage[] }
    | ({ readonly type: "turn"; readonly hash: string; readonly tab?: string | undefined } & Change)
    | ({ readonly type: "answer" } & Answer)
    | {
        readonly type: "title";
        /** In the cluster: the time of the chat's last turn. Lists see only the last record. */
        readonly lastTurnMs?: number | undefined;
      }
  );

/** A turn's changes to the messages, in this order. */
export interface Change {
  /** Replaces all messages. An id stands for the stored message. */
  readonly history?: readonly (UIMessage | string)[] | undefined;
  /** The id of the first message to drop. */
  readonly replaces?: string | undefined;
  readonly message?: UIMessage | undefined;
  /** Whether the dropped messages return if the answer ends early, without content. */
  readonly regenerates?: boolean | undefined;
  /** The id of the message that gets the results, and then the answer. */
  readonly continues?: string | undefined;
  readonly results?: readonly UIMessageChunk[] | undefined;
}

export interface Answer {
  readonly chunks: readonly UIMessageChunk[];
  readonly closeReason: CloseReason;
}

export const titleMaxLength = 100;

/** The beginning of the first question that has a text. */
export function titleOf(messages: readonly UIMessage[]): string {
  for (const { role, parts } of messages) {
    const text = role === "user" && parts.find((part) => part.type === "text")?.text;
    if (text && typeof text === "string") return sliceOf(text, 0, titleMaxLength);
  }
  return "";
}

const headerPattern = /^\{(?:,?\s*"(?:chatId|answerId|title)":\s*"(?:[^"\\]|\\.)*"){3}/;

/** Undefined unless the text begins with a whole header. */
export function headerIn(text: string): Header | undefined {
  try {
    return JSON.parse(`${headerPattern.exec(text)?.[0]}}`);
  } catch {
    return undefined;
  }
}
