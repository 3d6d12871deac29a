/**
 * The servers of the web's work: tailrace by two of its fronts, and two other servers of Durable Streams.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { present } from "../../src/base/assert.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { startCluster } from "../../test/support/cluster.ts";
import { host, oneNode } from "../cluster/setups.ts";
import { PeerProcess } from "./peer-process.ts";
import type { FoundProgram, Program } from "./programs.ts";
import type { ServerProcess } from "./system.ts";

export const electric: Program = {
  name: "Electric",
  command: "durable-streams-server",
  // It has no `--version`.
  versionIn: undefined,
  settings: "the crate `durable-streams`; defaults, which sync its write-ahead log",
  source: { kind: "cargo", package: "durable-streams", version: "0.1.5" },
};

/** A cluster must set this. It is the default of one node with two cores. */
const ursulaGroups = 32;

export const ursula: Program = {
  name: "Ursula",
  command: "ursula",
  versionIn: /ursula (\S+)/,
  settings: `\`fsync = "always"\`; ${ursulaGroups} Raft groups on three nodes`,
  source: { kind: "cargo", package: "ursula", version: "0.11.5" },
};

/** A running server. */
export interface WebServer {
  readonly process: ServerProcess;
  /** Creates a stream of text. */
  create(name: string): Promise<WebStream>;
}

export interface DurableServer extends WebServer {
  /** A stream's URL is this, a slash and its name. */
  readonly base: string;
}

export interface WebStream {
  /** A POST appends its body. */
  readonly appendUrl: URL;
  /** A GET follows the stream from its end, by Server-Sent Events. */
  readonly eventsUrl: URL;
}

export async function startRest(folder: string): Promise<WebServer> {
  const node = (await startCluster({ ...oneNode, folder })).node(0);
  return {
    process: node,
    async create(name) {
      const appendUrl = new URL(`${node.url}/v1/streams/${name}/records`);
      await send("POST", appendUrl, "first");
      return { appendUrl, eventsUrl: new URL("?follow=true&from=latest", appendUrl) };
    },
  };
}

export async function startDurableStreams(folder: string): Promise<WebServer> {
  const node = (await startCluster({ ...oneNode, folder })).node(0);
  return durableStreamsAt(`${node.url}/v1/stream`, node);
}

export async function startElectric(program: FoundProgram, folder: string): Promise<DurableServer> {
  const [port] = await freePorts(host, 1);
  const process = new PeerProcess(program.path, {
    args: ["--host", host, "--port", `${port}`, "--data-dir", path.join(folder, "electric")],
    logFile: path.join(folder, "electric.log"),
  });
  const server = durableStreamsAt(`http://${host}:${port}/v1/stream`, process);
  await process.waitUntilReady(() => server.create("ready"));
  return server;
}

export async function startUrsula(program: FoundProgram, folder: string): Promise<DurableServer> {
  return present((await startUrsulaNodes(program, folder, 1))[0], "a node was started");
}

export async function startUrsulaNodes(program: FoundProgram, folder: string, count: number): Promise<DurableServer[]> {
  const ports = await freePorts(host, 2 * count);
  const addresses = ports.slice(0, count).map((port) => `${host}:${port}`);
  const nodes = addresses.map((address, at) => {
    const data = path.join(folder, `ursula-${at}`);
    const lines = [
      ...["[server]", `listen = "${address}"`, `admin_listen = "${host}:${ports[count + at]}"`, 'cluster_id = "bench"'],
      ...["[raft]", `node_id = ${at + 1}`, count > 1 ? `group_count = ${ursulaGroups}` : ""],
      ...["[raft.wal]", `path = ${JSON.stringify(data)}`, 'fsync = "always"'],
      ...addresses.flatMap((peer, i) => ["[[raft.peers]]", `node_id = ${i + 1}`, `url = "http://${peer}"`]),
    ];
    fs.writeFileSync(`${data}.toml`, lines.join("\n"));
    const process = new PeerProcess(program.path, {
      args: ["server", "--config", `${data}.toml`],
      logFile: `${data}.log`,
    });
    return { ...durableStreamsAt(`http://${address}/bench`, process), process };
  });
  for (const [at, { base, create, process }] of nodes.entries()) {
    await process.waitUntilReady(() => send("PUT", new URL(base)));
    // The groups elect their leaders one by one, and a stream's name determines its group.
    for (let i = 0; i < 2 * ursulaGroups; i++) await process.waitUntilReady(() => create(`ready-${at}-${i}`));
  }
  return nodes;
}

function durableStreamsAt(base: string, process: ServerProcess): DurableServer {
  return {
    base,
    process,
    async create(name) {
      const appendUrl = new URL(`${base}/${name}`);
      await send("PUT", appendUrl, "first");
      return { appendUrl, eventsUrl: new URL("?offset=now&live=sse", appendUrl) };
    },
  };
}

async function send(method: string, url: URL, body = ""): Promise<void> {
  const response = await fetch(url, { method, headers: { "content-type": "text/plain" }, body });
  const text = await response.text();
  if (!response.ok) throw new Error(`${method} ${url} failed with status ${response.status}: ${text}`);
}
