/** Lists of chats in both orders, and the requests by which a page reads a store. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { after, before, describe, test } from "node:test";
import {
  type ChatListOptions,
  type ChatStore,
  moveChats,
  postgresStore,
  renameChat,
} from "../../src/client/ai/index.ts";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needsPostgres, type Postgres, startPostgres } from "../support/postgres.ts";
import { type ChatApp, chatApp, said } from "./support/chat-app.ts";

const slow = { timeout: 120_000 };
const data = temporaryFolder();
const requests = JSON.parse(fs.readFileSync(new URL("support/store-requests.json", import.meta.url), "utf8"));
let node: NodeProcess;
let tailrace: Tailrace;
let postgres: Postgres;
let database: ChatStore;
before(async () => {
  node = await startNode({ data, args: ["--stream-creations-max-per-s", "10000"] });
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

let questions = 0;
async function ask(app: ChatApp, ...ids: string[]): Promise<void> {
  for (const id of ids) {
    const response = await app.post({ id, message: { ...said("user", id), id: `q${questions++}` } });
    assert.equal(response.status, 200, await response.text());
  }
}

async function idsOf(app: ChatApp, options: ChatListOptions): Promise<string[]> {
  const { chats, nextPageToken: pageToken } = await app.transport().list({ renew: false, ...options });
  return [...chats.map(({ id }) => id), ...(pageToken ? await idsOf(app, { ...options, pageToken }) : [])];
}

/** Appends records as another backend would. */
async function append({ prefix, options }: ChatApp, chatId: string, offset: number, ...entries: object[]) {
  const added = [{ id: "reload", role: "assistant", parts: [{ type: "text", text: "Reload the page." }] }];
  for (const [at, entry] of entries.entries()) {
    const record = JSON.stringify({ chatId, answerId: "a", title: "", kept: 0, added, ...entry });
    const row = [prefix, chatId, offset + at, record];
    await (options.store
      ? postgres.pool.query("insert into tailrace_chats values ($1, $2, $3, '', clock_timestamp(), '', $4)", row)
      : tailrace.stream(`${prefix}chats/${chatId}`, { codec: text }).append(record));
  }
}

for (const place of ["the cluster", "Postgres"]) {
  describe(`in ${place}`, place === "Postgres" ? needsPostgres : {}, () => {
    const newApp = () => chatApp(tailrace, place === "Postgres" ? { store: database } : {});

    test("a chat rises with a question, but not with a rename or an unfinished upload", slow, async () => {
      using app = newApp();
      await ask(app, "a", "b", "c", "d", "b", "a");
      for (const title of ["1", "2", '[{"type":"turn"}]\\', "\0".repeat(100)]) {
        for (const chatId of "cb") await renameChat({ ...app.options, chatId, title });
      }
      await append(app, "d", 2, { type: "piece", id: "p", text: "{" }, { type: "title" });
      for (const limit of [1, 2, 4]) {
        for (const renew of [false, true]) {
          assert.deepEqual(await idsOf(app, { order: "lastTurn", limit, renew }), [..."abdc"]);
        }
      }
      assert.deepEqual(await idsOf(app, { limit: 3 }), [..."dcba"]);
      const { chats, order } = await app.transport().list({ order: "lastTurn" });
      assert.deepEqual([order, chats[1]], ["lastTurn", (await app.transport().list()).chats[2]]);
    });

    test("a message that looks like a rename is a turn", slow, async () => {
      using app = newApp();
      await ask(app, "a", "b");
      await append(app, "a", 2, { chunks: [{ type: "title" }], type: "answer" });
      assert.deepEqual(await idsOf(app, { order: "lastTurn" }), [..."ab"]);
    });

    test("both orders page through 1,100 chats, and reject the tokens of each other", slow, async () => {
      using app = newApp();
      const ids = Array.from({ length: 1_100 }, (_, at) => `${at}`);
      const add = (id: string, offset: number) => append(app, id, offset, { type: "turn", hash: `${offset}` });
      await add("0", 0);
      for (let at = 1; at < ids.length; at += 20) await Promise.all(ids.slice(at, at + 20).map((id) => add(id, 0)));
      await ask(app, "new");
      await add("0", 1);
      const newest = await idsOf(app, { limit: 1_000 });
      const byTurn = await idsOf(app, { limit: 400, order: "lastTurn" });
      for (const listed of [newest, byTurn]) assert.deepEqual(listed.toSorted(), [...ids, "new"].sort());
      assert.deepEqual([newest.at(-1), byTurn.slice(0, 2)], ["0", ["0", "new"]]);
      for (const [first, second] of [
        ["newest", "lastTurn"],
        ["lastTurn", "newest"],
      ] as const) {
        const { nextPageToken: pageToken } = await app.transport().list({ order: first, renew: false });
        await assert.rejects(app.transport().list({ order: second, pageToken }), /token/i);
      }
    });
  });
}

test("a list by the last turn reads no renamed chat, which would renew it", slow, async () => {
  using app = chatApp(tailrace);
  await ask(app, "a", "b");
  for (const title of "12") await renameChat({ ...app.options, chatId: "a", title });
  const unread = { services: tailrace.services, stream: () => assert.fail("a chat was read") };
  const { chats } = await app.transport({ tailrace: unread }).list({ order: "lastTurn", renew: false });
  assert.deepEqual(
    chats.map(({ title }) => title),
    ["b", "2"],
  );
});

describe("with a store", needsPostgres, () => {
  test("a moved chat keeps its place in both orders", slow, async () => {
    using app = chatApp(tailrace);
    await ask(app, "a", "b", "c", "a");
    await renameChat({ ...app.options, chatId: "b", title: "renamed" });
    const lists = () => Promise.all([app.transport().list(), app.transport().list({ order: "lastTurn" })]);
    const before = await lists();
    app.options.store = database;
    await moveChats(app.options);
    assert.deepEqual([await lists(), await idsOf(app, { order: "lastTurn" })], [before, [..."acb"]]);
  });

  test("a store or a backend without the order lists the newest first, and the list says so", slow, async () => {
    const { read, append, list, delete: remove } = database;
    using app = chatApp(tailrace, { store: { read, append, list, delete: remove } });
    await ask(app, "a", "b", "a");
    const { chats, order } = await app.transport().list({ order: "lastTurn" });
    assert.deepEqual([order, chats.map(({ id }) => id)], ["newest", [..."ba"]]);
    assert.deepEqual(await idsOf(app, { order: "lastTurn", limit: 1 }), [..."ba"]);
  });

  test("reads and lists are accepted or rejected as in Python", slow, async () => {
    using app = chatApp(tailrace, { store: database });
    await ask(app, "c");
    const longToken = `"listChats":{"limit":1,"pageToken":"1:${"a".repeat(4_097)}"}`;
    for (const [status, bodies] of [
      [200, requests.accepted],
      [400, [...requests.rejected, longToken]],
    ]) {
      for (const fields of bodies) {
        assert.equal((await app.route({ body: `{"id":"c",${fields}}` })).status, status, fields);
      }
    }
    const idMaxLength = 255 - `${app.prefix}answers//`.length - 16;
    assert.equal((await app.post({ id: "x".repeat(idMaxLength), readChat: {} })).status, 200);
    assert.equal((await app.post({ id: "x".repeat(idMaxLength + 1), readChat: {} })).status, 400);
  });

  test("chats with NUL or unpaired surrogates in their ids move, and are listed", slow, async () => {
    using app = chatApp(tailrace);
    const ids = ["", "_", "\0", "\ud800", "\udc00\udbff\ud7ff", "\\u0000😀"];
    await ask(app, ...ids);
    app.options.store = database;
    await moveChats(app.options);
    for (const order of ["newest", "lastTurn"] as const) {
      assert.deepEqual(await idsOf(app, { order, limit: 1 }), ids.toReversed());
    }
    assert.deepEqual(await app.streams(), []);
  });
});
