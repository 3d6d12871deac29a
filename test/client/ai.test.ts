/** The adapter for the AI SDK, with the SDK's own `Chat`, on `tailrace dev --auth`. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { Chat } from "@ai-sdk/react";
import { streamText, type UIMessage, type UIMessageChunk } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import {
  type AnswerRequest,
  ChatError,
  deleteChat,
  type HandleChatOptions,
  handleChat,
  TailraceChatTransport,
} from "../../src/client/ai/index.ts";
import { answerName, chatName } from "../../src/client/ai/names.ts";
import { answerIdHeader } from "../../src/client/ai/old-format.ts";
import { connect, json, signToken, type Tailrace } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { until } from "../support/until.ts";
import { type ManualSource, manualSource } from "./support/manual-source.ts";

const data = temporaryFolder();
const file = (name: string) => fs.readFileSync(path.join(data, name), "utf8");
const clients: Tailrace[] = [];
let dev: DevCluster;
let admin: Tailrace;
before(
  async () => {
    dev = await startDev({ nodes: 1, data, auth: true });
    admin = connect(dev.urls, { token: file("admin.token").trim() });
  },
  { timeout: 120_000 },
);
after(async () => {
  await Promise.all([admin, ...clients].map((client) => client.close({ timeoutMs: 0 })));
  await dev.end("SIGINT");
});

/** A new user's backend and transport. The test plays the model. */
function application(options: Partial<HandleChatOptions> = {}) {
  const subject = `u${clients.length}`;
  const prefix = `users/${subject}/`;
  const scope = [{ allow: ["view"], patterns: ["users/{sub}/*"] }] as const;
  const backend = connect(dev.urls, { token: () => signToken({ key: file("keys/service.key"), subject: "app" }) });
  const page = connect(dev.urls, { token: () => signToken({ key: file("keys/backend.key"), subject, scope }) });
  clients.push(backend, page);
  const calls: (ManualSource<UIMessageChunk> & AnswerRequest)[] = [];
  const errors: unknown[] = [];
  const work: Promise<unknown>[] = [];
  const answer = (request: AnswerRequest) => {
    const call = Object.assign(manualSource<UIMessageChunk>(), request);
    calls.push(call);
    return call.stream;
  };
  const route = (init?: RequestInit) =>
    handleChat(new Request("http://127.0.0.1/", { headers: { "content-type": "application/json" }, ...init }), {
      tailrace: backend,
      prefix,
      answer,
      onError: (error) => errors.push(error),
      waitUntil: (each) => work.push(each),
      ...options,
    });
  const transport = new TailraceChatTransport({ tailrace: page, prefix, fetch: (_, init) => route(init) });
  const chat = new Chat({ transport });
  /** Waits for the model's call, and begins its answer. */
  const begin = async (text: string) => {
    await until(() => calls.length > 0);
    const model = calls.shift();
    assert.ok(model);
    model.push({ type: "start" }, { type: "text-start", id: "t" }, delta(text));
    return model;
  };
  const ask = async (text: string, beginning: string) => {
    const ended = chat.sendMessage({ text });
    const model = await begin(beginning);
    await until(() => textsOf(chat).at(-1) === beginning);
    return { model, ended };
  };
  const load = async () => new Chat(await transport.load(chat.id));
  const reasons = async () => {
    await Promise.all(work);
    const entries = admin.stream(chatName({ prefix, chatId: chat.id }), { codec: json() }).readable();
    return (await Array.fromAsync(entries)).flatMap(({ closeReason }) => closeReason ?? []);
  };
  return { prefix, backend, page, calls, errors, work, route, transport, chat, begin, ask, load, reasons };
}

const delta = (text: string) => ({ type: "text-delta", id: "t", delta: text }) as const;
const textsOf = ({ messages }: Chat<UIMessage>) =>
  messages.map(({ parts }) => parts.map((part) => (part.type === "text" ? part.text : "")).join(""));
const stateOf = (chat: Chat<UIMessage>) => [
  chat.error instanceof ChatError ? chat.error.reason : chat.status,
  ...textsOf(chat),
];
async function resumed(chat: Chat<UIMessage>) {
  await chat.resumeStream();
  return stateOf(chat);
}

test("other tabs get the earlier turns and the current answer once, even if it finishes before they resume", async () => {
  const { ask, load, chat, transport, begin } = application();
  const first = await ask("q1", "a1");
  first.model.close();
  await first.ended;
  const { model, ended } = await ask("q2", "a");
  const [tab, late] = [await load(), await load()];
  void tab.resumeStream();
  void tab.resumeStream();
  await until(() => tab.status === "streaming");
  const again = tab.resumeStream();
  model.push(delta("2"));
  await until(() => textsOf(tab).at(-1) === "a2");
  model.close();
  await Promise.all([ended, again]);
  const states = [stateOf(tab), await resumed(late), await resumed(chat), stateOf(await load())];
  assert.deepEqual(states, Array(4).fill(["ready", "q1", "a1", "q2", "a2"]));
  assert.equal(chat.lastMessage?.metadata, undefined);
  assert.deepEqual(
    (await transport.list()).chats.map(({ id, title }) => [id, title]),
    [[chat.id, "q1"]],
  );

  const regenerated = chat.regenerate({ messageId: first.model.messageId });
  (await begin("b1")).close();
  await regenerated;
  assert.deepEqual(await resumed(await load()), ["ready", "q1", "b1"]);
});

test("a stop in a resumed tab aborts the model, and ends all tabs", async () => {
  const { ask, load, chat, reasons, errors, work } = application();
  const { model, ended } = await ask("q", "a");
  const tab = await load();
  void tab.resumeStream();
  await until(() => tab.status === "streaming");
  await tab.stop();
  await Promise.all([ended, ...work]);
  assert.deepEqual([model.signal.aborted, model.isCanceled, await reasons(), errors], [true, true, ["stopped"], []]);
  for (const each of [chat, await load()]) {
    assert.deepEqual([stateOf(each), each.lastMessage?.metadata], [["ready", "q", "a"], { closeReason: "stopped" }]);
  }
});

test("a stop before the response reaches streamText, whose onFinish runs", async () => {
  const model = new MockLanguageModelV4({
    async doStream({ abortSignal }) {
      const source = manualSource<never>();
      abortSignal?.throwIfAborted();
      abortSignal?.addEventListener("abort", () => source.fail(abortSignal.reason));
      return source;
    },
  });
  const aborts: boolean[] = [];
  const { chat, work, reasons, errors } = application({
    answer({ signal }) {
      void chat.stop();
      const result = streamText({ model, prompt: "q", abortSignal: signal });
      return result.toUIMessageStream({ onFinish: ({ isAborted }) => void aborts.push(isAborted) });
    },
  });
  await chat.sendMessage({ text: "q" });
  await Promise.all(work);
  assert.deepEqual([stateOf(chat), await reasons(), aborts, errors], [["ready", "q"], ["stopped"], [true], []]);
});

test("a model's error fails the answer, and only an error chunk's text reaches the page", async () => {
  const { ask, load, chat, reasons } = application();
  const first = await ask("q", "a");
  first.model.fail(new Error("secret"));
  await first.ended;
  assert.equal(chat.error?.message, "The answer has failed. Try again.");
  const second = await ask("r", "b");
  second.model.push({ type: "error", errorText: "Overloaded" });
  second.model.close();
  await second.ended;
  assert.deepEqual([chat.error?.message, await reasons()], ["Overloaded", ["failed", "failed"]]);
  assert.deepEqual(await resumed(await load()), ["failed", "q", "a", "r", "b"]);

  const early = application({ answer: () => Promise.reject(new Error("no key")) });
  await early.chat.sendMessage({ text: "q" });
  assert.deepEqual([stateOf(early.chat), early.errors.map(String)], [["failed", "q", ""], ["Error: no key"]]);
});

test("the answer of a backend that has gone is abandoned", async () => {
  const { ask, chat, backend } = application({ writerTimeoutMs: 5_000 });
  const { model, ended } = await ask("q", "a");
  await backend.close({ timeoutMs: 0 });
  await ended;
  assert.ok(model.signal.aborted);
  assert.deepEqual(
    [stateOf(chat), chat.lastMessage?.metadata],
    [["abandoned", "q", "a"], { closeReason: "abandoned" }],
  );
});

test("a chat that is gone or another user's is an error, but a new chat is not", async () => {
  const [alice, bob] = [application(), application()];
  assert.deepEqual(await resumed(alice.chat), ["ready"]);
  const { ended } = await alice.ask("q", "a");
  assert.deepEqual(await resumed(new Chat(await bob.transport.load(alice.chat.id))), ["gone"]);
  const foreign = new TailraceChatTransport({ tailrace: bob.page, prefix: alice.prefix });
  assert.deepEqual(await resumed(new Chat(await foreign.load(alice.chat.id))), ["denied"]);
  await deleteChat({ tailrace: alice.backend, prefix: alice.prefix, chatId: alice.chat.id });
  await ended;
  assert.deepEqual([stateOf(alice.chat), await resumed(await alice.load())], [["gone", "q", "a"], ["gone"]]);
  assert.match(String(alice.chat.error), /This answer/);
});

test("an answer that was trimmed is gone, but its chat is not", async () => {
  const { ask, load, prefix, work } = application();
  const { model, ended } = await ask("q", "a");
  const name = (await admin.list(`${prefix}answers/`)).streams[0]?.name ?? "";
  await admin.services.streams.trimStream({ name, logStart: 2n });
  const chat = await load();
  assert.deepEqual(await resumed(chat), ["gone", "q"]);
  assert.match(String(chat.error), /This answer/);
  model.close();
  await Promise.all([ended, ...work]);
  assert.deepEqual(await resumed(await load()), ["ready", "q", "a"]);
});

test("a quota is reported during an answer, and before the model is called", async () => {
  const { ask, chat, prefix, calls } = application();
  await admin.services.streams.setQuota({ quota: { prefix, maxStreams: 2n, maxBytes: 10_000n } });
  const { model, ended } = await ask("q", "a");
  model.signal.addEventListener("abort", model.close);
  model.push(delta("x".repeat(500_000)));
  await ended;
  assert.deepEqual(stateOf(chat), ["quota", "q", "a"]);
  await admin.services.streams.setQuota({ quota: { prefix, maxStreams: 1n } });
  await chat.sendMessage({ text: "r" });
  assert.deepEqual([stateOf(chat), calls], [["quota", "q", "a", "r"], []]);
});

test("repeated requests call the model once, and its response stays open until the answer ends", async () => {
  const { route, chat, begin, calls, reasons } = application();
  const post = () => route({ method: "POST", body: JSON.stringify({ id: chat.id, messages: [] }) });
  const statuses: number[] = [];
  for (const response of await Promise.all([post(), post(), post()]))
    void response.text().then(() => statuses.push(response.status));
  const model = await begin("a");
  await (await post()).text();
  assert.deepEqual([statuses, calls], [[200, 200], []]);
  model.close();
  await until(() => statuses.length === 3);
  assert.deepEqual([await resumed(chat), await reasons()], [["ready", "a"], ["done"]]);
});

test("a message that continues after a tool's result resumes whole, and the tool doesn't run again", async () => {
  const { ask, begin, chat, transport } = application();
  const { model, ended } = await ask("q", "a");
  model.push(
    { type: "text-end", id: "t" },
    { type: "tool-input-available", toolCallId: "c", toolName: "add", input: [1, 2] },
  );
  model.close();
  await ended;
  await chat.addToolOutput({ tool: "add", toolCallId: "c", output: 3 });
  const continued = chat.sendMessage();
  const next = await begin("b");
  const tab = new Chat({ ...(await transport.load(chat.id)), onToolCall: () => assert.fail() });
  next.close();
  await continued;
  assert.deepEqual(await resumed(tab), ["ready", "q", "ab"]);
  assert.deepEqual(JSON.parse(JSON.stringify(tab.messages)), JSON.parse(JSON.stringify(chat.messages)));
});

test("two tabs that continue the same message call the model once", async () => {
  const { ask, begin, chat, page, prefix, route, reasons } = application();
  const { model, ended } = await ask("q", "a");
  model.close();
  await ended;
  const other = new TailraceChatTransport({ tailrace: page, prefix, fetch: (_, init) => route(init) });
  const tabs = [chat, new Chat(await other.load(chat.id))];
  for (const text of ["b", "c"]) {
    const continued = tabs.map((tab) => tab.sendMessage());
    (await begin(text)).close();
    await Promise.all(continued);
  }
  assert.deepEqual(tabs.map(stateOf), Array(2).fill(["ready", "q", "abc"]));
  assert.deepEqual(await reasons(), ["done", "done", "done"]);
});

test("a continuation can be retried after a failed request has left its answer closed", async () => {
  const { ask, begin, chat, backend, page, prefix, route } = application({ history: false });
  const { model, ended } = await ask("q", "a");
  model.close();
  await ended;
  let requests = 0;
  const failingOnce: typeof fetch = async (_, init) => {
    if (requests++ > 0) return await route(init);
    const answerId = new Headers(init?.headers).get(answerIdHeader) ?? assert.fail();
    const answer = backend.stream(answerName({ prefix, chatId: chat.id }, answerId));
    await answer.create();
    await answer.close();
    return new Response("", { status: 502 });
  };
  const tab = new Chat(await new TailraceChatTransport({ tailrace: page, prefix, fetch: failingOnce }).load(chat.id));
  await tab.sendMessage();
  const retried = tab.sendMessage();
  (await begin("b")).close();
  await retried;
  assert.deepEqual(stateOf(tab), ["ready", "ab"]);
});

for (const when of ["prompt", "late"]) {
  test(`a tab holds only three ${when} responses open, and the other answers continue`, async () => {
    const { begin, page, prefix, route } = application();
    let [arrived, open] = [0, 0];
    const areStreaming = () => chats.every(({ status }) => status === "streaming");
    const counting: typeof fetch = async (_, init) => {
      // If a response is late, the tab may also ask for the chat's history.
      if (!new Headers(init?.headers).has(answerIdHeader)) return await route(init);
      const reader = (await route(init)).body.getReader();
      const { value } = await reader.read();
      await reader.cancel();
      // The tab then finds each turn in the log, and gives up three requests before their responses arrive.
      if (when === "late") await until(areStreaming);
      arrived++;
      open++;
      return new Response(new ReadableStream({ start: (body) => body.enqueue(value), cancel: () => void open-- }));
    };
    const transport = new TailraceChatTransport({ tailrace: page, prefix, fetch: counting });
    const chats = Array.from({ length: 6 }, () => new Chat({ transport }));
    const asked = chats.map((chat) => chat.sendMessage({ text: "q" }));
    const models = [];
    for (const _ of chats) models.push(await begin("a"));
    await until(() => areStreaming() && arrived === 6 && open === 3);
    for (const model of models) model.close();
    await Promise.all(asked);
    assert.deepEqual(chats.map(stateOf), Array(6).fill(["ready", "q", "a"]));
  });
}

test("a resume that overtakes its question still finds the stopped answer", async () => {
  const { begin, page, prefix, route } = application();
  let resuming: Promise<void> | undefined;
  const slow: typeof fetch = async (_, init) => {
    if (resuming) await until(() => textsOf(chat).at(-1) === "a");
    else resuming = chat.stop().then(() => chat.resumeStream());
    return await route(init);
  };
  const chat = new Chat({ transport: new TailraceChatTransport({ tailrace: page, prefix, fetch: slow }) });
  await chat.sendMessage({ text: "q" });
  await begin("a");
  await resuming;
  assert.deepEqual([stateOf(chat), chat.lastMessage?.metadata], [["ready", "q", "a"], { closeReason: "stopped" }]);
});

test("with a database, no messages are stored, and a replay replaces the saved answer", async () => {
  const { ask, chat, transport, load } = application({ history: false });
  const { model, ended } = await ask("q", "a");
  model.close();
  await ended;
  const messages: UIMessage[] = [{ id: model.messageId, role: "assistant", parts: [{ type: "text", text: "a" }] }];
  assert.deepEqual(await resumed(new Chat({ id: chat.id, messages, transport })), ["ready", "a"]);
  assert.deepEqual(textsOf(await load()), ["a"]);
});

test("a malformed request, or a stop of an unknown answer, creates nothing", async () => {
  const { route, prefix } = application({ chatMaxBytes: 1 << 20 });
  for (const body of [
    "",
    "null",
    '{"id":1}',
    '{"id":"a","messages":[null]}',
    `{"id":"${"a".repeat(300)}","messages":[]}`,
  ]) {
    assert.equal((await route({ method: "POST", body })).status, 400, body);
  }
  assert.equal(
    (await route({ method: "POST", body: '{"id":"a"}', headers: { "content-type": "text/plain" } })).status,
    415,
  );
  assert.equal((await route({ method: "POST", body: '{"id":"a"}'.padEnd(3 << 20) })).status, 413);
  assert.equal((await route({ method: "POST", body: '{"id":"../a","stopAnswer":"b"}' })).status, 200);
  assert.deepEqual((await admin.list(prefix)).streams, []);
});

test("a chat works under a quota's short lifetime, and stores no trimmed message again", async () => {
  const { prefix, ask, begin, load, chat } = application();
  await admin.services.streams.setQuota({ quota: { prefix, maxLifetimeS: 3600n } });
  for (const turn of [1, 2, 3]) {
    const { model, ended } = await ask(`q${turn}`, `a${turn}`);
    model.close();
    await ended;
    if (turn === 2) await admin.stream(chatName({ prefix, chatId: chat.id })).trim(1);
  }
  const reloaded = await load();
  assert.deepEqual(textsOf(reloaded), ["a1", "q2", "a2", "q3", "a3"]);
  const edited = reloaded.sendMessage({ text: "edit", messageId: reloaded.messages[1]?.id ?? "" });
  (await begin("a4")).close();
  await edited;
  assert.deepEqual(textsOf(await load()), ["a1", "edit", "a4"]);
});

test("listing chats renews their answers, but reads none of their records, which may be archived", async (t) => {
  const { prefix, ask, transport, page } = application({ history: false });
  const { model, ended } = await ask("q", "a");
  model.close();
  await ended;
  const name = (await admin.list(`${prefix}answers/`)).streams[0]?.name ?? "";
  const settings = { idleTtlS: 6n };
  await admin.stream(name).delete();
  await admin.services.streams.createStream({ name, settings });
  await admin.stream(name).append(new TextEncoder().encode("{}"), { close: true });
  await admin.services.streams.createStream({ name: `${prefix}unused`, settings });
  const reads = t.mock.method(page.services.log, "read");
  await until(async () => {
    await transport.list();
    return (await admin.list(`${prefix}unused`)).streams.length === 0;
  });
  assert.ok(await admin.stream(name).describe());
  const read = reads.mock.calls.find((call) => call.arguments[0].stream === name);
  assert.deepEqual((await read?.result)?.batches, []);
});

test("without the permission to delete, answers move, and the backend is told once", async () => {
  const scope = [{ allow: ["view", "append", "create"], patterns: ["users/*"] }] as const;
  const token = () => signToken({ key: file("keys/service.key"), subject: "app", scope });
  await using tailrace = connect(dev.urls, { token });
  const { ask, chat, prefix, reasons, errors } = application({ tailrace });
  for (const text of ["a", "b"]) {
    const { model, ended } = await ask("q", text);
    model.close();
    await ended;
  }
  assert.deepEqual([await reasons(), errors.map(({ reason }) => reason)], [["done", "done"], ["DENIED"]]);
  await assert.rejects(deleteChat({ tailrace, prefix, chatId: chat.id }), { reason: "denied" });
});
