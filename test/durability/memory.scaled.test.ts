/**
 * A node's memory doesn't depend on how much it stores, or on how far its readers are behind. Each test warms the node
 * up with its load, continues with much more of it, and compares the peaks.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as net from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { RecordsWriter } from "../../src/model/records-writer.ts";
import { Form } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { isLong, variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";

const megabyte = 1e6;
const stream = "fast";
const warmUpBytes = 160 * megabyte;
/**
 * The peak depends on when garbage is collected, which alone can add 160 MB after a short warm-up. A node that retained
 * the appended data would grow by 320 MB or more.
 */
const growthMaxBytes = (isLong ? 150 : 240) * megabyte;
const options = { timeout: isLong ? 1_800_000 : 300_000, ...unless(process.platform === "linux", "it reads /proc") };

/** Batches of 200 KB, with enough in flight that some go through the journal, and others directly to segments. */
const batchRecords = 20;
const inFlight = 4;
const writer = new RecordsWriter();
for (let record = 0; record < batchRecords; record++) writer.add(new Uint8Array(10_000).fill(97));
const batch = writer.take().slice();

const storedBytes = isLong ? 10_000 * megabyte : 320 * megabyte;

test(`memory stays flat while ${storedBytes / megabyte} MB are appended and read`, options, async () => {
  await serving(async (node, { client }) => {
    await client.streams.createStream({ name: stream, settings: { retentionBytes: 1n << 30n } });
    let next = 0n;
    const appendAndRead = async (bytes: number) => {
      for (let done = 0; done < bytes; done += 40 * megabyte) {
        const end = await append(client, 40 * megabyte);
        while (next < end) {
          const start = { at: { case: "offset", value: next } } as const;
          next = (await client.log.read({ stream, start, form: Form.PAYLOAD })).nextOffset;
        }
      }
    };
    // A peak is the maximum over all garbage collection cycles, so a long run needs a long warm-up to compare with.
    await appendAndRead(Math.max(warmUpBytes, storedBytes / 5));
    await staysFlat(node, () => appendAndRead(storedBytes));
    assert.ok(Number(next) * 10_000 >= warmUpBytes + storedBytes);
  });
});

test("memory stays flat while slow readers follow a fast stream", options, async () => {
  await serving(async (node, { client }) => {
    await client.streams.createStream({ name: stream });
    const readers = [slowTail, slowTail, slowEvents, slowEvents].map((begin) => begin(node.url));
    try {
      await append(client, warmUpBytes);
      const before = readers.map((reader) => reader.bytes);
      await staysFlat(node, () => append(client, 320 * megabyte));
      for (const [i, reader] of readers.entries()) {
        await node.until("a reader made progress", () => reader.bytes > (before[i] ?? 0) || undefined);
        assert.ok(reader.bytes < warmUpBytes, `a slow reader got ${reader.bytes} bytes`);
      }
    } finally {
      await Promise.all(readers.map((reader) => reader.stop()));
    }
  });
});

const wholeReads: Record<string, (url: string) => Promise<Response>> = {
  NDJSON: (url) =>
    fetch(`${url}/v1/streams/${stream}/records?from=0&max_bytes=4194304&format=ndjson`, {
      headers: { "accept-encoding": "identity" },
    }),
  "Server-Sent Events": (url) => fetch(`${url}/v1/streams/${stream}/records?from=0&end=400&follow=true`),
  "RPCs in JSON": (url) =>
    fetch(`${url}/tailrace.v1.LogService/Read`, {
      method: "POST",
      headers: { "content-type": "application/json", "accept-encoding": "identity" },
      body: JSON.stringify({ stream, start: { offset: "0" }, maxBytes: 4194304 }),
    }),
};

for (const [name, readWhole] of variantsOf(Object.entries(wholeReads))) {
  test(`100 readers of 4 MB by ${name} take a fraction of the memory that they read`, options, async () => {
    await serving(async (node, { client }) => {
      await client.streams.createStream({ name: stream });
      await append(client, 4 * megabyte);
      const readAll = async () => {
        let bytes = 0;
        for await (const chunk of (await readWhole(node.url)).body ?? []) bytes += chunk.length;
        assert.ok(bytes > 4 * megabyte, `a reader got ${bytes} bytes`);
      };
      await staysFlat(node, () => Promise.all(Array.from({ length: 100 }, readAll)), 220 * megabyte);
    });
  });
}

async function serving(work: (node: NodeProcess, connection: Connection) => Promise<void>): Promise<void> {
  const node = await startNode({ data: temporaryFolder() });
  const connection = connectTo(node.url);
  try {
    await work(node, connection);
  } finally {
    connection.close();
    await node.end("SIGKILL");
  }
}

/** Returns the offset after the last record. */
async function append(client: Connection["client"], bytes: number): Promise<bigint> {
  let left = Math.ceil(bytes / (batchRecords * 10_000));
  const appendOn = async () => {
    while (left-- > 0) await client.log.append({ stream, batch });
  };
  await Promise.all(Array.from({ length: inFlight }, appendOn));
  return (await client.streams.getStream({ name: stream })).stream?.highWatermark ?? 0n;
}

async function staysFlat(node: NodeProcess, work: () => Promise<unknown>, maxBytes = growthMaxBytes): Promise<void> {
  const peakBytes = () =>
    1024 * Number(/^VmHWM:\s+(\d+) kB$/m.exec(fs.readFileSync(`/proc/${node.pid}/status`, "utf8"))?.[1]);
  const before = peakBytes();
  await work();
  const after = peakBytes();
  const summary = `the peak was ${Math.round(before / megabyte)} MB after the warm-up, and ${Math.round(after / megabyte)} MB at the end`;
  console.log(summary);
  assert.ok(after - before < maxBytes, summary);
}

/** A reader that consumes less than 0.5 MB a second. */
interface SlowReader {
  readonly bytes: number;
  stop(): Promise<void>;
}

/** Tail over HTTP/2. */
function slowTail(url: string): SlowReader {
  const connection = connectTo(url);
  const abort = new AbortController();
  const request = {
    streams: [{ stream, start: { at: { case: "earliest", value: true } } as const }],
    form: Form.PAYLOAD,
  };
  const follow = async () => {
    for await (const { frame } of connection.client.log.tail(request, { signal: abort.signal })) {
      if (frame.case !== "batch") continue;
      reader.bytes += frame.value.payload.length;
      await sleep(500, undefined, { signal: abort.signal });
    }
  };
  const following = follow().catch((error: unknown) => assert.ok(abort.signal.aborted, String(error)));
  const reader = {
    bytes: 0,
    async stop() {
      abort.abort();
      await following.finally(() => connection.close());
    },
  };
  return reader;
}

/** Server-Sent Events over HTTP/1.1. */
function slowEvents(url: string): SlowReader {
  const { hostname, port, host } = new URL(url);
  const socket = net.connect(Number(port), hostname);
  socket.write(`GET /v1/streams/${stream}/records?follow=true&from=0 HTTP/1.1\r\nhost: ${host}\r\n\r\n`);
  let timer: ReturnType<typeof setTimeout> | undefined;
  socket.on("data", (chunk: Buffer) => {
    reader.bytes += chunk.length;
    socket.pause();
    timer = setTimeout(() => socket.resume(), chunk.length / 400);
  });
  const reader = {
    bytes: 0,
    async stop() {
      clearTimeout(timer);
      socket.destroy();
    },
  };
  return reader;
}
