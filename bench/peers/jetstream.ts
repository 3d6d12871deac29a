import * as fs from "node:fs";
import * as path from "node:path";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { host } from "../cluster/setups.ts";
import { PeerProcess } from "./peer-process.ts";
import type { FoundProgram, Program } from "./programs.ts";
import { type BulkSystem, largeValue, smallValue } from "./system.ts";
import { callOnce, callsOf, type Message, type Protocol } from "./tcp-calls.ts";

export const jetStream: Program = {
  name: "NATS JetStream",
  command: "nats-server",
  versionIn: /v(\d\S*)/,
  settings: "`sync_interval: always`, file storage, one replica; one connection for all",
  source: { kind: "go", package: "github.com/nats-io/nats-server/v2", version: "v2.15.0" },
};

export async function startJetStream(program: FoundProgram, folder: string): Promise<BulkSystem> {
  const [port = 0] = await freePorts(host, 1);
  const settings = path.join(folder, "nats.conf");
  const store = JSON.stringify(path.join(folder, "jetstream"));
  fs.writeFileSync(settings, `listen: "${host}:${port}"\njetstream { store_dir: ${store}, sync_interval: always }\n`);
  const process = new PeerProcess(program.path, { args: ["-c", settings], logFile: path.join(folder, "nats.log") });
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
