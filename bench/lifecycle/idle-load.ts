/**
 * The appends of `idle.ts`: those that create its streams, and its loads.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { present } from "../../src/base/assert.ts";
import { withClient } from "../../src/cli/common/connection.ts";
import { whenAnswered } from "../../src/client/common/retry.ts";
import { connect } from "../../src/client/index.ts";
import { AppendRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { framed } from "../cluster/grpc-method.ts";
import type { Http2Load } from "../peers/http2-load.ts";
import { connectForAppends } from "./appends.ts";

export const busyNames = Array.from({ length: 100 }, (_, number) => `busy/${number}`);
export const recordBytes = 100;

const recordsPerIdleStream = 3;
/** Concurrent creations share their commits. */
const fillsInFlight = 256;
const progressEveryStreams = 10_000;
const retryMs = 20;
/** Enough for a start with 100,000 streams after a crash. */
const retryMaxMs = 600_000;
/** Keeps the client library from taking the nodes' cores. */
const clientPauseMs = 100;

export function idleName(number: number): string {
  return `idle/${String(number).padStart(7, "0")}`;
}

/** A framed AppendRequest. */
export function appendOf(stream: string, { records = 1, bytes = recordBytes } = {}): Uint8Array {
  const value = new Uint8Array(bytes).fill(7);
  const request = { stream, records: Array.from({ length: records }, () => ({ value })) };
  return framed(toBinary(AppendRequestSchema, create(AppendRequestSchema, request)));
}

/** Sends appends to some nodes in turn. */
export class Sender {
  readonly #nodes: readonly ClusterNode[];
  readonly #connections = new Map<ClusterNode, Promise<Http2Load>>();
  #sent = 0;

  constructor(nodes: readonly ClusterNode[]) {
    this.#nodes = nodes;
  }

  /** @throws {Error} if the append fails, or the node doesn't listen yet. */
  async send(append: Uint8Array): Promise<void> {
    const node = present(this.#nodes[this.#sent++ % this.#nodes.length], "there is a node");
    const connecting = this.#connections.get(node) ?? connectForAppends(node.url);
    this.#connections.set(node, connecting);
    const connection = await connecting.catch((error: unknown) => {
      this.#connections.delete(node);
      throw error;
    });
    await connection.call(append);
  }

  /** Repeats the append until it succeeds, so it may be stored twice. */
  async insist(append: Uint8Array): Promise<void> {
    for (const endMs = performance.now() + retryMaxMs; ; await sleep(retryMs)) {
      try {
        return await this.send(append);
      } catch (error) {
        // `ready` rejects with the log of a node that has exited.
        for (const node of this.#nodes) if (!node.isUp) await node.ready();
        if (performance.now() > endMs) throw new Error(`An append has failed for ${retryMaxMs} ms: ${error}`);
      }
    }
  }

  async close(): Promise<void> {
    for (const result of await Promise.allSettled(this.#connections.values()))
      if (result.status === "fulfilled") result.value.close();
  }
}

export async function withSender<T>(nodes: readonly ClusterNode[], work: (sender: Sender) => Promise<T>): Promise<T> {
  const sender = new Sender(nodes);
  try {
    return await work(sender);
  } finally {
    await sender.close();
  }
}

/** Creates the busy and idle streams that don't exist yet, each with one append. */
export async function fill(
  nodes: readonly ClusterNode[],
  idle: number,
  onProgress: (created: number, perS: number) => void,
): Promise<void> {
  const missing = new Set([...busyNames, ...Array.from({ length: idle }, (_, number) => idleName(number))]);
  const { url } = present(nodes[0], "there is a node");
  await withClient(url, async ({ streams }) => {
    for await (const { changes, caughtUp } of streams.watch({})) {
      for (const { name } of changes) missing.delete(name);
      if (caughtUp) break;
    }
  });
  const names = missing.values();
  let created = 0;
  let reported = { created, atMs: performance.now() };
  await withSender(nodes, async (sender) => {
    const work = async () => {
      for (const name of names) {
        const append = appendOf(name, { records: recordsPerIdleStream });
        await sender.send(append).catch(async () => {
          // Unlike the sender, the client can tell a limit from a passing failure, and reports it.
          await withClient(url, ({ streams }) => whenAnswered(() => streams.createStream({ name }))).catch((error) => {
            if (error?.code !== Code.Unavailable) throw error;
          });
          await sender.insist(append);
        });
        if (++created % progressEveryStreams !== 0) continue;
        onProgress(created, (1000 * (created - reported.created)) / (performance.now() - reported.atMs));
        reported = { created, atMs: performance.now() };
      }
    };
    await Promise.all(Array.from({ length: fillsInFlight }, work));
  });
}

export interface Outcomes {
  readonly succeeded: number;
  readonly failures: readonly string[];
  readonly longestMs: number;
}

/** Keeps one append to each busy stream in flight, until `during` has ended. */
export async function appendDuring(
  append: (busy: number) => Promise<unknown>,
  during: () => Promise<void>,
  pauseMs = 0,
): Promise<Outcomes> {
  const outcomes = { succeeded: 0, failures: [] as string[], longestMs: 0 };
  let isOver = false;
  const work = async (_: string, busy: number) => {
    while (!isOver) {
      const sinceMs = performance.now();
      try {
        await append(busy);
        outcomes.succeeded++;
      } catch (error) {
        outcomes.failures.push(String(error));
        await sleep(retryMs);
      }
      outcomes.longestMs = Math.max(outcomes.longestMs, performance.now() - sinceMs);
      if (pauseMs > 0) await sleep(pauseMs);
    }
  };
  const working = Promise.all(busyNames.map(work));
  try {
    await during();
  } finally {
    isOver = true;
    await working;
  }
  return outcomes;
}

/** Like `appendDuring`, with the client library and its default retries. */
export async function appendAsClientDuring(
  nodes: readonly ClusterNode[],
  during: () => Promise<void>,
): Promise<Outcomes> {
  const tailrace = connect(nodes.map(({ url }) => url));
  const streams = busyNames.map((name) => tailrace.stream(name));
  const value = new Uint8Array(recordBytes);
  try {
    const append = (busy: number) => present(streams[busy], "the stream is busy").append(value);
    return await appendDuring(append, during, clientPauseMs);
  } finally {
    await tailrace.close();
  }
}
