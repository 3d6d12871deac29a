/** The store for chats, against a real PostgreSQL. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { after, before, describe, type TestContext, test } from "node:test";
import { runInNewContext } from "node:vm";
import { createUIMessageStream, type UIMessage } from "ai";
import pg from "pg";
import {
  type ChatKey,
  type ChatStore,
  deleteChat,
  handleChat,
  moveChats,
  type PostgresPool,
  type PostgresStore,
  postgresStore,
  readChat,
  shareChat,
} from "../../src/client/ai/index.ts";
import { connect } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { needsPostgres, type Postgres, startPostgres } from "../support/postgres.ts";
import { until } from "../support/until.ts";

const options = { timeout: 120_000 };
const page = fs.readFileSync(new URL("../../docs/reference/chat-postgres.md", import.meta.url), "utf8");
const data = temporaryFolder();
const messages: UIMessage[] = [{ id: "1", role: "user", parts: [{ type: "text", text: "Hello" }] }];
const record = (text: string, title = "Title") => ({ text, title, messages, tag: "tag", previousTag: "tag" });
const newChat = (): ChatKey => ({ owner: `users/${crypto.randomUUID()}/`, id: "chat" });

describe("postgresStore", needsPostgres, () => {
  let postgres: Postgres;
  let store: PostgresStore;
  before(async () => {
    postgres = await startPostgres();
    store = postgresStore(postgres.pool);
    await store.createTable();
  }, options);
  after(() => postgres.stop(), options);

  const rowsOf = async (text: string, values: unknown[] = []) => (await postgres.pool.query(text, values)).rows;

  function newPool(t: TestContext, config: pg.PoolConfig = {}): pg.Pool {
    const pool = new pg.Pool({ connectionString: postgres.url, ...config });
    t.after(() => pool.end());
    return pool;
  }

  async function textsOf(chat: ChatKey, from = 0, source: ChatStore = store): Promise<string[]> {
    const texts: string[] = [];
    for await (const text of await source.read(chat, from)) texts.push(text);
    return texts;
  }

  async function chatWith(texts: readonly string[], chat = newChat(), tag = "tag"): Promise<ChatKey> {
    for (const [offset, text] of texts.entries())
      assert.ok(await store.append(chat, offset, { ...record(text), tag, previousTag: tag }));
    return chat;
  }

  async function pagesOf(owner: string, limit: number, pageToken?: string): Promise<string[][]> {
    const { chats, nextPageToken } = await store.list(owner, { limit, pageToken });
    const page = chats.map(({ id, title }) => `${id}=${title}`);
    return [page, ...(nextPageToken === undefined ? [] : await pagesOf(owner, limit, nextPageToken))];
  }

  /** A store that records its queries outside transactions. */
  function watchedStore() {
    const queries: { text: string; values: unknown[] | undefined; rows: number }[] = [];
    const pool: PostgresPool = {
      connect: () => postgres.pool.connect(),
      on() {},
      off() {},
      async query(text, values) {
        const result = await postgres.pool.query(text, values);
        queries.push({ text, values, rows: result.rows.length });
        return result;
      },
    };
    return { watched: postgresStore(pool), queries };
  }

  test("appends only at a chat's end, and keeps owners apart", options, async () => {
    const [chat, other] = [await chatWith(["0", "1"]), await chatWith(["9"])];
    for (const offset of [0, 1, 3, 2 ** 40]) assert.equal(await store.append(chat, offset, record("2")), false);
    assert.deepEqual(await Promise.all([0, 1, 2, 2 ** 40].map((from) => textsOf(chat, from))), [
      ["0", "1"],
      ["1"],
      [],
      [],
    ]);
    await store.delete(chat);
    await store.delete(chat);
    assert.equal(await store.append(chat, 2, record("2")), false);
    assert.deepEqual([await textsOf(chat), await textsOf(other)], [[], ["9"]]);
  });

  test("rejects a late append to a new chat with the id and length of a deleted one", options, async () => {
    const chat = await chatWith(["0"]);
    await store.delete(chat);
    await chatWith(["9"], chat, "new");
    assert.deepEqual([await store.append(chat, 1, record("1")), await textsOf(chat)], [false, ["9"]]);
  });

  test("stores one of several concurrent appends", options, async () => {
    const chat = newChat();
    for (const offset of [0, 1]) {
      const texts = [..."12345"];
      const stored = await Promise.all(texts.map((text) => store.append(chat, offset, record(text))));
      assert.equal(stored.filter(Boolean).length, 1);
      assert.deepEqual(await textsOf(chat, offset), [texts[stored.indexOf(true)]]);
    }
  });

  test("leaves no row when an append races a delete, whatever the default isolation", options, async (t) => {
    const pool = newPool(t, { options: "-c default_transaction_isolation=repeatable\\ read" });
    const append = (at: ChatStore, chat: ChatKey) => at.append(chat, 1, record("1"));
    const remove = (at: ChatStore, chat: ChatKey) => at.delete(chat);
    for (const [first, second] of [
      [append, remove],
      [remove, append],
    ] as const) {
      const chat = await chatWith(["0"]);
      let racing: Promise<unknown> | undefined;
      const race = () => {
        let hasEnded = false;
        racing = second(postgresStore(pool), chat).finally(() => (hasEnded = true));
        return until(async () => hasEnded || (await rowsOf("select from pg_locks where not granted")).length > 0);
      };
      await first(postgresStore(pool, { onAppend: race, onDelete: race }), chat);
      await racing;
      assert.deepEqual(await rowsOf("select position from tailrace_chats where owner = $1", [chat.owner]), []);
    }
  });

  test("reads in pages of limited size and length", options, async () => {
    const { watched, queries } = watchedStore();
    const large = [..."12345"].map((digit) => digit.repeat(600_000));
    assert.deepEqual(await textsOf(await chatWith(large), 0, watched), large);
    await rowsOf(`insert into tailrace_chats (owner, chat, position, created, title, tag, record)
      select 'long/', 'chat', n, now(), '', '', n from generate_series(0, 1000) n`);
    assert.deepEqual(
      await textsOf({ owner: "long/", id: "chat" }, 0, watched),
      Array.from({ length: 1_001 }, (_, at) => `${at}`),
    );
    assert.deepEqual(
      queries.map(({ rows }) => rows),
      [2, 2, 1, 1_000, 1],
    );
  });

  test("holds no connection during a read, which fails if its chat is deleted or replaced", options, async () => {
    for (const successor of [[], ["7", "8", "9"]]) {
      const chat = await chatWith([..."123"].map((digit) => digit.repeat(600_000)));
      let seen = "";
      await assert.rejects(
        async () => {
          for await (const text of await store.read(chat, 0)) {
            seen += text[0];
            assert.equal(postgres.pool.idleCount, postgres.pool.totalCount);
            await store.delete(chat);
            await chatWith(successor, chat, "new");
          }
        },
        { reason: "gone" },
      );
      assert.equal(seen, "12");
    }
  });

  test("lists the newest chats first, with their last titles, while chats come and go", options, async () => {
    const { owner } = newChat();
    const created = new Date("2024-05-06T07:08:09.123Z");
    for (const id of "ba") await store.append({ owner, id }, 0, record("0", "new"));
    for (const id of "xyz") await store.append({ owner, id }, 0, { ...record("0", "moved"), created });
    await store.append({ owner, id: "y" }, 1, record("1", "renamed"));
    assert.deepEqual(await pagesOf(owner, 1), [["a=new"], ["b=new"], ["z=moved"], ["y=renamed"], ["x=moved"]]);
    const { chats, nextPageToken } = await store.list(owner, { limit: 4 });
    assert.deepEqual(chats.at(-1), { id: "y", title: "renamed", created });
    await store.delete({ owner, id: "y" });
    await chatWith(["0"], { owner, id: "c" });
    assert.deepEqual(await pagesOf(owner, 4, nextPageToken), [["x=moved"]]);
  });

  test("lists a page in one query that visits only the page's chats", options, async () => {
    await rowsOf(`insert into tailrace_chats (owner, chat, position, created, title, tag, record)
      select 'many/', n / 2, n % 2, to_timestamp(n), '', '', '0' from generate_series(0, 19999) n; analyze tailrace_chats`);
    const { watched, queries } = watchedStore();
    const { nextPageToken } = await store.list("many/", { limit: 1_000 });
    for (const pageToken of [undefined, nextPageToken]) await watched.list("many/", { limit: 5, pageToken });
    assert.equal(queries.length, 2);
    for (const { text, values } of queries) {
      const plan = JSON.stringify(await rowsOf(`explain (analyze, costs off) ${text}`, values));
      assert.doesNotMatch(plan, /Seq Scan|Rows Removed|(rows|loops)=\d\d/);
    }
  });

  test("keeps any text in owners, ids and titles", options, async () => {
    const owner = "\0\ud800/";
    const texts = ["", "\0", "\\u0000", "\ud800", "\udc00", "\ufffd", "😀", "'\"\\%:\n"];
    for (const id of texts) assert.ok(await store.append({ owner, id }, 0, record(JSON.stringify(id), id)));
    assert.deepEqual(await pagesOf(owner, 1), texts.map((text) => [`${text}=${text}`]).reverse());
    for (const id of texts) assert.deepEqual(await textsOf({ owner, id }), [JSON.stringify(id)]);
  });

  test("rejects invalid page tokens, limits and table names", options, async () => {
    for (const pageToken of ["x", "12", "7~users/ada/chats/a", "1:\0", `${"9".repeat(30)}:a`]) {
      await assert.rejects(store.list("a/", { limit: 1, pageToken }), { name: "RangeError", message: /nextPageToken/ });
    }
    for (const limit of [0, 1.5, 1_001]) await assert.rejects(store.list("a/", { limit }), RangeError);
    for (const table of ["", 'my"chats', "a.b.c", "x".repeat(57)])
      assert.throws(() => postgresStore(postgres.pool, { table }), RangeError);
  });

  test("commits a change together with the queries of its hook, or neither", options, async () => {
    await rowsOf("create table copies (title text check (title <> 'bad'), messages json)");
    const copying = postgresStore<pg.PoolClient>(postgres.pool, {
      onAppend: (client, chat) =>
        client.query("insert into copies values ($1, $2)", [chat.title, JSON.stringify(chat.messages)]),
      onDelete: (client) => client.query("delete from copies"),
    });
    const failing = postgresStore(postgres.pool, {
      onAppend: (client) => client.query("select 1 / 0").catch(() => {}),
      onDelete: (client) => client.query("delete from copies").then(() => Promise.reject(new Error("on hold"))),
    });
    const chat = newChat();
    await copying.append(chat, 0, { ...record("0", "piece"), messages: undefined });
    await copying.append(chat, 1, record("1", "good"));
    await copying.append(chat, 1, record("1", "conflict"));
    await assert.rejects(copying.append(chat, 2, record("2", "bad")), /check constraint/);
    await assert.rejects(failing.append(chat, 2, record("2")), /a query of onAppend or onDelete has failed/);
    await assert.rejects(failing.delete(chat), /on hold/);
    assert.deepEqual([await textsOf(chat), await rowsOf("table copies")], [["0", "1"], [{ title: "good", messages }]]);
    await copying.delete(chat);
    assert.deepEqual([await textsOf(chat), await rowsOf("table copies")], [[], []]);
  });

  test("lets several backends create the table at once, which is the manual's", options, async () => {
    await rowsOf(
      `create schema made; create schema manual; set local search_path = manual; ${/```sql\n(.*?)```/s.exec(page)?.[1]}`,
    );
    const made = postgresStore(postgres.pool, { table: "made.tailrace_chats" });
    await Promise.all(Array.from({ length: 5 }, () => made.createTable()));
    const definitionIn = (schema: string) =>
      rowsOf(
        `select (column_name, data_type, collation_name, is_nullable, column_default)::text collate "C"
         from information_schema.columns where table_schema = $1::text
         union select replace(indexdef, $1, '') from pg_indexes where schemaname = $1 order by 1`,
        [schema],
      );
    assert.deepEqual(await definitionIn("made"), await definitionIn("manual"));
  });

  test(
    "needs few rights on an existing table, and leaves nothing in a session that a pooler may share",
    options,
    async (t) => {
      await rowsOf("create role app; grant select, insert, delete on tailrace_chats to app");
      const pool = newPool(t, { max: 1, idleTimeoutMillis: 0, options: "-c role=app" });
      const [limited, chat] = [postgresStore(pool), newChat()];
      await limited.createTable();
      await limited.append(chat, 0, record("0"));
      assert.deepEqual(await textsOf(chat, 0, limited), ["0"]);
      await limited.list(chat.owner, { limit: 1 });
      await limited.delete(chat);
      const left = await pool.query(`select name from pg_prepared_statements
      union select name from pg_settings where source = 'session' and setting <> reset_val
      union select locktype from pg_locks where locktype = 'advisory'`);
      assert.deepEqual(left.rows, []);
    },
  );

  test("moves a user's chats from the cluster, and erases them, by the manual's steps", options, async (t) => {
    const node = await startNode({ data });
    t.after(() => node.end("SIGKILL"));
    await using tailrace = connect(node.url);
    const prefix = newChat().owner;
    const answer = () =>
      createUIMessageStream({
        execute: ({ writer }) => writer.write({ type: "data-photo", data: "x".repeat(1_500_000) }),
      });
    const ask = async (id: string, store?: ChatStore) => {
      const init = {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ id, messages }),
      };
      await (await handleChat(new Request(node.url, init), { tailrace, prefix, store, answer })).text();
    };
    await ask("old");
    await ask("new", store);
    const unmoved = await readChat({ tailrace, prefix, chatId: "old" });
    assert.equal(unmoved.messages.length, 2);
    assert.deepEqual(await pagesOf(prefix, 9), [["new=Hello"]]);
    await moveChats({ tailrace, store, prefix: "users/" });
    assert.deepEqual(await pagesOf(prefix, 9), [["new=Hello", "old=Hello"]]);
    assert.deepEqual(await readChat({ tailrace, store, prefix, chatId: "old" }), JSON.parse(JSON.stringify(unmoved)));

    await ask("unlisted");
    await shareChat({ tailrace, store, prefix, chatId: "new" });
    const steps = /## Erase a user.*?```ts(.*?)```/s.exec(page)?.[1];
    await runInNewContext(`(async () => {${steps}})()`, { tailrace, store, prefix, moveChats, deleteChat });
    assert.deepEqual(await rowsOf("select chat from tailrace_chats where owner = $1", [prefix]), []);
    assert.deepEqual((await tailrace.list(prefix)).streams, []);
  });

  test("survives the loss of an idle connection, and of one in a transaction", options, async (t) => {
    const pool = newPool(t, { application_name: "lost" });
    const disconnect = () =>
      rowsOf("select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'lost'");
    const chat = newChat();
    await postgresStore(pool).append(chat, 0, record("0"));
    await disconnect();
    await until(() => pool.totalCount === 0);
    const onAppend = (client: pg.PoolClient) =>
      Promise.all([new Promise<void>((resolve) => client.once("end", resolve)), disconnect()]);
    await assert.rejects(postgresStore(pool, { onAppend }).append(chat, 1, record("1")));
    await postgresStore(pool).append(chat, 1, record("2"));
    assert.deepEqual([await textsOf(chat), pool.listenerCount("error")], [["0", "2"], 1]);
  });
});
