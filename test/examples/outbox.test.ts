/** The outbox in examples/outbox, with a real PostgreSQL and a node. The tests share both, and run in order. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import pg from "pg";
import { connect, headerText, type Tailrace, text } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { read, root } from "../support/doc-pages.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { PageShell } from "../support/page-shell.ts";
import { needsPostgres, type Postgres, startPostgres } from "../support/postgres.ts";
import { needs } from "../support/skip.ts";
import { needsPrograms, toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";
import { createWebApp, linkPackages } from "../support/web-app.ts";
import { downloads } from "../tools/downloads.ts";

const page = "reference/postgres-events.md";
const options = { timeout: 180_000 };
const bun = { "npx bun": process.execPath };

describe("the outbox", { ...needsPostgres, ...needsPrograms("psql"), ...needs(downloads.outboxExample) }, () => {
  const data = temporaryFolder();
  const shell = new PageShell(createWebApp());
  let postgres: Postgres;
  let node: DevCluster;
  let tailrace: Tailrace;
  let relay: ServerProcess;
  let worker: ServerProcess;

  const start = (file: string) => shell.start(page, `npx bun ${file}`, { ...bun, " &": "" });
  const setUp = () => shell.run(page, "psql", { psql: `${toolPath("psql")} -v ON_ERROR_STOP=1` });
  const rowsOf = async (sql: string, ...values: unknown[]) => (await postgres.pool.query(sql, values)).rows;
  const holds = async (condition: string, ...values: unknown[]) =>
    (await rowsOf(`select from pg_replication_slots where ${condition}`, ...values)).length > 0;
  const emit = (stream: string, value: string, client: pg.Pool | pg.PoolClient = postgres.pool) =>
    client.query("select pg_logical_emit_message(true, $1, $2::text)", [`tailrace:${stream}`, value]);
  const signalNode = (signal: string) => process.kill(Number(fs.readFileSync(`${data}/n1.pid`, "utf8")), signal);

  async function valuesOf(stream: string): Promise<string[]> {
    const values = [];
    for await (const { value } of tailrace.stream(stream, { codec: text }).read()) values.push(value);
    return values;
  }

  /** Waits until the slot has confirmed all WAL so far. */
  async function relayed(): Promise<void> {
    const [{ lsn }] = await rowsOf("select pg_current_wal_flush_lsn() as lsn");
    await until(
      () => holds("confirmed_flush_lsn >= $1", lsn),
      () => relay.output(),
    );
  }

  async function stopRelay(): Promise<void> {
    await relay.end("SIGKILL");
    await until(async () => !(await holds("active")));
  }

  /** As if the relay had died before it saved its progress. Only the streams can then reject repeats. */
  const forgetProgress = async (): Promise<void> => void (await rowsOf("truncate outbox_progress"));

  /** Makes the slot send again what `emitAll` emits. */
  async function relayTwice(emitAll: () => Promise<unknown>, between = forgetProgress): Promise<void> {
    await stopRelay();
    const [{ name }] = await rowsOf("select slot_name as name from pg_replication_slots");
    await rowsOf("select pg_copy_logical_replication_slot($1, 'saved')", name);
    await emitAll();
    relay = start("relay.ts");
    await relayed();
    await stopRelay();
    await between();
    await rowsOf("select pg_drop_replication_slot($1)", name);
    await rowsOf("select pg_copy_logical_replication_slot('saved', $1)", name);
    await rowsOf("select pg_drop_replication_slot('saved')");
    relay = start("relay.ts");
    await relayed();
  }

  before(async () => {
    postgres = await startPostgres({ flags: ["--wal_level=logical"] });
    node = await startDev({ nodes: 1, data });
    tailrace = connect(node.urls);
    const filter = (source: string) => path.basename(source) !== "node_modules";
    fs.cpSync(path.join(root, "examples/outbox"), shell.folder, { recursive: true, filter });
    linkPackages(shell.folder, ["pg", "pg-logical-replication"], downloads.outboxExample.folder);
    linkPackages(shell.folder, ["@types"]);
    Object.assign(shell.env, { DATABASE_URL: postgres.url, TAILRACE_SERVER: node.urls[0] });
    setUp();
    relay = start("relay.ts");
  }, options);

  after(async () => {
    await Promise.all([relay?.end("SIGKILL"), worker?.end("SIGKILL"), tailrace?.close()]);
    await Promise.all([node?.end("SIGTERM"), postgres?.stop()]);
  });

  test("has no type errors", options, () => {
    const compilerOptions = { noPropertyAccessFromIndexSignature: false, preserveSymlinks: true };
    shell.write("check.json", JSON.stringify({ extends: `${root}/tsconfig.json`, compilerOptions, include: ["*.ts"] }));
    shell.sh("node_modules/.bin/tsc -p check.json --checkers 1");
  });

  test("runs as its page says", options, async () => {
    worker = start("project.ts");
    shell.run(page, "npx bun pay.ts", bun);
    await rowsOf(/```sql\n(.*?)```/s.exec(read(`docs/${page}`))?.[1] ?? "");
    await relayed();
    assert.deepEqual(await valuesOf("orders/7"), ['{"payment":"1","cents":1200}', '{"cents":1200}']);
    await until(
      async () => (await rowsOf("select cents from order_totals"))[0]?.cents === "2400",
      () => worker.output(),
    );
    await tailrace.stream("orders/7").delete();
    shell.run(page, "npx bun pay.ts", bun);
    await until(async () => (await rowsOf("select cents from order_totals"))[0]?.cents === "3600");
  });

  test("says why it waits after a failed TLS handshake", options, async () => {
    shell.env["TAILRACE_SERVER"] = node.urls[0]?.replace("http:", "https:");
    const waiting = start("project.ts");
    shell.env["TAILRACE_SERVER"] = node.urls[0];
    await waiting.untilPrinted("Waiting for tailrace: ").finally(() => waiting.end("SIGKILL"));
  });

  test("counts a stream that is copied back only once", options, async () => {
    await tailrace.stream("orders/7").fork("saved-order");
    await tailrace.stream("orders/7").delete();
    await tailrace.stream("saved-order").fork("orders/7");
    await emit("orders/7", '{"cents":1}');
    await until(async () => Number((await rowsOf("select cents from order_totals"))[0]?.cents) % 2 === 1);
    assert.deepEqual(await rowsOf("select cents from order_totals"), [{ cents: "3601" }]);
    await rowsOf("truncate payments, order_totals");
  });

  test("appends committed events once and in commit order, although the slot repeats them", options, async () => {
    await relayTwice(async () => {
      const early = await postgres.pool.connect();
      await early.query("begin");
      for (const stream of ["a", "b", "a"]) await emit(stream, "begun first", early);
      await emit("a", "committed first");
      await early.query("commit");
      await early.query("begin");
      await emit("a", "rolled back", early);
      await early.query("rollback");
      early.release();
      await rowsOf("select pg_logical_emit_message(false, 'tailrace:a', 'not transactional')");
      await rowsOf("select pg_logical_emit_message(true, 'another:a', 'for another reader')");
    });
    assert.deepEqual(await valuesOf("a"), ["committed first", "begun first", "begun first"]);
    assert.deepEqual(await valuesOf("b"), ["begun first"]);
    assert.match(relay.output(), /Skipped a message for tailrace:a/);
  });

  test("doesn't recreate a deleted stream from the events that the slot repeats", options, async () => {
    await relayTwice(
      () => emit("erased", "secret"),
      () => tailrace.stream("erased").delete(),
    );
    assert.equal(await tailrace.stream("erased").describe(), undefined);
  });

  test("sets aside, once, the events that can never be appended", options, async () => {
    await tailrace.stream("closed").close();
    await tailrace.stream("json").create({ contentType: "application/json" });
    const bad = ["no name", "", "_meta", "closed", "json"];
    await relayTwice(
      async () => {
        for (const stream of bad) await emit(stream, "bad");
        for (const mebibytes of [2, 20]) await emit("large", "x".repeat(mebibytes << 20));
        await emit("closed-later", "good");
      },
      () => tailrace.stream("closed-later").close().then(forgetProgress),
    );
    const rejected = [];
    for await (const record of tailrace.stream("outbox-rejected").read())
      rejected.push([headerText(record, "stream"), record.value.length]);
    assert.deepEqual(rejected, [...bad.map((name) => [name, 3]), ["large", 512 << 10], ["large", 512 << 10]]);
    assert.deepEqual(await valuesOf("closed-later"), ["good"]);
  });

  test("neither skips nor confirms an event that a stream rejects for now", options, async () => {
    const fenced = tailrace.stream("fenced");
    await fenced.create();
    await fenced.fence("another writer");
    await stopRelay();
    for (const stream of ["fenced", "behind"]) await emit(stream, "waits");
    relay = start("relay.ts");
    await until(
      () => relay.output().split("fence token").length > 2,
      () => relay.output(),
    );
    assert.equal(await tailrace.stream("behind").describe(), undefined);
    await fenced.fence("");
    await relayed();
    assert.deepEqual([await valuesOf("fenced"), await valuesOf("behind")], [["waits"], ["waits"]]);
  });

  test("releases the WAL of work without events", options, async () => {
    await rowsOf("create table other as select generate_series(1, 10000)");
    await relayed();
  });

  test("keeps rows, records and totals equal while each party is killed", options, async () => {
    let isPaying = true;
    // Without a budget of transactions, each outage would leave a long backlog.
    let budget = 0;
    const pay = async (payer: number) => {
      for (let round = 0; isPaying; round++) {
        await until(() => budget > 0 || !isPaying);
        budget--;
        const client = new pg.Client(postgres.url).on("error", () => {});
        try {
          await client.connect();
          await client.query("begin");
          // Locks make the ids of an order follow the commits.
          const orders = [round % 5, round % 5, 5 + ((round + payer) % 20)];
          for (const order of orders) {
            await client.query("select pg_advisory_xact_lock($1)", [order]);
            const insert = "insert into payments (order_id, cents) values ($1, $2) returning id, cents";
            const [row] = (await client.query(insert, [`k${order}`, round + 1])).rows;
            await client.query("select pg_logical_emit_message(true, $1, $2::text)", [
              `tailrace:orders/k${order}`,
              row,
            ]);
          }
          // Some applications die before their commit.
          if (round % 7 !== 6) await client.query("commit");
        } catch {
          // PostgreSQL was killed. The table says what it has committed.
        }
        await client.end();
      }
    };
    const paying = Promise.all([0, 1].map(pay));
    const projected = async () =>
      Number((await rowsOf("select sum(last_offset + 1) from order_totals").catch(() => []))[0]?.sum ?? Number.NaN);
    const progress = async () => {
      const before = (await projected()) || 0;
      budget = 16;
      await until(
        async () => (await projected()) >= before + 12,
        () => relay.output() + worker.output(),
      );
    };
    const payMore = async () => {
      const [{ last }] = await rowsOf("select max(id) as last from payments");
      budget = 12;
      await until(async () => (await rowsOf("select from payments where id > $1", last)).length >= 12);
    };
    const killRelay = async () => {
      await relay.end("SIGKILL");
      relay = start("relay.ts");
    };
    const faults = [
      killRelay,
      () => postgres.crash(),
      () => signalNode("SIGKILL"),
      async () => {
        await worker.end("SIGKILL");
        worker = start("project.ts");
      },
      // The relay dies with events that it has received but not stored.
      async () => {
        signalNode("SIGSTOP");
        await payMore();
        await killRelay();
        signalNode("SIGKILL");
      },
      // A frozen relay loses the slot to a second one, and then continues with what it had received.
      async () => {
        const frozen = relay;
        frozen.pause();
        await payMore();
        relay = start("relay.ts");
        await relay.untilPrinted("is active for");
        await rowsOf("select pg_terminate_backend(active_pid) from pg_replication_slots");
        await relay.untilPrinted("Relaying from");
        frozen.resume();
        await frozen.untilPrinted("is active for");
        await frozen.end("SIGKILL");
      },
    ];
    try {
      for (const fault of faults) {
        await progress();
        budget = 16;
        await fault();
      }
      await progress();
    } finally {
      isPaying = false;
      await paying;
    }
    await relayed();

    const orders = await rowsOf(`
      select 'orders/' || order_id as stream, sum(cents) as cents, count(*) - 1 as last_offset,
        json_agg(json_build_object('id', id::text, 'cents', cents) order by id) as payments
      from payments group by 1 order by 1`);
    const { streams } = await tailrace.list("orders/k");
    assert.deepEqual(streams.map(({ name }) => name).sort(), orders.map(({ stream }) => stream).sort());
    for (const { stream, payments } of orders) assert.deepEqual(JSON.parse(`[${await valuesOf(stream)}]`), payments);
    const [{ count }] = await rowsOf("select count(*)::int from payments");
    await until(async () => (await projected()) >= count);
    // A kill rarely falls between a worker's write and its acknowledgement, so deliver everything again.
    const { push } = tailrace.services;
    await push.replaySubscription({ name: "totals", from: {} });
    await until(async () => (await push.getSubscription({ name: "totals" })).subscription?.lag === 0n);
    assert.deepEqual(
      await rowsOf("select stream, cents, last_offset from order_totals where stream like 'orders/k%' order by 1"),
      orders.map(({ payments: _, ...total }) => total),
    );
  });

  test("stops when its slot has lost its WAL or is dropped", options, async () => {
    await stopRelay();
    await rowsOf("alter system set max_slot_wal_keep_size = 0");
    await rowsOf("select pg_reload_conf()");
    await until(async () => {
      for (const sql of ["insert into other values (1)", "select pg_switch_wal()", "checkpoint"]) await rowsOf(sql);
      return await holds("wal_status = 'lost'");
    });
    for (const next of ["select pg_drop_replication_slot(slot_name) from pg_replication_slots", "select"]) {
      relay = start("relay.ts");
      assert.equal(await relay.ended, 1);
      assert.match(relay.output(), /^Cannot relay: the replication slot .* run setup\.sql/);
      await rowsOf(next);
    }
  });

  test("continues its streams from a new database, whose WAL positions are lower", options, async () => {
    await worker.end("SIGKILL");
    await postgres.stop();
    postgres = await startPostgres({ flags: ["--wal_level=logical"] });
    shell.env["DATABASE_URL"] = postgres.url;
    setUp();
    setUp();
    assert.equal((await rowsOf("select from pg_replication_slots")).length, 1);
    await emit("behind", "restored");
    relay = start("relay.ts");
    await relayed();
    assert.deepEqual(await valuesOf("behind"), ["waits", "restored"]);
  });
});
