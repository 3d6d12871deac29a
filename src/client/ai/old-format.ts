/**
 * The chats of version 0.3, in which the page's messages are the history, and each answer keeps its stream. A chat
 * keeps this format while only old pages use it, and with `history: false`.
 * @module
 */
import { generateId, type UIMessage } from "ai";
import type { Rewrite, Turn } from "./chat-state.ts";
import type { Entry, Header } from "./entries.ts";
import { approvalsIn } from "./tool-calls.ts";

export interface OldTurn extends Header {
  readonly type?: undefined;
  /** The number of earlier messages that remain. An edit or a regeneration drops the rest. */
  readonly kept: number;
  readonly added: readonly UIMessage[];
  /** The assistant's message that the answer continues, after a tool's result or an approval. */
  readonly continued?: UIMessage | undefined;
}

export interface OldChat {
  /** The number of messages that a trim has deleted. */
  readonly trimmed: number;
  /** The messages of the last turn's request. With `history: false`, there are none. */
  readonly stored: readonly UIMessage[];
  /** The answer that each approval has started. */
  readonly approvals: ReadonlyMap<string, string>;
}

/** The request header with the key that names an answer in this format. */
export const answerIdHeader = "idempotency-key";

/** The `tab` of an old page's turn in a converted chat. */
export const oldPageTab = "old";

/** The response of a backend that needs the page's history. It has written nothing. */
export const historyRequired = "The body must be JSON with the chat's id and messages";

const notice: UIMessage = { id: "reload", role: "assistant", parts: [{ type: "text", text: "Reload the page." }] };

/** With these fields in each new record, an old page shows the notice, and an old backend can append. */
export const fieldsForOldReaders: Pick<OldTurn, "kept" | "added"> = { kept: 0, added: [notice] };

/** Turns the records of one read into entries. */
export class OldRecords {
  /** Set while all records have the old format. */
  chat: OldChat | undefined;
  #hasTurns: boolean;
  /** Copied once for each read, and then changed in place. */
  #own: { stored: UIMessage[]; approvals: Map<string, string>; last: Rewrite | undefined } | undefined;

  constructor(chat: OldChat | undefined, hasTurns: boolean) {
    this.chat = chat;
    this.#hasTurns = hasTurns;
  }

  entryOf(record: Entry | OldTurn): Entry | Rewrite {
    const isConverted = this.#hasTurns && this.chat === undefined;
    this.#hasTurns ||= record.type !== "title";
    if (record.type !== undefined) {
      this.chat = undefined;
      return record;
    }
    const { chatId, answerId, title, kept, added, continued } = record;
    const turn = { chatId, answerId, title, type: "rewrite", continues: continued?.id } as const;
    if (isConverted) {
      const messagesAfter: Rewrite["messagesAfter"] = (all, last) => withMessage(merged(all, last, added), continued);
      return { ...turn, history: "stored", movesAnswers: true, messagesAfter };
    }
    this.#own ??= { stored: [...(this.chat?.stored ?? [])], approvals: new Map(this.chat?.approvals), last: undefined };
    const { stored, approvals, last } = this.#own;
    const trimmed = Math.min(this.chat?.trimmed ?? kept, kept);
    stored.splice(kept - trimmed);
    for (const message of added) stored.push(message);
    for (const id of approvalsIn(continued, "approval-responded")) approvals.set(id, answerId);
    this.chat = { trimmed, stored, approvals };
    if (last) last.messagesAfter = undefined;
    const history = stored.length === 0 ? "elsewhere" : "stored";
    this.#own.last = { ...turn, history, movesAnswers: false, messagesAfter: () => withMessage(stored, continued) };
    return this.#own.last;
  }
}

/** An old backend sees only the notice in a converted chat, so its `kept` would drop everything. */
function merged(stored: readonly UIMessage[], last: Turn | undefined, added: readonly UIMessage[]) {
  let messages = stored;
  for (const message of added.filter(({ id }) => id !== notice.id)) {
    const at = messages.findIndex(({ id }) => id === message.id);
    const hasUnmovedAnswer = message.id === last?.continues && !last.answer;
    if (at === -1 || hasUnmovedAnswer) messages = withMessage(messages, message);
    else if (message === added.at(-1) && message.role === "user") messages = [...messages.slice(0, at), message];
  }
  return messages;
}

function withMessage(messages: readonly UIMessage[], message: UIMessage | undefined): readonly UIMessage[] {
  if (message === undefined) return messages;
  if (!messages.some(({ id }) => id === message.id)) return [...messages, message];
  return messages.map((each) => (each.id === message.id ? message : each));
}

/** After a tool's result, every tab may continue the message. With one key, the model is called once. */
export function keyAfter(continuedAnswerId: string | undefined): string {
  return continuedAnswerId?.replace(/(?:-step(\d+))?$/, (_, step = 0) => `-step${Number(step) + 1}`) ?? generateId();
}
