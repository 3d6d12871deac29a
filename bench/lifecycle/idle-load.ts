/**
 * The streams of `idle.ts`: their creation, their check, and the loads on the busy ones.
 * @module
 */
import assert from "node:assert/strict";
import { createHash, randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { present } from "../../src/base/assert.ts";
import { withClient } from "../../src/cli/common/connection.ts";
import { connect, toRequestError } from "../../src/client/index.ts";
import { AppendRequestSchema, Consistency } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { framed } from "../cluster/grpc-method.ts";
import type { Http2Load } from "../peers/http2-load.ts";
import { connectForAppends } from "./appends.ts";

export const busyNames = Array.from({ length: 100 }, (_, number) => `busy/${number}`);
export const recordBytes = 100;

const recordsPerIdleStream = 3;
const streamsPerUser = 20;
const idleTtlS = 365n * 86_400n;
/** Concurrent creations share their commits. With many more, nodes that share two cores hold needless elections. */
const fillsInFlight = 96;
const sampleMax = 10_000;
const readsInFlight = 64;
const retryMs = 20;
const retryMaxMs = 600_000;
/** Keeps the client library from taking the nodes' cores. */
const clientPauseMs = 100;

/** 60 bytes. As with real users and chats, the order of the names is not that of the creations. */
export function idleName(number: number): string {
  return `${userPrefix(number)}chats/${hexOf(number, 36)}`;
}

/** The prefix of the user who owns this idle stream. */
export function userPrefix(number: number): string {
  return `users/${hexOf(Math.floor(number / streamsPerUser), 11)}/`;
}

function hexOf(number: number, digits: number): string {
  return createHash("sha256").update(`${digits} ${number}`).digest("hex").slice(0, digits);
}

function idleValues(number: number): string[] {
  return Array.from({ length: recordsPerIdleStream }, (_, at) => `${number} ${at} `.padEnd(recordBytes, "x"));
}

/** A framed AppendRequest with one record. */
export function appendOf(stream: string, bytes = recordBytes): Uint8Array {
  const request = { stream, records: [{ value: new Uint8Array(bytes).fill(7) }] };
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

/** Creates the busy streams, unless they exist. */
export async function createBusy(nodes: readonly ClusterNode[]): Promise<void> {
  await withSender(nodes, (sender) => Promise.all(busyNames.map((name) => sender.insist(appendOf(name)))));
}

/** Creates the idle streams with these numbers, each with one append. Those that exist stay as they are. */
export async function createIdle(nodes: readonly ClusterNode[], first: number, end: number): Promise<void> {
  const { url } = present(nodes[0], "there is a node");
  await withClient(url, ({ log }) =>
    withSender(nodes, (sender) =>
      forEachNumber(end - first, fillsInFlight, async (at) => {
        const request = create(AppendRequestSchema, {
          stream: idleName(first + at),
          records: idleValues(first + at).map((value) => ({ value: Buffer.from(value) })),
          expectedOffset: 0n,
          settings: { idleTtlS },
        });
        // Unlike the sender, the client can tell a limit from a passing failure, and reports it.
        const repeat = () =>
          whileUnavailable(() => log.append(request)).catch((error) => {
            if (toRequestError(error).reason !== "OFFSET_TAKEN") throw error;
          });
        await sender.send(framed(toBinary(AppendRequestSchema, request))).catch(repeat);
      }),
    ),
  );
}

/**
 * Reads an even sample of the idle streams through one node. Returns its size.
 * @throws {AssertionError} A stream doesn't have exactly the records with which it was created.
 */
export async function checkSample({ url }: Pick<ClusterNode, "url">, idle: number): Promise<number> {
  const count = Math.min(sampleMax, Math.floor(idle / 2));
  await withClient(url, ({ log }) =>
    forEachNumber(count, readsInFlight, async (at) => {
      const number = 2 * Math.floor((at * idle) / count / 2);
      const stream = idleName(number);
      const { batches } = await whileUnavailable(() => log.read({ stream, consistency: Consistency.LINEARIZABLE }));
      const values = batches.flatMap(({ records }) => records.map(({ value }) => Buffer.from(value).toString()));
      assert.deepEqual({ stream, values }, { stream, values: idleValues(number) });
    }),
  );
  return count;
}

/** The names of different idle streams that `checkSample` doesn't read, so they may be changed. Each call picks anew. */
export function unsampledNames(idle: number, countMax: number): string[] {
  const odd = Math.floor(idle / 2);
  const count = Math.min(countMax, odd);
  const stride = Math.floor(odd / count);
  return Array.from({ length: count }, (_, at) => idleName(2 * (at * stride + randomInt(stride)) + 1));
}

async function forEachNumber(count: number, inFlight: number, work: (at: number) => Promise<void>): Promise<void> {
  let next = 0;
  const worker = async () => {
    while (next < count) await work(next++);
  };
  await Promise.all(Array.from({ length: inFlight }, worker));
}

async function whileUnavailable<T>(call: () => Promise<T>): Promise<T> {
  for (const endMs = performance.now() + retryMaxMs; ; await sleep(retryMs)) {
    try {
      return await call();
    } catch (error) {
      if (ConnectError.from(error).code !== Code.Unavailable || performance.now() > endMs) throw error;
    }
  }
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
  pauseMs = clientPauseMs,
): Promise<Outcomes> {
  const tailrace = connect(nodes.map(({ url }) => url));
  const streams = busyNames.map((name) => tailrace.stream(name));
  const value = new Uint8Array(recordBytes);
  try {
    const append = (busy: number) => present(streams[busy], "the stream is busy").append(value);
    return await appendDuring(append, during, pauseMs);
  } finally {
    await tailrace.close();
  }
}
