/** What a tab shows and sends when it has a sibling, isn't followed, or is behind a proxy that buffers. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, describe, type TestContext, test } from "node:test";
import { Chat } from "@ai-sdk/react";
import type { ChatTransport, UIMessage, UIMessageChunk } from "ai";
import { type ChatStore, moveChats } from "../../src/client/ai/index.ts";
import { postgresStore } from "../../src/client/ai/postgres.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needsPostgres, type Postgres, startPostgres } from "../support/postgres.ts";
import { until } from "../support/until.ts";
import { asJson, type ChatApp, chatApp, streamOf, textsOf, turns, untilShown } from "./support/chat-app.ts";
import { manualSource } from "./support/manual-source.ts";

const slow = { timeout: 60_000 };
const withStore = { ...slow, ...needsPostgres };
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

type AnyChat = Chat<UIMessage>;

const backends = {
  "a backend": { options: {}, page: {} },
  "a backend that trusts pages": { options: { seed: undefined }, page: { prepareSendMessagesRequest: undefined } },
};

async function ask(chat: AnyChat, ...questions: string[]): Promise<AnyChat> {
  for (const text of questions) await chat.sendMessage({ text });
  return chat;
}

const edit = (chat: AnyChat, at: number) => chat.sendMessage({ text: "edit", messageId: chat.messages[at].id });

/** The tab, the log and the model's last prompt all have these texts. */
async function assertAgreed(app: ChatApp, chat: AnyChat, texts: readonly string[]): Promise<void> {
  await untilShown(chat, texts);
  const prompt = textsOf({ messages: app.prompts.at(-1) });
  assert.deepEqual([chat.error, await app.stored(), prompt], [undefined, texts, texts.slice(0, -1)]);
}

for (const [name, { options, page }] of Object.entries(backends)) {
  describe(`with ${name}`, () => {
    /** Two Chats that show the turns 1 and 2. */
    const pairs = {
      async "from one load"(app: ChatApp) {
        await ask(await app.open(), "1", "2");
        const loaded = await app.transport(page).load("c");
        return [new Chat(loaded), new Chat(loaded)];
      },
      async "on one transport"(app: ChatApp) {
        const transport = app.transport(page);
        const first = await ask(new Chat({ id: "c", transport }), "1", "2");
        return [first, new Chat({ id: "c", transport, messages: first.messages })];
      },
    };
    for (const [origin, pairOf] of Object.entries(pairs)) {
      const changes = {
        regenerate: (chat: AnyChat) => chat.regenerate(),
        "regenerate its first answer": (chat: AnyChat) => chat.regenerate({ messageId: chat.messages[1].id }),
        edit: (chat: AnyChat) => edit(chat, 2),
        continue: (chat: AnyChat) => chat.sendMessage(),
        ...(origin === "from one load" && { "edit its first question": (chat: AnyChat) => edit(chat, 0) }),
      };
      for (const [verb, change] of Object.entries(changes)) {
        test(`of two Chats ${origin}, only the current one may ${verb}`, slow, async () => {
          using app = chatApp(tailrace, options);
          const [first, second] = await pairOf(app);
          await ask(first, "3", "4");
          await change(second);
          assert.deepEqual([second.error?.reason, await app.stored()], ["stale", turns(..."1234")]);
          await ask(first, "5");
          await change(first);
          assert.deepEqual([first.error, await app.stored()], [undefined, textsOf(first)]);
        });
      }

      test(`of two Chats ${origin}, the outdated one adds its question, and catches up`, slow, async () => {
        using app = chatApp(tailrace, options);
        const [first, second] = await pairOf(app);
        await ask(first, "3");
        await assertAgreed(app, await ask(second, "4"), turns(..."1234"));
        await first.regenerate();
        assert.deepEqual([first.error?.reason, await app.stored()], ["stale", turns(..."1234")]);
      });
    }

    for (const [request, change] of Object.entries({
      edit: (chat: AnyChat) => edit(chat, 2),
      regeneration: (chat: AnyChat) => chat.regenerate({ messageId: chat.messages[3].id }),
    })) {
      const failedIn = async (app: ChatApp) => {
        let isOffline = false;
        const fetch = (_, init) => (isOffline ? Promise.reject(new Error("offline")) : app.route(init));
        const chat = await ask(await app.open({ page: { ...page, fetch } }), ..."123");
        isOffline = true;
        await change(chat);
        isOffline = false;
        return chat;
      };

      test(`after a failed ${request}, the next question shows what is stored`, slow, async () => {
        using app = chatApp(tailrace, options);
        await assertAgreed(app, await ask(await failedIn(app), "4"), turns(..."1234"));
      });

      test(`after a failed ${request}, resuming shows what is stored`, slow, async () => {
        using app = chatApp(tailrace, options);
        const chat = await failedIn(app);
        await chat.resumeStream();
        assert.deepEqual(textsOf(chat), [...turns(..."123"), ...(request === "edit" ? ["edit"] : [])]);
      });

      test(`a failed ${request} can be repeated`, slow, async () => {
        using app = chatApp(tailrace, options);
        const chat = await failedIn(app);
        await chat.regenerate();
        await assertAgreed(app, chat, turns("1", request === "edit" ? "edit" : "2"));
      });

      test(`a stale ${request} shows what is stored`, slow, async () => {
        using app = chatApp(tailrace, options);
        const chat = await ask(await app.open({ page }), ..."12");
        await ask(await app.open(), "3");
        await change(chat);
        const draft = request === "edit" ? ["edit"] : [];
        assert.deepEqual([chat.error?.reason, textsOf(chat)], ["stale", [...turns(..."123"), ...draft]]);
        await assertAgreed(app, await ask(chat, "4"), turns(..."1234"));
      });
    }

    test("a second Chat that asks twice before `follow` has caught up drops no turn", slow, async (t) => {
      using app = chatApp(tailrace, options);
      await ask(await app.open(), "1");
      const transport = app.transport(page);
      const loaded = await transport.load("c");
      await ask(new Chat(loaded), "2");
      const second = new Chat(loaded);
      t.after(transport.follow(second));
      await assertAgreed(app, await ask(second, "3", "4"), turns(..."1234"));
    });

    test("a tab that has cut its messages shows what the model gets", slow, async () => {
      using app = chatApp(tailrace, options);
      const chat = await ask(await app.open({ isNew: true, page }), ..."123");
      chat.messages = chat.messages.slice(0, 2);
      await assertAgreed(app, await ask(chat, "4"), "seed" in options ? turns(..."14") : turns(..."1234"));
    });

    for (const follow of [false, true]) {
      const tab = follow ? "a following tab" : "a tab";
      /** Runs a request whose model sends these chunks, and then fails or is stopped. */
      const interrupt = async (app: ChatApp, chat: AnyChat, end: string, chunks: UIMessageChunk[], send) => {
        const { answer } = app.options;
        const model = manualSource<UIMessageChunk>();
        const called = Promise.withResolvers<void>();
        app.options.answer = () => {
          called.resolve();
          model.push(...chunks);
          return end === "failed" && chunks.length === 0 ? Promise.reject(new Error("down")) : model.stream;
        };
        const sent = send();
        await called.promise;
        if (end === "stopped") await chat.stop();
        else model.push({ type: "error", errorText: "down" });
        await sent;
        await app.streams();
        app.options.answer = answer;
      };

      for (const end of ["failed", "stopped"]) {
        test(`${tab} keeps the answer whose regeneration has ${end} before it began`, slow, async () => {
          using app = chatApp(tailrace, options);
          const chat = await ask(await app.open({ follow, page }), "1");
          const good = asJson(chat.messages);
          await interrupt(app, chat, end, [{ type: "start" }, { type: "start-step" }], () => chat.regenerate());
          await untilShown(chat, turns("1"));
          assert.deepEqual([asJson(chat.messages), chat.error?.message], [good, end === "failed" ? "down" : undefined]);
          const other = await app.open({ isNew: true, messages: good });
          await other.resumeStream();
          assert.deepEqual(textsOf(other), turns("1"));
          await assertAgreed(app, await ask(chat, "2"), turns("1", "2"));
        });

        test(`${tab} shows an answer that has ${end} before its first chunk`, slow, async () => {
          using app = chatApp(tailrace, options);
          const chat = await app.open({ isNew: true, follow, page });
          await interrupt(app, chat, end, [], () => chat.sendMessage({ text: "1" }));
          if (follow || end === "failed") await untilShown(chat, ["1", ""]);
          await assertAgreed(app, await ask(chat, "2"), ["1", "", ...turns("2")]);
          assert.deepEqual(chat.messages[1].metadata, { closeReason: end });
        });
      }
    }
  });
}

test("a Chat can't drop the turns that a followed one on its transport has got", slow, async (t) => {
  using app = chatApp(tailrace);
  const transport = app.transport();
  const first = await ask(new Chat({ id: "c", transport }), "1");
  const second = new Chat({ id: "c", transport, messages: first.messages });
  t.after(transport.follow(first));
  await ask(await app.open(), "2");
  await untilShown(first, turns("1", "2"));
  await edit(second, 0);
  assert.deepEqual([second.error?.reason, await app.stored()], ["stale", turns("1", "2")]);
});

test("a tab that is loaded during a regeneration gets the earlier answer back", slow, async () => {
  using app = chatApp(tailrace);
  const asker = await ask(await app.open(), "1");
  const model = manualSource<UIMessageChunk>();
  model.push({ type: "start" });
  app.options.answer = () => model.stream;
  void asker.regenerate();
  await until(async () => (await app.stored()).length === 1);
  const chat = await app.open();
  const resumed = chat.resumeStream();
  await until(() => chat.status === "submitted");
  model.push({ type: "error", errorText: "down" });
  await resumed;
  assert.deepEqual([chat.error?.message, textsOf(chat)], ["down", turns("1")]);
});

test("a regeneration that fails after a data part is undone by the next question", slow, async () => {
  using app = chatApp(tailrace, { seed: undefined });
  const chat = await ask(await app.open({ page: { prepareSendMessagesRequest: undefined } }), "1");
  const { answer } = app.options;
  const chunks = [
    { type: "data-progress", data: 1 },
    { type: "error", errorText: "down" },
  ];
  app.options.answer = () => streamOf(chunks);
  await chat.regenerate();
  app.options.answer = answer;
  await assertAgreed(app, await ask(chat, "2"), turns("1", "2"));
});

test("a component that takes the loaded transport in each render may edit its messages", slow, async () => {
  using app = chatApp(tailrace);
  await ask(await app.open(), "1");
  const loaded = await app.transport().load("c");
  let latest = loaded.transport;
  // As `useChat(loaded)` does.
  const transport: ChatTransport<UIMessage> = {
    sendMessages: (request) => latest.sendMessages(request),
    reconnectToStream: (request) => latest.reconnectToStream(request),
  };
  const chat = new Chat({ ...loaded, transport });
  const render = () => {
    latest = loaded.transport;
  };
  chat["~registerStatusCallback"](() => queueMicrotask(render));
  await edit(await ask(chat, "2"), 0);
  await assertAgreed(app, chat, turns("edit"));
});

describe("behind a proxy that buffers responses", () => {
  /** The options of a page whose requests pass such a proxy. `open` counts the responses that it holds. */
  async function proxied(t: TestContext, app: ChatApp) {
    const proxy = { open: 0, page: { api: "", fetch: undefined } };
    const server = http.createServer(async (request, response) => {
      proxy.open++;
      response.on("close", () => proxy.open--);
      const upstream = await app.route({ body: Buffer.concat(await request.toArray()), headers: request.headers });
      const body = await upstream.bytes();
      response.writeHead(upstream.status, Object.fromEntries(upstream.headers)).end(body);
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    // A page repeats a stop whose response is cut off.
    t.after(() => until(() => proxy.open === 0).then(() => server.close().closeIdleConnections()));
    proxy.page.api = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
    return proxy;
  }

  const cases = {
    "in the cluster": () => [{}, {}],
    "without history": () => [{ seed: undefined, history: false }, {}],
    "in a store": () => [{ store: database }, {}],
    "in a store that the page doesn't expect": () => [{ store: database }, { store: false }],
  };
  for (const [name, caseOf] of Object.entries(cases)) {
    test(`text streams and a stop works ${name}`, name.includes("store") ? withStore : slow, async (t) => {
      const [options, page] = caseOf();
      using app = chatApp(tailrace, options);
      const chat = await app.open({ isNew: true, page: { ...(await proxied(t, app)).page, ...page } });
      const requests = [() => chat.sendMessage({ text: "slow" }), () => chat.regenerate()];
      for (const send of requests) {
        void send();
        await untilShown(chat, turns("slow"), { isRunning: true });
        await chat.stop();
        // The model ends only when it is aborted.
        await app.streams();
      }
      assert.deepEqual([(await app.open()).lastMessage?.metadata, app.errors], [{ closeReason: "stopped" }, []]);
    });
  }

  test("a stop before the page has found its turn works", slow, async (t) => {
    using app = chatApp(tailrace);
    const chat = await app.open({ follow: true, isNew: true, page: (await proxied(t, app)).page });
    void chat.sendMessage({ text: "slow" });
    await until(() => app.prompts.length === 1);
    await chat.stop();
    await until(() => chat.lastMessage?.metadata?.closeReason === "stopped");
  });

  test("a page holds only three responses open", slow, async (t) => {
    using app = chatApp(tailrace);
    const proxy = await proxied(t, app);
    const transport = app.transport(proxy.page);
    const chats = Array.from({ length: 5 }, () => new Chat({ transport }));
    for (const chat of chats) void chat.sendMessage({ text: "slow" });
    for (const chat of chats) await untilShown(chat, turns("slow"), { isRunning: true });
    await until(() => proxy.open === 3);
    await Promise.all(chats.map((chat) => chat.stop()));
    await app.streams();
  });
});

test("a following tab that resumes after a failed edit shows the stored messages", { timeout: 120_000 }, async () => {
  using app = chatApp(tailrace);
  await ask(await ask(await app.open(), "1"), "2");
  const chat = await app.open({ follow: true, page: { fetch: () => Promise.reject(new TypeError("offline")) } });
  await chat.sendMessage({ text: "edited", messageId: chat.messages[0].id });
  assert.deepEqual(textsOf(chat), ["edited"]);
  await chat.resumeStream();
  assert.deepEqual(textsOf(chat).slice(0, 4), turns("1", "2"));
});

describe("at a backend without the store", () => {
  test("a tab that has seen its chat in a store says so", withStore, async () => {
    using app = chatApp(tailrace, { store: database });
    const said: unknown[] = [];
    const fetch = (_, init) => {
      const { chatIntent } = JSON.parse(init.body);
      if (chatIntent) said.push(chatIntent.store);
      return app.route(init);
    };
    const asker = await ask(await app.open({ isNew: true, page: { fetch } }), "1");
    const loaded = await app.open({ page: { fetch } });
    await app.streams();
    app.options.store = undefined;
    for (const chat of [asker, loaded]) assert.match(`${(await ask(chat, "2")).error}`, /store/);
    assert.deepEqual(said, [undefined, true, true]);
  });

  test("loading a moved chat names the store", withStore, async () => {
    using app = chatApp(tailrace);
    await ask(await app.open(), "1");
    const early = await app.open({ page: { store: true } });
    await app.streams();
    await moveChats({ ...app.options, store: database });
    const [resumed, followed] = [
      await app.open({ page: { store: true } }),
      await app.open({ page: { store: true }, follow: true }),
    ];
    await Promise.all([resumed.resumeStream(), ask(early, "2"), until(() => followed.error !== undefined)]);
    for (const { error } of [resumed, followed, early]) assert.match(`${error}`, /no store/);
    // A new chat with the same id would never reach the store.
    for (const chat of [resumed, followed]) assert.equal((await ask(chat, "3")).error?.reason, "unavailable");
    assert.deepEqual(await app.streams(), []);
  });

  test("a following tab names the store until it is back", withStore, async () => {
    using app = chatApp(tailrace, { store: database });
    await ask(await app.open(), "1");
    const chat = await app.open({ follow: true });
    await app.streams();
    app.options.store = undefined;
    await until(() => globalThis.dispatchEvent(new Event("focus")) && chat.error !== undefined);
    assert.match(`${chat.error?.reason} ${chat.error?.message}`, /^unavailable .* store/);
    assert.deepEqual(textsOf(chat), turns("1"));
    app.options.store = database;
    await until(() => chat.error === undefined);
  });
});
