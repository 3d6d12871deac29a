/** The requests that a question takes, and what happens if the cluster rejects one, or gets it late. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import type { UIMessageChunk } from "ai";
import { type ChatStore, deleteChat, readChat } from "../../src/client/ai/index.ts";
import { postgresStore } from "../../src/client/ai/postgres.ts";
import { backlogMin, backlogMinMs } from "../../src/client/ai/question-gate.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { ErrorDetailSchema, Fate, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import type { AppendRequest } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startHoldingProxy } from "../support/holding-proxy.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { until } from "../support/until.ts";
import { type ChatApp, chatApp, said, streamOf, textChunks, textsOf, turns, untilShown } from "./support/chat-app.ts";
import { manualSource } from "./support/manual-source.ts";

const slow = { timeout: 120_000 };
const alone = { async *resolver() {} };
const data = temporaryFolder();
let node: NodeProcess;
let tailrace: Tailrace;
before(async () => {
  node = await startNode({ data });
  tailrace = connect(node.url);
}, slow);
after(async () => {
  await tailrace.close({ timeoutMs: 0 });
  await node.end("SIGTERM");
});

/** A client that notes its calls about streams. `onCall` precedes each unary one, and may throw. */
function watchedClient(onCall: (method: string, input) => unknown = () => {}) {
  const calls: string[] = [];
  const real = createFetchTransport({ baseUrl: node.url });
  const note = ({ name }: { name: string }) => /^(Get(Caller|Servers)|KeepAlive)/.test(name) || calls.push(name);
  const client = connect(node.url, {
    ...alone,
    transport: {
      async unary(...call) {
        note(call[0]);
        await onCall(call[0].name, call[4]);
        return await real.unary(...call);
      },
      stream(...call) {
        note(call[0]);
        return real.stream(...call);
      },
    },
  });
  return Object.assign(client, { takeCalls: () => calls.splice(0).join(" ") });
}

/** Resolves with the answer's id when the backend's work has ended. */
async function ask(app: ChatApp, text: string, seen: string | null, id = "c"): Promise<string> {
  const response = await app.post({ id, message: said("user", text), chatIntent: { seen } });
  return /"answerId":"(\w+)"/.exec(await response.text())?.[1] ?? assert.fail(`${response.status} ${app.errors}`);
}

/** The calls of a new chat's question, of the next one, and of one at another backend. */
async function callsOfQuestions(store?: ChatStore): Promise<string[]> {
  await using backend = watchedClient();
  await using other = watchedClient();
  using app = chatApp(backend, { store, answer: () => streamOf([...textChunks([..."ok"]), { type: "finish" }]) });
  // A process fetches its stamps once.
  await ask(app, "first", null, "other");
  backend.takeCalls();
  const first = await ask(app, "one", null);
  const calls = [backend.takeCalls()];
  const second = await ask(app, "two", first);
  calls.push(backend.takeCalls());
  app.options.tailrace = other;
  await ask(app, "three", second);
  calls.push(other.takeCalls());
  assert.deepEqual([await app.stored(), app.errors], [["one", "ok", "two", "ok", "three", "ok"], []]);
  return calls;
}

test(
  "a question that is answered at once takes 6 requests in a new chat, then 5, or 7 at a backend that must read its chat",
  slow,
  async () => {
    assert.deepEqual(await callsOfQuestions(), [
      "CreateStream CreateStream Append Append Append DeleteStream",
      "CreateStream Append Append Append DeleteStream",
      "Read CreateStream Append Append ListStreams Append DeleteStream",
    ]);
  },
);

test("with a store, it takes 4 or 5 requests", { ...slow, ...needsPostgres }, async (t) => {
  const postgres = await startPostgres();
  t.after(() => postgres.stop());
  const store = postgresStore(postgres.pool);
  await store.createTable();
  assert.deepEqual(await callsOfQuestions(store), [
    "Read CreateStream Append Append DeleteStream",
    "CreateStream Append Append DeleteStream",
    "CreateStream Append Append ListStreams DeleteStream",
  ]);
});

test("a page reads the answer to its question with one call", slow, async () => {
  await using page = watchedClient();
  const model = manualSource<UIMessageChunk>();
  using app = chatApp(tailrace, { answer: () => model.stream });
  model.push(...textChunks(["ok"]));
  // A page would look for its turn in the chat if this response were late.
  let response: Response;
  const fetch = async () => response;
  response = await app.post({ message: said("user", "q"), chatIntent: { seen: null } });
  const chat = await app.open({ isNew: true, page: { tailrace: page, fetch } });
  void chat.sendMessage({ text: "q" });
  await untilShown(chat, ["q", "ok"], { isRunning: true });
  assert.equal(page.takeCalls(), "Tail");
  model.close();
  await app.streams();
});

test("a late try of a chat's first append doesn't bring the deleted chat back", slow, async () => {
  using proxy = await startHoldingProxy(node.url);
  await using backend = connect(proxy.url, alone);
  using app = chatApp(backend);
  await ask(app, "first", null, "other");
  await deleteChat({ ...app.place, chatId: "other" });
  await proxy.holding("Append", () => ask(app, "secret", null));
  assert.deepEqual(await app.stored(), turns("secret"));
  await deleteChat(app.place);
  await proxy.release();
  assert.deepEqual(await app.streams(), []);
});

test("a first append that no repeat has overtaken doesn't bring the deleted chat back", slow, async () => {
  let held: AppendRequest | undefined;
  await using backend = watchedClient((method, input) => {
    if (method !== "Append") return;
    held ??= input;
    // Like the backend's death, this error ends its retries.
    throw new ConnectError("held back", Code.PermissionDenied);
  });
  using app = chatApp(backend);
  await app.post({ message: said("user", "secret"), chatIntent: { seen: null } });
  await deleteChat({ ...app.place, tailrace });
  await assert.rejects(tailrace.services.log.append(held ?? assert.fail("no append was sent")), /not_found/);
  assert.deepEqual((await tailrace.list(`${app.prefix}chats/`)).streams, []);
});

test("an answer that is stopped between its last chunk and its close is stored as stopped", slow, async () => {
  const model = manualSource<UIMessageChunk>();
  await using backend = watchedClient(async (_, { close, stream: name }) => {
    if (close) await tailrace.stream(name).close({ reason: "stopped" });
  });
  using app = chatApp(backend, { answer: () => model.stream });
  model.push(...textChunks(["a"]));
  const asking = ask(app, "q", null);
  await until(async () => textsOf(await readChat(app.place).catch(() => ({ messages: [] })))[1] === "a");
  model.close();
  await asking;
  assert.deepEqual((await app.open()).lastMessage?.metadata, { closeReason: "stopped" });
});

/** A backend whose cluster rejects the next `rejections` creations. */
function overloadedClient() {
  const load = { rejections: 0, retryAfterMs: 1, triedAtMs: [] as number[] };
  const client = watchedClient((method) => {
    if (method !== "CreateStream") return;
    load.triedAtMs.push(performance.now());
    if (load.rejections-- <= 0) return;
    const limit = { name: "overload_delay_ms" };
    const value = { reason: Reason.LIMIT, fate: Fate.NOTHING_WRITTEN, limit, retryAfterMs: load.retryAfterMs };
    throw new ConnectError("overloaded", Code.ResourceExhausted, {}, [{ desc: ErrorDetailSchema, value }]);
  });
  return Object.assign(client, { load });
}

test(
  "a question that an overloaded cluster rejects stores nothing, stops nothing, and ends as busy",
  slow,
  async () => {
    await using backend = overloadedClient();
    using app = chatApp(backend);
    const chat = await app.open({ isNew: true, page: { tailrace } });
    Object.assign(backend.load, { rejections: 1, retryAfterMs: 31_000 });
    await chat.sendMessage({ text: "q" });
    assert.deepEqual(
      [backend.takeCalls(), chat.error?.reason, chat.error?.message, app.prompts, app.errors],
      ["CreateStream", "unavailable", "The service is busy. Try again in a moment.", [], []],
    );
    void chat.sendMessage({ text: "slow" });
    await untilShown(chat, turns("slow"), { isRunning: true });
    backend.load.rejections = 1;
    const seen = chat.lastMessage?.id;
    const { status } = await app.post({ message: said("user", "next"), chatIntent: { seen, retries: true } });
    const [answer] = (await tailrace.list(`${app.prefix}answers/`)).streams;
    assert.deepEqual([status, answer?.closed, app.prompts.length], [503, false, 1]);
    await chat.stop();
    await app.streams();
  },
);

test("a page asks again after the time that the cluster names, unless it was stopped", slow, async () => {
  await using backend = overloadedClient();
  using app = chatApp(backend);
  let posts = 0;
  const fetch = (_, init) => app.route(init).finally(() => posts++);
  const chat = await app.open({ isNew: true, page: { tailrace, fetch } });
  Object.assign(backend.load, { rejections: 1, retryAfterMs: 300 });
  await chat.sendMessage({ text: "one" });
  const [first = 0, second = 0] = backend.load.triedAtMs;
  assert.deepEqual([textsOf(chat), posts, second - first >= 290], [turns("one"), 2, true]);
  Object.assign(backend.load, { rejections: 1, retryAfterMs: 20_000 });
  const stopped = chat.sendMessage({ text: "two" });
  await until(() => posts === 3);
  await Promise.all([chat.stop(), stopped]);
  await chat.sendMessage({ text: "three" });
  assert.deepEqual(await app.stored(), turns("one", "three"));
});

test("a backend whose creations are backlogged rejects questions without a request", slow, async () => {
  const released = Promise.withResolvers<void>();
  let held = 0;
  await using backend = watchedClient((method) => method === "CreateStream" && ++held && released.promise);
  using app = chatApp(backend);
  const post = (id: string) => app.post({ id, message: said("user", "q"), chatIntent: { seen: null, retries: true } });
  const waiting = Array.from({ length: backlogMin }, (_, at) => post(`chat${at}`));
  await until(() => held >= backlogMin);
  const heldAtMs = Date.now();
  await until(() => Date.now() >= heldAtMs + backlogMinMs);
  backend.takeCalls();
  const rejected = await post("late");
  assert.deepEqual([rejected.status, (await rejected.json()).retryAfterMs > 0, backend.takeCalls()], [503, true, ""]);
  released.resolve();
  for (const response of [...(await Promise.all(waiting)), await post("late")]) {
    assert.equal(response.status, 200);
    await response.text();
  }
});

test("in a surge, the cluster rejects one question for many that the backend rejects", slow, async () => {
  await using backend = overloadedClient();
  using app = chatApp(backend);
  backend.load.rejections = Number.POSITIVE_INFINITY;
  const question = { message: said("user", "q"), chatIntent: { seen: null, retries: true } };
  for (let posts = 1; posts < 10 * backend.load.triedAtMs.length + 10; posts++) {
    assert.equal((await app.post(question)).status, 503);
    assert.ok(posts < 1_000, `${backend.load.triedAtMs.length} of ${posts} questions reached the cluster`);
  }
});

test("for a page that doesn't ask again, the backend waits for an overloaded cluster", slow, async () => {
  await using backend = overloadedClient();
  using app = chatApp(backend);
  backend.load.rejections = 2;
  await ask(app, "q", null);
  assert.deepEqual(await app.stored(), turns("q"));
});

test("a reader of a new stream makes one call, and copes with a trim", slow, async () => {
  await using reader = watchedClient();
  const stream = tailrace.stream("new");
  for (const byte of [1, 2]) await stream.append(Uint8Array.of(byte), { close: byte === 2 });
  const offsets = async () =>
    (await Array.fromAsync(reader.stream("new").read({ follow: true, isNew: true }))).map(({ offset }) => offset);
  assert.deepEqual([await offsets(), reader.takeCalls()], [[0, 1], "Tail"]);
  await stream.trim(1);
  assert.deepEqual([await offsets(), reader.takeCalls()], [[1], "Tail Read"]);
});
