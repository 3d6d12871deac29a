/**
 * Decides what a request does to a chat. The log is the truth: a page contributes one question, or the results of open
 * tool calls. Only a trusted page that is current may change more.
 * @module
 */
import { generateId, type UIMessage } from "ai";
import { ChatError, InvalidRequest } from "./chat-error.ts";
import { type ChatState, type Turn, valuesOf } from "./chat-state.ts";
import type { Change } from "./entries.ts";
import { jsonHashOf } from "./json-texts.ts";
import { limits } from "./limits.ts";
import { questionOf } from "./question.ts";
import { type Body, type Intent, intentOf, lastStepOf, messagesIn } from "./request.ts";
import { approvalsIn, callsOf, resultsFor, withCallsClosed } from "./tool-calls.ts";
import { isEqual, valuesIn } from "./values.ts";

export interface TurnRequest extends Intent {
  /** All messages of the body. */
  readonly sent: readonly UIMessage[];
  /** False for a body with only `message`, which says nothing about the history. */
  readonly hasList: boolean;
  /** Absent in a continuation, and if the assistant speaks unasked. */
  readonly question: UIMessage | undefined;
  /** Whether the user has picked the message to edit or regenerate. */
  readonly namesMessage: boolean;
  /** Equal for a request and its retries. */
  readonly hash: string;
  /** Whether the tab has seen this chat in a store. */
  readonly expectsStore: boolean;
  /** The application's option `trustParts`. */
  readonly trustsParts: boolean;
}

export interface TurnContext {
  /** Whether the application has neither `seed` nor `store`. */
  readonly isTrusted: boolean;
  readonly isTrimmed: boolean;
  /** Whether the chat is missing, or its log has no messages. */
  readonly isNew: boolean;
  /** The first messages of a new chat. */
  readonly seed: readonly UIMessage[];
}

export async function turnRequestOf(
  body: Body,
  key: string | undefined,
  { trustParts }: { readonly trustParts?: boolean | undefined } = {},
): Promise<TurnRequest> {
  const given = messagesIn(body);
  const sent = given.map((message) => (message.id === undefined ? { ...message, id: generateId() } : message));
  const derived = intentOf(sent, body);
  const intent: Intent = body.chatIntent ?? (body.messages ? derived : { continues: derived.continues });
  const { seen, after } = intent;
  // Only `seen` and `after` tell null from absent.
  const [continues, tab, count] = [intent.continues ?? undefined, intent.tab ?? undefined, intent.count ?? undefined];
  const last = sent.at(-1);
  const question = continues === undefined && last?.role !== "assistant" ? last : undefined;
  const continued = sent.find(({ id, role }) => id === continues && role === "assistant");
  if (continues !== undefined && !continued) throw new InvalidRequest("The body lacks the message that it continues");
  const calls = callsOf(continued && lastStepOf(continued));
  const results = calls.map((call) => [call.state, call.approval?.approved, call.output, call.errorText]);
  // Without `seen`, only the key tells a second regeneration from a retry.
  const occasion = seen === undefined ? [continued?.parts.length, body.trigger === "regenerate-message" && key] : seen;
  const hasList = Boolean(body.messages);
  // Without `seen`, a list or an id, nothing shows that an equal question is a retry. Its new id then tells them apart.
  const asked = question && (seen === undefined && !hasList ? question : given.at(-1));
  const hash = (await jsonHashOf([occasion, continues, asked, results])).slice(0, 32);
  // A body with one message can't mean anything but that message.
  const namesMessage = typeof body.messageId === "string" || !hasList;
  const expectsStore = intent.store === true;
  const trustsParts = trustParts === true;
  return { seen, after, continues, tab, count, sent, hasList, question, namesMessage, hash, expectsStore, trustsParts };
}

/** The turn that an earlier try of this request has added. */
export function repeatedTurn({ turns }: ChatState, { seen, hash }: TurnRequest): Turn | undefined {
  return (seen === undefined ? turns.slice(-1) : turns).findLast((turn) => turn.hash === hash);
}

/**
 * @param state Includes the last answer, even if it has not moved.
 * @throws {ChatError} with the reason `stale`, `gone` or `tooLarge`, or an `InvalidRequest`.
 */
export function changeOf(state: ChatState, request: TurnRequest, context: TurnContext): Change {
  const { question } = request;
  const message = question && !context.isTrusted ? questionOf(question, request) : question;
  const change = decide(state, request, context, message);
  checkValues(state, change, context);
  return change;
}

/** @param message The question as it is stored. */
function decide(state: ChatState, request: TurnRequest, context: TurnContext, message: UIMessage | undefined): Change {
  const { sent, hasList, question, continues, count } = request;
  const { isTrusted, isNew } = context;
  const earlier = question ? sent.slice(0, -1) : sent;
  const isWhole =
    count === undefined ? isNew || sent[0]?.id === state.messages[0]?.id : hasList && sent.length >= count;
  if (isNew) {
    const wasSeen = typeof request.seen === "string";
    if (wasSeen && state.turns.length === 0 && !(isTrusted && isWhole)) throw new ChatError("gone");
    // No log shows whether the approved calls of these messages have run.
    const history = (isTrusted ? earlier : context.seed).map(withCallsClosed);
    if (continues !== undefined && !history.some(({ id }) => id === continues)) throw new ChatError("gone");
    return { history, replaces: history.find(({ id }) => id === question?.id)?.id, message, continues };
  }

  const isCurrent = request.seen === undefined ? checkMessages(state, request) : checkSeen(state, request);
  const mayRewrite = isTrusted && isWhole && isCurrent;
  const { messages } = state;
  const last = messages.at(-1);
  if (continues === undefined) {
    const end = keptBy(messages, request);
    const history = mayRewrite ? rewritten(messages.slice(0, end), earlier, context) : undefined;
    return history ? { history, message } : { replaces: messages[end]?.id, message };
  }
  const theirs = sent.find(({ id }) => id === continues);
  const isLast = last?.id === continues && last.role === "assistant" && theirs === sent.at(-1);
  if (theirs === undefined || (!isLast && !mayRewrite)) throw new ChatError("stale");
  if (!isLast) return { history: sent.map(withCallsClosed), continues };
  const history = mayRewrite ? rewritten(messages.slice(0, -1), sent.slice(0, -1), context) : undefined;
  const isDone = state.turns.at(-1)?.answer?.closeReason === "done";
  const results = resultsFor(last, theirs, { isDone, isTrusted });
  // The SDK would reject the prompt, and the failed turn would make all other tabs stale.
  if (!isTrusted && results.length === 0 && approvalsIn(last, "approval-requested").length > 0) {
    throw new InvalidRequest("A tool call waits for approval. Approve or deny it, or ask a new question");
  }
  return { history: history && [...history, continues], continues, results };
}

/** Each request parses the whole chat, so many turns must not add up to what one body may not have. */
function checkValues({ turnValues }: ChatState, change: Change, { isTrusted }: TurnContext): void {
  const own = valuesIn(change.message) + valuesIn(change.results);
  if (own > limits.turnValuesMax) {
    throw new InvalidRequest(`The message has more values than the limit of ${limits.turnValuesMax}. Send less`);
  }
  // Otherwise the history is the application's seed.
  const added = isTrusted ? valuesOf(change) : own;
  if (added <= limits.smallTurnValuesMax || turnValues + added <= limits.valuesMax) return;
  const message = `This message is too large: a chat holds ${limits.valuesMax} values. Send less, or start a new chat.`;
  throw new ChatError("tooLarge", { message });
}

/** Returns whether the tab is current. If it has only lost the responses to its own turns, it may still add a question. */
function checkSeen({ turns, messages }: ChatState, request: TurnRequest): boolean {
  const { seen, tab, question } = request;
  const unseen = turns.slice(turns.findLastIndex(({ answerId }) => answerId === seen) + 1);
  if (unseen.length === 0) return true;
  const onlyAdds = question !== undefined && keptBy(messages, request) === messages.length;
  if (onlyAdds && tab !== undefined && unseen.every((turn) => turn.tab === tab)) return false;
  throw new ChatError("stale");
}

/** For a tab that has not loaded the chat from its log: judges by its messages. Returns whether it is surely current. */
function checkMessages({ messages }: ChatState, request: TurnRequest): boolean {
  const { sent, question, continues } = request;
  const askedAt = messages.findLastIndex(({ role }) => role === "user");
  const last = messages.at(-1);
  // One comparison for each stored message, however often the body repeats its id.
  const isSent = (stored: UIMessage | undefined, among: readonly UIMessage[]) =>
    stored !== undefined &&
    isEqual(
      among.findLast(({ id }) => id === stored.id),
      stored,
    );
  const hasLast = continues === undefined && isSent(last, question ? sent.slice(0, -1) : sent);
  if (hasLast && (askedAt === -1 || isSent(messages[askedAt], sent))) return true;
  const end = continues === undefined ? keptBy(messages, request) : messages.length;
  const isEdit = question !== undefined && messages[end]?.id === question.id;
  const dropsUnseen = isEdit ? end < askedAt && !request.namesMessage : end <= askedAt;
  const storedIds = new Set(messages.map(({ id }) => id));
  const questions = sent.filter(({ id, role }) => role === "user" && storedIds.has(id));
  const lacksQuestion = !isEdit && questions.length > 0 && questions.at(-1)?.id !== messages[askedAt]?.id;
  const open = new Set(approvalsIn(last, "approval-requested"));
  const decided = continues === undefined ? [] : approvalsIn(sent.at(-1), "approval-responded");
  if (dropsUnseen || lacksQuestion || decided.some((id) => !open.has(id))) throw new ChatError("stale");
  return false;
}

/** The number of messages that precede the question. */
function keptBy(messages: readonly UIMessage[], { question, after }: TurnRequest): number {
  const edited = messages.findIndex(({ id }) => id === question?.id);
  if (edited !== -1 && messages[edited]?.role !== question?.role)
    throw new InvalidRequest("The question's id is taken");
  if (edited !== -1) return edited;
  const afterAt = messages.findIndex(({ id }) => id === after);
  if (afterAt === -1 && after !== null) return messages.length;
  // The tab may lack an answer that it has stopped, or the backend's seed. Those remain.
  const end = messages.findIndex(({ role }, at) => at > afterAt && (question ? role === "user" : role !== "system"));
  return end === -1 ? messages.length : end;
}

/** The page's history, if it differs from the stored one. */
function rewritten(kept: readonly UIMessage[], sent: readonly UIMessage[], context: TurnContext): Change["history"] {
  // An open page may still have the trimmed messages. They are not stored again.
  const first = context.isTrimmed ? sent.findIndex(({ id }) => id === kept[0]?.id) : 0;
  const stored = new Map(kept.map((message) => [message.id, withCallsClosed(message)]));
  const theirs = sent.slice(Math.max(first, 0)).map(withCallsClosed);
  const lastAt = new Map(theirs.map(({ id }, at) => [id, at]));
  // The tab never saw an answer that was stopped before its first chunk. It stays behind its question.
  const unseenAfter = new Map<string | undefined, string>();
  for (const [at, message] of kept.entries()) {
    if (isEmptyAnswer(message) && !lastAt.has(message.id)) unseenAfter.set(kept[at - 1]?.id, message.id);
  }
  const history = theirs.flatMap((message, at) => {
    // One comparison for each stored message, however often the body repeats its id.
    if (lastAt.get(message.id) !== at) return [message];
    const own = isEqual(message, stored.get(message.id)) ? message.id : message;
    const unseen = unseenAfter.get(message.id);
    return unseen === undefined ? [own] : [own, unseen];
  });
  return isEqual(history, [...stored.keys()]) ? undefined : history;
}

function isEmptyAnswer({ role, parts, metadata }: UIMessage): boolean {
  return role === "assistant" && parts.length === 0 && Object(metadata).closeReason !== undefined;
}
