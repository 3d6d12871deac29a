/**
 * A page's calls to the chat's route. Each is sent as the SDK would send a question, so it has the application's
 * address, headers and credentials.
 * @module
 */
import { type ChatTransport, DefaultChatTransport, type HttpChatTransportInitOptions, type UIMessage } from "ai";
import { backoffMs, either, pause } from "../common/retry.ts";
import { ChatError, isChatErrorReason } from "./chat-error.ts";
import type { ChatRecord } from "./chat-log.ts";
import type { Turn } from "./chat-state.ts";
import type { ChatList, ListQuery } from "./list.ts";
import { answerIdHeader, historyRequired, keyAfter } from "./old-format.ts";
import { type Accepted, type Body, type Intent, lastStepOf, type RecordPage } from "./request.ts";
import { isEqual } from "./values.ts";

export type SendRequest = Parameters<ChatTransport<UIMessage>["sendMessages"]>[0];
/** The request that the application's hook gets. */
export type Caller = Pick<SendRequest, "chatId"> & Partial<SendRequest>;

export interface Asked extends Accepted {
  /** The backend's account of a failure, which a stream over its quota can't store. */
  readonly failure: Promise<ChatError | undefined>;
}

export interface AskOptions {
  /** The answer that the tab has read last, unless the request is a retry. */
  readonly lastAnswerId: string | undefined;
  /** Reads the chat's last turn. */
  readonly lastTurn: () => Promise<Turn | undefined>;
}

/** A response that takes longer may be held by a proxy. */
const responseWaitMs = 500;
/** How long a question waits for an overloaded cluster. */
const busyMaxMs = 30_000;

/** About a minute, which covers a deployment of the backend. */
const stopTriesMax = 20;
const callMaxMs = 60_000;

/** Over HTTP/1.1, a browser has six connections to the backend, and a stop needs one. */
const heldResponsesMax = 3;
const heldResponses = new Set<AbortController>();

/** For a call without messages. Hooks expect a last one. */
const placeholder: UIMessage = { id: "", role: "user", parts: [{ type: "text", text: "" }] };

export class Route {
  /** The page's option. */
  readonly expectsStore: boolean;
  /** From the backend's last response. */
  hasStore: boolean;
  /** Whether the last turn was in the log before its response came. */
  #isBuffered = false;
  readonly #options: HttpChatTransportInitOptions<UIMessage>;

  constructor(options: HttpChatTransportInitOptions<UIMessage>, hasStore: boolean) {
    this.#options = options;
    this.expectsStore = hasStore;
    this.hasStore = hasStore;
  }

  /** Resolves when the backend has stored the turn. Asks again while the cluster is overloaded. */
  async ask(request: SendRequest, intent: Intent, { lastAnswerId, lastTurn }: AskOptions): Promise<Asked> {
    const key = keyAfter(intent.continues && lastAnswerId);
    const endMs = Date.now() + busyMaxMs;
    for (let tries = 0; ; tries++) {
      try {
        return await this.#askOnce(request, { ...intent, retries: true }, key, lastTurn);
      } catch (error) {
        if (!(error instanceof ChatError) || error.retryAfterMs === undefined) throw error;
        const delayMs = Math.max(error.retryAfterMs, backoffMs(tries));
        if (Date.now() + delayMs > endMs) throw error;
        await pause(delayMs, request.abortSignal);
        if (request.abortSignal?.aborted) throw error;
      }
    }
  }

  /** The response says that the turn is stored, or else the log, if a proxy buffers the response. */
  async #askOnce(request: SendRequest, intent: Intent, key: string, lastTurn: AskOptions["lastTurn"]): Promise<Asked> {
    const [connection, responded] = [new AbortController(), new AbortController()];
    const response = this.#send(request, intent, { key, signal: connection.signal }).finally(() => responded.abort());
    const failure = response.then((asked) => asked.failure).catch(() => undefined);
    const findInLog = async (): Promise<Accepted> => {
      for (let tries = 0; ; tries++) {
        // Without a proxy, a late response means load, to which these reads would add.
        const delayMs = this.#isBuffered ? backoffMs(tries / 3) : Math.max(responseWaitMs, backoffMs(tries + 2));
        await pause(delayMs, responded.signal, true);
        const turn = responded.signal.aborted ? undefined : await lastTurn().catch(() => undefined);
        if (responded.signal.aborted) return await response;
        // The response ends with its answer, so no proxy holds that of a finished turn.
        if (turn && !turn.answer && (turn.answerId === key || isTurnOf(turn, request, intent))) return turn;
      }
    };
    const { answerId, tab, store } = await Promise.race([response, findInLog()]);
    this.#isBuffered = !responded.signal.aborted;
    responded.abort();
    heldResponses.add(connection);
    for (const old of [...heldResponses].slice(0, -heldResponsesMax)) old.abort();
    void failure.then(() => heldResponses.delete(connection));
    return { answerId, tab, store, failure };
  }

  async #send(request: SendRequest, chatIntent: Intent, init: { key: string; signal: AbortSignal }): Promise<Asked> {
    const { key, signal } = init;
    const last = request.messages.at(-1);
    const post = (fallback: Body["messages"]) => {
      const bodyOf = (body: Partial<Body>) => {
        const messages = body.messages ?? fallback;
        const isCut = chatIntent.isLastStep && !messages && last && body.message === last;
        return { ...body, ...(isCut && { message: lastStepOf(last) }), messages, chatIntent };
      };
      return this.#post(request, bodyOf, init);
    };
    // An old backend would take a missing list for an empty chat. It rejects null.
    const response = await post(request.messages.length === 0 ? [] : null).catch((error: unknown) =>
      error instanceof Error && error.message === historyRequired ? post(request.messages) : Promise.reject(error),
    );
    const reader = (response.body ?? new Blob().stream()).getReader();
    const cancel = () => reader.cancel().catch(() => {});
    // An application's `fetch` may ignore the signal.
    if (signal.aborted) void cancel();
    else signal.addEventListener("abort", cancel);
    const lines = linesOf(reader);
    const first = (await lines.next()).value ?? "";
    // An old backend begins with a comment.
    const accepted: Accepted | undefined = first.startsWith(":") ? { answerId: key } : eventIn(first)?.data;
    if (typeof accepted?.answerId !== "string") {
      void cancel();
      throw new ChatError("unavailable", { cause: new Error("The route's response is not from handleChat") });
    }
    this.hasStore = accepted.store ?? this.hasStore;
    return { ...accepted, failure: failureIn(lines) };
  }

  /** Stops an answer, and moves it into its chat. Never rejects. */
  async stop(caller: Caller, stopAnswer: string): Promise<void> {
    for (let tries = 1; ; tries++) {
      try {
        // A stop should outlast its page, but `keepalive` fails with a large body.
        await (await this.#call(caller, { stopAnswer, messages: [] }, { keepalive: tries === 1 })).text();
        return;
      } catch (error) {
        if (tries === stopTriesMax) return console.error(`Cannot stop the answer of chat "${caller.chatId}":`, error);
        await pause(backoffMs(tries));
      }
    }
  }

  async *read(caller: Caller, position: string | undefined): AsyncGenerator<ChatRecord | "restart"> {
    for (let after = position, more = true; more;) {
      const page = await this.#query<RecordPage>(caller, { readChat: { after } });
      if (page === undefined) return;
      for (const record of page.records) {
        after = record === "restart" ? undefined : record.position;
        yield record;
      }
      more = page.more;
    }
  }

  /** Undefined if the backend has no store. Times are still texts. */
  list(listChats: ListQuery, signal: AbortSignal | undefined): Promise<ChatList | undefined> {
    return this.#query({ chatId: "" }, { listChats }, signal);
  }

  /** Undefined if the backend has no store. */
  async #query<Result>(caller: Caller, fields: Partial<Body>, signal?: AbortSignal): Promise<Result | undefined> {
    try {
      const result = await (await this.#call(caller, { ...fields, messages: null }, signal && { signal })).json();
      this.hasStore = result.store !== false;
      return this.hasStore ? result : undefined;
    } catch (cause) {
      signal?.throwIfAborted();
      const { statusCode, message } = Object(cause);
      if (statusCode === 400) throw new ChatError("failed", { cause, message });
      const reason = statusCode === 401 || statusCode === 403 ? "denied" : "unavailable";
      throw cause instanceof ChatError ? cause : new ChatError(reason, { cause });
    }
  }

  /** The body keeps the application's own fields, from which its route may derive the prefix. */
  #call(caller: Caller, fields: Partial<Body>, init: RequestInit = {}): Promise<Response> {
    const messages = caller.messages?.length ? caller.messages : [placeholder];
    const signal = either(init.signal ?? undefined, AbortSignal.timeout(callMaxMs));
    const bodyOf = (body: Partial<Body>, extra?: object) => ({ ...extra, ...body, message: undefined, ...fields });
    return this.#post({ ...caller, messages }, bodyOf, { ...init, signal });
  }

  async #post(
    request: Caller & Pick<SendRequest, "messages">,
    bodyOf: (body: Partial<Body>, extra: object | undefined) => object,
    { key, ...init }: RequestInit & { readonly key?: string },
  ): Promise<Response> {
    const options = this.#options;
    let response = Response.error();
    const transport = new DefaultChatTransport({
      ...options,
      async prepareSendMessagesRequest(given) {
        const { id, messages, trigger, messageId } = given;
        const prepared = await options.prepareSendMessagesRequest?.(given);
        const body = prepared?.body ?? { ...given.body, id, messages, trigger, messageId };
        return { ...prepared, body: bodyOf({ id, ...body }, given.body) };
      },
      fetch: (async (url, prepared) => {
        const headers = new Headers(prepared?.headers);
        if (key) headers.set(answerIdHeader, key);
        response = await (options.fetch ?? fetch)(url, { ...prepared, ...init, headers });
        // The SDK's parser would hide the comment by which an old backend accepts a turn.
        return response.ok ? new Response("") : await checked(response);
      }) as typeof fetch,
    });
    await transport.sendMessages({
      trigger: "submit-message",
      messageId: undefined,
      ...request,
      abortSignal: undefined,
    });
    return response;
  }
}

/** An earlier request of the tab may have added a turn too. The backend may have dropped fields of a question. */
function isTurnOf({ answerId, tab, continues, message }: Turn, request: SendRequest, intent: Intent): boolean {
  const outline = (each: UIMessage | undefined) =>
    each?.role === "user" && [each.id, each.parts.map((part) => part.type === "text" && part.text)];
  const isEqualQuestion = isEqual(outline(message), outline(request.messages.at(-1)));
  return tab === intent.tab && answerId !== intent.seen && continues === intent.continues && isEqualQuestion;
}

/** Throws the backend's `ChatError`. The SDK reports all other rejections. */
async function checked(response: Response): Promise<Response> {
  const body = await response
    .clone()
    .json()
    .catch(() => undefined);
  if (isChatErrorReason(body?.chatError))
    throw new ChatError(body.chatError, { message: body.message, retryAfterMs: body.retryAfterMs });
  // A proxy or a platform may have a lower limit than the backend.
  if (response.status === 413) throw new ChatError("tooLarge");
  return response;
}

async function* linesOf(reader: ReadableStreamDefaultReader<Uint8Array>): AsyncGenerator<string, undefined> {
  const decoder = new TextDecoder();
  let rest = "";
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    const lines = (rest + decoder.decode(next.value, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    yield* lines.filter((line) => line.trim() !== "");
  }
}

function eventIn(line: string): { readonly data?: Accepted; readonly errorText?: string } | undefined {
  return line.startsWith("data:") ? JSON.parse(line.slice("data:".length)) : undefined;
}

/** Holds the backend's response open until it ends. A broken response says nothing: the backend may still be writing. */
async function failureIn(lines: AsyncIterable<string>): Asked["failure"] {
  let reason: string | undefined;
  try {
    for await (const line of lines) reason ??= eventIn(line)?.errorText;
  } catch {
    // The answer's stream tells how it has ended.
  }
  return isChatErrorReason(reason) ? new ChatError(reason) : undefined;
}
