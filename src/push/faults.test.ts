/** The sender under random responses, failovers and pauses, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { chooseSeed, seeded } from "../../test/support/seeded.ts";
import { type Reply, refused, World } from "./testdata/world.ts";

const runs = 10;
const steps = 40;
const replies: readonly Reply[] = [200, 200, 200, 500, 503, refused, "hang", "hang"];

for (const order of ["key", "stream"]) {
  test(`with order by ${order}, every record arrives, and none is sent before its predecessor has succeeded`, {
    timeout: 60_000,
  }, async () => {
    const seed = chooseSeed(`push in order by ${order}`);
    for (let run = 0; run < runs; run++) await checkRun(seed + run, order === "stream");
  });
}

async function checkRun(seed: number, ordersStream: boolean): Promise<void> {
  const { between } = seeded(seed, 0);
  const world = await World.start();
  // In every other run, the streams take turns in one place.
  if (seed % 2 === 0) await world.streams.meta.append({ kind: "featureUsed", feature: "packed_streams" });
  const takeOver = () => world.takeOver({ pairsMax: 1 });
  await takeOver();
  /** The previous record of the same key or stream, for each record. */
  const predecessors = new Map<string, string | undefined>();
  const lastOf = new Map<string, string>();
  const early: string[] = [];
  let isFaulty = true;
  world.reply = ({ values }) => {
    for (const [at, value] of values.entries()) {
      const before = predecessors.get(value);
      if (before !== undefined && before !== values[at - 1] && !world.delivered.includes(before)) early.push(value);
    }
    return isFaulty ? (replies[between(0, replies.length - 1)] ?? 200) : 200;
  };
  const append = () => {
    const stream = `orders/${between(0, 1)}`;
    const values = Array.from({ length: between(1, 5) }, () => {
      const key = between(0, 2);
      const [value, sequence] = [`${key}:${predecessors.size}`, ordersStream ? stream : `${stream} ${key}`];
      predecessors.set(value, lastOf.get(sequence));
      lastOf.set(sequence, value);
      return value;
    });
    return world.append(stream, ...values);
  };

  await world.set("s", { ordersStream, batch: between(1, 4), concurrency: between(1, 4), timeoutMs: 2_000 });
  for (let step = 0; step < steps; step++) {
    const choice = between(0, 9);
    if (choice < 2) await append();
    else if (choice < 5) await takeOver();
    else if (choice < 9) await world.pass(between(6_000, 8_000));
    else await world.change("s", { pauseReason: between(0, 3) === 0 ? "asked" : "" }, true);
  }
  isFaulty = false;
  await world.change("s", { pauseReason: "" });
  await world.pass(2 * 3_600_000);
  const missing = [...predecessors.keys()].filter((value) => !world.delivered.includes(value));
  assert.deepEqual({ seed, early, missing, lag: world.status("s").lag }, { seed, early: [], missing: [], lag: 0 });
}
