/** `tailrace streams rm --prefix` on three nodes. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { concurrently } from "../../src/base/concurrently.ts";
import { run } from "../support/backups.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { JsonRpcs } from "../support/fork-cases.ts";
import { isLong, longTest } from "../support/long.ts";
import { useManyStreams } from "../support/many-streams.ts";
import { cliCommand } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { inTerminal, withTerminal } from "./support.ts";

const options = { timeout: 240_000 };
let cluster: Cluster;
const url = () => cluster.nodes.find(({ isUp }) => isUp)?.url ?? "";
const rpcs = new JsonRpcs(url);
const rm = (...args: string[]) => run(url(), ["streams", "rm", ...args]);
const create = (name: string, settings = {}) =>
  until(async () => (await rpcs.call("StreamService/CreateStream", { name, settings })).stream !== undefined);

async function left(prefix: string): Promise<string[]> {
  const { streams = [] } = await rpcs.call("StreamService/ListStreams", { prefix });
  return streams.map(({ name }: { name: string }) => name);
}

before(async () => {
  cluster = await startCluster({ nodes: 3 });
  await useManyStreams(cluster.urls);
}, options);
after(() => cluster.close());

test("deletes only with a clear prefix and consent, and names the forks that stay", options, async () => {
  await create("u/al/a");
  await create("u/al2/a");
  await rpcs.fork({ name: "copy", source: "u/al/a" });
  for (const [why, ...args] of [
    [/would match all streams/, "--prefix", "", "--yes"],
    [/would also match u\/al2\//, "--prefix", "u/al", "--yes"],
    [/write u\/a_40b\//, "--prefix", "u/a@b/", "--yes"],
    [/only one prefix/, "--prefix", "u/al/", "--prefix", "u/al2/", "--yes"],
    [/needs --prefix/, "u/al/a", "--dry-run"],
    [/has 1 stream .*\n {2}u\/al\/a\n.*Add --yes/, "--prefix", "u/al/"],
  ] as const) {
    const { code, stderr } = await rm(...args);
    assert.match(stderr, why);
    assert.equal(code, 2);
  }
  assert.equal((await rm("--prefix", "u/al/", "--dry-run", "--yes")).stdout, "would delete u/al/a\n");
  const { code, stdout, stderr } = await rm("--prefix", "u/al/", "--yes", "--json");
  assert.deepEqual([code, JSON.parse(stdout).name, await left("u/")], [0, "u/al/a", ["u/al2/a"]]);
  assert.match(stderr, /forks outside the prefix .*\n {2}copy\n/);
  assert.equal((await rm("--prefix", "u/al/")).code, 0);
});

test("asks on a terminal", { ...options, ...withTerminal() }, async () => {
  await create("asked/a");
  for (const keys of ["\n", "y\n"]) {
    const terminal = inTerminal([...cliCommand, "streams", "rm", "--prefix", "asked/", "--server", url()]);
    await until(() => terminal.screen().includes("[y/N]"), terminal.screen);
    terminal.type(keys);
    assert.deepEqual([await terminal.ended, await left("asked/")], keys === "\n" ? [1, ["asked/a"]] : [0, []]);
  }
});

test("deletes many streams while a node is down", options, async () => {
  const names = Array.from({ length: isLong ? 2_000 : 20 }, (_, at) => `many/${at}`);
  await concurrently(names, 16, (name) => create(name));
  await cluster.node(2).end("SIGTERM");
  const { code, stdout, stderr } = await rm("--prefix", "many/", "--yes");
  assert.equal(code, 0, stderr);
  assert.equal(stdout, `deleted ${names.length.toLocaleString("en")} streams: none is left in many/*\n`);
  assert.deepEqual(await left("many/"), []);
});

longTest("fails while a stream's only copy is down, and deletes the others", options, async () => {
  if (!cluster.node(2).isUp) cluster.node(2).start();
  await cluster.node(2).ready();
  await create("part/a", { replicationFactor: 1 });
  await create("part/b");
  await until(async () => (await rpcs.get("part/b")).stream?.replicas.voters.length === 3);
  const holder = cluster.node((await rpcs.get("part/a")).stream.replicas.voters[0]);
  await holder.end("SIGTERM");
  const { code, stderr } = await rm("--prefix", "part/", "--yes");
  assert.deepEqual([code, await left("part/")], [3, ["part/a"]], stderr);
  assert.match(stderr, /deleted 1 of 2 streams, and some may be left/);
  holder.start();
  await holder.ready();
  assert.deepEqual([(await rm("--prefix", "part/", "--yes")).code, await left("part/")], [0, []]);
});
