/** Quotas in a cluster in which no node holds all streams. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { backUp, run, runOk } from "../../support/backups.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { JsonRpcs } from "../../support/fork-cases.ts";
import { isLong } from "../../support/long.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { catalogueLeader } from "../support/servers.ts";

const options = { timeout: 240_000 };
const folder = temporaryFolder();
const maxBytes = 4_000_000;
const value = "x".repeat(20_000);
const names = ["users/al/old"];
let cluster: Cluster;
let turn = 0;
const urls = () => cluster.nodes.filter(({ isUp }) => isUp).map(({ url }) => url);
const rpcs = new JsonRpcs(() => urls()[turn++ % urls().length] ?? "");

before(async () => {
  cluster = await startCluster({ nodes: isLong ? 5 : 4 });
  await useManyStreams(cluster.urls);
}, options);
after(() => cluster.close());

async function bytesAt(url: string): Promise<number> {
  const { usage } = await new JsonRpcs(() => url).call("StreamService/GetQuotaUsage", { prefix: "users/al/" });
  return Number(usage[0].storedBytes);
}

/** Waits until every node reports the sum of the streams' sizes, and returns it. */
async function agreedBytes(): Promise<number> {
  let [sum, reported] = [0, [0]];
  await until(
    async () => {
      const described = await Promise.all(names.map((name) => rpcs.get(name)));
      sum = described.reduce((bytes, { stream }) => bytes + Number(stream.storedBytes), 0);
      reported = await Promise.all(urls().map(bytesAt));
      return reported.every((bytes) => bytes === sum);
    },
    () => `${reported} instead of ${sum}`,
  );
  return sum;
}

async function fillGreedily(): Promise<void> {
  const fill = async (name: string) => {
    let message: string | undefined;
    while (message === undefined) ({ message } = await rpcs.append(name, [value]));
    assert.match(message, /the quota "users\/\{sub\}\/\*" allows 4,000,000 bytes in "users\/al\/\*"/);
  };
  await Promise.all(names.flatMap((name) => [fill(name), fill(name), fill(name), fill(name)]));
  const bytes = await agreedBytes();
  assert.ok(bytes > 0.9 * maxBytes && bytes <= maxBytes + 5 * (0.02 * maxBytes + value.length + 200), `${bytes}`);
}

test("a greedy user gets exactly its streams, and its bytes within the overshoot", options, async () => {
  await rpcs.create("users/al/old", [value]);
  await runOk(cluster.node(1).url, ["quotas", "set", "users/{sub}/", "--streams", "10", "--bytes", "4MB"]);
  const creations = Array.from({ length: 30 }, (_, at) =>
    rpcs.call("StreamService/CreateStream", { name: `users/al/${at}` }),
  );
  names.push(...(await Promise.all(creations)).flatMap(({ stream }) => stream?.name ?? []));
  assert.equal(names.length, 10);
  await fillGreedily();
  await rpcs.create("users/bo/a", [value]);
  await eventually(async () => {
    const { stdout, stderr } = await run(cluster.node(2).url, ["quotas", "usage", "--limit", "1"]);
    assert.match(stdout + stderr, /^PREFIX.*\nusers\/al\/\* +10 of 10 .*\n.*the largest of 2 prefixes/);
  });
});

test("without the catalogue's leader, the quota holds, and trims and deletions make room", options, async () => {
  await cluster.node(await catalogueLeader(cluster.node("a"))).end("SIGKILL");
  assert.match((await rpcs.append("users/al/more", ["a"])).message, /quota_max_streams/);
  await rpcs.call("StreamService/DeleteStream", { name: names.pop() });
  for (const name of names) {
    const logStart = (
      await rpcs.call("LogService/Read", {
        stream: name,
        start: { latest: true },
        consistency: "CONSISTENCY_LINEARIZABLE",
      })
    ).highWatermark;
    await rpcs.call("StreamService/TrimStream", { name, logStart });
  }
  await until(async () => (await agreedBytes()) < value.length);
  await fillGreedily();
});

test("after a restart of all nodes, dormant streams count", options, async () => {
  await cluster.end("SIGKILL");
  await cluster.start();
  await until(async () => (await Promise.all(urls().map(bytesAt))).every((bytes) => bytes > 0.9 * maxBytes));
  assert.match((await rpcs.append("users/al/old", [value.repeat(40)])).message, /quota_max_bytes/);
});

test("a restore keeps quotas and usage, and warns of the lifetimes that they gave", options, async (t) => {
  const [backup, data] = [path.join(folder, "backup"), path.join(folder, "data")];
  await rpcs.call("StreamService/SetQuota", { quota: { prefix: "trial/", maxLifetimeS: 1800 } });
  await runOk(cluster.node(1).url, ["quotas", "set", "trial/{name}", "--bytes", "1MB"]);
  await rpcs.create("trial/a", ["a"]);
  await backUp(cluster.node(0), backup);
  await cluster.end("SIGKILL");
  assert.match((await run("", ["restore", backup, data])).stderr, /"trial\/a": the whole stream expires/);
  const node = await startNode({ data });
  t.after(() => node.end("SIGKILL"));
  assert.ok((await bytesAt(node.url)) > 0.9 * maxBytes);
  assert.match(
    await runOk(node.url, ["quotas", "usage", "trial/{name}"]),
    /\ntrial\/a +1 .* of 1.* MB +trial\/\{name\}\n$/,
  );
  await runOk(node.url, ["quotas", "rm", "trial/{name}"]);
  assert.equal(await runOk(node.url, ["quotas", "rm", "trial/*"]), "removed the quota of trial/*\n");
  assert.match(await runOk(node.url, ["quotas", "ls"]), /^users\/\{sub\}\/\*: streams 10, bytes 4.* MB\n$/);
});
