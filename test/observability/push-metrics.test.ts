/** The metrics of subscriptions. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { connectTo } from "../../src/cli/common/connection.ts";
import { subscriptionSeriesMax } from "../../src/server/service/metrics/push-metrics.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";
import { complaintsAbout, needsPrometheus } from "./support/prometheus.ts";

const timeout = 60_000;
const folder = temporaryFolder();
const node = await startNode({ data: path.join(folder, "data"), args: pushArgs(folder) });
const connection = connectTo(node.url);
const api = connection.client;
/** Responds with the status in the path, or never. */
const receiver = await startPushReceiver({ answer: (push) => Number(push.path.slice(1)) || undefined });
after(async () => {
  connection.close();
  await Promise.all([node.end("SIGKILL"), receiver.close()]);
});

const scrape = async () => (await fetch(`${node.url}/metrics`)).text();
const subscribe = (name: string, answer: number | "never", settings = {}) =>
  api.push.setSubscription({
    name,
    streams: "orders",
    url: `${receiver.url}/${answer}`,
    secret: receiver.secret,
    ...settings,
  });

/** The series that are not 0, by subscription. */
async function seriesOf(): Promise<Record<string, string[]>> {
  const found: Record<string, string[]> = {};
  const lines = /^tailrace_subscription_(\w+)\{subscription="(.*?)"(?:,\w+="(\w+)")?\} ([1-9]\d*)$/gm;
  for (const [, metric, name = "", label, value] of (await scrape()).matchAll(lines)) {
    found[name] = [...(found[name] ?? []), [metric, label, value].filter(Boolean).join(" ")];
  }
  return found;
}

test("each subscription reports its state, its records and its requests, until it is deleted", {
  timeout,
}, async () => {
  await api.streams.createStream({ name: "dead" });
  await subscribe("works", 204, { batch: 10 });
  await subscribe("hangs", "never");
  await subscribe("fails", 500, { concurrency: 1, batch: 10 });
  await subscribe("gives-up", 500, { batch: 10, deadLetterStream: "dead", deliveriesMax: 1 });
  await subscribe("down", 503, { batch: 10 });
  await subscribe("gone", 410, { batch: 10 });
  await subscribe("paused", 204);
  await api.push.pauseSubscription({ name: "paused" });
  await api.log.append({ stream: "orders", records: [{}, {}] });
  const expected = {
    works: ["state active 1", "requests_total delivered 1", "delivered_records_total 2"],
    hangs: ["state active 1", "lag_records 2", "requests_in_flight 2"],
    fails: ["state retrying 1", "lag_records 2", "retrying_records 2", "requests_total failed N"],
    "gives-up": ["state active 1", "requests_total failed N", "dead_letters_total 2"],
    down: ["state backing_off 1", "lag_records 2", "requests_total outage N"],
    gone: ["state halted 1", "lag_records 2", "requests_total gone 1"],
    paused: ["state paused 1", "lag_records 2"],
  };
  let found = "";
  const matches = async () => {
    // The number of retries depends on the time.
    found = JSON.stringify(await seriesOf()).replace(/(failed|outage) \d+/g, "$1 N");
    return isDeepStrictEqual(JSON.parse(found), expected);
  };
  await until(matches, () => found);
  assert.ok(!(await scrape()).includes(new URL(receiver.url).host));

  await api.streams.deleteStream({ name: "orders" });
  await until(async () => isDeepStrictEqual((await seriesOf())["paused"], ["state paused 1", "deleted_records 2"]));
  await api.push.deleteSubscription({ name: "works" });
  await eventually(async () => {
    assert.equal((await seriesOf())["works"], undefined);
  });
});

test("promtool accepts them", { timeout, ...needsPrometheus }, async () => {
  assert.deepEqual(complaintsAbout(await scrape()), []);
});

test("among too many subscriptions, a failing one keeps its series", { timeout }, async () => {
  const names = Array.from({ length: subscriptionSeriesMax }, (_, at) => `a${at}`);
  await Promise.all(names.map((name) => subscribe(name, 204, { streams: name })));
  await subscribe("z", 410, { streams: "z" });
  await api.log.append({ stream: "z", records: [{}] });
  await until(async () => (await seriesOf())["z"]?.[0] === "state halted 1");
  await api.streams.deleteStream({ name: "z" });
  await until(async () => (await seriesOf())["z"]?.includes("deleted_records 1") === true);
  assert.equal(Object.keys(await seriesOf()).length, subscriptionSeriesMax);
});
