/**
 * A program that makes greedy calls until it is killed. Its argument is a file with a `GreedyPlan`. It prints a line
 * for each status that a load gets for the first time.
 * @module
 */
import { once } from "node:events";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import * as tls from "node:tls";
import { gzipSync } from "node:zlib";
import { appendsTo, type FrontRequest, followsOf, readsOf } from "./fronts.ts";

export interface GreedyPlan {
  readonly url: string;
  readonly ca: string;
  /** The `authorization` headers of 17 users. */
  readonly users: readonly string[];
}

const plan: GreedyPlan = JSON.parse(fs.readFileSync(process.argv[2] ?? "", "utf8"));
const { url } = plan;
const secureContext = tls.createSecureContext({ ca: plan.ca });
const [catching, reader, uploader, packer, browser, ...stalling] = plan.users;
const uploads = appendsTo("greedy/uploads", 4e6);
const reads = [...readsOf("greedy/large"), ...followsOf("greedy/large")];
const packed = appendsTo("greedy/uploads", 4e6, gzipSync);
const catchUp = { name: "catch-up", path: "/v1/stream/greedy/large?offset=-1", headers: {} };
const page = { name: "page", path: "/openapi.json", headers: {}, isHttp2: true };

interface Load {
  readonly calls: number;
  readonly requests: readonly FrontRequest[];
  readonly users: readonly (string | undefined)[];
  readonly stalls?: "reading" | "sending";
  /** Calls on each HTTP/2 connection. */
  readonly streams?: number;
}

const loads: Record<string, Load> = {
  "catch-up reads": { calls: 300, requests: [catchUp], users: [catching], stalls: "reading" },
  "reads on every front": { calls: 48, requests: reads, users: [reader], stalls: "reading", streams: 20 },
  "stalled readers": { calls: 24, requests: reads, users: stalling, stalls: "reading" },
  uploads: { calls: 150, requests: uploads, users: [uploader] },
  "compressed uploads": { calls: 36, requests: packed, users: [packer], streams: 20 },
  "slow anonymous uploads": { calls: 68, requests: uploads, users: [undefined], stalls: "sending" },
  "slow uploads": { calls: 36, requests: uploads, users: stalling, stalls: "sending" },
  "unread pages": { calls: 2, requests: [page], users: [browser], stalls: "reading", streams: 1000 },
};

/** A round opens its connections, makes all calls at once, and disconnects after this time. */
const roundMs = 20_000;
const printed = new Set<string>();

for (;;) {
  const opening = Object.entries(loads).flatMap(([name, load]) => {
    const report = (status: unknown) => {
      const line = `${name}: ${status}`;
      if (!printed.has(line)) console.log(line);
      printed.add(line);
    };
    return Array.from({ length: load.calls }, (_, at) => {
      const request = load.requests[at % load.requests.length] as FrontRequest;
      const authorization = load.users[at % load.users.length];
      const headers = { ...request.headers, ...(authorization && { authorization }) };
      return (request.isHttp2 ? overHttp2 : overHttp1)({ ...request, headers }, load, report);
    });
  });
  const open = await Promise.all(opening);
  for (const { begin } of open) begin();
  await sleep(roundMs);
  for (const { connection } of open) connection.destroy();
}

async function overHttp1({ path, headers, body }: FrontRequest, { stalls }: Load, report: (status: unknown) => void) {
  const { hostname: host, port } = new URL(url);
  const fields = Object.entries({ ...headers, host, "content-length": body?.length ?? 0 });
  const socket = tls.connect({ host, port: Number(port), secureContext }).on("error", () => {});
  await once(socket, "secureConnect");
  const begin = () => {
    socket.write(
      `${body ? "POST" : "GET"} ${path} HTTP/1.1\r\n${fields.map((f) => `${f.join(": ")}\r\n`).join("")}\r\n`,
    );
    if (body) socket.write(stalls === "sending" ? body.subarray(0, -1) : body);
  };
  socket.once("data", (head: Buffer) => {
    report(head.toString("latin1", 9, 12));
    if (stalls === "reading") socket.pause();
  });
  return { connection: socket, begin };
}

async function overHttp2({ path, headers, body }: FrontRequest, load: Load, report: (status: unknown) => void) {
  const settings = load.stalls === "reading" ? { initialWindowSize: 0 } : {};
  const session = http2.connect(url, { secureContext, settings, maxSessionMemory: 1_000 }).on("error", () => {});
  await once(session, "remoteSettings");
  const begin = () => {
    for (let count = 0; count < (load.streams ?? 1); count++) {
      const stream = session.request({ ...headers, ":method": body ? "POST" : "GET", ":path": path });
      stream.on("response", (head) => report(head[":status"])).on("error", () => {});
      if (load.stalls !== "reading") stream.resume();
      if (load.stalls === "sending") stream.write(body?.subarray(0, -1));
      else stream.end(body);
    }
  };
  return { connection: session, begin };
}
