/** The /metrics endpoint of a standalone node. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { getHeapSpaceStatistics } from "node:v8";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { pino } from "pino";
import { parsePolicy } from "../../src/access/policy.ts";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { createNode, type TailraceNode } from "../../src/node.ts";
import { consumerSeriesMax } from "../../src/server/service/metrics/consumer-metrics.ts";
import { audience, Credentials, issuer, storePolicy } from "../protocols/support/secured-node.ts";
import { runCli } from "../support/cli.ts";
import { smallLog, temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { Metrics } from "../support/metrics.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { complaintsAbout, needsPrometheus, Prometheus } from "./support/prometheus.ts";

const timeout = 240_000;
const folder = temporaryFolder();
const needsProc = unless(fs.existsSync("/proc/self/fd"), "there is no /proc");
const options = {
  listen: { host: "127.0.0.1", port: 0 },
  logger: pino({ enabled: false }),
  limits: { streamCreationsMaxPerS: 0 },
  log: smallLog,
};
const records = (count: number) => Array.from({ length: count }, () => ({ value: Uint8Array.of(1) }));

describe("a standalone node", () => {
  let node: TailraceNode;
  let connection: Connection;
  const start = async () => {
    node = await createNode({ ...options, dataFolder: path.join(folder, "standalone") });
    connection = connectTo(node.url);
  };
  const stop = async () => {
    connection.close();
    await node.close();
  };
  const lines = async (pattern: RegExp) =>
    (await (await fetch(`${node.url}/metrics`)).text()).split("\n").filter((line) => pattern.test(line));
  before(start, { timeout });
  after(stop, { timeout });

  test("times calls, syncs and the event loop from 100 µs to 30 s, with the buckets of version 0.1.0", {
    timeout,
  }, async () => {
    await connection.client.log.append({ stream: "timed", records: records(1) });
    const released = ["0.0005", "0.001", "0.0025", "0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5"];
    for (const name of ["call", "log_sync", "event_loop_delay"]) {
      const buckets = await lines(new RegExp(`^tailrace_${name}_seconds_bucket\\{le="[^"]+"(,rpc="[^"]*Append")?\\}`));
      const bounds = buckets.map((line) => line.split('"')[1]);
      assert.deepEqual(bounds, ["0.0001", "0.00025", ...released, "5", "10", "30", "+Inf"], name);
    }
    const before = await Metrics.of(node.url);
    await connection.client.log.append({ stream: "timed", records: records(1) });
    const more = (await Metrics.of(node.url)).since(before);
    assert.ok(more.get("tailrace_log_sync_seconds_count") >= 1 && more.get("tailrace_log_sync_seconds_sum") > 0);
  });

  test("exports the limits of exhaustible resources", { timeout }, async () => {
    const metrics = await Metrics.of(node.url);
    const names = ["connections_max", "client_connections_max", "log_waiting_max_bytes"];
    assert.deepEqual(
      names.map((name) => metrics.get(`tailrace_${name}`)),
      [10_000, 5_000, 256 << 20],
    );
    assert.ok(metrics.get("tailrace_disk_reserve_bytes") >= metrics.get("tailrace_disk_size_bytes") / 100);
  });

  test("reports the lag of cursors and groups, until they or their stream are deleted", { timeout }, async () => {
    const { log, consumers } = connection.client;
    const stream = "orders";
    const lags = () => lines(/^tailrace_.*_lag_records/);
    await log.append({ stream, records: records(10) });
    await consumers.commitCursor({ stream, cursor: "billing", offset: 3n });
    const { leaseId } = await consumers.receiveRecords({ stream, group: "mail", maxRecords: 4 });
    await consumers.acknowledgeRecords({ stream, group: "mail", leaseId, offsets: [1n] });
    const cursor = 'tailrace_cursor_lag_records{stream="orders",cursor="billing"}';
    const group = 'tailrace_consumer_group_lag_records{stream="orders",group="mail"}';
    assert.deepEqual(await lags(), [`${cursor} 7`, `${group} 9`]);
    await stop();
    await start();
    // A scrape waits only a second for the consumers to load.
    await eventually(async () => assert.deepEqual(await lags(), [`${cursor} 7`, `${group} 9`]));
    await connection.client.consumers.deleteGroup({ stream, group: "mail" });
    await connection.client.streams.trimStream({ name: stream, logStart: 8n });
    assert.deepEqual(await lags(), [`${cursor} 2`]);
    await connection.client.streams.deleteStream({ name: stream });
    assert.deepEqual(await lags(), []);
  });

  test("names only the cursors with the largest lag", { timeout }, async () => {
    const { log, consumers, streams } = connection.client;
    const count = consumerSeriesMax + 20;
    await log.append({ stream: "many", records: records(count) });
    const commit = (lag: number) =>
      consumers.commitCursor({ stream: "many", cursor: `c${lag}`, offset: BigInt(count - lag) });
    await Promise.all(Array.from({ length: count }, (_, at) => commit(at + 1)));
    const lags = (await lines(/^tailrace_cursor_lag/)).map((line) => Number(line.split(" ")[1]));
    assert.deepEqual([lags.length, Math.min(...lags), Math.max(...lags)], [consumerSeriesMax, 21, count]);
    await streams.deleteStream({ name: "many" });
  });

  test("reports the size of the heap without walking its objects", { timeout }, async () => {
    const objects = Array.from({ length: 2_000_000 }, (_, at) => ({ at }));
    const leastCpuMs = async (work: () => unknown) => {
      const tookMs = [];
      for (let round = 0; round < 5; round++) {
        const begin = process.cpuUsage();
        await work();
        const { user, system } = process.cpuUsage(begin);
        tookMs.push((user + system) / 1000);
      }
      return Math.min(...tookMs);
    };
    const [walkMs, scrapeMs] = [await leastCpuMs(getHeapSpaceStatistics), await leastCpuMs(() => Metrics.of(node.url))];
    assert.ok(scrapeMs < walkMs / 2, `a scrape takes ${scrapeMs} ms, a walk ${walkMs} ms`);
    assert.ok((await Metrics.of(node.url)).get('nodejs_heap_space_size_used_bytes{space="old"}') > objects.length);
  });

  test("opens no file of a dormant log for a scrape", { timeout, ...needsProc }, async () => {
    const { streamId } = await connection.client.log.append({ stream: "dormant", records: records(5) });
    await connection.client.consumers.commitCursor({ stream: "dormant", cursor: "c", offset: 1n });
    await connection.client.log.append({ stream: "dormant", records: [{ value: new Uint8Array(400_000) }] });
    await stop();
    await start();
    const isOpen = () => openFiles().some((file) => file.startsWith(`${node.dataFolder}/groups/${streamId}/`));
    await eventually(async () => {
      assert.deepEqual(await lines(/^tailrace_cursor_lag/), [
        'tailrace_cursor_lag_records{stream="dormant",cursor="c"} 5',
      ]);
    });
    assert.equal(isOpen(), false);
    await connection.client.streams.getStream({ name: "dormant" });
    assert.equal(isOpen(), true, "a loaded log has open files");
  });

  test("C121: a stream has the times of its first and last record, and none without records", { timeout }, async () => {
    const name = "times";
    const check = async (state: string, count: number) => {
      const { batches: read } = await connection.client.log.read({
        stream: name,
        start: { at: { case: "earliest", value: true } },
      });
      assert.equal(read.length, count, state);
      const expected = [read.at(0), read.at(-1)].map((batch) => batch?.appendTime && timestampMs(batch.appendTime));
      const { stream } = await connection.client.streams.getStream({ name });
      const times = [stream?.firstAppendTime, stream?.lastAppendTime].map((time) => time && timestampMs(time));
      assert.deepEqual(times, expected, state);
      for (const time of times) assert.ok(count === 0 || (time ?? 0) >= beginMs, state);
      const [json, text] = await Promise.all(
        [["--json"], []].map(
          async (flags) => `${(await runCli(node.url, ["streams", "describe", name, ...flags])).stdout}`,
        ),
      );
      const rest = await (await fetch(`${node.url}/v1/streams/${name}`)).text();
      for (const body of [json ?? "", rest]) {
        assert.match(body, /"times"/);
        const found = ["first", "last"].map(
          (end) => new RegExp(`"${end}_?append_?time": ?"([^"]*)"`, "i").exec(body)?.[1],
        );
        assert.deepEqual(
          found.map((time) => time && Date.parse(time)),
          expected,
          `${state}: ${body}`,
        );
      }
      const shown = [...(text ?? "").matchAll(/\d{4}-\d\d-\d\dT[\d:.]+Z/g)].map(([time]) => Date.parse(time));
      // The first timestamp is the stream's creation time.
      assert.deepEqual(shown.slice(1), count === 0 ? [] : expected, `${state}: ${text}`);
    };
    const beginMs = Date.now();
    await connection.client.streams.createStream({ name });
    await check("new", 0);
    await connection.client.log.append({ stream: name, records: records(3) });
    await connection.client.streams.trimStream({ name, logStart: 3n });
    await check("emptied", 0);
    await stop();
    await start();
    await check("emptied and restarted", 0);
    await connection.client.log.append({ stream: name, records: records(1) });
    const firstMs = Date.now();
    await until(() => Date.now() > firstMs);
    await connection.client.log.append({ stream: name, records: records(1) });
    await check("refilled", 2);
  });
});

test("C117: odd subjects, client ids and keys leave the metrics readable", {
  timeout,
  ...needsPrometheus,
}, async () => {
  const odd = 'odd"\\\n😀';
  const known = await Credentials.create(path.join(folder, "credentials"));
  const dataFolder = path.join(folder, "secured");
  const rules = [
    { subject: `jwt:${issuer}:*`, allow: ["observe"] },
    { subject: `jwt:${issuer}:*`, allow: ["append", "read", "create", "configure"], streams: ["*"] },
  ];
  await storePolicy(dataFolder, parsePolicy(JSON.stringify({ rules })), ["s"]);
  const tokens = { keySet: { file: known.keySet }, issuers: [issuer], audiences: [audience] };
  const node = await createNode({ ...options, dataFolder, tokens });
  const { headers } = await known.token("prometheus");
  const credentials = headers["authorization"]?.replace("Bearer ", "");
  const prometheus = await Prometheus.start(folder, [node.url], { job: { authorization: { credentials } } });
  const { client, close } = connectTo(node.url);
  try {
    const bytes = new TextEncoder().encode(odd);
    const accepted = [];
    for (const subject of [odd, odd.replace("\n", "")]) {
      const call = { headers: { ...(await known.token(subject)).headers, "user-agent": 'odd"\\' } };
      const producer = { id: Uint8Array.from({ length: 16 }, (_, at) => bytes[at] ?? subject.length) };
      const results = await Promise.allSettled([
        client.log.append({ stream: "s", records: [{ key: bytes }], producer }, call),
        client.log.append({ stream: odd, records: [{}] }, call),
      ]);
      accepted.push(results[0].status);
      await client.consumers.commitCursor({ stream: "s", cursor: odd }, call).catch(() => {});
      await client.consumers.setGroup({ stream: "s", group: odd }, call).catch(() => {});
      for (const route of ["/", "/v1/streams/", "/tailrace.v1.LogService/"]) {
        await (await fetch(`${node.url}${route}${encodeURIComponent(odd)}`, { method: "POST", ...call })).text();
      }
    }
    assert.ok(accepted.includes("fulfilled"));
    const text = await (await fetch(`${node.url}/metrics`, { headers })).text();
    assert.deepEqual(complaintsAbout(text), []);
    assert.doesNotMatch(text, /odd/);
    const scraped = 'up == 1 and on (instance) tailrace_calls_total{code="invalid_argument"}';
    await until(async () => (await prometheus.query(scraped)).length === 1);
  } finally {
    close();
    await prometheus.close();
    await node.close();
  }
});

function openFiles(): string[] {
  return fs.readdirSync("/proc/self/fd").flatMap((fd) => {
    try {
      return [fs.readlinkSync(`/proc/self/fd/${fd}`)];
    } catch {
      return [];
    }
  });
}
