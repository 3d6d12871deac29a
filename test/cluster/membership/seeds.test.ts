/** Nodes with unusable seeds: host names whose lookups time out, and API ports instead of peer ports. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { ClusterNode } from "../../support/cluster-node.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { between } from "../support/host.ts";
import { makeHosts, whyNoCuts } from "../support/hosts.ts";
import { useNameServer } from "../support/name-server.ts";
import { serversAt } from "../support/servers.ts";

/**
 * Three times as many names as the node has threads. If each lookup blocked a thread for 10 s, the data folder could
 * not be opened.
 */
const names = Array.from({ length: 48 }, (_, i) => `seed-${i}.example:8401`);
const startMaxMs = 25_000;
/** Less than one blocked lookup. */
const appendMaxMs = 8_000;
/** How long the test appends while the node keeps trying to resolve the names. */
const loadMs = 3_000;

test("unresponsive name servers delay neither startup nor appends, and a seed that names an API port is reported", {
  timeout: 120_000,
  ...unless(whyNoCuts === undefined, whyNoCuts ?? ""),
}, async () => {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-names-"));
  const hosts = await makeHosts();
  const silent = await hosts.add("dns");
  const host = await hosts.add("a");
  await hosts.cut(between([silent.name], [host.name]));
  const forget = useNameServer(host, silent.ipv4);
  const a = new ClusterNode({
    ...{ id: "a", host, data: `${folder}/a`, seeds: names, bootstrapExpect: 1 },
    args: ["--peer-listen", "0.0.0.0:8401"],
  });
  const b = new ClusterNode({ id: "b", host, port: 8500, data: `${folder}/b` });
  try {
    const startedMs = performance.now();
    a.start();
    await a.ready();
    const readyMs = performance.now() - startedMs;
    assert.ok(readyMs < startMaxMs, `the node was ready after ${readyMs} ms`);
    const { client, close } = connectTo(a.url);
    let slowestMs = 0;
    for (const begin = performance.now(); performance.now() - begin < loadMs;) {
      const sentMs = performance.now();
      await client.log.append({ stream: "orders", records: [{ value: new Uint8Array(100) }] });
      slowestMs = Math.max(slowestMs, performance.now() - sentMs);
    }
    close();
    assert.ok(slowestMs < appendMaxMs, `an append took ${slowestMs} ms`);
    b.start({ seeds: [`${host.ipv4}:8400`] });
    const hint = `${host.ipv4}:8400 is another node's API port, not its peer port. Name ${host.ipv4}:8401 in --seeds`;
    await until(() => b.output.includes(hint));
    await until(async () => (await readiness(`http://${host.ipv4}:8500`)).includes(hint));
    await b.end("SIGKILL");
    // `localhost` resolves without a name server.
    b.start({ seeds: [...names, "localhost:8401"] });
    await until(async () => (await serversAt(a))?.servers.some(({ id }) => id === "b") === true);
  } catch (error) {
    for (const { id, output } of [a, b]) console.log(`---- node ${id}:\n${output.slice(-4_000)}`);
    throw error;
  } finally {
    await Promise.all([a.end("SIGKILL"), b.end("SIGKILL")]);
    forget();
    await hosts.close();
    fs.rmSync(folder, { recursive: true, force: true });
  }
});

async function readiness(url: string): Promise<string> {
  return await (await fetch(`${url}/readyz`)).text();
}
