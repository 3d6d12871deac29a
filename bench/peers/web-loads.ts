/**
 * The web's work over HTTP/1.1. Every server gets the same requests. A load fails unless each append succeeds, and each
 * reader gets each record once, whole and in order.
 * @module
 */
import type * as net from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { measure, percentiles } from "../cluster/load.ts";
import { cpuS, residentBytes } from "../cluster/usage.ts";
import { followEvents, RequestConnection, requestBytes } from "./http1-load.ts";
import type { Unit } from "./report.ts";
import type { WebServer, WebStream } from "./web-servers.ts";

export interface WebLoad {
  /** The figures of a run, in the order of its results. */
  readonly figures: readonly { readonly work: string; readonly unit: Unit }[];
  /** Whether each run needs a new process. Otherwise one process is warmed up, and serves all rounds. */
  readonly needsNewProcess: boolean;
  /** Creates the load's streams, and returns a function that runs it once. */
  prepare(server: WebServer): Promise<(seconds: number) => Promise<number[]>>;
}

const valueBytes = 256;
const appendConnections = 64;
const appendsPerS = 10;
const readers = 1_000;
/** With `readers`, this stays below tailrace's default limit of connections from one address. */
const furtherReaders = 3_000;
const streamCount = 500;
/** Few enough for the backlog of a listening socket. */
const setupInFlight = 50;
const waitMaxMs = 60_000;

export const webLoads: Readonly<Record<string, WebLoad>> = {
  append: {
    figures: [
      { work: "append 256 B, HTTP/1.1, 64 connections", unit: "/s" },
      { work: "CPU for each append", unit: "µs" },
    ],
    needsNewProcess: false,
    async prepare(server) {
      const stream = await server.create("appends");
      return (seconds) => measureAppends(server, stream, seconds);
    },
  },
  readers: {
    figures: [
      { work: "delay to 1,000 readers, median", unit: "ms" },
      { work: "delay to 1,000 readers, 99th percentile", unit: "ms" },
      { work: "CPU for each delivery", unit: "µs" },
    ],
    needsNewProcess: false,
    async prepare(server) {
      const stream = await server.create("readers");
      return (seconds) => measureDelays(server, [stream], { readersEach: readers, seconds });
    },
  },
  streams: {
    figures: [
      { work: "delay in 500 streams, median", unit: "ms" },
      { work: "delay in 500 streams, 99th percentile", unit: "ms" },
      { work: "CPU for each append and its delivery", unit: "µs" },
    ],
    needsNewProcess: false,
    async prepare(server) {
      const streams = await inGroups(streamCount, (at) => server.create(`stream-${at}`));
      return (seconds) => measureDelays(server, streams, { readersEach: 1, seconds });
    },
  },
  memory: {
    figures: [
      { work: "memory for each of the first 1,000 readers", unit: "kB" },
      { work: "memory for each of 3,000 more", unit: "kB" },
    ],
    needsNewProcess: true,
    async prepare(server) {
      const stream = await server.create("memory");
      return () => measureMemory(server, stream);
    },
  },
};

async function measureAppends({ process }: WebServer, { appendUrl }: WebStream, seconds: number): Promise<number[]> {
  const request = requestBytes("POST", appendUrl, recordValue(0));
  const connections = Array.from({ length: appendConnections }, () => new RequestConnection(appendUrl));
  await Promise.all(connections.map((connection) => connection.send(request)));
  let count = 0;
  const append = async (worker: number) => {
    await connections[worker]?.send(request);
    count += 1;
  };
  const beginS = cpuS(process.pid);
  const { perS } = await measure(appendConnections, append, { warmMs: 200 * seconds, measuredMs: 1_000 * seconds });
  const usedS = cpuS(process.pid) - beginS;
  for (const connection of connections) connection.close();
  return [perS, (1e6 * usedS) / count];
}

/** Runs twice as long as other loads, because a stream gets only ten records a second. */
async function measureDelays(
  { process }: WebServer,
  streams: readonly WebStream[],
  { readersEach, seconds }: { readersEach: number; seconds: number },
): Promise<number[]> {
  const live = new LiveStreams(streams);
  await live.addReaders(readersEach);
  // The first records pay for the writers' connections.
  await live.deliver(0.2);
  const beginS = cpuS(process.pid);
  const delaysMs = await live.deliver(2 * seconds);
  const usedS = cpuS(process.pid) - beginS;
  live.close();
  const { p50Ms, p99Ms } = percentiles(delaysMs);
  return [p50Ms, p99Ms, (1e6 * usedS) / delaysMs.length];
}

/** The first readers also pay for what a process needs only once, such as compiled code and a larger young heap. */
async function measureMemory({ process }: WebServer, stream: WebStream): Promise<number[]> {
  const live = new LiveStreams([stream]);
  const kilobytes: number[] = [];
  for (const count of [readers, furtherReaders]) {
    const beforeBytes = residentBytes(process.pid);
    await live.addReaders(count);
    await live.deliver(1);
    kilobytes.push((residentBytes(process.pid) - beforeBytes) / count / 1e3);
  }
  live.close();
  return kilobytes;
}

interface LiveStream extends WebStream {
  readonly writer: RequestConnection;
  /** When each record was handed to the writer. A wait for the previous append counts as delay. */
  readonly sentMs: number[];
}

/** Streams with one writer each, and the same number of readers each. */
class LiveStreams {
  readonly #streams: readonly LiveStream[];
  readonly #readers: net.Socket[] = [];
  #delaysMs: number[] = [];
  #failure: Error | undefined;
  readonly #fail = (error: Error) => {
    this.#failure ??= error;
  };

  constructor(streams: readonly WebStream[]) {
    this.#streams = streams.map((stream) => ({
      ...stream,
      writer: new RequestConnection(stream.appendUrl),
      sentMs: [],
    }));
  }

  /** Resolves when each new reader has its first event, which shows that it follows its stream. */
  async addReaders(each: number): Promise<void> {
    const streams = this.#streams.flatMap((stream) => Array.from({ length: each }, () => stream));
    let following = 0;
    for (const [at, stream] of streams.entries()) {
      this.#addReader(stream, () => following++);
      if (at - following >= setupInFlight)
        await this.#until("readers to connect", () => at - following < setupInFlight);
    }
    await this.#until("readers to connect", () => following === streams.length);
  }

  #addReader({ eventsUrl, sentMs }: LiveStream, onFollowing: () => void): void {
    let isFollowing = false;
    let next = sentMs.length;
    const onEvent = (event: string) => {
      if (!isFollowing) onFollowing();
      isFollowing = true;
      // An event of Durable Streams may hold several records.
      for (let at = event.indexOf(valueMark); at >= 0; at = event.indexOf(valueMark, at + valueBytes)) {
        const sinceMs = sentMs[next];
        if (sinceMs === undefined || !event.startsWith(recordValue(next), at)) {
          throw new Error(`expected record ${next}, but got: ${event}`);
        }
        this.#delaysMs.push(performance.now() - sinceMs);
        next += 1;
      }
    };
    this.#readers.push(followEvents(eventsUrl, onEvent, this.#fail));
  }

  /** Appends on a fixed schedule, spread evenly over the streams. Returns the delay of each delivery. */
  async deliver(seconds: number): Promise<number[]> {
    this.#delaysMs = [];
    const records = Math.ceil(appendsPerS * seconds);
    const intervalMs = 1_000 / appendsPerS / this.#streams.length;
    let [sent, acknowledged] = [0, 0];
    const beginMs = performance.now();
    for (let record = 0; record < records; record++) {
      for (const { writer, appendUrl, sentMs } of this.#streams) {
        const earlyMs = beginMs + sent++ * intervalMs - performance.now();
        if (earlyMs > 0) await sleep(earlyMs);
        const request = requestBytes("POST", appendUrl, recordValue(sentMs.length));
        sentMs.push(performance.now());
        writer.send(request).then(() => acknowledged++, this.#fail);
      }
    }
    const deliveries = records * this.#readers.length;
    await this.#until("deliveries", () => acknowledged === sent && this.#delaysMs.length === deliveries);
    return this.#delaysMs;
  }

  close(): void {
    for (const socket of this.#readers) socket.destroy();
    for (const { writer } of this.#streams) writer.close();
  }

  async #until(what: string, isDone: () => boolean): Promise<void> {
    const endMs = performance.now() + waitMaxMs;
    while (this.#failure === undefined && !isDone()) {
      if (performance.now() > endMs) throw new Error(`Waited ${waitMaxMs} ms for ${what}`);
      await sleep(2);
    }
    if (this.#failure) throw this.#failure;
  }
}

/** Begins each value, and occurs nowhere else in an event. */
const valueMark = "~";
const values: string[] = [];

function recordValue(sequence: number): string {
  values[sequence] ??= `${valueMark}${sequence}`.padEnd(valueBytes, "x");
  return values[sequence];
}

async function inGroups<T>(count: number, make: (at: number) => Promise<T>): Promise<T[]> {
  const made: T[] = [];
  while (made.length < count) {
    const length = Math.min(setupInFlight, count - made.length);
    made.push(...(await Promise.all(Array.from({ length }, (_, at) => make(made.length + at)))));
  }
  return made;
}
