import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { connectTo } from "../../src/cli/common/connection.ts";
import { headersOf } from "../../src/client/append/new-record.ts";
import { runCli } from "../support/cli.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { temporaryFolder } from "./support.ts";

const options = { timeout: 120_000 };
const data = path.join(temporaryFolder(), "data");
let node: NodeProcess;
let connection: ReturnType<typeof connectTo>;

async function start(): Promise<void> {
  node = await startNode({ data });
  connection = connectTo(node.url);
}

async function stop(): Promise<void> {
  connection.close();
  await node.end("SIGTERM");
}

before(start, options);
after(stop);

async function run(args: string[], input = "x\n"): Promise<{ code: number | null; stdout: string; stderr: string }> {
  const { code, stdout, stderr } = await runCli(node.url, args, Buffer.from(input));
  return { code, stdout: stdout.toString(), stderr };
}

async function post(stream: string, query: string, body = "x"): Promise<{ status: number; text: string }> {
  const response = await fetch(`${node.url}/v1/streams/${stream}/records?${query}`, { method: "POST", body });
  return { status: response.status, text: await response.text() };
}

const dueAt = (text: string) => ({ headers: [{ name: "tailrace-due", value: Buffer.from(text) }] });
const append = (stream: string, due: string) => connection.client.log.append({ stream, records: [{}, dueAt(due)] });
const textOf = (bytes: Uint8Array | undefined) => new TextDecoder().decode(bytes);

/** Receives and acknowledges. `lateMs` is the time since the first record was due. */
async function work(stream: string, waitMs = 0) {
  const { consumers } = connection.client;
  const { records, leaseId, finished } = await consumers.receiveRecords({ stream, group: "g", waitMs });
  const lateMs = Date.now() - Date.parse(textOf(records[0]?.record?.headers[0]?.value));
  await consumers.acknowledgeRecords({ stream, group: "g", leaseId, offsets: records.map(({ offset }) => offset) });
  return { values: records.map(({ record }) => textOf(record?.value)), finished, lateMs };
}

test("a delayed record is read at once, holds up no other, and outlasts a restart", options, async () => {
  assert.equal((await run(["append", "a", "--delay", "2h"], "later\n")).code, 0);
  assert.equal((await run(["append", "a", "--due", "2020-01-01T01:00+01:00"], "overdue\n")).code, 0);
  await post("a", "close=true", "plain");
  assert.equal((await run(["read", "a"])).stdout, "later\noverdue\nplain\n");
  assert.deepEqual((await work("a")).values, ["overdue", "plain"]);
  await stop();
  await start();
  const { values, finished } = await work("a");
  assert.deepEqual([values, finished], [[], false]);
  assert.match((await run(["groups", "ls", "a"])).stdout, /LAG +OPEN +OLDEST +DELAYED .*\na +g +0 +0 +3 +1 /);
  const metrics = await (await fetch(`${node.url}/metrics`)).text();
  assert.match(metrics, /^tailrace_consumer_group_delayed_records\{stream="a",group="g"\} 1$/m);
});

test("a waiting worker gets a record when it is due, and then finishes", options, async () => {
  await post("b", "", "first");
  await work("b");
  const waiting = work("b", 30_000);
  await post("b", "delay=1500ms&close=true", "soon");
  const { values, lateMs } = await waiting;
  assert.deepEqual(values, ["soon"]);
  assert.ok(lateMs >= 0 && lateMs < 15_000, `${lateMs} ms late`);
  assert.equal((await work("b")).finished, true);
});

test("a dead letter keeps its past due time, and a fork keeps a future one", options, async () => {
  const { consumers, streams } = connection.client;
  await run(["streams", "create", "dead", "--retention-age", "1h"]);
  await post("c", "due=2020-01-01T00:00:00+02:00", "bad");
  await post("c", "delay=2h", "later");
  const name = { stream: "c", group: "g" };
  await consumers.setGroup({ ...name, deadLetterStream: "dead", deliveriesMax: 1 });
  await consumers.releaseRecords({ ...name, leaseId: (await consumers.receiveRecords(name)).leaseId, offsets: [0n] });
  await consumers.receiveRecords(name);
  assert.deepEqual((await work("dead")).values, ["bad"]);
  assert.equal((await run(["streams", "fork", "c", "c2"])).code, 0);
  assert.deepEqual((await work("c2")).values, ["bad"]);
  assert.match(
    (await run(["streams", "fork", "c", "c3", "--idle-ttl", "1h"])).stderr,
    /expires after 3600 s without use/,
  );
  await assert.rejects(streams.getStream({ name: "c3" }), /c3/);
});

test("each front rejects a due time that is malformed, or later than the stream keeps records", options, async () => {
  await assert.rejects(append("d", "tomorrow"), /header tailrace-due of record 1 is not a time/);
  await assert.rejects(append("d", "2030-01-01T00:00:00"), /has no time zone/);
  assert.match((await run(["append", "d", "--delay", "2h", "--idle-ttl", "1h"])).stderr, /expires after 3600 s/);
  assert.equal((await run(["read", "d"])).code, 4, "a rejected append creates no stream");
  await run(["streams", "create", "d", "--retention-age", "1h"]);
  assert.match((await run(["append", "d", "--delay", "2h"])).stderr, /keeps records for only 3600 s/);
  const inAnHour = new Date(Date.now() + 3_600_000).toISOString();
  for (const [stream, query, says] of [
    ["d", "delay=2h", /keeps records for only 3600 s/],
    ["e", `delay=2h&expires_at=${inAnHour}`, /the stream expires at/],
    ["d", "delay=-1", /not a duration/],
    ["d", "due=2030-02-30T00:00:00Z", /does not exist/],
    ["d", `delay=1&due=${inAnHour}`, /only one/],
  ] as const) {
    const { status, text } = await post(stream, query);
    assert.equal(status, 400, text);
    assert.match(text, says);
  }
  assert.equal((await post("d", "delay=1h")).status, 200);
  for (const flags of [
    ["--delay", "soon"],
    ["--due", "2h"],
    ["--delay", "1s", "--due", inAnHour],
  ]) {
    assert.equal((await run(["append", "d", ...flags])).code, 2);
  }
});

test("a producer that runs again with a delay appends only the missing lines", options, async () => {
  const lines = (count: number) => Array.from({ length: count }, (_, at) => `${at}\n`).join("");
  for (const count of [12_000, 12_000, 15_000]) {
    assert.equal((await run(["append", "f", "--delay", "1d", "--producer", "p"], lines(count))).code, 0);
  }
  assert.equal((await run(["read", "f"])).stdout, lines(15_000));
});

test("the client turns due and delayMs into the header", () => {
  const due = new Date("2030-01-01T00:00:00Z");
  assert.deepEqual(headersOf({ due, headers: { a: "b" } }), [
    { name: "a", value: "b" },
    { name: "tailrace-due", value: "2030-01-01T00:00:00.000Z" },
  ]);
  const dueMs = Date.parse(String(headersOf({ delayMs: 60_000 })?.[0]?.value));
  assert.ok(Math.abs(dueMs - 60_000 - Date.now()) < 5_000);
  for (const fields of [{ due, delayMs: 1 }, { delayMs: -1 }, { delayMs: Number.NaN }, { due: new Date("x") }]) {
    assert.throws(() => headersOf(fields), /due|delayMs/);
  }
});
