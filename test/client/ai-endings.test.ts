/** What a chat keeps when an answer ends early, and what a long chat costs. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { convertToModelMessages, type UIMessageChunk, validateUIMessages } from "ai";
import { emptyLog, readLog } from "../../src/client/ai/chat-log.ts";
import { type ChatStore, deleteChat, moveChats, postgresStore, readChat } from "../../src/client/ai/index.ts";
import { limits } from "../../src/client/ai/limits.ts";
import { connect, RequestError, type Tailrace } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needsPostgres, type Postgres, startPostgres } from "../support/postgres.ts";
import { until } from "../support/until.ts";
import { asJson, type ChatApp, chatApp, said, streamOf, textChunks, textsOf, turns } from "./support/chat-app.ts";

const slow = { timeout: 120_000 };
const data = temporaryFolder();
let node: NodeProcess;
let tailrace: Tailrace;
let postgres: Postgres | undefined;
let database: ChatStore;
before(async () => {
  node = await startNode({ data });
  tailrace = connect(node.url);
  if (needsPostgres.skip) return;
  postgres = await startPostgres();
  const store = postgresStore(postgres.pool);
  await store.createTable();
  database = store;
}, slow);
after(async () => {
  await tailrace.close({ timeoutMs: 0 });
  await Promise.all([node.end("SIGTERM"), postgres?.stop()]);
});

const stored = async (app: ChatApp) => asJson((await readChat(app.place)).messages);
const error: UIMessageChunk = { type: "error", errorText: "The model is overloaded" };

/** Lets `answer` replace the model for the next question only. */
function answerOnce(app: ChatApp, answer: ChatApp["options"]["answer"]): void {
  const usual = app.options.answer;
  Object.assign(app.options, {
    answer(request) {
      Object.assign(app.options, { answer: usual });
      return answer(request);
    },
  });
}

for (const place of ["the cluster", "a store"]) {
  describe(`in ${place}`, place === "a store" ? needsPostgres : {}, () => {
    const newApp = () => chatApp(tailrace, place === "a store" ? { store: database } : {});

    test("closing a backend's client lets its answer finish and move into the chat", slow, async () => {
      using app = newApp();
      const backend = connect(node.url);
      const closing = Promise.withResolvers<void>();
      const answer = () => closing.promise.then(() => streamOf(textChunks(["re one"])));
      await app.route(
        { body: JSON.stringify({ id: "c", message: said("user", "one") }) },
        { tailrace: backend, answer },
      );
      closing.resolve();
      await backend.close();
      const { streams } = await tailrace.list(`${app.prefix}answers/`);
      assert.deepEqual([app.errors, streams, await app.stored()], [[], [], turns("one")]);
    });

    test("closing a backend's client lets the answer that it has stopped move into the chat", slow, async () => {
      using app = newApp();
      const [dead, backend] = [connect(node.url), connect(node.url)];
      const body = JSON.stringify({ id: "c", message: said("user", "slow") });
      await app.route({ body }, { tailrace: dead, onError() {} });
      await dead.close({ timeoutMs: 0 });
      const answers = async () => (await tailrace.list(`${app.prefix}answers/`)).streams;
      const stopAnswer = (await answers())[0].name.split("/").at(-1);
      await app.route({ body: JSON.stringify({ id: "c", stopAnswer }) }, { tailrace: backend });
      await backend.close();
      assert.deepEqual([app.errors.filter((each) => each instanceof RequestError), await answers()], [[], []]);
    });

    for (const [how, answer] of Object.entries({
      throws: () => Promise.reject(new Error("The model is overloaded")),
      "fails after its start": () => streamOf<UIMessageChunk>([{ type: "start-step" }, ...textChunks([]), error]),
    })) {
      test(`a regeneration keeps the good answer and the later turns if the model ${how}`, slow, async () => {
        using app = newApp();
        const chat = await app.open({ isNew: true });
        for (const text of ["one", "two"]) await chat.sendMessage({ text });
        const good = await stored(app);
        for (const { id: messageId } of [good[3], good[1]]) {
          answerOnce(app, answer);
          const tab = await app.open();
          await tab.regenerate({ messageId });
          assert.equal(tab.status, "error");
          assert.deepEqual(await stored(app), good);
        }
        await (await app.open()).sendMessage({ text: "three" });
        assert.deepEqual(textsOf({ messages: app.prompts.at(-1) }), [...turns("one", "two"), "three"]);
      });
    }

    test("a regeneration that has begun replaces the answer, and so does a failed edit", slow, async () => {
      using app = newApp();
      const chat = await app.open({ isNew: true });
      await chat.sendMessage({ text: "one" });
      answerOnce(app, () => streamOf([...textChunks(["new"]), error]));
      await chat.regenerate();
      assert.deepEqual(await app.stored(), ["one", "new"]);
      answerOnce(app, () => streamOf([error]));
      await chat.sendMessage({ text: "edited", messageId: chat.messages[0].id });
      assert.deepEqual(await app.stored(), ["edited", ""]);
    });

    const thinking: UIMessageChunk[] = [
      { type: "reasoning-start", id: "r" },
      { type: "reasoning-delta", id: "r", delta: "Hm" },
    ];
    for (const [what, chunks] of Object.entries({ "no chunk": [], "an empty text": textChunks([]), thinking })) {
      test(`a stop after ${what} leaves a marked answer, which adds nothing to the prompt`, slow, async () => {
        using app = newApp();
        let isWaiting = false;
        async function* silent(signal: AbortSignal) {
          yield* chunks;
          isWaiting = true;
          await new Promise((resolve) => signal.addEventListener("abort", resolve));
        }
        answerOnce(app, ({ signal }) => streamOf(silent(signal)));
        const chat = await app.open({ isNew: true });
        void chat.sendMessage({ text: "one" });
        await until(() => isWaiting && (chat.lastMessage?.role === "assistant") === chunks.length > 0);
        await chat.stop();
        await chat.sendMessage({ text: "two" });

        const [prompt] = app.prompts;
        const { id: _, ...marked } = asJson(prompt[1]);
        assert.deepEqual(marked, { role: "assistant", parts: [], metadata: { closeReason: "stopped" } });
        await validateUIMessages({ messages: prompt });
        assert.deepEqual(
          (await convertToModelMessages(prompt)).map(({ role }) => role),
          ["user", "user"],
        );
        assert.deepEqual((await stored(app))[1].metadata, { closeReason: "stopped" });
      });
    }
  });
}

test("a backend without the store names it", { ...slow, ...needsPostgres }, async () => {
  using app = chatApp(tailrace);
  const chat = await app.open({ isNew: true });
  await chat.sendMessage({ text: "one" });
  Object.assign(app.options, { store: database });
  await chat.sendMessage({ text: "two" });
  await app.streams();
  Object.assign(app.options, { store: undefined });
  const rejection = async (intent: object) => {
    const response = await app.post({ message: said("user", "three"), chatIntent: { seen: "any", ...intent } });
    return `${response.status} ${(await response.json()).message}`;
  };

  assert.match(await rejection({}), /^503 .*store/);
  await assert.rejects(readChat(app.place), /store/);
  await assert.rejects(deleteChat(app.place), /store/);
  await tailrace.stream(`${app.prefix}live/c`).delete();
  assert.match(await rejection({ store: true }), /^503 .*store/);
  assert.match(await rejection({}), /^410 .*store/);
  await assert.rejects(readChat(app.place), /store/);

  await (await app.post({ message: said("user", "a second chat") })).text();
  await app.streams();
  const errors: unknown[] = [];
  await moveChats({ ...app.place, store: database, onError: (error) => errors.push(error) });
  assert.match(errors.join(), /already has another chat/);
});

test("a finished turn is freed", slow, async () => {
  using app = chatApp(tailrace);
  const bodies: WeakRef<object>[] = [];
  const answer = ({ body }) => {
    bodies.push(new WeakRef(body));
    return streamOf(textChunks(["a"]));
  };
  for (let id = 0; id < 20; id++) {
    const body = JSON.stringify({ id: `${id}`, message: said("user", "q") });
    await (await app.route({ body }, { answer, waitUntil: undefined })).text();
  }
  // The collector may find a few on the stack.
  await until(() => {
    Bun.gc(true);
    return bodies.filter((body) => body.deref()).length <= 5;
  });
});

test("large outputs of the backend's tools don't count against a page's questions", slow, async () => {
  using app = chatApp(tailrace);
  const numbers = (length: number) => Array.from({ length }, (_, at) => at);
  const answer = () => streamOf([{ type: "data-rows", data: numbers(limits.valuesMax) } as const]);
  for (const id of ["q", "r"]) {
    const body = JSON.stringify({ id: "c", message: { ...said("user", id), metadata: numbers(5_000) } });
    const response = await app.route({ body }, { answer });
    assert.equal(response.status, 200, await response.text());
  }
});

/** The entries of a chat with this many turns. */
function longChat(count: number) {
  return Array.from({ length: count }, (_, at) => {
    const header = { chatId: "c", answerId: `a${at}`, title: "" };
    const chunks = [{ type: "start", messageId: `a${at}` }, ...textChunks(["answer"])];
    return [
      { ...header, type: "turn", hash: "h", message: said("user", `q${at}`) },
      { ...header, type: "answer", chunks, closeReason: "done" },
    ];
  }).flat();
}

test("a long chat is folded in linear time, and in steps that let timers run", slow, async () => {
  const fold = async (count: number) => {
    const records = longChat(count).map((entry, at) => ({ text: JSON.stringify(entry), position: `${at}@1` }));
    // Parsed questions count how often the fold looks at them.
    const { parse } = JSON;
    let [reads, ticks] = [0, 0];
    JSON.parse = (text) => {
      const value = parse(text);
      const get = (target, name) => ++reads && target[name];
      return value.message ? { ...value, message: new Proxy(value.message, { get }) } : value;
    };
    const timer = setInterval(() => ticks++, 1);
    const startMs = performance.now();
    const { state } = await readLog(emptyLog, records).finally(() => {
      JSON.parse = parse;
      clearInterval(timer);
    });
    assert.equal(state.messages.length, 2 * count);
    return { reads, ticks, elapsedMs: performance.now() - startMs };
  };
  const [short, long] = [await fold(200), await fold(2_000)];
  assert.ok(long.reads <= 11 * short.reads, `${long.reads} reads, against ${short.reads}`);
  assert.ok(long.ticks > 0 || long.elapsedMs < 200, `no timer ran in ${long.elapsedMs} ms`);
});
