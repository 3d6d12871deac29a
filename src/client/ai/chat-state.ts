/**
 * Folds a chat's entries into its messages. Backends and pages run the same fold. A state never changes, so requests
 * can share it.
 * @module
 */
import type { UIMessage } from "ai";
import { messageOf } from "./build-message.ts";
import { isContent } from "./chunks.ts";
import type { Answer, Change, Entry, Header } from "./entries.ts";
import { pacer } from "./pace.ts";
import { withCallsClosed } from "./tool-calls.ts";
import { valuesIn } from "./values.ts";

export interface ChatState extends Keeping {
  readonly title: string;
  readonly messages: readonly UIMessage[];
  /** The messages before the last turn's answer. */
  readonly asked: readonly UIMessage[];
  /** If the last turn regenerates, and has no answer yet: the messages that its question has replaced. */
  readonly replaced?: readonly UIMessage[] | undefined;
  readonly turns: readonly Turn[];
  /** The number of JSON values that turns have stored, including those that edits have dropped. */
  readonly turnValues: number;
}

interface Keeping {
  /** With `history: false`, the application keeps the messages. */
  readonly history: "stored" | "elsewhere";
  /** Otherwise each answer keeps its stream. */
  readonly movesAnswers: boolean;
}

export interface Turn extends Pick<Change, "message" | "continues"> {
  readonly answerId: string;
  /** Absent after a rewrite or a seed. */
  readonly hash?: string | undefined;
  readonly tab?: string | undefined;
  /** Absent until the answer has moved into the chat. */
  readonly answer?: Answer | undefined;
}

/** A turn that computes its own messages. It stands for a record that is no entry, and is never stored. */
export interface Rewrite extends Header, Keeping, Pick<Change, "continues"> {
  readonly type: "rewrite";
  /** Absent if a later rewrite replaces all messages anyway. */
  messagesAfter?: ((messages: readonly UIMessage[], last: Turn | undefined) => readonly UIMessage[]) | undefined;
}

const usual: Keeping = { history: "stored", movesAnswers: true };
export const emptyChat: ChatState = { ...usual, title: "", messages: [], asked: [], turns: [], turnValues: 0 };

/** The last turn, if its answer is only in its own stream. */
export function unmovedTurn({ turns }: ChatState): Turn | undefined {
  const turn = turns.at(-1);
  return turn?.answer ? undefined : turn;
}

/** Takes time in proportion to the state and the entries, and pauses for the thread's other work. */
export async function fold(state: ChatState, entries: readonly (Entry | Rewrite)[]): Promise<ChatState> {
  if (entries.length === 0) return state;
  let { title, asked, replaced, history, movesAnswers, turnValues } = state;
  const turns = [...state.turns];
  const messages = new Messages(state.messages);
  const lastTurnAt = entries.findLastIndex(({ type }) => type === "turn" || type === "seed" || type === "rewrite");
  for (const [at, entry] of entries.entries()) {
    const { answerId } = entry;
    const last = turns.at(-1);
    title = entry.title;
    ({ history, movesAnswers } = entry.type === "rewrite" ? entry : usual);
    if (entry.type === "rewrite") {
      if (entry.messagesAfter) messages.set(entry.messagesAfter(await messages.get(), last));
      replaced = undefined;
      turns.push({ answerId, continues: entry.continues });
    } else if (entry.type === "turn") {
      const { hash, tab, message, continues, results = [] } = entry;
      const dropped = continues === undefined || entry.history ? await messages.change(entry) : undefined;
      turnValues += valuesOf(entry);
      replaced = entry.regenerates ? dropped : undefined;
      if (continues !== undefined) await messages.add(continues, { chunks: results, closeReason: "done" });
      turns.push({ answerId, hash, tab, message, continues });
    } else if (entry.type === "answer") {
      // A trim may have deleted the answer's turn.
      if (last && (last.answerId !== answerId || last.answer)) continue;
      const hasBegun = entry.closeReason === "done" || entry.chunks.some(isContent);
      if (replaced && !hasBegun) messages.restore(replaced, last?.message);
      else await messages.add(last?.continues, entry);
      replaced = undefined;
      turns.push({ ...turns.pop(), answerId, answer: entry });
    } else if (entry.type === "seed") {
      messages.set(entry.messages);
      replaced = undefined;
      turns.push({ answerId, answer: { chunks: [], closeReason: "done" } });
    }
    if (at === lastTurnAt) asked = [...(await messages.get())];
    await messages.pace();
  }
  return { title, messages: await messages.get(), asked, replaced, turns, turnValues, history, movesAnswers };
}

export function valuesOf({ history = [], message, results }: Change): number {
  return history.reduce((sum, each) => sum + valuesIn(each), valuesIn(message) + valuesIn(results));
}

/** The chat as it will be when the last turn's answer has moved. */
export async function withAnswer(state: ChatState, answer: Answer): Promise<ChatState> {
  const { title, turns, history, movesAnswers } = state;
  const { answerId = "", continues } = turns.at(-1) ?? {};
  // Without a message, nothing would mark the end between two questions.
  const isUnmarked = answer.chunks.length === 0 && answer.closeReason !== "done" && !continues && movesAnswers;
  const chunks = isUnmarked ? [{ type: "start", messageId: answerId } as const] : answer.chunks;
  const entry = { ...answer, chatId: "", answerId, title, type: "answer", chunks } as const;
  return { ...(await fold(state, [entry])), history, movesAnswers };
}

/** The messages during one fold. A change takes time in proportion to what it adds or drops. */
class Messages {
  readonly pace = pacer();
  #list: UIMessage[] = [];
  /** The place of the first message with each id. */
  #places = new Map<string, number>();
  /** The messages before this place have no open call. */
  #closedEnd = 0;
  #continued: string | undefined;
  /** The steps of one message are built at once, because the SDK copies the whole message for each build. */
  #steps: Answer[] = [];

  constructor(messages: readonly UIMessage[]) {
    this.set(messages);
  }

  set(messages: readonly UIMessage[]): void {
    this.#list = [];
    this.#places = new Map();
    this.#closedEnd = 0;
    this.#steps = [];
    for (const message of messages) this.#push(message);
  }

  /** Applies a turn. Returns the messages from `replaces` on. */
  async change({ history, replaces, message, continues }: Change): Promise<UIMessage[]> {
    const stored = await this.get();
    const byId = new Map(history && stored.map((each) => [each.id, each]));
    if (history) this.set(history.flatMap((each) => (typeof each === "string" ? (byId.get(each) ?? []) : each)));
    // An unknown message was trimmed, so all others come after it.
    const dropped = replaces === undefined ? [] : this.#drop(this.#places.get(replaces) ?? 0);
    const list = this.#list;
    for (const [at, each] of list.slice(this.#closedEnd).entries()) {
      if (each.id !== continues) list[this.#closedEnd + at] = withCallsClosed(each);
    }
    if (continues === undefined) this.#closedEnd = list.length;
    if (message) this.#push(message);
    return dropped;
  }

  /** Undoes the last `change`. */
  restore(dropped: readonly UIMessage[], added: UIMessage | undefined): void {
    if (added) this.#drop(this.#list.length - 1);
    for (const message of dropped) this.#push(message);
  }

  /** Adds a step to a message, or else begins a new message. */
  async add(continued: string | undefined, step: Answer): Promise<void> {
    if (continued === undefined || continued !== this.#continued) await this.get();
    this.#continued = continued;
    this.#steps.push(step);
  }

  /** Later changes alter the result. */
  async get(): Promise<readonly UIMessage[]> {
    const list = this.#list;
    if (this.#steps.length === 0) return list;
    const at = this.#continued === undefined ? -1 : list.findLastIndex(({ id }) => id === this.#continued);
    const message = await messageOf(list[at], this.#steps.splice(0), this.pace);
    if (message === undefined) return list;
    const later = at === -1 ? [] : this.#drop(at).slice(1);
    for (const each of [message, ...later]) this.#push(each);
    return list;
  }

  #push(message: UIMessage): void {
    if (!this.#places.has(message.id)) this.#places.set(message.id, this.#list.length);
    this.#list.push(message);
  }

  #drop(start: number): UIMessage[] {
    const dropped = this.#list.splice(start);
    for (const { id } of dropped) if ((this.#places.get(id) ?? 0) >= start) this.#places.delete(id);
    this.#closedEnd = Math.min(this.#closedEnd, start);
    return dropped;
  }
}
