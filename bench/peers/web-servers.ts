/**
 * The servers of the web's work: tailrace by two of its fronts, and two other servers of Durable Streams.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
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

export const ursula: Program = {
  name: "Ursula",
  command: "ursula",
  versionIn: /ursula (\S+)/,
  settings: 'one node, `fsync = "always"`',
  source: { kind: "cargo", package: "ursula", version: "0.11.5" },
};

/** A running server. */
export interface WebServer {
  readonly process: ServerProcess;
  /** Creates a stream of text. */
  create(name: string): Promise<WebStream>;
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

export async function startElectric(program: FoundProgram, folder: string): Promise<WebServer> {
  const [port] = await freePorts(host, 1);
  const process = new PeerProcess(program.path, {
    args: ["--host", host, "--port", `${port}`, "--data-dir", path.join(folder, "electric")],
    logFile: path.join(folder, "electric.log"),
  });
  const server = durableStreamsAt(`http://${host}:${port}/v1/stream`, process);
  await process.waitUntilReady(() => server.create("ready"));
  return server;
}

export async function startUrsula(program: FoundProgram, folder: string): Promise<WebServer> {
  const [port, adminPort] = await freePorts(host, 2);
  const config = path.join(folder, "ursula.toml");
  const lines = [
    ...["[server]", `listen = "${host}:${port}"`, `admin_listen = "${host}:${adminPort}"`, 'cluster_id = "bench"'],
    ...["[raft]", "node_id = 1"],
    ...["[raft.wal]", `path = ${JSON.stringify(path.join(folder, "ursula"))}`, 'fsync = "always"'],
    ...["[[raft.peers]]", "node_id = 1", `url = "http://${host}:${port}"`],
  ];
  fs.writeFileSync(config, lines.join("\n"));
  const process = new PeerProcess(program.path, {
    args: ["server", "--config", config],
    logFile: path.join(folder, "ursula.log"),
  });
  const bucket = `http://${host}:${port}/bench`;
  const server = durableStreamsAt(bucket, process);
  await process.waitUntilReady(() => send("PUT", new URL(bucket)));
  await process.waitUntilReady(() => server.create("ready"));
  return server;
}

function durableStreamsAt(base: string, process: ServerProcess): WebServer {
  return {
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
