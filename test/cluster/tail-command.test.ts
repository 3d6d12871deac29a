/** `tailrace tail` at one node of a cluster, while another one is down. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../src/cli/common/connection.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { whenAnswered } from "../../src/client/retry.ts";
import { startCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { until } from "../support/until.ts";

test("streams whose only copy is down don't hold up the others, and resume when it is back", {
  timeout: 400_000,
}, async () => {
  const folder = temporaryFolder();
  const addresses = (await freePorts("127.0.0.1", 6)).map((port) => `127.0.0.1:${port}`);
  const urls = addresses.slice(0, 3).map((address) => `http://${address}`);
  const start = (at: number) =>
    new ServerProcess([
      ...[
        ...cliCommand,
        "serve",
        "--data",
        path.join(folder, `n${at}`),
        "--node-id",
        `n${at}`,
        "--bootstrap-expect",
        "3",
      ],
      ...[
        "--listen",
        `${addresses[at]}`,
        "--peer-listen",
        `${addresses[3 + at]}`,
        "--seeds",
        addresses.slice(3).join(),
      ],
    ]);
  const nodes = [0, 1, 2].map(start);
  await Promise.all(nodes.map((node, at) => node.ready(`${urls[at]}`)));
  const { client, close } = connectTo(`${urls[1]}`);
  const append = (stream: string, offset: number) => {
    const request = { stream, expectedOffset: BigInt(offset), records: [{ value: Buffer.from(`${offset}`) }] };
    return whenAnswered(() => client.log.append(request));
  };
  const run = startCli(`${urls[0]}`, ["tail", "s/*"]);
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

  await nodes[2]?.end("SIGKILL");
  await append("s/new", 0);
  await untilLines(7);
  nodes[2] = start(2);
  for (const name of [...single, "s/new"]) await append(name, 1);
  await untilLines(14);

  run.kill("SIGTERM");
  close();
  await Promise.all(nodes.map((node) => node.end("SIGKILL")));
  assert.deepEqual(
    lines().sort(),
    [...single, "s/new"].flatMap((name) => [`${name}  0`, `${name}  1`]),
  );
});
