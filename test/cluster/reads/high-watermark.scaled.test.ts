/**
 * The high watermark that a node reports never decreases, even across restarts. A node that doesn't know the
 * commit index yet waits for a leader, or reports that it is not ready.
 */

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Connection, connectTo } from "../../../src/cli/common/connection.ts";
import { toRequestError } from "../../../src/client/common/errors.ts";
import { StreamState } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { variantsOf } from "../../support/long.ts";
import { withCluster } from "../../support/with-cluster.ts";

const streams = ["a", "b"];
const records = 5;
/** An election takes two seconds, and longer on a busy machine. */
const waitMaxMs = 100_000;

type Client = Connection["client"];

/** Each way in which a client can learn where a stream ends. */
const questions: Readonly<Record<string, (client: Client, stream: string) => Promise<bigint | undefined>>> = {
  read: async ({ log }, stream) => {
    const { batches, highWatermark } = await log.read({ stream, start: { at: { case: "offset", value: 0n } } });
    assert.equal(batches.length > 0, highWatermark > 0n, "records below the high watermark are returned");
    return highWatermark;
  },
  latest: async ({ log }, stream) =>
    (await log.read({ stream, start: { at: { case: "latest", value: true } } })).nextOffset,
  "the last record": async ({ log }, stream) => {
    const { nextOffset, highWatermark } = await log.read({ stream, start: { at: { case: "beforeEnd", value: 1n } } });
    assert.equal(nextOffset, highWatermark);
    return highWatermark;
  },
  "a long poll": async ({ log }, stream) => {
    const start = { at: { case: "latest", value: true } } as const;
    return (await log.read({ stream, start, waitMs: 50 })).nextOffset;
  },
  tail: async ({ log }, stream) => {
    for await (const { frame } of log.tail({ streams: [{ stream, start: { at: { case: "latest", value: true } } }] })) {
      if (frame.case === "heartbeat") return frame.value.highWatermark;
    }
    return undefined;
  },
  describe: async (client, name) => (await client.streams.getStream({ name })).stream?.highWatermark,
  list: async (client, name) => {
    const { streams: listed } = await client.streams.listStreams({});
    const found = listed.find((stream) => stream.name === name);
    assert.ok(found, `${name} is listed`);
    return found.state === StreamState.UNAVAILABLE ? undefined : found.highWatermark;
  },
};

test("no node reports a lower high watermark after a restart", { timeout: 300_000 }, async () => {
  // With four nodes and three replicas, some nodes hold only some of the streams.
  await withCluster({ nodes: 4, voters: 3 }, async (cluster) => {
    const [first, ...others] = cluster.nodes;
    assert.ok(first);
    const { client, close } = connectTo(first.url);
    for (const stream of streams)
      await client.log.append({ stream, records: Array.from({ length: records }, () => ({})) });
    close();
    const watch = new Watch(cluster);
    try {
      await watch.seesAll();
      await first.end("SIGKILL");
      first.start();
      await watch.seesAll();
      for (const signal of variantsOf(["SIGKILL", "SIGTERM"] as const)) {
        await Promise.all(cluster.nodes.map((node) => node.end(signal)));
        for (const node of [first, ...others]) node.start();
        await watch.seesAll();
      }
    } finally {
      await watch.end();
    }
  });
});

/** Keeps asking every node for every stream, and compares each response with the earlier ones. */
class Watch {
  /** The highest offset shown, by node and stream. */
  readonly #shown = new Map<string, bigint>();
  /** The requests that have returned all records since the last call of `seesAll`. */
  #complete = new Set<string>();
  readonly #loops: readonly Promise<void>[];
  readonly #count: number;
  #isOver = false;
  #failure: unknown;

  constructor(cluster: Cluster) {
    this.#loops = cluster.nodes.map((node) => this.#watch(node));
    this.#count = cluster.nodes.length * streams.length * Object.keys(questions).length;
  }

  /** Resolves once every kind of request has returned all records, at each node and for each stream. */
  async seesAll(): Promise<void> {
    const beginMs = performance.now();
    this.#complete = new Set();
    while (this.#failure === undefined && this.#complete.size < this.#count) {
      const isLate = performance.now() - beginMs > waitMaxMs;
      assert.ok(
        !isLate,
        `after ${waitMaxMs} ms only these requests returned all records:\n${[...this.#complete].join("\n")}`,
      );
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
    if (this.#failure !== undefined) throw this.#failure;
  }

  async end(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#loops);
  }

  async #watch({ id, url }: ClusterNode): Promise<void> {
    while (!this.#isOver && this.#failure === undefined) {
      const { client, close } = connectTo(url);
      const asked = Object.entries(questions).flatMap(([name, ask]) =>
        streams.map((stream) => this.#ask(`${id} ${stream}`, name, ask(client, stream))),
      );
      await Promise.all(asked).catch((error: unknown) => {
        this.#failure ??= error;
      });
      close();
      await new Promise((resolve) => setTimeout(resolve, 250));
    }
  }

  async #ask(where: string, name: string, answer: Promise<bigint | undefined>): Promise<void> {
    const shownBefore = this.#shown.get(where) ?? 0n;
    const highWatermark = await answer.catch((error: unknown) => {
      if (toRequestError(error).isPassing) return undefined;
      throw error;
    });
    if (highWatermark === undefined) return;
    assert.ok(highWatermark >= shownBefore, `${where}: ${name} shows ${highWatermark}, after ${shownBefore}`);
    this.#shown.set(where, highWatermark);
    if (highWatermark === BigInt(records)) this.#complete.add(`${where} ${name}`);
  }
}
