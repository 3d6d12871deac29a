/**
 * Folds a chat's entries into its messages. Backends and pages run the same fold. A state never changes, so requests
 * can share it.
 * @module
 */
import { createUIMessageStream, type UIMessage, type UIMessageChunk } from "ai";
import type { Answer, Change, Entry } from "./entries.ts";
import { applyOldTurn, type OldChat, type OldTurn } from "./old-format.ts";
import { withCallsClosed } from "./tool-calls.ts";
import { copyOf, isObject } from "./values.ts";

export interface ChatState {
  readonly title: string;
  readonly messages: readonly UIMessage[];
  /** The messages before the last turn's answer. */
  readonly asked: readonly UIMessage[];
  readonly turns: readonly Turn[];
  /** Set while all records have the old format. */
  readonly old?: OldChat | undefined;
}

export interface Turn extends Pick<Change, "message" | "continues"> {
  readonly answerId: string;
  /** Absent in the old format. */
  readonly hash?: string | undefined;
  readonly tab?: string | undefined;
  /** Absent until the answer has moved into the chat. */
  readonly answer?: Answer | undefined;
}

export const emptyChat: ChatState = { title: "", messages: [], asked: [], turns: [] };

/** The last turn, if its answer is only in its own stream. */
export function unmovedTurn({ turns }: ChatState): Turn | undefined {
  const turn = turns.at(-1);
  return turn?.answer ? undefined : turn;
}

export async function fold(state: ChatState, entries: readonly (Entry | OldTurn)[]): Promise<ChatState> {
  if (entries.length === 0) return state;
  let { title, asked, old } = state;
  const turns = [...state.turns];
  const messages = new Messages(state.messages);
  const lastTurnAt = entries.findLastIndex(({ type }) => type !== "answer" && type !== "title");
  for (const [at, entry] of entries.entries()) {
    const { answerId } = entry;
    const last = turns.at(-1);
    title = entry.title;
    if (entry.type !== undefined) old = undefined;
    if (entry.type === undefined) {
      const next = applyOldTurn({ messages: await messages.get(), old, last }, entry);
      old = next.old;
      messages.set(next.messages);
      turns.push({ answerId, continues: entry.continued?.id });
    } else if (entry.type === "turn") {
      const { hash, tab, message, continues, results = [] } = entry;
      if (continues === undefined || entry.history) messages.set(changed(await messages.get(), entry));
      if (continues !== undefined) await messages.add(continues, { chunks: results, closeReason: "done" });
      turns.push({ answerId, hash, tab, message, continues });
    } else if (entry.type === "answer") {
      // A trim may have deleted the answer's turn.
      if (last && (last.answerId !== answerId || last.answer)) continue;
      await messages.add(last?.continues, entry);
      turns.push({ ...turns.pop(), answerId, answer: entry });
    } else if (entry.type === "seed") {
      messages.set(entry.messages);
      turns.push({ answerId, answer: { chunks: [], closeReason: "done" } });
    }
    if (at === lastTurnAt) asked = await messages.get();
  }
  return { title, messages: await messages.get(), asked, turns, old };
}

/** The chat as it will be when the last turn's answer has moved. */
export async function withAnswer(state: ChatState, answer: Answer): Promise<ChatState> {
  const { title, old, turns } = state;
  const answerId = turns.at(-1)?.answerId ?? "";
  return { ...(await fold(state, [{ chatId: "", answerId, title, type: "answer", ...answer }])), old };
}

function changed(stored: readonly UIMessage[], { history, replaces, message, continues }: Change): UIMessage[] {
  const byId = new Map(history && stored.map((each) => [each.id, each]));
  const all = history?.flatMap((each) => (typeof each === "string" ? (byId.get(each) ?? []) : each)) ?? stored;
  // An unknown message was trimmed, so all others come after it.
  const end = replaces === undefined ? all.length : all.findIndex(({ id }) => id === replaces);
  const kept = all.slice(0, Math.max(end, 0)).map((each) => (each.id === continues ? each : withCallsClosed(each)));
  return message ? [...kept, message] : kept;
}

/** Collects the steps of one message, and builds it once. The SDK copies the whole message for each build. */
class Messages {
  #messages: readonly UIMessage[];
  #continued: string | undefined;
  #steps: Answer[] = [];

  constructor(messages: readonly UIMessage[]) {
    this.#messages = messages;
  }

  /** Adds a step to a message, or else begins a new message. */
  async add(continued: string | undefined, step: Answer): Promise<void> {
    if (continued === undefined || continued !== this.#continued) await this.get();
    this.#continued = continued;
    this.#steps.push(step);
  }

  set(messages: readonly UIMessage[]): void {
    this.#messages = messages;
    this.#steps = [];
  }

  async get(): Promise<readonly UIMessage[]> {
    if (this.#steps.length === 0) return this.#messages;
    const messages = [...this.#messages];
    const at = this.#continued === undefined ? -1 : messages.findLastIndex(({ id }) => id === this.#continued);
    const message = await messageOf(messages[at], this.#steps);
    if (message) messages[at === -1 ? messages.length : at] = message;
    this.set(messages);
    return messages;
  }
}

async function messageOf(first: UIMessage | undefined, steps: readonly Answer[]): Promise<UIMessage | undefined> {
  const lists = steps.map(({ chunks }) => chunks);
  const message = await build(first, lists.flat()).catch(async () => {
    let built = first;
    for (const chunks of lists) built = await buildValid(built, chunks);
    return built;
  });
  if (message === undefined || !isObject(message.metadata ?? {})) return message;
  const { closeReason: earlier, ...metadata } = Object(message.metadata);
  const closeReason = steps.at(-1)?.closeReason;
  if (closeReason !== "done") return { ...message, metadata: { ...metadata, closeReason } };
  return earlier ? { ...message, metadata: Object.keys(metadata).length > 0 ? metadata : undefined } : message;
}

/** Builds up to the first chunk that the SDK rejects, as a tab did. One bad answer must not break a chat for ever. */
async function buildValid(first: UIMessage | undefined, chunks: Answer["chunks"]): Promise<UIMessage | undefined> {
  let message = first;
  for (let valid = 0, invalid = chunks.length + 1, end = chunks.length; end > valid; end = (valid + invalid) >> 1) {
    const built = await build(first, chunks.slice(0, end)).catch(() => undefined);
    if (built) [message, valid] = [built, end];
    else invalid = end;
  }
  return message;
}

/** The SDK builds the message, so that the chunks of newer versions work. `readUIMessageStream` would be quadratic. */
async function build(first: UIMessage | undefined, chunks: readonly UIMessageChunk[]): Promise<UIMessage | undefined> {
  if (chunks.length === 0) return first;
  let message = first;
  const reader = createUIMessageStream({
    originalMessages: first ? [first] : [],
    execute({ writer }) {
      for (const chunk of chunks) writer.write(copyOf(chunk));
    },
    onFinish({ responseMessage }) {
      message = responseMessage;
    },
  }).getReader();
  while (!(await reader.read()).done);
  return message;
}
