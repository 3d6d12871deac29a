/**
 * The process of the pages. Each has its own client, and asks again when its answer has ended.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import { type ChatTransport, DefaultChatTransport, type UIMessage } from "ai";
import { percentiles } from "../cluster/load.ts";
import { clientIn, givenTarget, serveParent } from "./child.ts";
import { delayMsOf, tokenLength } from "./tokens.ts";

export interface PagesLoad {
  readonly api: string;
  readonly pages: readonly { readonly user: string; readonly token: string }[];
  /** If true, the clients behave as outside a browser: they watch the nodes. */
  readonly discovers: boolean;
  /** The measured window. The pages start one by one before it. */
  readonly startMs: number;
  readonly endMs: number;
}

export type PagesResult = Awaited<ReturnType<typeof runPages>>;

interface Chat {
  readonly chatId: string;
  readonly messages: UIMessage[];
}

const answerTokens = [300, 300, 300, 300, 900];
const questionsPerChat = 3;
/** The model ends all answers with the window. */
const answerMinMs = 100;
const lateMaxMs = 20_000;
const retryMs = 1_000;

const target = givenTarget();
if ("sources" in target) await clientIn(target.sources);
serveParent(runPages);

async function runPages({ api, pages, discovers, startMs, endMs }: PagesLoad) {
  // The client recognizes a browser by this property.
  if (discovers) Reflect.deleteProperty(navigator, "onLine");
  else Reflect.set(navigator, "onLine", true);
  const isMeasured = (atMs: number) => atMs >= startMs && atMs < endMs;
  const delaysMs: number[] = [];
  const firstTokensMs: number[] = [];
  const failures: Record<string, number> = {};
  let [arrived, begun, finished] = [0, 0, 0];
  const overdue = sleep(endMs + lateMaxMs - Date.now());

  async function ask(transport: Awaited<ReturnType<typeof transportOf>>, chat: Chat, tokens?: number) {
    const askedAtMs = Date.now();
    chat.messages.push({ id: crypto.randomUUID(), role: "user", parts: [{ type: "text", text: "Why?" }] });
    const request = { trigger: "submit-message", messageId: undefined, abortSignal: undefined } as const;
    const reader = (await transport.sendMessages({ ...chat, ...request, body: { tokens, endMs } })).getReader();
    let id: string = crypto.randomUUID();
    let text = "";
    let written: unknown;
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      const chunk = next.value;
      if (chunk.type === "error") throw new Error(chunk.errorText);
      if (chunk.type === "start") id = chunk.messageId ?? id;
      if (chunk.type === "finish") written = Object(chunk.messageMetadata).written;
      if (chunk.type !== "text-delta") continue;
      const nowMs = Date.now();
      if (text === "") begun++;
      if (text === "" && isMeasured(askedAtMs)) firstTokensMs.push(nowMs - askedAtMs);
      text += chunk.delta;
      for (let at = 0; at < chunk.delta.length; at += tokenLength) {
        const delayMs = delayMsOf(chunk.delta.slice(at, at + tokenLength), nowMs);
        if (isMeasured(nowMs - delayMs)) delaysMs.push(delayMs);
        if (isMeasured(nowMs)) arrived++;
      }
    }
    if (written !== text.length / tokenLength) throw new Error("The answer is not what the model wrote");
    finished++;
    return chat.messages.push({ id, role: "assistant", parts: [{ type: "text", text }] });
  }

  async function runPage({ user, token }: PagesLoad["pages"][number], at: number) {
    await sleep((Math.max(startMs - Date.now(), 0) * at) / pages.length);
    await using transport = await transportOf(api, { user, token });
    let chat = newChat();
    for (let turn = at; Date.now() < endMs - answerMinMs; turn++) {
      if (turn % questionsPerChat === 0) chat = newChat();
      try {
        const answered = ask(transport, chat, answerTokens[turn % answerTokens.length]);
        if (!(await Promise.race([answered, overdue]))) throw new Error(`The answer is over ${lateMaxMs} ms late`);
      } catch (error) {
        failures[`${error}`] = (failures[`${error}`] ?? 0) + 1;
        chat = newChat();
        await sleep(retryMs);
      }
    }
  }

  await Promise.all(pages.map(runPage));
  const firstTokenMs = percentiles(firstTokensMs).p50Ms;
  return { arrived, unfinished: begun - finished, failures, ...percentiles(delaysMs), firstTokenMs };
}

async function transportOf(
  api: string,
  { user, token }: PagesLoad["pages"][number],
): Promise<Pick<ChatTransport<UIMessage>, "sendMessages"> & AsyncDisposable> {
  if (target.kind === "nats") return await (await import("./nats.ts")).natsTransport(target.urls, api);
  if (target.kind === "redis")
    return Object.assign(new DefaultChatTransport({ api }), { async [Symbol.asyncDispose]() {} });
  const { connect, TailraceChatTransport } = await clientIn(target.sources);
  const tailrace = connect(target.urls, { token });
  const transport = new TailraceChatTransport({ api, headers: { user }, tailrace, prefix: `users/${user}/` });
  return { sendMessages: (options) => transport.sendMessages(options), [Symbol.asyncDispose]: () => tailrace.close() };
}

function newChat(): Chat {
  return { chatId: crypto.randomUUID(), messages: [] };
}
