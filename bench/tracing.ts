/**
 * `npm run bench -- tracing`: compares a node that is scraped and traces 1 % of its calls with one that does neither,
 * alternating on the same machine. The calls are unary appends of one record, the workload with the most calls per
 * byte.
 * @module
 */

import * as fs from "node:fs";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { enveloped } from "../src/protocol/framing.ts";
import { AppendRequestSchema } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { host, oneNode } from "./cluster/setups.ts";
import { cpuS } from "./cluster/usage.ts";
import { http2Load } from "./peers/http2-load.ts";

const ratioMin = 0.9;
const inFlight = 64;
/**
 * The nodes take turns this often. The speed of a shared machine changes by far more than 5 % from second to second.
 */
const turnMs = 50;

interface Round {
  readonly perS: number;
  readonly cpuMicros: number;
}

/**
 * Prints the medians of the rounds. Throws if the traced node reaches less than 90 % of the other node's throughput.
 */
export async function benchTracing(
  parent: string,
  { rounds, seconds }: { rounds: number; seconds: number },
): Promise<void> {
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  const collector = await startCollector();
  const tracing = ["--trace-endpoint", collector.url, "--trace-sample-ratio", "0.01"];
  const both = await startCluster({ ...oneNode, nodes: ["plain", { id: "traced", args: tracing }], folder });
  const [plain, traced] = [both.node("plain"), both.node("traced")];
  const pair = { plain: await appenderOf(plain), traced: await appenderOf(traced) };
  const results: { plain: Round; traced: Round }[] = [];
  try {
    // The runtime optimizes the SDK after thousands of traces, so the warm-up is as long as the measurement.
    for (let round = 0; round < rounds; round++) await runRound(pair, seconds);
    for (let round = 0; round < rounds; round++) results.push(await runRound(pair, seconds));
  } finally {
    for (const { close } of Object.values(pair)) close();
    for (const node of [plain, traced]) await node.end("SIGTERM");
    collector.close();
    fs.rmSync(folder, { recursive: true });
  }
  if (collector.receivedBytes() === 0) throw new Error("The traced node has sent no spans");
  const compared = (what: string, figure: keyof Round) => {
    const ratios = results.map((result) => result.traced[figure] / result.plain[figure]);
    const [off, on] = (["plain", "traced"] as const).map((node) =>
      median(results.map((result) => result[node][figure])),
    );
    const spread = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
    console.log(
      `tracing: ${what}`.padEnd(50),
      `${off?.toFixed(1)} off, ${on?.toFixed(1)} on: ratio ${median(ratios).toFixed(3)} (rounds: ${spread})`,
    );
    return median(ratios);
  };
  const kept = compared("appends in a second", "perS");
  compared("CPU time of the node for an append, µs", "cpuMicros");
  if (!(kept >= ratioMin))
    throw new Error(`Traced appends keep ${kept.toFixed(3)} of their throughput, less than ${ratioMin}`);
}

interface Appender {
  readonly node: ClusterNode;
  append(): Promise<unknown>;
  close(): void;
}

/**
 * Each node appends for `seconds`, in short turns. The traced node is scraped once per round, which is far more often
 * than usual.
 */
async function runRound(pair: Record<"plain" | "traced", Appender>, seconds: number) {
  const totalsOf = (appender: Appender) => ({ appender, calls: 0, ms: 0, beginCpuS: cpuS(appender.node.pid) });
  const [plain, traced] = [totalsOf(pair.plain), totalsOf(pair.traced)];
  for (let turn = 0; turn < (1000 * seconds) / turnMs; turn++) {
    // The second node may run while the first is still collecting garbage or writing.
    for (const totals of turn % 2 === 0 ? [plain, traced] : [traced, plain]) {
      const { node, append } = totals.appender;
      const beginMs = performance.now();
      const work = async () => {
        for (; performance.now() < beginMs + turnMs; totals.calls++) await append();
      };
      const scraped = totals === traced && turn === 0 ? fetch(`${node.url}/metrics`).then((page) => page.text()) : "";
      await Promise.all([scraped, ...Array.from({ length: inFlight }, work)]);
      totals.ms += performance.now() - beginMs;
    }
  }
  const roundOf = ({ appender, calls, ms, beginCpuS }: typeof plain): Round => ({
    perS: (1000 * calls) / ms,
    cpuMicros: (1e6 * (cpuS(appender.node.pid) - beginCpuS)) / calls,
  });
  return { plain: roundOf(plain), traced: roundOf(traced) };
}

async function appenderOf(node: ClusterNode): Promise<Appender> {
  const headers = {
    ":path": "/tailrace.v1.LogService/Append",
    "content-type": "application/grpc+proto",
    te: "trailers",
  };
  const connection = await http2Load(node.url, headers);
  const request = create(AppendRequestSchema, { stream: "bench", records: [{ value: new Uint8Array(100) }] });
  const body = enveloped(toBinary(AppendRequestSchema, request));
  return { node, append: () => connection.call(body), close: () => connection.close() };
}

/** Accepts exports without decoding them, which would take CPU time from the nodes. */
async function startCollector() {
  let receivedBytes = 0;
  const server = http.createServer((request, response) => {
    request.on("data", (chunk: Uint8Array) => {
      receivedBytes += chunk.length;
    });
    request.on("end", () => response.end());
  });
  await new Promise<void>((resolve) => server.listen(0, host, resolve));
  const url = `http://${host}:${(server.address() as AddressInfo).port}`;
  return { url, receivedBytes: () => receivedBytes, close: () => void server.close() };
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? Number.NaN;
}
