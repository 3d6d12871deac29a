/**
 * A chat application with the guide's options, the real SDK, and a scripted model.
 * @module
 */
import { Chat } from "@ai-sdk/react";
import {
  type ChatInit,
  convertToModelMessages,
  isToolUIPart,
  jsonSchema,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  streamText,
  tool,
  toUIMessageStream,
  type UIMessage,
  type UIMessageChunk,
  validateUIMessages,
} from "ai";
import { MockLanguageModelV4 } from "ai/test";
import {
  type AnswerRequest,
  type HandleChatOptions,
  handleChat,
  TailraceChatTransport,
  type TailraceChatTransportOptions,
} from "../../../src/client/ai/index.ts";
import type { Tailrace } from "../../../src/client/index.ts";
import { until } from "../../support/until.ts";

let ids = 0;

export type ChatApp = ReturnType<typeof chatApp>;

/**
 * The model answers "re QUESTION". A question that begins with a tool's name calls it: `pay` needs approval, `wait` runs
 * until it is aborted, and `browse` runs in the page. After "slow", the answer stays open.
 */
export function chatApp(tailrace: Tailrace, given: Partial<HandleChatOptions> = {}) {
  const prefix = `users/u${ids++}/`;
  const prompts: UIMessage[][] = [];
  const payments: { toolCallId: string; amount: number }[] = [];
  const errors: unknown[] = [];
  const work: Promise<unknown>[] = [];
  const follows: (() => void)[] = [];
  const inputSchema = jsonSchema<{ amount: number }>({ type: "object" });
  const tools = {
    pay: tool({
      inputSchema,
      needsApproval: true,
      execute: ({ amount }, { toolCallId }) => payments.push({ toolCallId, amount }),
    }),
    wait: tool({ inputSchema, execute: (_, { abortSignal }) => aborted(abortSignal) }),
    browse: tool({ inputSchema }),
  };
  const answer = async ({ messages, signal }: AnswerRequest) => {
    prompts.push(messages);
    await validateUIMessages({ messages });
    const prompt = await convertToModelMessages(messages);
    const onError = ({ error }) => void errors.push(error);
    const settings = { tools, abortSignal: signal, onError, allowSystemInMessages: true };
    return toUIMessageStream({ stream: streamText({ model: model(), prompt, ...settings }).stream });
  };
  const options: HandleChatOptions = {
    tailrace,
    prefix,
    seed: false,
    answer,
    onError: (error) => errors.push(error),
    waitUntil: (each) => work.push(each),
    ...given,
  };
  const route = (init?: RequestInit, more: Partial<HandleChatOptions> = {}) =>
    handleChat(requestOf(init), { ...options, ...more });
  const transport = (more: Partial<TailraceChatTransportOptions> = {}) =>
    new TailraceChatTransport({
      tailrace,
      prefix,
      store: options.store !== undefined,
      fetch: (_, init) => route(init),
      prepareSendMessagesRequest: ({ id, messages }) => ({ body: { id, message: messages.at(-1) } }),
      ...more,
    });
  /** Opens the chat "c" on a new device. */
  const open = async ({ isNew = false, follow = false, page = {}, ...init }: DeviceOptions = {}) => {
    const own = transport(page);
    const loaded = isNew ? { id: "c", transport: own } : await own.load("c");
    const chat = new Chat({
      ...loaded,
      sendAutomaticallyWhen: lastAssistantMessageIsCompleteWithApprovalResponses,
      ...init,
    });
    const close = follow ? own.follow(chat) : () => {};
    follows.push(close);
    return Object.assign(chat, { close });
  };
  /** Waits for the backend's work, and returns the names of the user's streams. */
  const streams = async () => {
    await Promise.all(work);
    return (await tailrace.list(prefix)).streams.map(({ name }) => name.slice(prefix.length));
  };
  return {
    prefix,
    options,
    prompts,
    payments,
    errors,
    route,
    transport,
    open,
    streams,
    place: { ...options, chatId: "c" },
    post: (body: object) => route({ body: JSON.stringify({ id: "c", ...body }) }),
    stored: async () => textsOf(await open()),
    [Symbol.dispose]() {
      for (const close of follows) close();
    },
  };
}

interface DeviceOptions extends ChatInit<UIMessage> {
  readonly isNew?: boolean;
  readonly follow?: boolean;
  readonly page?: Partial<TailraceChatTransportOptions>;
}

export function requestOf(init?: RequestInit): Request {
  return new Request("http://127.0.0.1/", { method: "POST", headers: { "content-type": "application/json" }, ...init });
}

function model() {
  const usage = { inputTokens: { total: 0 }, outputTokens: { total: 0 } };
  async function* parts({ prompt, abortSignal }) {
    const last = prompt.at(-1);
    const question = last.role === "user" ? last.content.findLast(({ type }) => type === "text")?.text : "result";
    const [toolName] = /^(pay|wait|browse)/.exec(question) ?? [];
    if (toolName) yield { type: "tool-call", toolCallId: `call${ids++}`, toolName, input: '{"amount":5}' };
    else {
      yield { type: "text-start", id: "t" };
      for (const delta of ["re ", question]) yield { type: "text-delta", id: "t", delta };
      if (question.startsWith("slow")) await aborted(abortSignal);
      yield { type: "text-end", id: "t" };
    }
    yield { type: "finish", finishReason: { unified: toolName ? "tool-calls" : "stop" }, usage };
  }
  return new MockLanguageModelV4({ doStream: async (call) => ({ stream: streamOf(parts(call)) }) });
}

function aborted(signal: AbortSignal): Promise<never> {
  signal.throwIfAborted();
  return new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
}

export function streamOf<Value>(values: Iterable<Value> | AsyncIterable<Value>): ReadableStream<Value> {
  const iterator = values[Symbol.asyncIterator]?.() ?? values[Symbol.iterator]();
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await iterator.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
  });
}

export function textChunks(deltas: readonly string[]): UIMessageChunk[] {
  return [{ type: "text-start", id: "t" }, ...deltas.map((delta) => ({ type: "text-delta", id: "t", delta }))];
}

export function said(role: UIMessage["role"], text: string): UIMessage {
  return { id: text, role, parts: [{ type: "text", text }] };
}

/** Each message's text, with the state of its tool calls. */
export function textsOf({ messages }: { readonly messages: readonly UIMessage[] }): string[] {
  return messages.map(({ parts }) =>
    parts.map((part) => (isToolUIPart(part) ? `[${part.state}]` : part.text)).join(""),
  );
}

/** The texts of these questions and of the model's answers. */
export function turns(...questions: string[]): string[] {
  return questions.flatMap((question) => [question, `re ${question}`]);
}

export function isIdle({ status }: Chat<UIMessage>): boolean {
  return status === "ready" || status === "error";
}

export function untilShown(chat: Chat<UIMessage>, texts: readonly string[], { isRunning = false } = {}): Promise<void> {
  return until(
    () => textsOf(chat).join() === texts.join() && isIdle(chat) !== isRunning,
    () => `${chat.status} ${chat.error} ${textsOf(chat)}`,
  );
}

export async function approve(chat: Chat<UIMessage>, approved = true): Promise<void> {
  const id = chat.lastMessage?.parts.findLast(isToolUIPart)?.approval?.id;
  if (id) await chat.addToolApprovalResponse({ id, approved });
}

export function asJson<Value>(value: Value): Value {
  return JSON.parse(JSON.stringify(value));
}
