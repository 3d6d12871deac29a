/** Commands in a cluster, when the node that they called is dead or dies. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as net from "node:net";
import { after, before, test } from "node:test";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { connect, text } from "../../src/client/index.ts";
import { TestAuthority } from "../support/certificates.ts";
import { runCli, startCli } from "../support/cli.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest, variantsOf } from "../support/long.ts";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { until } from "../support/until.ts";

const timeout = 180_000;
let urls: string[] = [];
let cluster: Cluster;
let deadUrl = "";

before(
  async () => {
    cluster = await startCluster({ nodes: 3 });
    urls = cluster.urls;
    const [unusedPort] = await freePorts("127.0.0.1", 1);
    deadUrl = `http://127.0.0.1:${unusedPort}`;
  },
  { timeout },
);
after(() => cluster?.close());

test("commands skip the addresses at which no node responds", { timeout }, async () => {
  const server = `${deadUrl}, ${urls[1]}`;
  const appended = await runCli(server, ["append", "listed"], Buffer.from("a\n"));
  assert.equal(appended.code, 0, appended.stderr);
  const read = await runCli(server, ["read", "listed", "--consistency", "linearizable"]);
  assert.deepEqual([read.code, read.stdout.toString(), read.stderr], [0, "a\n", ""]);
  assert.match((await runCli(server, ["streams", "ls"])).stdout.toString(), /listed/);
  assert.equal((await runCli(server, ["debug", "log-level"])).code, 0);
  assert.equal((await runCli(`${urls[1]},localhost:8400`, ["streams", "ls"])).code, 2);
});

test("addresses that hang are probed together", { timeout }, async () => {
  const open = new Set<net.Socket>();
  let wereAllOpen = false;
  const hang = (socket: net.Socket) => {
    open.add(
      socket
        .resume()
        .on("error", () => {})
        .on("close", () => open.delete(socket)),
    );
    wereAllOpen ||= open.size === ports.length;
    if (wereAllOpen) for (const one of open) one.resetAndDestroy();
  };
  const ports = await freePorts("127.0.0.1", 3);
  const servers = ports.map((port) => net.createServer(hang).listen(port, "127.0.0.1"));
  try {
    const addresses = [...ports.map((port) => `http://127.0.0.1:${port}`), urls[0]];
    const { code, stderr } = await runCli(addresses.join(), ["cluster", "members"]);
    assert.deepEqual([code, wereAllOpen], [0, true], stderr);
  } finally {
    for (const server of servers) server.close();
  }
});

test("if no address responds, the error names the first", { timeout }, async () => {
  const [port] = await freePorts("127.0.0.2", 1);
  const { code, stderr } = await runCli(`${deadUrl},http://127.0.0.2:${port}`, ["streams", "ls"]);
  assert.deepEqual([code, stderr.includes(`${deadUrl} refuses`)], [3, true], stderr);
});

test("commands for diagnosis skip an empty node that can't authorize callers yet", { timeout }, async () => {
  const folder = temporaryFolder();
  const authority = await TestAuthority.create(`${folder}/certs`);
  const { cert, key } = await authority.server();
  const empty = new ServerProcess([
    ...[...cliCommand, "serve", "--data", `${folder}/data`, "--listen", "127.0.0.1:0"],
    ...["--peer-listen", "127.0.0.1:0", "--seeds", new URL(deadUrl).host],
    ...["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca],
    ...["--insecure-no-tls", "--insecure-no-authentication"],
  ]);
  try {
    const url = await empty.until("it listened", () => /Listening at (https:[^,"\s]+)/.exec(empty.output())?.[1]);
    const ca = ["--ca", authority.ca];
    assert.match((await runCli(url, ["cluster", "status", ...ca])).stderr, /may not know the access policy/);
    for (const command of [
      ["cluster", "status"],
      ["cluster", "members"],
      ["debug", "bundle", "--output", `${folder}/bundle.tar.gz`],
    ]) {
      const { code, stderr } = await runCli(`${url},${urls[0]}`, [...command, ...ca]);
      assert.equal(code, 0, stderr);
    }
  } finally {
    await empty.end("SIGKILL");
  }
});

for (const what of variantsOf(["closes", "hangs"])) {
  test(`top goes on without an alarm when its only address ${what}`, { timeout }, async () => {
    const sockets: net.Socket[] = [];
    const tunnel = net.createServer((socket) => {
      const node = net.connect(Number(new URL(`${urls[0]}`).port), "127.0.0.1");
      for (const each of [socket, node]) sockets.push(each.on("error", () => {}));
      socket.pipe(node).pipe(socket);
    });
    await once(tunnel.listen(0, "127.0.0.1"), "listening");
    const { port } = tunnel.address() as net.AddressInfo;
    const top = startCli(`http://127.0.0.1:${port}`, ["top", "--json", "--interval", "200ms"]);
    const updates = () => top.stdout().split("\n").slice(0, -1);
    await until(() => updates().length > 3);
    tunnel.close();
    for (const socket of sockets) what === "closes" ? socket.destroy() : socket.unpipe();
    const seen = updates().length;
    const hasAllRates = (update: string) =>
      JSON.parse(update).nodes.filter(({ rates }: { rates?: object }) => rates).length === 3;
    await until(
      () =>
        updates()
          .slice(seen + 2)
          .some(hasAllRates),
      top.stderr,
    );
    top.kill("SIGINT");
    const { stderr } = await top.ended;
    for (const socket of sockets) socket.destroy();
    assert.equal(stderr, "");
  });
}

longTest(
  "top goes on without an alarm when its node is paused, and has another name in the cluster",
  {
    timeout,
  },
  async () => {
    const top = startCli(`${urls[0]}`.replace("127.0.0.1", "localhost"), ["top", "--json", "--interval", "200ms"]);
    const updates = () => top.stdout().split("\n").length - 1;
    await until(() => updates() > 3);
    cluster.node(0).pause();
    const seen = updates();
    await until(() => updates() > seen + 1).finally(() => cluster.node(0).resume());
    top.kill("SIGINT");
    assert.equal((await top.ended).stderr, "");
    await cluster.ready();
  },
);

test("tail, read --follow and append --producer go on when their only address dies", { timeout }, async () => {
  const [first = "", ...others] = urls;
  await using tailrace = connect(others);
  const stream = tailrace.stream("s/client", { codec: text });
  await stream.append("0");
  const reader = startCli(first, ["read", "s/client", "--follow"]);
  const tail = startCli(first, ["tail", "s/*", "--from", "earliest"]);
  const writer = startCli(first, ["append", "s/command", "--producer", "failover"]);
  const runs = [reader, tail, writer];
  const values = ["0"];
  const lines: string[] = [];
  const linesOf = (output: string, label = "") =>
    output.split("\n").flatMap((line) => (line !== "" && line.startsWith(label) ? [line.slice(label.length)] : []));
  const printed = () => [
    linesOf(reader.stdout()),
    linesOf(tail.stdout(), "s/client  "),
    linesOf(tail.stdout(), "s/command  "),
  ];
  const appendSome = async () => {
    // With a producer, the command sends only full batches.
    const batch = Array.from({ length: 10_000 }, (_, at) => `${lines.length + at}`);
    lines.push(...batch);
    await writer.write(Buffer.from(`${batch.join("\n")}\n`));
    for (let left = 20; left > 0; left--) {
      await stream.append(`${values.length}`);
      values.push(`${values.length}`);
    }
  };
  const untilPrinted = () =>
    until(
      () => printed().flat().length >= 2 * values.length + lines.length,
      () => runs.map((run) => run.stdout().slice(-200) + run.stderr()).join("\n"),
    );
  try {
    await untilPrinted();
    // These records come through open tails, so each command has asked for the other nodes by now.
    await appendSome();
    await untilPrinted();
    await Promise.all([appendSome(), cluster.node(0).end("SIGKILL")]);
    await appendSome();
    writer.closeInput();
    assert.equal((await writer.ended).code, 0, writer.stderr());
    await untilPrinted();
    assert.deepEqual(printed(), [values, values, lines]);
    for (const run of [reader, tail])
      assert.match(run.stderr(), /Connecting again\.\n(.*\n)*tailrace: connected again/);
  } finally {
    for (const run of runs) run.kill("SIGKILL");
  }
});
