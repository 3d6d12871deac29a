/** Commands with several addresses, whose first node fails after it has received their first request. */
import assert from "node:assert/strict";
import * as net from "node:net";
import { after, before, test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { runCli, startCli } from "../support/cli.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { listen } from "../support/faulty-link.ts";
import { until } from "../support/until.ts";

const options = { timeout: 90_000 };
let cluster: Cluster;
let url = "";
const folder = temporaryFolder();
before(async () => {
  cluster = await startCluster({ nodes: 1, args: ["--archive", folder] });
  url = cluster.node(0).url;
}, options);
after(() => cluster.close());

/** A second address of the node. It passes on the first request that contains `marker`, but not the response. */
async function failingAddress(marker: string, fault: "dies" | "freezes" = "dies", skipped = 0) {
  let seen = 0;
  const [clients, upstreams]: [net.Socket[], net.Socket[]] = [[], []];
  let hasFailed = false;
  const close = (sockets: net.Socket[]) => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  const server = net.createServer((near) => {
    const far = net.connect(Number(new URL(url).port), "127.0.0.1");
    clients.push(near.on("error", () => {}));
    upstreams.push(far.on("error", () => {}));
    near.on("data", (data) => {
      far.write(data);
      hasFailed ||= data.includes(marker) && seen++ === skipped;
    });
    far.on("data", (data) => {
      if (!hasFailed) near.write(data);
      else if (fault === "dies") close(clients);
    });
  });
  // It stalls together with the first address. Otherwise a command could leave that one before its fault.
  const relay = net.createServer((near) => {
    const far = net.connect(Number(new URL(url).port), "127.0.0.1");
    for (const socket of [near, far]) upstreams.push(socket.on("error", () => {}));
    near.pipe(far).pipe(near);
  });
  return {
    servers: `${await listen(server)},${await listen(relay)}`,
    hasFailed: () => hasFailed,
    [Symbol.dispose]() {
      relay.close();
      close([...clients, ...upstreams]);
    },
  };
}

const stored = async (name: string) => (await fetch(`${url}/v1/stream/${name}?offset=-1`)).text();

test("a slow input is stored once", options, async () => {
  using first = await failingAddress("slow");
  const run = startCli(first.servers, ["append", "slow"]);
  await run.write(Buffer.from("a\n"));
  await until(first.hasFailed);
  await run.write(Buffer.from("b\n"));
  run.closeInput();
  assert.deepEqual([(await run.ended).code, await stored("slow")], [0, "ab"], run.stderr());
});

for (const [name, fault, ...flags] of [
  ["frozen", "freezes"],
  ["conditional", "dies", "--close", "--expected-offset", "0", "--writer-sequence", "1"],
  ["produced", "dies", "--producer", "p"],
] as const) {
  test(`a short input is stored once if the node ${fault} ${flags.join(" ")}`, options, async () => {
    using first = await failingAddress(name, fault);
    const { code, stderr } = await runCli(first.servers, ["append", name, ...flags], Buffer.from("a\n"));
    assert.deepEqual([code, first.hasFailed(), await stored(name)], [0, true, "a"], stderr);
  });
}

for (const [at, command] of [
  "read NAME",
  "read NAME --follow",
  "tail NAME --from earliest",
  "tail NAME* --from earliest",
  "streams ls --prefix NAME",
  "streams ls --prefix NAME --watch",
  "streams describe NAME",
  "streams create NAME/new",
  "streams fork NAME NAME/fork",
  "streams trim NAME 1",
  "streams close NAME",
  "streams rm NAME",
  "cursors set NAME c 1",
].entries()) {
  test(`${command} continues at the next address`, options, async () => {
    const name = `marked-${at}-`;
    await using client = connect(url);
    await client.stream(name, { codec: text }).append(name);
    using first = await failingAddress(name);
    const run = startCli(first.servers, command.replaceAll("NAME", name).split(" "));
    let code: number | null = null;
    void run.ended.then((result) => ({ code } = result));
    await until(() => code !== null || run.stdout().includes(name)).finally(() => run.kill("SIGKILL"));
    assert.deepEqual([code ?? 0, first.hasFailed()], [0, true], run.stderr());
  });
}

// The first GetServers is the probe.
for (const [command, rpc, skipped] of [
  ["cluster status", "GetServers", 1],
  ["cluster members", "GetServers", 1],
  ["debug log-level", "GetServers", 1],
  ["debug bundle --output -", "ListStreams", 0],
  ["archive status", "GetArchiveStatus", 0],
  ["archive check", "ListStrandedObjects", 0],
] as const) {
  test(`${command} continues at the next address after its probe`, options, async () => {
    using first = await failingAddress(rpc, "dies", skipped);
    const { code, stderr } = await runCli(first.servers, command.split(" "));
    assert.deepEqual([code, first.hasFailed(), stderr.includes("Missing:")], [0, true, false], stderr);
  });
}

test("an adoption of the archive is not repeated", options, async () => {
  using first = await failingAddress("AdoptArchive");
  assert.match((await runCli(first.servers, ["archive", "adopt"])).stderr, /may have taken effect/);
});

test("a deletion whose response is lost succeeds", options, async () => {
  await fetch(`${url}/v1/streams/removed`, { method: "PUT" });
  using first = await failingAddress("removed", "dies", 1);
  const { code, stderr } = await runCli(first.servers, ["streams", "rm", "removed"]);
  assert.deepEqual(
    [code, first.hasFailed(), (await fetch(`${url}/v1/streams/removed`)).status],
    [0, true, 404],
    stderr,
  );
});

test("a change that isn't safe to repeat says that it may have taken effect", options, async () => {
  using first = await failingAddress("changed");
  const { code, stderr } = await runCli(first.servers, ["streams", "set", "changed", "--retention-age", "1h"]);
  assert.match(`${code} ${stderr}`, /^3 .*may have taken effect/);
});
