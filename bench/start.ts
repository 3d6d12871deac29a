/**
 * Measures the cost of startup: with 5 GB after a clean stop, with 10,000 streams in memory, and with a full journal (4
 * files of 64 MiB) after kill -9. Memory is read from /proc.
 * @module
 */
import fs from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import { AppendRequestSchema } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { copyOf, fillAndKill, startLog, startWholeNode } from "../test/durability/support/full-ring-process.ts";
import { type NodeProcess, startNode } from "../test/support/node-process.ts";
import { grpcMethod } from "./cluster/grpc-method.ts";
import { batchOf } from "./cluster.ts";

const streams = 10_000;
const times = 3;
const storedBytes = 5e9;
/** The last bytes are appended one batch at a time, so that they go through the journal and fill all its files. */
const journaledBytes = 3e8;
const rounds = 5;
/** Time for the runtime to collect the garbage of an idle node. */
const restMs = 30_000;

export async function benchStart(parent: string): Promise<void> {
  for (const part of [afterCleanStop, withManyStreams, afterKill]) {
    const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
    try {
      await part(folder);
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
  }
}

/** Measures the time from process start until the node is ready, alternating between a full and an empty folder. */
async function afterCleanStop(folder: string): Promise<void> {
  const full = path.join(folder, "full");
  const filling = await startNode({ data: full });
  const message = appendRequest("large", batchOf(1_000));
  await appendAll(filling, { count: (storedBytes - journaledBytes) / message.length, inFlight: 16 }, () => message);
  await appendAll(filling, { count: journaledBytes / message.length, inFlight: 1 }, () => message);
  await filling.end("SIGTERM");

  const fullMs: number[] = [];
  const emptyMs: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const sides = [
      { name: `${storedBytes / 1e9} GB`, data: full, figures: fullMs },
      { name: "an empty folder", data: path.join(folder, `empty-${round}`), figures: emptyMs },
    ];
    for (const { name, data, figures } of round % 2 === 0 ? sides : sides.reverse()) {
      const beginMs = performance.now();
      const node = await startNode({ data });
      figures.push(performance.now() - beginMs);
      if (round === rounds - 1) printMemory(`after a start with ${name}`, node);
      await node.end("SIGTERM");
    }
  }
  const ratio = median(fullMs.map((ms, round) => ms / (emptyMs[round] ?? Number.NaN)));
  console.log(
    `start: ${storedBytes / 1e9} GB after a clean stop: ${Math.round(median(fullMs))} ms, an empty folder: ` +
      `${Math.round(median(emptyMs))} ms, ${ratio.toFixed(2)} times as long (medians of ${rounds} rounds)`,
  );
}

/** Measures memory with many streams. Each stream has three records of 100 B, appended by separate calls. */
async function withManyStreams(folder: string): Promise<void> {
  const data = path.join(folder, "data");
  const batch = batchOf(1);
  const created = await startNode({ data });
  await appendAll(created, { count: 3 * streams, inFlight: 64 }, (i) => appendRequest(`stream-${i % streams}`, batch));
  await printMemoryTwice(`after creating ${streams} streams`, created);
  await created.end("SIGTERM");
  const restarted = await startNode({ data });
  await printMemoryTwice(`after a start with ${streams} streams`, restarted);
  await restarted.end("SIGTERM");
}

/** Prints a line for each startup. Each startup uses a fresh copy of the killed node's data folder. */
async function afterKill(folder: string): Promise<void> {
  const data = path.join(folder, "data");
  const { batches, ringBytesUsed } = await fillAndKill(data, streams);
  console.log(
    `start: after a kill with ${streams} streams, ${batches} batches, ${ringBytesUsed >> 20} MiB in the journal`,
  );
  for (let time = 0; time < times; time++) {
    const copy = copyOf(data, "copy");
    const node = await startWholeNode(copy);
    fs.rmSync(copy, { recursive: true });
    const log = await startLog(copyOf(data, "copy"));
    fs.rmSync(copy, { recursive: true });
    console.log(
      [
        `start: a node is ready after ${Math.round(node.readyMs)} ms`.padEnd(44),
        `${(node.peakBytes ?? 0) >> 20} MiB of memory at most`.padEnd(30),
        `its log alone: ${Math.round(log.readyMs)} ms, ${Math.round(log.cpuMs)} ms of CPU, ${log.peakBytes >> 20} MiB of memory at most`,
      ].join(""),
    );
  }
}

function appendRequest(stream: string, batch: Uint8Array): Uint8Array {
  return toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream, batch }));
}

async function appendAll(
  node: NodeProcess,
  { count, inFlight }: { count: number; inFlight: number },
  request: (number: number) => Uint8Array,
): Promise<void> {
  const method = grpcMethod(node.url, "/tailrace.v1.LogService/Append");
  let sent = 0;
  const sendOn = async () => {
    while (sent < count) await method.call(request(sent++));
  };
  await Promise.all(Array.from({ length: inFlight }, sendOn));
  method.close();
}

async function printMemoryTwice(when: string, node: NodeProcess): Promise<void> {
  printMemory(when, node);
  await sleep(restMs);
  printMemory(`${restMs / 1000} s later`, node);
}

/** RSS includes the pages of the runtime's executable, which processes share. */
function printMemory(when: string, { pid }: NodeProcess): void {
  const status = fs.readFileSync(`/proc/${pid}/status`, "utf8");
  const megabytes = (name: string) =>
    Math.round((1024 * Number(new RegExp(`^${name}:\\s+(\\d+) kB`, "m").exec(status)?.[1])) / 1e6);
  console.log(
    `start: memory ${when}:`.padEnd(50) +
      `${megabytes("VmRSS")} MB of RSS, ${megabytes("RssAnon")} MB of it the node's own; ${megabytes("VmHWM")} MB at most`,
  );
}

function median(figures: readonly number[]): number {
  return figures.toSorted((a, b) => a - b)[figures.length >> 1] ?? Number.NaN;
}
