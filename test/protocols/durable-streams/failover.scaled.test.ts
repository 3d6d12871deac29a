/** The stream's leader is killed repeatedly under the protocol's own producer and readers, behind a load balancer. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { DurableStream, DurableStreamError, FetchError, IdempotentProducer, stream } from "@durable-streams/client";
import { caughtUp } from "../../cluster/support/judge.ts";
import { isLong } from "../../support/long.ts";
import { needsRelease, thirdReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { startRoundRobinProxy } from "../../support/round-robin-proxy.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { json, request } from "./requests.ts";

/** A kill may fall between two batches. Then the test kills again. */
const killsMax = 20;
const kills = isLong ? killsMax : 1;
const name = "orders";
/** The producer sends five batches at a time. The test keeps a few more queued, so that each kill interrupts some. */
const batchesQueued = 8;
const batchMessages = 3;
const retryAfterMs = 20;

test("the leader is killed: each message is stored once, and every reader gets each one in order", {
  timeout: 600_000,
}, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const proxy = await startRoundRobinProxy(cluster.nodes.map(({ url }) => url));
    const ending = new AbortController();
    const { signal } = ending;
    try {
      const url = `${proxy.url}/v1/stream/${name}`;
      const writer = new Writer(await DurableStream.create({ url, contentType: "application/json" }), signal);
      const readers = (["sse", "sse", "long-poll", "long-poll"] as const).map((live) => new Reader(url, live, signal));
      const untilAll = (holds: (reader: Reader) => boolean) =>
        until(
          () => {
            assert.deepEqual(
              [writer, ...readers].flatMap(({ errors }) => errors),
              [],
            );
            return readers.every(holds);
          },
          () => `${writer.sent} sent, ${readers.map(({ received }) => received.length).join(", ")} received`,
        );
      const progress = () => {
        const { sent } = writer;
        return untilAll(({ received }) => received.length > sent);
      };

      await progress();
      for (let kill = 0; kill < kills || (writer.retries === 0 && kill < killsMax); kill++) {
        const leader = await cluster.leaderOf(name);
        await leader.end("SIGKILL");
        await progress();
        leader.start();
        await leader.ready();
        await caughtUp(leader, cluster.others(leader), name);
      }
      await writer.close();
      await untilAll(({ hasEnded }) => hasEnded);

      const expected = Array.from({ length: writer.sent }, (_, n) => n);
      for (const { received } of readers) assert.deepEqual(received, expected);
      for (const node of cluster.nodes) {
        const stored = new Reader(`${node.url}/v1/stream/${name}`, "long-poll", signal);
        await until(() => stored.hasEnded);
        assert.deepEqual([stored.errors, stored.received], [[], expected], `node ${node.id}`);
      }
      assert.ok(writer.retries > 0, "no kill interrupted a batch");
      console.log(`# ${writer.sent} messages, ${writer.retries} retries, ${writer.duplicates} duplicate batches`);
    } finally {
      ending.abort();
      await proxy.close();
    }
  });
});

/** Appends 0, 1, 2, … until it is closed. */
class Writer {
  readonly errors: unknown[] = [];
  sent = 0;
  retries = 0;
  duplicates = 0;
  readonly #producer: IdempotentProducer;
  readonly #timer: NodeJS.Timeout;

  constructor(handle: DurableStream, signal: AbortSignal) {
    this.#producer = new IdempotentProducer(handle, "writer", {
      lingerMs: 0,
      signal,
      fetch: (url, init) => this.#fetchWithRetries(url, init),
      onError: (error) => this.errors.push(error),
    });
    this.#timer = setInterval(() => {
      if (this.#producer.inFlightCount >= batchesQueued) return;
      for (let i = 0; i < batchMessages; i++) this.#producer.append(`${this.sent++}`);
    }, 2);
    signal.addEventListener("abort", () => clearInterval(this.#timer));
  }

  async close(): Promise<void> {
    clearInterval(this.#timer);
    await this.#producer.close();
  }

  /** The producer makes retries safe, but leaves them to its `fetch`. Any status but these reaches the producer. */
  async #fetchWithRetries(url: RequestInfo | URL, init: RequestInit | undefined): Promise<Response> {
    for (;;) {
      const response = await fetch(url, init);
      if (response.status === 204 && !new Headers(init?.headers).has("stream-closed")) this.duplicates++;
      if (![502, 503, 504].includes(response.status)) return response;
      await response.arrayBuffer();
      this.retries++;
      await sleep(retryAfterMs);
    }
  }
}

/** Follows the stream until it is closed. */
class Reader {
  readonly received: number[] = [];
  readonly errors: unknown[] = [];
  hasEnded = false;
  #offset = "-1";

  constructor(url: string, live: "sse" | "long-poll", signal: AbortSignal) {
    this.#follow(url, live, signal).catch((error) => this.errors.push(error));
  }

  /** The client retries requests, but not a response that breaks off. Then its user resumes at the saved offset. */
  async #follow(url: string, live: "sse" | "long-poll", signal: AbortSignal): Promise<void> {
    const response = await stream<number>({ url, live, offset: this.#offset, signal });
    let isBroken = false;
    response.subscribeJson(({ items, offset, streamClosed }) => {
      if (isBroken) return;
      if (offset < this.#offset) this.errors.push(`the offset went back from ${this.#offset} to ${offset}`);
      this.#offset = offset;
      for (const item of items) this.received.push(item);
      this.hasEnded ||= streamClosed;
    });
    try {
      await response.closed;
    } catch (error) {
      if (error instanceof FetchError || error instanceof DurableStreamError) throw error;
      isBroken = true;
      response.cancel();
      await this.#follow(url, live, signal);
    }
  }
}

test("the first typed stream of a cluster that lacks an older node gets a status that clients retry", {
  timeout: 200_000,
  ...needsRelease(thirdReleasedCommit),
}, async () => {
  const program = releasedProgram(thirdReleasedCommit);
  await withCluster({ nodes: ["a", "b", { program }] }, async (cluster) => {
    const [called, missing] = [cluster.node("a"), cluster.node("c")];
    await missing.end("SIGKILL");
    await until(async () => {
      const { status, body } = await request(called.url, "PUT", name, json);
      assert.equal(status, 503, body);
      return body.includes("CLUSTER_REFUSED");
    });
    missing.start();
    await DurableStream.create({ url: `${called.url}/v1/stream/${name}`, contentType: "application/json" });
  });
});
