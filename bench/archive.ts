/**
 * `npm run bench -- archive`: a standalone node with an archive in MinIO. The node, the server and the client share the
 * machine's cores and disk. The stream has batches of 1,000 records of 100 bytes.
 * @module
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { create, toBinary } from "@bufbuild/protobuf";
import { archiveFolder, rangeOfKey } from "../src/archive/objects.ts";
import { openStore } from "../src/archive/open-store.ts";
import { wholePieceBytes } from "../src/archive/pieces.ts";
import { type CommandClient, withClient } from "../src/cli/common/connection.ts";
import { Form, TailRequestSchema } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { type S3Server, startS3Server } from "../test/support/s3-servers.ts";
import { coldRead } from "./archive/cold-read.ts";
import { PlainTransfers } from "./archive/plain.ts";
import { framed } from "./cluster/grpc-method.ts";
import { percentiles } from "./cluster/load.ts";
import { oneNode } from "./cluster/setups.ts";
import { cpuS, residentBytes } from "./cluster/usage.ts";
import { batchOf } from "./cluster.ts";
import { http2Load } from "./peers/http2-load.ts";
import { machineFacts } from "./peers/machine.ts";
import { tailraceAt } from "./peers/tailrace.ts";

const recordsPerBatch = 1_000;
const latencyMs = 50;
/** Small appends are timed one at a time, with this pause. */
const appendPauseMs = 2;
const concurrentReaders = 4;
const pollMs = 20;

/** @param megabytes Size of the stream. It should be several times that of the cache. */
export async function benchArchive(parent: string, { megabytes }: { readonly megabytes: number }): Promise<void> {
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  for (const [fact, value] of Object.entries(await machineFacts(folder, 1))) say(fact, value.toLocaleString("en"));
  const { byOffset, byTime, listBytes } = await coldRead();
  say(
    "requests for a cold read in 1 TB",
    `${byOffset} by offset, ${byTime} by time (goal: 3); list: ${listBytes} bytes`,
  );
  const server = await startS3Server("MinIO", folder);
  const program = fileURLToPath(new URL("./archive/proxy-process.ts", import.meta.url));
  const proxy = spawn(process.execPath, [program, server.url, `${latencyMs}`], { stdio: ["pipe", "pipe", "inherit"] });
  try {
    const slowUrl = String(await once(proxy.stdout, "data")).trim();
    const run = new Run(folder, server, 10 * megabytes);
    await run.withNode(server.url, (_, client) => run.fill(client));
    const localBytes = await run.withNode(server.url, (node) => run.readLocally(node));
    const uploadBytes = await run.withNode(server.url, (node, client) => run.upload(node, client));
    await run.withNode(server.url, (node, client) => run.append(node, client));
    const readBytes = await run.withNode(slowUrl, (node) => run.read(node, slowUrl));
    const [upload, read] = [uploadBytes, readBytes].map((bytes) => Math.round((bytes - localBytes) / 1e6));
    say("more memory than for local reads", `${upload} MB for uploads, ${read} MB for reads (goal: 200 MB)`);
  } finally {
    proxy.kill();
    await server.stop();
    fs.rmSync(folder, { recursive: true });
  }
}

class Run {
  readonly #folder: string;
  readonly #server: S3Server;
  readonly #batches: number;
  readonly #plain: PlainTransfers;

  constructor(folder: string, server: S3Server, batches: number) {
    this.#folder = folder;
    this.#server = server;
    this.#batches = batches;
    this.#plain = new PlainTransfers(server);
  }

  /** Each part gets a new process on the same folder. Returns its peak memory. */
  async withNode(url: string, work: (node: ClusterNode, client: CommandClient) => Promise<void>): Promise<number> {
    Object.assign(process.env, this.#server.environment, { AWS_ENDPOINT_URL: url });
    const args = ["--archive", this.#server.place];
    const node = (await startCluster({ ...oneNode, folder: this.#folder, args })).node(0);
    let peakBytes = 0;
    const sampler = setInterval(() => {
      peakBytes = Math.max(peakBytes, residentBytes(node.pid));
    }, 100);
    try {
      await withClient(node.url, (client) => work(node, client));
      return peakBytes;
    } finally {
      clearInterval(sampler);
      await node.end("SIGTERM");
    }
  }

  async fill({ log }: CommandClient): Promise<void> {
    const batch = batchOf(recordsPerBatch);
    const appendTo = async (stream: string) => {
      for (let count = 0; count < this.#batches; count++) await log.append({ stream, batch });
    };
    await Promise.all(["large", "second", "third"].map(appendTo));
  }

  async readLocally(node: ClusterNode): Promise<void> {
    say("sequential read from the disk", `${Math.round(await this.#tail(node, 0, this.#batches))} MB/s`);
    await this.#tailConcurrently(node);
  }

  async upload(node: ClusterNode, client: CommandClient): Promise<void> {
    const { megabytesPerS, bytes, cpuS } = await this.#archive(node, client, "large");
    const body = new Uint8Array(wholePieceBytes).fill(7);
    const plain = await this.#plain.upload(this.#server.url, Math.round(bytes / wholePieceBytes), body);
    say("upload", `${ratio(megabytesPerS, plain)}; ${((1e9 * cpuS) / bytes).toFixed(1)} ms of the node's CPU per MB`);
  }

  async append(node: ClusterNode, client: CommandClient): Promise<void> {
    const append = await tailraceAt(node).smallAppends();
    const p99During = async (work: Promise<unknown>, isCounted = () => true) => {
      const times: number[] = [];
      let isDone = false;
      const done = work.finally(() => {
        isDone = true;
      });
      for (; !isDone; await sleep(appendPauseMs)) {
        const sinceMs = performance.now();
        await append();
        if (isCounted()) times.push(performance.now() - sinceMs);
      }
      await done;
      return percentiles(times).p99Ms;
    };
    await p99During(sleep(2_000));
    const usualMs = await p99During(sleep(8_000));
    const report = (what: string, ms: number) =>
      say(
        `p99 of appends during ${what}`,
        `${(ms / usualMs).toFixed(2)} (goal: 1.5): ${ms.toFixed(2)} ms, usually ${usualMs.toFixed(2)} ms`,
      );

    let hasBegun = false;
    const uploads = this.#archive(node, client, "second", () => {
      hasBegun = true;
    });
    report("uploads", await p99During(uploads, () => hasBegun));
    const body = new Uint8Array(wholePieceBytes).fill(7);
    const { megabytesPerS, bytes } = await uploads;
    const paced = this.#plain.pacedUpload(this.#server.url, Math.round(bytes / wholePieceBytes), body, megabytesPerS);
    report("plain uploads at that rate", await p99During(paced));

    process.kill(this.#server.process.pid, "SIGSTOP");
    try {
      await client.streams.updateStream({ name: "third", settings: { localRetentionBytes: 1n << 20n } });
      report("an outage", await p99During(sleep(20_000)));
      await client.streams.deleteStream({ name: "third" });
    } finally {
      process.kill(this.#server.process.pid, "SIGCONT");
    }
  }

  async read(node: ClusterNode, url: string): Promise<void> {
    const stream = await withClient(
      node.url,
      async ({ streams }) => (await streams.getStream({ name: "large" })).stream,
    );
    const archived = Number(stream?.archive?.localStart ?? 0n) / recordsPerBatch;
    const store = openStore(this.#server.place, { usedBy: "command", environment: this.#server.environment });
    const listed = await store.list(`${archiveFolder}${stream?.id}/`);
    store.close();
    const keys = listed.flatMap(({ key }) => (rangeOfKey(key) && !key.endsWith(".page") ? key : []));
    const plain = await this.#plain.download(url, keys);
    const cpuBeforeS = cpuS(node.pid);
    const ours = await this.#tail(node, 0, archived);
    const cpu = `${((1e4 * (cpuS(node.pid) - cpuBeforeS)) / archived).toFixed(1)} ms of the node's CPU per MB`;
    say(`sequential read, ${latencyMs} ms for each request`, `${ratio(ours, plain)}; ${cpu}`);
    await this.#tailConcurrently(node);
  }

  /** Archives and evicts a stream. The rate counts from its first list with pieces to its last. */
  async #archive(node: ClusterNode, { streams }: CommandClient, name: string, begun = () => {}) {
    await streams.updateStream({ name, settings: { localRetentionBytes: 1n << 20n } });
    let first: { bytes: number; atMs: number; cpuS: number } | undefined;
    for (; ; await sleep(pollMs)) {
      const { archive, settings } = (await streams.getStream({ name })).stream ?? {};
      if (!archive?.bytes) continue;
      const now = { bytes: Number(archive.bytes), atMs: performance.now(), cpuS: cpuS(node.pid) };
      first ??= now;
      begun();
      if (archive.totalBytes - archive.bytes > (settings?.segmentMaxBytes ?? 0n)) continue;
      const bytes = now.bytes - first.bytes;
      return { bytes, megabytesPerS: bytes / 1000 / (now.atMs - first.atMs), cpuS: now.cpuS - first.cpuS };
    }
  }

  async #tailConcurrently(node: ClusterNode): Promise<void> {
    const part = Math.floor(this.#batches / concurrentReaders);
    await Promise.all(
      Array.from({ length: concurrentReaders }, (_, at) => this.#tail(node, at * part, (at + 1) * part)),
    );
  }

  /** Follows the stream over these batches. Returns MB/s. */
  async #tail(node: ClusterNode, first: number, end: number): Promise<number> {
    const start = { at: { case: "offset", value: BigInt(first * recordsPerBatch) } } as const;
    const streams = [{ stream: "large", start, endOffset: BigInt(end * recordsPerBatch) }];
    const request = toBinary(TailRequestSchema, create(TailRequestSchema, { streams, form: Form.PAYLOAD }));
    const headers = { ":path": "/tailrace.v1.LogService/Tail", "content-type": "application/grpc", te: "trailers" };
    const load = await http2Load(node.url, headers);
    const sinceMs = performance.now();
    const bytes = await load.call(framed(request));
    if (bytes < (end - first) * 100 * recordsPerBatch) throw new Error(`The tail has ended after ${bytes} bytes`);
    return bytes / 1000 / (performance.now() - sinceMs);
  }
}

function ratio(ours: number, plain: number): string {
  return `${(ours / plain).toFixed(2)} (goal: 0.7): ${Math.round(ours)} MB/s, plainly ${Math.round(plain)} MB/s`;
}

function say(what: string, figures: string): void {
  console.log(`archive, ${what}:`.padEnd(62), figures);
}
