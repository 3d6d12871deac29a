/** Tails of every protocol, on each runtime: those that stay quiet, and those whose clients leave. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import { TailRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines, EventReader } from "../support/events.ts";
import { isLong, variantsOf } from "../support/long.ts";
import { Metrics } from "../support/metrics.ts";
import { hasNginx, type Nginx, startGrpcNginx, startNginx } from "../support/nginx.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { envelope } from "./support/raw-call.ts";

/** Runtimes have closed idle responses after 10 s, and nginx closes them after 60 s. */
const quietMs = isLong ? 300_000 : 16_000;
const dropsEach = isLong ? 1_000 : 90;
const timeout = quietMs + 300_000;

const types = {
  gRPC: "application/grpc",
  "gRPC-Web": "application/grpc-web+proto",
  Connect: "application/connect+proto",
};
type Protocol = keyof typeof types | "events";

interface OpenTail {
  readonly socket: net.Socket;
  /** Resolves at the first bytes of the response. */
  readonly begun: Promise<unknown>;
  /** When bytes arrived. */
  readonly timesMs: number[];
}

/** Follows a stream on a connection of its own: gRPC by HTTP/2, the others by HTTP/1.1. */
function openTail(url: string, protocol: Protocol, stream: string): OpenTail {
  const { hostname, port, host } = new URL(url);
  const socket = net.connect(Number(port), hostname).on("error", () => {});
  const body = envelope(toBinary(TailRequestSchema, create(TailRequestSchema, { streams: [{ stream }] })));
  const rpc = "/tailrace.v1.LogService/Tail";
  let answer: NodeJS.EventEmitter = socket;
  if (protocol === "events") {
    socket.write(`GET /v1/streams/${stream}/records?follow=true&from=latest HTTP/1.1\r\nhost: ${host}\r\n\r\n`);
  } else if (protocol === "gRPC") {
    const session = http2.connect(url, { createConnection: () => socket }).on("error", () => {});
    const headers = { ":method": "POST", ":path": rpc, "content-type": types.gRPC, te: "trailers" };
    answer = session
      .request(headers)
      .on("error", () => {})
      .end(body);
  } else {
    socket.write(
      `POST ${rpc} HTTP/1.1\r\nhost: ${host}\r\ncontent-type: ${types[protocol]}\r\ncontent-length: ${body.length}\r\n\r\n`,
    );
    socket.write(body);
  }
  const timesMs: number[] = [];
  answer.on("data", () => timesMs.push(performance.now()));
  return { socket, timesMs, begun: new Promise((resolve) => answer.once("data", resolve)) };
}

const tailsAt = async ({ url }: NodeProcess) => (await Metrics.of(url)).get("tailrace_tails");

describe("tails", unless(hasNginx && hasDeno, "nginx or Deno is not installed"), () => {
  const folder = temporaryFolder();
  const nodes = new Map<string, NodeProcess>();
  before(async () => {
    compileForNode();
    for (const { runtime, program } of variantsOf(runtimePrograms)) {
      nodes.set(
        runtime,
        await startNode({ data: path.join(folder, runtime), program, args: ["--client-requests-max-per-s", "none"] }),
      );
    }
  });
  after(async () => {
    for (const node of nodes.values()) await node.end("SIGKILL");
    removeCompiled();
  });

  test("C055: a quiet tail has heartbeats and stays open, also behind nginx", { timeout }, async () => {
    const proxies: Nginx[] = [];
    const tails = new Map<string, OpenTail>();
    for (const [runtime, { url }] of nodes) {
      await appendLines(url, "quiet", "old");
      const [plain, grpc] = [await startNginx(url), await startGrpcNginx(url)];
      proxies.push(plain, grpc);
      for (const protocol of ["events", "gRPC", "gRPC-Web", "Connect"] as const) {
        tails.set(`${runtime} ${protocol}`, openTail(url, protocol, "quiet"));
        tails.set(
          `${runtime} ${protocol} nginx`,
          openTail((protocol === "gRPC" ? grpc : plain).url, protocol, "quiet"),
        );
      }
    }
    await Promise.all([...tails.values()].map(({ begun }) => begun));
    await sleep(quietMs);
    for (const [name, { timesMs }] of tails) {
      const silencesMs = timesMs.map((timeMs, at) => (timesMs[at + 1] ?? performance.now()) - timeMs);
      assert.ok(Math.max(...silencesMs) < 15_000, `${name} was silent for ${Math.max(...silencesMs)} ms`);
    }
    for (const node of nodes.values()) assert.equal(await tailsAt(node), 8);
    for (const { socket } of tails.values()) socket.destroy();
    for (const proxy of proxies) await proxy.close();
  });

  for (const { runtime } of variantsOf(runtimePrograms)) {
    test(`C040: clients disconnect with FIN or RST, and a node on ${runtime} serves the others`, {
      timeout,
    }, async () => {
      const node = nodes.get(runtime) ?? assert.fail();
      const handles = () => fs.readdirSync(`/proc/${node.pid}/fd`).length;
      const values = ["first"];
      await appendLines(node.url, "busy", ...values);
      const steady = await EventReader.open(`${node.url}/v1/streams/busy/records`);
      await until(async () => (await tailsAt(node)) === 1);
      const handlesBefore = handles();
      const protocols = ["events", "gRPC", "gRPC-Web"] as const;
      for (let dropped = 0; dropped < dropsEach; dropped += 30) {
        const tails = Array.from({ length: 30 }, (_, at) => openTail(node.url, protocols[at % 3] ?? "events", "busy"));
        // Some leave before their response, the others while records are in flight.
        await Promise.all(tails.slice(6).map(({ begun }) => begun));
        values.push(`${dropped} ${"x".repeat(20_000)}`);
        const appended = appendLines(node.url, "busy", values.at(-1));
        for (const [at, { socket }] of tails.entries()) {
          if (at % 2 === 0 && !socket.connecting) socket.resetAndDestroy();
          else socket.destroy();
        }
        await appended;
      }
      await steady.next("message", values.length);
      assert.deepEqual(steady.values, values);
      await until(async () => (await tailsAt(node)) === 1 && handles() <= handlesBefore + 10);
      await steady.close();
      assert.deepEqual(
        node
          .output()
          .split("\n")
          .filter((line) => line !== "" && !line.startsWith('{"level":30')),
        [],
      );
    });
  }
});
