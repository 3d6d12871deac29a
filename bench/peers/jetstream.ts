import * as fs from "node:fs";
import * as path from "node:path";
import { jetstreamManager } from "@nats-io/jetstream";
import { connect } from "@nats-io/transport-node";
import { present } from "../../src/base/assert.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { host } from "../cluster/setups.ts";
import { PeerProcess } from "./peer-process.ts";
import type { FoundProgram, Program } from "./programs.ts";
import { type BulkSystem, largeValue, type System, smallValue } from "./system.ts";
import { callOnce, callsOf, type Message, type Protocol } from "./tcp-calls.ts";

export const jetStream: Program = {
  name: "NATS JetStream",
  command: "nats-server",
  versionIn: /v(\d\S*)/,
  settings: "`sync_interval: always`, file storage, and a replica on each server; one connection for all",
  source: { kind: "go", package: "github.com/nats-io/nats-server/v2", version: "v2.15.3" },
};

export async function startJetStream(program: FoundProgram, folder: string): Promise<BulkSystem> {
  const [port = 0] = await freePorts(host, 1);
  const process = startServer(program, folder, { name: "nats", port, more: "" });
  const calls = (next: () => Uint8Array) => callsOf(port, protocol, next);
  const system: BulkSystem = {
    name: jetStream.name,
    process,
    ready: () => process.waitUntilReady(() => callOnce(port, protocol, ["small", "large"].map(createStream))),
    smallAppends: () => {
      const append = request("small", smallValue);
      return calls(() => append);
    },
    largeAppends: () => {
      const append = request("large", largeValue);
      return calls(() => append);
    },
    largeReads: (count) => {
      let read = 0;
      return calls(() => request("$JS.API.DIRECT.GET.large", Buffer.from(`{"seq":${(read++ % count) + 1}}`)));
    },
  };
  await system.ready();
  return system;
}

export interface JetStreamCluster extends System {
  readonly processes: readonly PeerProcess[];
  readonly urls: readonly string[];
}

/** Starts three servers, with one stream that has a replica on each. Appends go to its leader. */
export async function startJetStreamCluster(
  program: FoundProgram,
  folder: string,
  stream: { readonly name: string; readonly subjects: string[] } = { name: "small", subjects: ["small"] },
): Promise<JetStreamCluster> {
  const ports = await freePorts(host, 6);
  const members = [0, 1, 2].map((at) => ({
    name: `nats-${at}`,
    port: ports[at] ?? 0,
    route: `${host}:${ports[3 + at]}`,
  }));
  const routes = JSON.stringify(members.map(({ route }) => `nats-route://${route}`));
  const processes = members.map(({ name, port, route }) =>
    startServer(program, folder, {
      name,
      port,
      more: `cluster { name: bench, listen: "${route}", routes: ${routes} }`,
    }),
  );
  const urls = members.map(({ port }) => `nats://${host}:${port}`);
  /** Creates the stream unless it exists, and returns its leader's port. */
  const leaderPort = async () => {
    const connection = await connect({ servers: urls });
    try {
      const { streams } = await jetstreamManager(connection, { timeout: 1_000 });
      const { cluster } = await streams.add({ ...stream, num_replicas: members.length });
      return present(
        members.find(({ name }) => name === cluster?.leader),
        "the stream has a leader",
      ).port;
    } finally {
      await connection.close();
    }
  };
  const process = present(processes[0], "there are three servers");
  const ready = () => process.waitUntilReady(leaderPort);
  await ready();
  const append = request("small", smallValue);
  const smallAppends = async () => callsOf(await leaderPort(), protocol, () => append);
  return { name: jetStream.name, process, processes, urls, ready, smallAppends };
}

function startServer(program: FoundProgram, folder: string, server: { name: string; port: number; more: string }) {
  const base = path.join(folder, server.name);
  const store = `store_dir: ${JSON.stringify(base)}, sync_interval: always, limits { default_max_consumers: -1 }`;
  const lines = [
    `server_name: ${server.name}`,
    `listen: "${host}:${server.port}"`,
    `jetstream { ${store} }`,
    server.more,
  ];
  fs.writeFileSync(`${base}.conf`, lines.join("\n"));
  return new PeerProcess(program.path, { args: ["-c", `${base}.conf`], logFile: `${base}.log` });
}

/** https://docs.nats.io/reference/reference-protocols/nats-protocol */
const protocol: Protocol = {
  handshake: 'CONNECT {"verbose":false,"headers":true,"no_responders":true}\r\nSUB answers 1\r\n',
  messageAt,
};

/** Also succeeds if the stream already exists with these settings. */
function createStream(name: string): Uint8Array {
  const settings = { name, subjects: [name], storage: "file", allow_direct: true };
  return request(`$JS.API.STREAM.CREATE.${name}`, Buffer.from(JSON.stringify(settings)));
}

function request(subject: string, payload: Uint8Array): Uint8Array {
  return Buffer.concat([Buffer.from(`PUB ${subject} answers ${payload.length}\r\n`), payload, Buffer.from("\r\n")]);
}

function messageAt(bytes: Buffer, start: number): Message | undefined {
  const lineEnd = bytes.indexOf("\r\n", start);
  if (lineEnd === -1) return undefined;
  const words = bytes.toString("latin1", start, lineEnd).split(" ");
  const next = lineEnd + 2;
  switch (words[0]) {
    case "MSG":
    case "HMSG": {
      const end = next + Number(words.at(-1)) + 2;
      if (end > bytes.length) return undefined;
      // JetStream reports errors in JSON. The server itself reports them in the first line of the headers.
      const head = bytes.toString("latin1", next, Math.min(end, next + 100));
      const hasFailed = /^NATS\/1\.0 [45]|"error":/.test(head);
      return { end, kind: hasFailed ? "failure" : "answer" };
    }
    case "PING":
      return { end: next, kind: "other", response: "PONG\r\n" };
    case "-ERR":
      return { end: next, kind: "failure" };
    default:
      return { end: next, kind: "other" };
  }
}
