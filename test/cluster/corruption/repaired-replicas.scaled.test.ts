/** Only a recovery may make a replicated stream shorter, however many of its replicas are corrupt or repaired. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { all } from "../../client/support/all.ts";
import { place, segmentsOf } from "../../offline/folders.ts";
import { archiveArgs } from "../../support/archived-streams.ts";
import { runCli } from "../../support/cli.ts";
import type { Cluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { longTest, variantsOf } from "../../support/long.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { callRpc } from "../support/dormancy.ts";
import { agreed } from "../support/judge.ts";
import { votesIn } from "../support/servers.ts";
import { fillStream, values } from "../support/stored-batches.ts";

const stream = "orders";

interface Case {
  readonly name: string;
  /** For each corrupt node, the segment that it loses. A segment has four records. */
  readonly loses: Readonly<Record<string, number>>;
  readonly isRepaired: boolean;
  /** The stream's row in the output of the recovery. Undefined if the stream needs none. */
  readonly row?: RegExp;
  readonly kept: number;
}

const intact = /^orders +c +records from offset 10 on +a, b /m;
const cases: readonly Case[] = [
  {
    name: "two repaired replicas don't outvote an intact one",
    loses: { a: 1, b: 1 },
    isRepaired: true,
    row: intact,
    kept: 10,
  },
  { name: "one repaired replica is refilled, and votes again", loses: { a: 1 }, isRepaired: true, kept: 10 },
  {
    name: "two emptied replicas don't outvote an intact one",
    loses: { a: 0, b: 0 },
    isRepaired: true,
    row: intact,
    kept: 10,
  },
  {
    name: "two corrupt replicas need no repair beside an intact one",
    loses: { a: 1, b: 1 },
    isRepaired: false,
    row: intact,
    kept: 10,
  },
  {
    name: "of three repaired replicas, the longest continues, and cursors move back",
    loses: { a: 1, b: 2, c: 1 },
    isRepaired: true,
    row: /^orders +b +records from offset 8 on +a, c /m,
    kept: 8,
  },
  {
    name: "three corrupt replicas are reported, and can be given up",
    loses: { a: 1, b: 1, c: 1 },
    isRepaired: false,
    row: /^orders +none +all records +a, b, c /m,
    kept: 0,
  },
];

for (const one of variantsOf(cases)) {
  test(one.name, { timeout: 180_000 }, () =>
    withCluster({ nodes: 3 }, async (cluster) => {
      await corrupt(cluster, one);
      if (one.row) await recover(cluster, one.row);
      await assertContinuesAt(cluster, one.kept);
    }),
  );
}

longTest("a dormant stream with repaired replicas is reported and recovered", { timeout: 180_000 }, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    await useManyStreams(cluster.urls);
    await corrupt(cluster, { loses: { a: 0, b: 1, c: 2 }, isRepaired: true });
    await recover(cluster, /^orders +c +records from offset 8 on/m);
    await assertContinuesAt(cluster, 8);
  }),
);

longTest("all replicas agree on the start of a stream that has lost its trim", { timeout: 180_000 }, () =>
  withCluster({ nodes: 3, args: archiveArgs(temporaryFolder()) }, async (cluster) => {
    await useManyStreams(cluster.urls);
    const id = await fillStream(cluster.node("c").url, stream, 3n);
    await callRpc(cluster.node("c"), "StreamService/TrimStream", { name: stream, logStart: 4 });
    for (const { data } of cluster.nodes) await until(() => segmentsOf(data, id).length === 2);
    await corrupt(cluster, { loses: { a: 1, b: 1, c: 1 }, isRepaired: true }, id);
    await recover(cluster, /^orders +\w +records from offset 8 on/m);
    for (const node of cluster.nodes) await until(() => votesIn(node, stream));
    await cluster.restart();
    for (const node of cluster.nodes) {
      assert.equal((await callRpc(node, "StreamService/GetStream", { name: stream })).stream.logStart, "4");
      await using client = connect(node.url);
      assert.deepEqual(
        (await all(client.stream(stream).read())).map(({ offset }) => offset),
        [4, 5, 6, 7],
      );
    }
  }),
);

longTest("a stream that is recovered from an observer returns to its voters", { timeout: 180_000 }, () =>
  withCluster({ nodes: ["a", "b", "c", { id: "o", role: "observer" }] }, async (cluster) => {
    await corrupt(cluster, { loses: { a: 1, b: 1, c: 1 }, isRepaired: true });
    await recover(cluster, /^orders +o +records from offset 10 on/m);
    await assertContinuesAt(cluster, 10, cluster.others(cluster.node("o")));
  }),
);

longTest("a recovery finds a corrupt voter from which the stream is moving away", { timeout: 180_000 }, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    await corrupt(cluster, { loses: { a: 1, b: 1 }, isRepaired: false });
    await succeed(cluster.node("c").url, ["cluster", "remove", "a"]);
    await recover(cluster, intact);
    await assertContinuesAt(cluster, 10, [cluster.node("b"), cluster.node("c")]);
  }),
);

longTest(
  "a recovery finds replicas that were cut back to the time of a standalone node",
  {
    timeout: 180_000,
  },
  async () => {
    const data = place();
    const standalone = await startNode({ data, args: ["--node-id", "a"] });
    const id = await fillStream(standalone.url, stream).finally(() => standalone.end("SIGTERM"));
    await withCluster({ nodes: [{ data }, "b", "c"], voters: 1 }, async (cluster) => {
      for (const node of cluster.nodes) await until(() => votesIn(node, stream));
      await corrupt(cluster, { loses: { a: 0, b: 1 }, isRepaired: true }, id);
      await recover(cluster, intact);
      await assertContinuesAt(cluster, 10);
    });
  },
);

async function corrupt(
  cluster: Cluster,
  { loses, isRepaired }: Pick<Case, "loses" | "isRepaired">,
  filledId?: number,
): Promise<void> {
  const { url } = cluster.node("c");
  const id = filledId ?? (await fillStream(url, stream, 3n));
  await succeed(url, ["cursors", "set", stream, "reader", "10"]);
  await agreed(cluster.nodes, stream);
  await Promise.all(cluster.nodes.map((node) => node.end("SIGTERM")));
  for (const [node, segment] of Object.entries(loses)) {
    const { data } = cluster.node(node);
    fs.rmSync(path.join(data, segmentsOf(data, id)[segment] ?? assert.fail()));
    if (isRepaired) await succeed("", ["repair", data, "--accept-loss"]);
  }
  for (const node of cluster.nodes) node.start();
  await Promise.all(cluster.nodes.map((node) => node.ready()));
}

async function recover(cluster: Cluster, row: RegExp): Promise<void> {
  const { url } = cluster.node("c");
  const shows = async (command: string, pattern: RegExp) =>
    pattern.test(String((await runCli(url, ["cluster", command])).stdout));
  await until(() => shows("status", /no leader.*: orders\b.*"tailrace\s+cluster\s+recover"/s));
  await until(() => shows("recover", row));
  assert.match(await succeed(url, ["cluster", "recover", "--accept-loss"]), row);
}

async function assertContinuesAt(cluster: Cluster, kept: number, voters = cluster.nodes): Promise<void> {
  const { url } = cluster.node("c");
  await using client = connect(url);
  const orders = client.stream(stream, { codec: text });
  await orders.append("next");
  const found = (await all(orders.read())).map(({ value }) => value);
  assert.ok(found.join() === [...values.slice(0, kept), "next"].join(), `${found.length} records`);
  assert.equal(JSON.parse(await succeed(url, ["cursors", "ls", stream, "--json"])).offset, kept);
  for (const node of voters) await until(() => votesIn(node, stream));
  await agreed(voters, stream);
}

async function succeed(url: string, args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli(url, args);
  assert.equal(code, 0, `${stdout}${stderr}`);
  return String(stdout);
}
