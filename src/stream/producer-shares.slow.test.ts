import assert from "node:assert/strict";
import { test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { RecentValues } from "../base/recent-values.ts";
import { ProducerShares } from "./producer-shares.ts";
import type { AppendResult } from "./types.ts";

test("a user's streams unload their producers above its share, and still recognize each duplicate", {
  timeout: 60_000,
}, async () => {
  const clock = new ManualClock();
  const folder = await openFolder(temporaryFolder());
  const streams = await streamsOf(folder, { clock });
  const names = ["bob/1", "eve/1", "eve/2", "eve/3"];
  const all = await Promise.all(names.map((name) => streams.getForAppend(name)));
  const append = async (at: number, id: number) => {
    const producer = { id: new TextEncoder().encode(String(id).padStart(16)), epoch: 0, sequence: 0 };
    return await all[at]?.append(payloadOf(""), {
      producer,
      user: { name: at === 0 ? "bob" : "eve", isMember: false },
    });
  };
  const loaded = () => all.filter(({ log }) => log.machine.producerSizes).map(({ name }) => name);
  await append(0, 0);
  for (const at of [1, 2, 3]) {
    for (let id = 0; id < 10_500; id += 500)
      await Promise.all(Array.from({ length: 500 }, (_, more) => append(at, id + more)));
  }
  assert.deepEqual(loaded(), ["bob/1", "eve/2", "eve/3"]);

  const again = await append(1, 7);
  assert.deepEqual([again?.duplicate, again?.startOffset], [true, 7]);
  assert.deepEqual(loaded(), ["bob/1", "eve/1", "eve/3"]);

  await assert.rejects(append(2, 10_500), /user_producers_max/);
  await clock.pass(100);
  assert.equal((await append(2, 10_500))?.startOffset, 10_500);
  streams.stop();
  await folder.close();
});

test("users who came once are forgotten, but not one whose producers are loaded", async (t) => {
  let nowMs = 0;
  const shares = new ProducerShares({ monotonicMs: () => nowMs });
  const set = t.mock.method(RecentValues.prototype, "set");
  const append = (name: string, kept: number) => {
    const log = { name, machine: { producerSizes: { kept, logged: kept } }, replica: undefined };
    return shares.admit(log, { name, isMember: false }, {}, async () => ({}) as AppendResult);
  };
  await append("loaded", 1);
  const users = set.mock.calls[0]?.this as RecentValues<{ batches: number }>;
  for (; nowMs < 1_000_000; nowMs += 1_000) await append(`once-${nowMs}`, 0);
  assert.ok(users.size < 100, `${users.size} users are remembered`);
  assert.equal(users.get("loaded")?.batches, 1);
});
