/** One client of many streams, whose leaders are moved and killed. */

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, json, type Tailrace } from "../../src/client/index.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { eventually } from "../support/eventually.ts";
import { isLong } from "../support/long.ts";
import { until } from "../support/until.ts";
import { callsOf } from "./support/calls.ts";

const timeout = 600_000;

describe("a client of a cluster", () => {
  let cluster: Cluster;
  let tailrace: Tailrace;
  before(async () => {
    cluster = await startCluster({ nodes: 3 });
    tailrace = connect(cluster.nodes.map(({ url }) => url));
  });
  after(async () => {
    await tailrace.close();
    await cluster.close();
  });

  test("C086: stores each value of 20 streams once and in order, while leaders are moved and killed", {
    timeout,
  }, async () => {
    const streams = Array.from({ length: 20 }, (_, i) => tailrace.stream(`many/${i}`, { codec: json<number>() }));
    const counts = streams.map(() => 0);
    let isOver = false;
    const producers = streams.map(async (stream, i) => {
      for (let value = 0; !isOver; value++) {
        await stream.append(value);
        counts[i] = value + 1;
        if (!isLong) await sleep(50);
      }
    });
    const untilProgress = async () => {
      const before = [...counts];
      await until(
        () => counts.every((count, i) => count > (before[i] ?? 0)),
        () => `appended: ${before}, then ${counts}`,
      );
    };
    await untilProgress();
    for (let round = 0; round < (isLong ? 20 : 1); round++) {
      await eventually(() => tailrace.services.cluster.transferLeadership({ what: { case: "spread", value: true } }));
      await untilProgress();
      const leader = await cluster.leaderOf(`many/${round}`);
      await leader.end("SIGKILL");
      await untilProgress();
      leader.start();
      await leader.ready();
    }
    isOver = true;
    await Promise.all(producers);
    for (const [i, stream] of streams.entries()) {
      const values: number[] = [];
      for await (const { value } of stream.read()) values.push(value);
      assert.deepEqual(values, [...Array(counts[i]).keys()]);
    }
  });

  test("C098: sends appends to the new leader after the old one has stopped", { timeout }, async () => {
    const stream = tailrace.stream("left", { codec: json<number>() });
    await stream.append(0);
    const left = await cluster.leaderOf("left");
    await left.end("SIGTERM");
    await stream.append(1);
    const calls = 20;
    let leader = left;
    let appends = new Map<string, number>();
    await until(
      async () => {
        leader = await cluster.leaderOf("left");
        appends = await callsOf(cluster, "Append", async () => {
          for (let i = 0; i < calls; i++) await stream.append(i);
        });
        return appends.get(leader.id) === calls;
      },
      () => `${leader.id} leads, appends went to ${JSON.stringify([...appends])}`,
    );
  });
});
