/** A voter that is paused most of the time is overloaded on a machine of any speed. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { present } from "../../../src/base/assert.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect, text } from "../../../src/client/index.ts";
import { slotsMin } from "../../../src/stream/admission.ts";
import { runCli } from "../../support/cli.ts";
import { patientArgs, startCluster } from "../../support/cluster.ts";
import { eventually } from "../../support/eventually.ts";
import { Metrics } from "../../support/metrics.ts";
import { until } from "../../support/until.ts";
import { catalogueLeader } from "../support/servers.ts";

test("an overloaded cluster rejects new streams, and finishes those that have begun", {
  timeout: 300_000,
}, async (t) => {
  const cluster = await startCluster({ nodes: 3, args: ["--overload-delay-ms", "10", ...patientArgs] });
  const headers = { "content-type": "application/json" };
  const leader = cluster.node(await catalogueLeader(cluster.node("a")));
  const busy = present(cluster.others(leader)[0], "there are three nodes");
  const { url } = present(cluster.others(leader)[1], "there are three nodes");
  const client = connect(leader.url, { http: http2() });
  let isLoaded = true;
  t.after(async () => {
    isLoaded = false;
    await client.close();
    await cluster.close();
  });
  const send = async (method: string, path: string, body?: object) => {
    const response = await fetch(url + path, { method, headers, body: body ? JSON.stringify(body) : null });
    return { status: response.status, retryAfter: response.headers.get("retry-after"), body: await response.text() };
  };
  const call = (method: string, body: object) => send("POST", `/tailrace.v1.${method}`, body);

  await client.stream("source", { codec: text }).append("a");
  const answers = Array.from({ length: 2 * slotsMin }, (_, at) => client.stream(`answer-${at}`, { codec: text }));
  await Promise.all(answers.map((answer) => answer.create()));
  const written = answers.map(async (answer) => {
    let count = 0;
    for (; isLoaded; count++) await Promise.all([answer.append("word"), sleep(400)]);
    await answer.close();
    return count;
  });
  const starving = (async () => {
    while (isLoaded) {
      busy.pause();
      await sleep(100);
      busy.resume();
      await sleep(40);
    }
  })();

  const fronts = {
    put: (name: string) => send("PUT", `/v1/stream/${name}`),
    create: (name: string) => call("StreamService/CreateStream", { name }),
    append: (stream: string) => call("LogService/Append", { stream, records: [{ value: "YQ==" }] }),
    fork: (name: string) => call("StreamService/ForkStream", { name, source: "source" }),
  };
  for (const [front, create] of Object.entries(fronts)) {
    let tries = 0;
    await until(async () => {
      const name = `${front}-${tries++}`;
      const { status, retryAfter, body } = await create(name);
      if (status !== 429) return false;
      assert.match(body, /is overloaded.*overload_delay_ms is 10/);
      if (front === "put") assert.ok(Number(retryAfter) >= 1);
      assert.equal((await call("StreamService/GetStream", { name })).status, 404);
      return true;
    });
  }
  assert.equal((await fronts.create("source")).status, 200);

  // The command and the client wait until they are admitted.
  const rejections = async () => {
    const all = await Promise.all(cluster.urls.map((each) => Metrics.of(each)));
    return all.reduce((sum, metrics) => sum + metrics.get("tailrace_overload_rejections_total"), 0);
  };
  let creations = 0;
  const command = async (name: string) => assert.equal((await runCli(url, ["streams", "create", name])).code, 0);
  const append = (name: string) => client.stream(name, { codec: text }).append("a");
  const before = await rejections();
  const waiting = [command, append].map(async (create) => {
    while (isLoaded) await create(`late-${creations++}`);
  });
  await until(async () => (await rejections()) >= before + 4);
  await until(async () => /new streams are rejected/.test(String((await runCli(url, ["cluster", "status"])).stdout)));
  assert.match(cluster.nodes.map(({ output }) => output).join(""), /Overloaded: /);

  isLoaded = false;
  const [counts] = await Promise.all([Promise.all(written), starving, ...waiting]);
  for (const [at, answer] of answers.entries()) {
    await eventually(async () => {
      const { body } = await call("StreamService/GetStream", { name: answer.name });
      assert.equal(Number(JSON.parse(body).stream.highWatermark), counts[at]);
    });
  }
});
