/**
 * Five producers and five consumers of one stream, in this process or in a page, while its leader is killed again and
 * again.
 * @module
 */
import assert from "node:assert/strict";
import type { Cluster } from "../../support/cluster.ts";
import { until } from "../../support/until.ts";

type ClientLibrary = Pick<typeof import("../../../src/client/index.ts"), "connect" | "json">;
type Value = readonly [producer: number, number: number];

export interface Workers {
  /** Values that each producer has appended. */
  readonly appended: number[];
  /** What each consumer has read. */
  readonly read: Value[][];
  /** Ends the producers, then the consumers when they have read everything. */
  stop(): Promise<void>;
}

/** This function also runs in a browser, so it uses nothing but its arguments. */
export function startWorkers({ connect, json }: ClientLibrary, urls: readonly string[], stream: string): Workers {
  const clients = [0, 1, 2, 3, 4].map((i) => connect(urls[i % urls.length] ?? ""));
  const streams = clients.map((client) => client.stream(stream, { codec: json<Value>() }));
  const appended = streams.map(() => 0);
  const read: Value[][] = streams.map(() => []);
  let isOver = false;
  const producers = streams.map(async (stream, producer) => {
    for (let next = 0; !isOver; next += 3) {
      await Promise.all([0, 1, 2].map((i) => stream.append([producer, next + i])));
      appended[producer] = next + 3;
    }
  });
  const consumers = streams.map(async (stream, consumer) => {
    for await (const { value } of stream.read({ follow: true })) read[consumer]?.push(value);
  });
  return {
    appended,
    read,
    async stop() {
      isOver = true;
      await Promise.all(producers);
      const total = appended.reduce((sum, count) => sum + count, 0);
      while (read.some(({ length }) => length < total)) await new Promise((resolve) => setTimeout(resolve, 10));
      await Promise.all(clients.map((client) => client.close()));
      await Promise.all(consumers);
    },
  };
}

/**
 * Kills the stream's leader the given number of times, each time after all producers have made progress.
 * @param appended Reports the progress of each producer.
 */
export async function killLeaders(
  cluster: Cluster,
  { stream, kills, appended }: { stream: string; kills: number; appended: () => Promise<readonly number[]> },
): Promise<void> {
  const untilProgress = async () => {
    const before = await appended();
    let now = before;
    await until(
      async () => {
        now = await appended();
        return now.every((count, producer) => count > (before[producer] ?? 0));
      },
      () => `appended: ${before}, then ${now}`,
    );
  };
  await untilProgress();
  for (let kill = 0; kill < kills; kill++) {
    const leader = await cluster.leaderOf(stream);
    await leader.end("SIGKILL");
    await untilProgress();
    leader.start();
    await leader.ready();
  }
}

/** Asserts that each consumer has read each record once, and each producer's records in order. */
export function assertExact({ appended, read }: Pick<Workers, "appended" | "read">): void {
  assert.equal(read.length, 5);
  for (const values of read) {
    assert.deepEqual(values, read[0]);
    for (const [producer, count] of appended.entries()) {
      const numbers = values.filter(([of]) => of === producer).map(([, number]) => number);
      assert.deepEqual(numbers, [...Array(count).keys()]);
    }
  }
}
