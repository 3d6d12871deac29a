/**
 * Workers share many streams: `work()` on a pattern, beside a JetStream consumer of many subjects. Each system has three
 * servers, which sync the records, the deliveries and the acknowledgements. The handlers return at once.
 * @module
 */
import { EventEmitter, once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { AckPolicy, jetstream, jetstreamManager } from "@nats-io/jetstream";
import { connect as connectNats } from "@nats-io/transport-node";
import { http2 } from "../../src/client/http2.ts";
import { connect } from "../../src/client/index.ts";
import { startCluster } from "../../test/support/cluster.ts";
import { measureAtRate } from "../cluster/load.ts";
import { threeNodes } from "../cluster/setups.ts";
import { cpuS } from "../cluster/usage.ts";
import { alternate, type Rounds } from "./compare.ts";
import { jetStream, startJetStreamCluster } from "./jetstream.ts";
import type { FoundProgram, FoundPrograms } from "./programs.ts";
import type { Measurement, Unit } from "./report.ts";
import { smallValue } from "./system.ts";

interface Queue extends AsyncDisposable {
  readonly name: string;
  readonly pids: readonly (number | undefined)[];
  append(stream: number, records: number): Promise<unknown>;
  /** Starts the workers. Returns a function that stops them, and resolves when their acknowledgements are stored. */
  work(batchSize: number, handle: (stream: number, records: number) => void): Promise<() => Promise<void>>;
}

interface Backlog {
  readonly name: string;
  readonly streams: number;
  readonly recordsPerStream: number;
}

const streamCount = 1_000;
const singles: Backlog = { name: "one record in each of 1,000 streams", streams: streamCount, recordsPerStream: 1 };
const batches: Backlog = { name: "100 records in each of 100 streams", streams: 100, recordsPerStream: 100 };
const workerCount = 4;
/** The streams that one of tailrace's workers has in progress. */
const concurrency = 16;
/** The messages that one of NATS's workers asks for: its client's default, or more for a backlog of batches. */
const prefetch = { singles: 100, batches: 1_000 };
const appendsPerS = 100;
const fillsInFlight = 50;
/** Time for the runtime to compile the nodes' code. NATS needs none. */
const warmUpS = 20;

export async function compareWorkers(folder: string, programs: FoundPrograms, rounds: Rounds): Promise<Measurement[]> {
  await using ours = await startTailrace(folder);
  await using theirs = programs.jetStream && (await startNats(programs.jetStream, folder));
  const queues = theirs ? [ours, theirs] : [ours];
  for (const queue of queues) {
    await drain(queue, singles, queue === ours ? 0.8 * warmUpS : 0);
    await drain(queue, batches, queue === ours ? 0.2 * warmUpS : 0);
  }
  const measurements: Measurement[] = [];
  const measure = async (rows: [string, Unit][], run: (queue: Queue, seconds: number) => Promise<number[]>) => {
    console.error(`measuring: ${rows[0]?.[0]}`);
    const subjects = queues.map((queue) => ({ name: queue.name, run: (seconds: number) => run(queue, seconds) }));
    const measured = await alternate<{ name: string }, number[]>(subjects, rounds);
    for (const [at, [work, unit]] of rows.entries()) {
      const sides = measured.map(({ subject, results }) => ({
        name: subject.name,
        figures: results.map((figures) => figures[at] ?? Number.NaN),
      }));
      measurements.push({ work, unit, sides });
    }
  };
  for (const backlog of [singles, batches]) {
    const rows: [string, Unit][] = [
      [`${backlog.name}: records`, "/s"],
      [`${backlog.name}: servers' CPU for a record`, "µs"],
    ];
    await measure(rows, (queue, seconds) => drain(queue, backlog, seconds));
  }
  const delayRows: [string, Unit][] = [
    [`${appendsPerS} records a second: from append to handler, median`, "ms"],
    [`${appendsPerS} records a second: 99th percentile`, "ms"],
  ];
  await measure(delayRows, delays);
  return measurements;
}

/**
 * Appends a backlog and times the workers on it, at least once, until the time is over.
 * @returns Records a second, and the servers' CPU time for a record in µs.
 */
async function drain(queue: Queue, { streams, recordsPerStream }: Backlog, seconds: number): Promise<number[]> {
  const cpuOfServersS = () => queue.pids.reduce((sum: number, pid) => sum + cpuS(pid), 0);
  const total = { records: 0, ms: 0, cpuS: 0 };
  for (const endMs = performance.now() + 1_000 * seconds; total.records === 0 || performance.now() < endMs;) {
    let next = 0;
    const fill = async () => {
      while (next < streams) await queue.append(next++, recordsPerStream);
    };
    await Promise.all(Array.from({ length: fillsInFlight }, fill));
    const [sinceMs, sinceCpuS] = [performance.now(), cpuOfServersS()];
    const backlog = new EventEmitter();
    const drained = once(backlog, "drained");
    let left = streams * recordsPerStream;
    const stop = await queue.work(recordsPerStream, (_, records) => {
      left -= records;
      if (left <= 0) backlog.emit("drained");
    });
    await drained;
    await stop();
    if (left < 0) throw new Error(`${queue.name} has delivered records twice, so the figures are wrong. Run it again.`);
    total.records += streams * recordsPerStream;
    total.ms += performance.now() - sinceMs;
    total.cpuS += cpuOfServersS() - sinceCpuS;
  }
  return [(1_000 * total.records) / total.ms, (1e6 * total.cpuS) / total.records];
}

/** The median and the 99th percentile in ms, from before an append until its handler starts. */
async function delays(queue: Queue, seconds: number): Promise<number[]> {
  const arrivals = new Map<number, () => void>();
  const stop = await queue.work(1, (stream) => arrivals.get(stream)?.());
  const appends: Promise<unknown>[] = [];
  const send = () =>
    new Promise<void>((resolve, reject) => {
      const stream = appends.length % streamCount;
      arrivals.set(stream, resolve);
      appends.push(queue.append(stream, 1).catch(reject));
    });
  const { p50Ms, p99Ms } = await measureAtRate(appendsPerS, send, { warmMs: 300, measuredMs: 1_000 * seconds });
  await Promise.all(appends);
  await stop();
  return [p50Ms, p99Ms];
}

async function startTailrace(folder: string): Promise<Queue> {
  const { nodes } = await startCluster({ ...threeNodes, folder });
  const urls = nodes.map(({ url }) => url);
  const writer = connect(urls, { http: http2() });
  const workers = Array.from({ length: workerCount }, () => connect(urls, { http: http2() }));
  const streams = Array.from({ length: streamCount }, (_, at) => writer.stream(`orders/${at}`));
  return {
    name: "tailrace",
    pids: nodes.map(({ pid }) => pid),
    append: async (stream, length) => streams[stream]?.appendAll(Array.from({ length }, () => ({ value: smallValue }))),
    async work(batchSize, handle) {
      const stop = new AbortController();
      const options = { order: "stream", concurrency, batchSize, signal: stop.signal } as const;
      const handler = (records: { stream: string }[]) => handle(numberIn(records[0]?.stream), records.length);
      const working = Promise.all(workers.map((client) => client.work("orders/*", "bench", handler, options)));
      return async () => {
        stop.abort();
        await working;
      };
    },
    async [Symbol.asyncDispose]() {
      await Promise.all([writer, ...workers].map((client) => client.close()));
      for (const node of nodes) await node.end("SIGKILL");
    },
  };
}

async function startNats(program: FoundProgram, folder: string): Promise<Queue> {
  const { processes, urls } = await startJetStreamCluster(program, folder, { name: "orders", subjects: ["orders.*"] });
  const open = () => connectNats({ servers: [...urls] });
  const connection = await open();
  const workers = await Promise.all(Array.from({ length: workerCount }, open));
  const { consumers } = await jetstreamManager(connection);
  const settings = { ack_policy: AckPolicy.Explicit, num_replicas: processes.length, max_ack_pending: 10_000 };
  await consumers.add("orders", { ...settings, durable_name: "bench" });
  const writer = jetstream(connection, { timeout: 30_000 });
  const handles = await Promise.all(workers.map((worker) => jetstream(worker).consumers.get("orders", "bench")));
  return {
    name: jetStream.name,
    pids: processes.map(({ pid }) => pid),
    append: (stream, length) =>
      Promise.all(Array.from({ length }, () => writer.publish(`orders.${stream}`, smallValue))),
    async work(batchSize, handle) {
      const consuming = handles.map((consumer) =>
        consumer.consume({
          max_messages: batchSize === 1 ? prefetch.singles : prefetch.batches,
          callback(message) {
            handle(numberIn(message.subject), 1);
            message.ack();
          },
        }),
      );
      const running = await Promise.all(consuming);
      return async () => {
        await Promise.all(running.map((messages) => messages.close()));
        while ((await consumers.info("orders", "bench")).num_ack_pending > 0) await sleep(1);
      };
    },
    async [Symbol.asyncDispose]() {
      await Promise.all([connection, ...workers].map((each) => each.close()));
      for (const process of processes) await process.end("SIGKILL");
    },
  };
}

function numberIn(name = ""): number {
  return Number(name.slice("orders/".length));
}
