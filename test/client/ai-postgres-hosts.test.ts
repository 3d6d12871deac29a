/** The store for chats where people run it: in a Worker, behind a caching pooler, and beside a public data API. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { Chat } from "@ai-sdk/react";
import pg from "pg";
import { type PostgresPool, postgresStore, TailraceChatTransport } from "../../src/client/ai/index.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { createProject } from "../examples/support/chat-hosts.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { read } from "../support/doc-pages.ts";
import { needsPostgres, type Postgres, startPostgres } from "../support/postgres.ts";
import { until } from "../support/until.ts";
import { linkPackages } from "../support/web-app.ts";
import { startWorker } from "../support/workerd.ts";
import { chatApp, textsOf, turns } from "./support/chat-app.ts";

const slow = { timeout: 120_000 };
const data = temporaryFolder();
const manual = "docs/reference/chat-postgres.md";
const record = { text: "0", title: "", tag: "", previousTag: undefined };

describe("postgresStore", needsPostgres, () => {
  let postgres: Postgres;
  let cluster: DevCluster;
  let tailrace: Tailrace;
  const fileOf = (name: string) => fs.readFileSync(path.join(data, name), "utf8").trim();
  before(async () => {
    [postgres, cluster] = await Promise.all([startPostgres(), startDev({ nodes: 1, auth: true, data })]);
    tailrace = connect(cluster.urls, { token: fileOf("admin.token") });
    await postgresStore(postgres.pool).createTable();
  }, slow);
  after(async () => {
    await tailrace.close({ timeoutMs: 0 });
    await Promise.all([postgres.stop(), cluster.end("SIGTERM")]);
  }, slow);

  test("the manual's Worker answers each question in workerd, and leaves no connection", slow, async (t) => {
    const folder = createProject("worker.js", manual);
    linkPackages(folder, ["pg"]);
    const args = ["build", "worker.js", "--target=node", "--conditions=workerd", "--external=cloudflare:sockets"];
    const bundle = execFileSync(process.execPath, args, { cwd: folder, maxBuffer: 64 << 20, encoding: "utf8" });
    // The binding is an object with the connection string. A Worker has no `import.meta.url`.
    const binding = JSON.stringify({ connectionString: `${postgres.url}&application_name=worker` });
    const script = bundle.replace("env.HYPERDRIVE", binding).replaceAll("import.meta.url", '"file:///worker.js"');
    const keys = { BACKEND_KEY: fileOf("keys/backend.key"), SERVICE_KEY: fileOf("keys/service.key") };
    const worker = await startWorker({ folder, script, env: { NODES: cluster.urls.join(), ...keys } });
    t.after(() => worker.end("SIGKILL"));

    const route = { api: `${worker.url}/api/chat`, headers: { cookie: "stub-user=ada" } };
    const transport = new TailraceChatTransport({ tailrace, prefix: "users/ada/", store: true, ...route });
    const chat = new Chat({ transport });
    for (const text of ["Count to 1", "Count to 2", "Count to 3"]) {
      await chat.sendMessage({ text });
      assert.equal(chat.error, undefined, worker.output());
    }
    const lists = await Promise.all([1, 2, 3, 4].map(() => transport.list({ order: "lastTurn" })));
    for (const { chats } of lists) assert.equal(chats[0]?.id, chat.id);
    const connections = "select from pg_stat_activity where application_name = 'worker'";
    await until(async () => (await postgres.pool.query(connections)).rows.length === 0);
    assert.deepEqual(textsOf(await transport.load(chat.id)), textsOf(chat));
    assert.doesNotMatch(worker.output(), /different request|Uncaught|hung/i);
  });

  test("reads are current behind a pooler that caches queries without a volatile function", slow, async () => {
    const cache = new Map<string, ReturnType<PostgresPool["query"]>>();
    const pool: PostgresPool = {
      connect: () => postgres.pool.connect(),
      on() {},
      off() {},
      query(text, values) {
        // The volatile functions that Hyperdrive's manual names.
        if (/\b(random|timeofday|lastval)\(/i.test(text)) return postgres.pool.query(text, values);
        const key = JSON.stringify([text, values]);
        const result = cache.get(key) ?? postgres.pool.query(text, values);
        cache.set(key, result);
        return result;
      },
    };
    using app = chatApp(tailrace, { store: postgresStore(pool) });
    const lists = () => Promise.all([undefined, "lastTurn" as const].map((order) => app.transport().list({ order })));
    await lists();
    const chat = await app.open({ isNew: true });
    for (const text of ["one", "two"]) await chat.sendMessage({ text });
    await app.streams();
    assert.deepEqual([chat.error, await app.stored()], [undefined, turns("one", "two")]);
    for (const { chats } of await lists()) assert.equal(chats.length, 1);
  });

  test("a new table, or the manual's SQL, keeps out anon but no other role", slow, async (t) => {
    const run = (text: string) => postgres.pool.query(text);
    await run(`create role anon; create role authenticated; create role backend;
      grant all on tailrace_chats to anon, backend;
      alter default privileges grant all on tables to anon, authenticated, backend`);
    const [anon, backend] = ["anon", "backend"].map((role) => {
      const pool = new pg.Pool({ connectionString: postgres.url, options: `-c role=${role}` });
      t.after(() => pool.end());
      return pool;
    }) as [pg.Pool, pg.Pool];
    await postgresStore(postgres.pool).createTable();
    await anon.query("table tailrace_chats");

    await run(/### Supabase.*?```sql(.*?)```/s.exec(read(manual))?.[1] ?? "");
    await Promise.all([1, 2, 3].map(() => postgresStore(postgres.pool, { table: "made" }).createTable()));
    for (const table of ["made", "tailrace_chats"]) {
      const [store, chat] = [postgresStore(backend, { table }), { owner: "private/", id: "c" }];
      await store.createTable();
      assert.ok(await store.append(chat, 0, record));
      await assert.rejects(anon.query(`table ${table}`), /permission denied/);
      await run(`grant all on ${table} to anon`);
      assert.deepEqual((await anon.query(`delete from ${table} returning chat`)).rows, []);
      assert.equal((await store.listByLastTurn(chat.owner, { limit: 1 })).chats.length, 1);
      await store.delete(chat);
      assert.deepEqual((await store.list(chat.owner, { limit: 1 })).chats, []);
    }
  });

  test("the manual's filter skips the records that PostgreSQL can't parse", slow, async () => {
    const filter = /`(record ~ .*?)`/.exec(read(manual))?.[1];
    const records = ["\0", "\ud800", "\udfff", "😀"].map((title) => JSON.stringify({ title }));
    const query = `select record::jsonb ->> 'title' as title from unnest($1::text[]) record where not ${filter}`;
    assert.deepEqual((await postgres.pool.query(query, [records])).rows, [{ title: "😀" }]);
  });
});
