/** `tailrace tail` at one node of a cluster, while another one is down. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { whenAnswered } from "../../../src/client/common/retry.ts";
import { startCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import { until } from "../../support/until.ts";

test("streams whose only copy is down don't hold up the others, and resume when it is back", {
  timeout: 400_000,
}, async () => {
  await using cluster = await startCluster({ nodes: 3 });
  const { client, close } = connectTo(cluster.node(1).url);
  const append = (stream: string, offset: number) => {
    const request = { stream, expectedOffset: BigInt(offset), records: [{ value: Buffer.from(`${offset}`) }] };
    return whenAnswered(() => client.log.append(request));
  };
  const run = startCli(cluster.node(0).url, ["tail", "s/*"]);
  const lines = () => run.stdout().split("\n").slice(0, -1);
  const untilLines = (count: number) =>
    until(
      () => lines().length >= count,
      () => run.stdout() + run.stderr(),
    );
  await until(() => run.stderr().includes("Waiting for one"));
  const single = Array.from({ length: 6 }, (_, at) => `s/${at}`);
  for (const name of single) {
    await whenAnswered(() => client.streams.createStream({ name, settings: { replicationFactor: 1n } }));
    await append(name, 0);
  }
  await untilLines(6);

  await cluster.node(2).end("SIGKILL");
  await append("s/new", 0);
  await untilLines(7);
  cluster.node(2).start();
  for (const name of [...single, "s/new"]) await append(name, 1);
  await untilLines(14);

  run.kill("SIGTERM");
  close();
  assert.deepEqual(
    lines().sort(),
    [...single, "s/new"].flatMap((name) => [`${name}  0`, `${name}  1`]),
  );
});
