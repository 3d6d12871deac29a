/**
 * A `Chat` that isn't followed. The SDK tells a transport nothing about it, but passes the array of its messages.
 * @module
 */
import type { UIMessage, UIMessageChunk } from "ai";
import { isContent, isTransient } from "./chunks.ts";
import type { Answer } from "./entries.ts";
import type { SendRequest } from "./route.ts";
import { isEqual } from "./values.ts";

/** Changes the array in place. That reaches the `Chat` until the SDK next writes a message, which replaces the array. */
export function holderOf(messages: UIMessage[]): { messages: UIMessage[] } {
  return {
    get messages() {
      return messages;
    },
    set messages(next) {
      // Unlike an assignment, this leaves a frozen array alone.
      Reflect.set(messages, "length", next.length);
      for (const [at, message] of next.entries()) Reflect.set(messages, at, message);
    },
  };
}

/** What the log does with an answer that has ended before it began: keeps it, or gives the replaced messages back. */
export type EarlyEnd = "kept" | "undone" | undefined;

interface EarlyEndOptions {
  readonly answerId: string;
  readonly mayBeUndone: boolean;
  readonly onEarlyEnd: (messageId: string) => Promise<EarlyEnd>;
}

/**
 * Gives an answer that ends before it began the message that it has in the log, if any. Only `follow` could remove a
 * message that the SDK has added, so the first chunks of a regeneration wait until there is something to show.
 */
export async function* withEarlyEnd(
  chunks: AsyncGenerator<UIMessageChunk, Answer>,
  { answerId, mayBeUndone, onEarlyEnd }: EarlyEndOptions,
): AsyncGenerator<UIMessageChunk, Answer> {
  const held: UIMessageChunk[] = [];
  let isHolding = mayBeUndone;
  let messageId: string | undefined;
  let next = await chunks.next();
  try {
    for (; !next.done; next = await chunks.next()) {
      const chunk = next.value;
      if (chunk.type === "start") messageId = chunk.messageId;
      if (isTransient(chunk)) yield chunk;
      else {
        held.push(chunk);
        isHolding &&= !isContent(chunk) && !/^(data|source)-/.test(chunk.type);
      }
      if (!isHolding) yield* held.splice(0);
    }
  } finally {
    await chunks.return({ chunks: [], closeReason: "stopped" });
  }
  const answer = next.value;
  const hasBegun = answer.closeReason === "done" || answer.chunks.some(isContent);
  const end = hasBegun ? undefined : await onEarlyEnd(messageId ?? answerId);
  if (end === "kept" && messageId === undefined) yield { type: "start", messageId: answerId };
  if (end !== "undone") yield* held;
  return answer;
}

/**
 * Tells the current `Chat` of a transport from an outdated one. An edit cuts the messages, so their content can't tell.
 * The current `Chat` therefore gets its own copy of its first message, as a mark.
 */
export class CurrentChat {
  #mark: UIMessage | undefined;
  readonly #formerMarks = new WeakSet<UIMessage>();
  #questionId: string | undefined;

  mark(messages: UIMessage[]): void {
    const [first] = messages;
    if (first === undefined) return;
    this.#formerMarks.add(first);
    Reflect.set(messages, 0, { ...first });
    this.#mark = messages[0];
  }

  /** These messages have the chat's last question. */
  advance(messages: readonly UIMessage[]): void {
    this.#questionId = messages.findLast(({ role }) => role === "user")?.id;
  }

  /** Whether the request lacks the last question. */
  isCut({ messages }: SendRequest): boolean {
    return this.#questionId !== undefined && !messages.some(({ id }) => id === this.#questionId);
  }

  /** An application may copy or edit the first message, so a request that picks its message needs no mark. */
  isOutdated(request: SendRequest): boolean {
    const [first] = request.messages;
    if (first === undefined || first === this.#mark || !this.isCut(request)) return false;
    const isEdited = first.id === this.#mark?.id && !isEqual(first, this.#mark);
    const isPicked = request.messageId !== undefined && request.messages.at(-1)?.role !== "assistant";
    return this.#formerMarks.has(first) || !(isPicked || isEdited);
  }
}
