/**
 * A cluster goes from the released version to this one and back, one node at a time, as docs/reference/upgrades.md
 * describes.
 */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../src/cli/common/connection.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { appendBatch } from "../../src/client/append.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { cliCommand, type NodeProcess, startNode } from "../support/node-process.ts";
import { hasReleased, releasedCommit, unpackReleased } from "../support/released.ts";
import { unless } from "../support/skip.ts";
import { payloadOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { SteadyWriter } from "./support/steady-writer.ts";

const options = { ...unless(hasReleased(), `this clone does not have commit ${releasedCommit}`), timeout: 480_000 };

test("a cluster is upgraded, downgraded and upgraded again, and no append fails", options, async () => {
  const cluster = await ThreeNodes.start("released");
  const writers = cluster.urls.map((url, at) => writerAt(url, `from/n${at}`));
  const progress = () => Promise.all(writers.map((writer) => writer.appendMore()));
  const roll = async (version: Version, afterEach = async (_at: number) => {}) => {
    for (const at of [0, 1, 2]) {
      await cluster.restart(at, version);
      await progress();
      await afterEach(at);
    }
  };
  await progress();
  await roll("current", async (at) => {
    // Node 2 still runs the released version and doesn't report whether a downgrade is possible, but the others do.
    if (at < 2)
      await cluster.untilPrints(2, ["cluster", "status"], /run versions 0\.1\.0 and [\s\S]*0\.1\.0: possible\n$/);
  });
  await cluster.untilPrints(0, ["cursors", "set", "from/n0", "billing", "7"], /^set billing/);
  await cluster.untilPrints(0, ["groups", "set", "from/n1", "packers", "--lease", "1m"], /packers/);
  await cluster.untilPrints(0, ["cluster", "status"], /nothing is wrong\n[\s\S]*downgrade to 0\.1\.0: possible\n$/);
  await roll("released");
  await cluster.untilPrints(0, ["cluster", "members"], /(?:0\.1\.0 .*\n.*){3}/);
  await roll("current");
  await cluster.untilPrints(0, ["cluster", "status"], /nothing is wrong\n[\s\S]*downgrade to/);
  for (const writer of writers) await writer.stop();
  for (const { stream, acknowledged } of writers) {
    const expected = Array.from({ length: acknowledged }, (_, number) => `${number}\n`).join("");
    for (const url of cluster.urls) {
      const { stdout } = await runCli(url, ["read", stream, "--consistency", "linearizable"]);
      assert.equal(stdout.toString(), expected);
    }
  }
  await cluster.untilPrints(1, ["cursors", "show", "from/n0", "billing", "--json"], /"offset":7,/);
  await cluster.untilPrints(1, ["groups", "ls"], /packers/);
  await cluster.stop();
});

test("a downgrade is not possible after cluster recover: released nodes accept the lost disk", options, async () => {
  const cluster = await ThreeNodes.start("current");
  for (const name of ["a", "b", "c"]) {
    await cluster.untilPrints(0, ["streams", "create", name, "--replication-factor", "1"], /created/);
  }
  await cluster.nodes[2]?.end("SIGKILL");
  await cluster.untilPrints(0, ["cluster", "recover", "n2", "--accept-loss"], /accepts appends/);
  const blocked = /downgrade to 0\.1\.0: not possible, because disks were declared lost by cluster recover\n$/;
  await cluster.untilPrints(1, ["cluster", "status"], blocked);
  await assert.rejects(cluster.restart(2, "current"), /was declared lost/);

  for (const at of [0, 1, 2]) await cluster.restart(at, "released");
  await cluster.untilPrints(0, ["cluster", "members"], /^n2 .* alive +0\.1\.0 /m);
  await cluster.stop();
});

type Version = "released" | "current";

/** Nodes that keep their ports over restarts. */
class ThreeNodes {
  readonly nodes: NodeProcess[] = [];
  readonly urls: readonly string[];
  readonly #root = temporaryFolder();
  readonly #sources = temporaryFolder();
  readonly #peers: readonly string[];

  private constructor(addresses: readonly string[]) {
    this.urls = addresses.slice(0, 3).map((address) => `http://${address}`);
    this.#peers = addresses.slice(3);
    unpackReleased(this.#sources);
  }

  static async start(version: Version): Promise<ThreeNodes> {
    const cluster = new ThreeNodes((await freePorts("127.0.0.1", 6)).map((port) => `127.0.0.1:${port}`));
    await Promise.all([0, 1, 2].map((at) => cluster.restart(at, version)));
    return cluster;
  }

  /** Resolves when the node is ready again. */
  async restart(at: number, version: Version): Promise<void> {
    const running = this.nodes[at];
    if (running && running.ending === undefined) assert.equal(await running.end("SIGTERM"), 0, running.output());
    const released = [process.execPath, path.join(this.#sources, "src", "cli", "main.ts")];
    const args = [
      ...["--node-id", `n${at}`, "--listen", new URL(this.urls[at] ?? "").host, "--peer-listen", this.#peers[at] ?? ""],
      ...["--seeds", this.#peers.join(","), "--bootstrap-expect", "3"],
    ];
    const program = version === "released" ? released : cliCommand;
    this.nodes[at] = await startNode({ data: path.join(this.#root, `n${at}`), program, args });
  }

  /** Runs a command until it prints the expected text. It may have to wait for an election, or for gossip. */
  async untilPrints(at: number, args: readonly string[], expected: RegExp): Promise<void> {
    let output = "";
    const isPrinted = async () => {
      const { stdout, stderr } = await runCli(this.urls[at] ?? "", args);
      output = `${stdout}${stderr}`;
      // Match only stdout, because an error message may contain the expected words too.
      return expected.test(stdout.toString());
    };
    await until(isPrinted, () => output);
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.end("SIGKILL")));
  }
}

/** Appends numbers at one node, as a producer with the client's usual retries. */
function writerAt(url: string, stream: string): SteadyWriter {
  const { client, close } = connectTo(url);
  return new SteadyWriter(
    stream,
    (producer) => appendBatch(client, { stream, payload: payloadOf(`${producer.sequence}`), producer }),
    close,
  );
}
